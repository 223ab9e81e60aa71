//! Plans that change during a job: the planner replans after a failure, or a person rejects part of the work.

use anthill_actors::agent::{AgentEvent, AgentKey, AgentKind, AgentReport, Reservation};
use anthill_contracts::id::{JobId, NodeId, StepId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::ports::store::JobStatus;

use super::*;
use crate::lead::machine::plan::plans::PATCHES_MAX;
use crate::lead::machine::{AgentTask, Invalidation};

/// A lead of a job whose plan a model writes, with the journal so far and the steps that no shell has performed.
struct Planned {
    lead: Lead,
    events: Vec<JobEvent>,
    steps: Vec<LeadAction>,
}

impl Planned {
    fn over(earlier: Vec<JobEvent>) -> Self {
        Self::resumed(earlier, None)
    }

    /// Goes on behind a journal, with the work of this node called wrong.
    fn resumed(earlier: Vec<JobEvent>, wrong: Option<&str>) -> Self {
        let invalid = wrong.map(|node| Invalidation {
            task_id: task_of(node),
            times: 0,
            because: "it is the wrong one".to_owned(),
        });
        let mut job = BudgetedJob::new(JobId::new(1, 1));
        for event in &earlier {
            job.apply(event);
        }
        let epoch = job.epoch + 1;
        let is_new = job.spec.is_none();
        let mut planned = Self {
            lead: Lead::new(job, 0, Arc::clone(crate::testing::roles())),
            events: earlier,
            steps: Vec::new(),
        };
        let spec =
            serde_json::json!({"name": "t", "goal": "why?", "shape": "model", "knowledge": {"use": false}});
        let spec = serde_json::from_value(spec).expect("the spec is valid");
        planned.hear(LeadInput::Start(RunStart {
            node_id: NodeId::new(1, 1),
            epoch,
            spec: is_new.then(|| Arc::new(spec)),
            bundle: Vec::new(),
            topup: None,
            invalid,
            request: None,
        }));
        planned
    }

    /// The same, with these nodes planned by a model.
    fn with(nodes: Vec<PlanNode>) -> Self {
        let mut planned = Self::over(Vec::new());
        let body = Blob::new(b"listing".to_vec());
        let listed = InputListing {
            items: Vec::new(),
            documents: 0,
            body,
            texts: VecDeque::new(),
        };
        planned.hear(LeadInput::InputsListed { listed: Ok(listed) });
        planned.hear(LeadInput::PlanMade {
            plan: None,
            reasons: Vec::new(),
        });
        planned.plans(nodes);
        planned
    }

    fn hear(&mut self, input: LeadInput) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Vec::new();
            self.lead.step(LeadContext::default(), input, &mut out);
            assert_eq!(self.lead.check(), Ok(()));
            for step in out {
                if let LeadAction::Append { seq, events, .. } = step {
                    self.events.extend(events);
                    inputs.push_back(LeadInput::Appended { seq });
                } else {
                    self.steps.push(step);
                }
            }
        }
    }

    /// The agent that was started last.
    fn newest(&self) -> &AgentAssignment {
        let started = self.steps.iter().rev().find_map(|step| match step {
            LeadAction::StartAgent(plan) => Some(&**plan),
            _ => None,
        });
        started.expect("an agent was started")
    }

    /// The planner proposes this, and it is valid.
    fn plans(&mut self, nodes: Vec<PlanNode>) {
        let from = self.newest().key;
        assert_eq!(from.kind, AgentKind::Planner);
        let proposal = Ok(Plan::from_iter(nodes));
        let author = "test".to_owned();
        self.report(from, AgentEvent::Planned { proposal, author });
        let Some(LeadAction::ValidatePlan(proposal)) = self.steps.pop() else {
            panic!("the proposal is validated");
        };
        self.hear(LeadInput::PlanValidated {
            plan: proposal.plan,
            author: proposal.author,
            reasons: Vec::new(),
        });
    }

    fn report(&mut self, from: AgentKey, event: AgentEvent) {
        self.hear(LeadInput::Report(AgentReport { from, event }));
    }

    /// The task of a node ends without a review, or fails.
    fn end(&mut self, node: &str, succeeds: bool) {
        let task_id = task_of(node);
        let started = self.steps.iter().rev().find_map(|step| match step {
            LeadAction::StartAgent(plan) if plan.key.task_id == task_id => Some(plan.key),
            _ => None,
        });
        let from = started.unwrap_or_else(|| panic!("`{node}` was started"));
        let failure = AgentFailure {
            reason: ReasonCode::ProgramFailed,
            detail: "the library is closed".to_owned(),
            concerns_job: false,
        };
        self.report(
            from,
            if succeeds {
                AgentEvent::Finished
            } else {
                AgentEvent::Failed { failure }
            },
        );
    }

    fn starts(&self, node: &str) -> usize {
        let task_id = task_of(node);
        let started =
            |event: &&JobEvent| matches!(event, JobEvent::TaskStarted { task_id: of, .. } if *of == task_id);
        self.events.iter().filter(started).count()
    }
}

fn task_of(node: &str) -> TaskId {
    TaskId::derive(JobId::new(1, 1), node, None)
}

fn agent(id: &str, deps: &[&str]) -> PlanNode {
    PlanNode {
        role: Some("generalist".to_owned()),
        deps: deps.iter().map(|dep| (*dep).to_owned()).collect(),
        ..PlanNode::new(id, NodeKind::Agent)
    }
}

#[test]
fn replanning_replaces_failed_nodes_and_keeps_the_rest() {
    let first = || {
        vec![
            agent("rest", &[]),
            agent("search", &[]),
            agent("say", &["rest", "search"]),
        ]
    };
    let mut job = Planned::with(first());
    job.end("rest", true);
    job.end("search", false);
    let AgentTask::Plan(task) = &job.newest().task else {
        panic!("the planner is asked again");
    };
    assert_eq!(task.failures.len(), 1, "{:?}", task.failures);
    assert!(
        task.failures[0].contains("the library is closed"),
        "{:?}",
        task.failures
    );
    assert_eq!(task.plan, Some(Plan::from_iter(first())));
    job.plans(vec![
        agent("rest", &[]),
        agent("ask", &[]),
        agent("say", &["rest", "ask"]),
    ]);
    let patched = job.events.iter().find_map(|event| match event {
        JobEvent::PlanPatched { patch, version, .. } => Some((patch.clone(), *version)),
        _ => None,
    });
    let (patch, version) = patched.expect("the plan was changed");
    let added: Vec<_> = patch
        .add
        .iter()
        .map(|node| (node.id.as_str(), node.deps.join(" ")))
        .collect();
    assert_eq!(version, 2);
    assert_eq!(added, [("ask", String::new()), ("say-2", "rest ask".to_owned())]);
    assert_eq!(patch.drop, ["say", "search"]);
    // What the journal holds is the same job to whoever reads it.
    let mut resumed = Planned::over(job.events.clone());
    for job in [&mut job, &mut resumed] {
        job.end("ask", true);
        job.end("say-2", true);
        assert_eq!(job.lead.job().status, JobStatus::Succeeded);
        assert_eq!(job.starts("rest"), 1);
    }
}

#[test]
fn exhausted_replanning_fails_with_the_tasks_reason() {
    let mut job = Planned::with(vec![agent("try", &[])]);
    job.end("try", false);
    for patch in 1..=PATCHES_MAX {
        job.plans(vec![agent("try", &[])]);
        job.end(&format!("try-{}", patch + 1), false);
    }
    let state = job.lead.job();
    assert_eq!(
        (state.status, state.reason),
        (JobStatus::Failed, Some(ReasonCode::ProgramFailed))
    );
    assert_eq!(state.plan_version, 1 + PATCHES_MAX);
}

#[test]
fn replanning_is_cancelled_if_the_plan_succeeds() {
    let mut job = Planned::with(vec![agent("try", &[])]);
    job.end("try", false);
    assert_eq!(job.newest().key.kind, AgentKind::Planner);
    let mut job = Planned::resumed(job.events, Some("try"));
    job.end("try", true);
    let state = job.lead.job();
    let planning = &state.tasks[&TaskId::planning(state.job_id)];
    assert_eq!(
        (state.status, planning.status),
        (JobStatus::Succeeded, TaskStatus::Cancelled)
    );
}

#[test]
fn unrunnable_task_releases_its_reservation() {
    let mut job = Planned::with(vec![agent("search", &[]), agent("say", &["search"])]);
    job.end("search", true);
    let from = job.newest().key;
    let step_id = StepId::derive(task_of("say"), 0);
    let amount = Amount {
        steps: 1,
        ..Amount::ZERO
    };
    job.report(
        from,
        AgentEvent::Reserve(Reservation {
            step_id,
            amount,
            floor: None,
        }),
    );
    // Its process dies, and the next one finds that its ground does not stand.
    let mut job = Planned::resumed(job.events, Some("search"));
    assert_eq!(job.lead.job().ledger.reserved(), amount);
    job.end("search", false);
    assert_eq!(job.lead.job().tasks[&task_of("say")].status, TaskStatus::Failed);
    assert_eq!(job.lead.job().ledger.reserved(), Amount::ZERO);
}
