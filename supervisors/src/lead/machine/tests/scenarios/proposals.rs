//! Two agents propose changes to the work of a third at the same time.

use anthill_actors::agent::MergedProposal;
use anthill_bundle::roles::Roles;
use anthill_contracts::id::{ArtifactId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, ProposedChange, Review, Violation};
use anthill_contracts::job::bundle::Bundle;

use super::*;
use crate::lead::machine::{AgentAssignment, AgentTask};

/// A lead over earlier events, in a job whose editors change what its writer has written.
fn over(earlier: &[JobEvent]) -> Told {
    let bundle = serde_json::json!({"name": "b", "roles": {
        "writer": {"description": "", "output": "text"},
        "editor": {"description": "", "output": "text", "proposes": true},
        "reader": {"description": "", "output": "text", "input": "outputs"},
    }});
    let bundle: Bundle = serde_json::from_value(bundle).expect("a bundle");
    let mut job = BudgetedJob::new(JobId::new(1, 1));
    for event in earlier {
        job.apply(event);
    }
    let mut told = Told {
        lead: Lead::new(job, 0, Arc::new(Roles::new(Arc::new(bundle)).expect("its roles"))),
        cx: LeadContext::default(),
        events: Vec::new(),
        steps: Vec::new(),
    };
    told.begin(BudgetLimits::default(), None);
    told
}

/// The same job from its beginning on, with `a` written and both editors at work.
fn edited() -> Told {
    let by = |role: &str, node: PlanNode| PlanNode {
        role: Some(role.to_owned()),
        review: role == "editor",
        ..node
    };
    let mut told = over(&[]);
    told.hear(templated(vec![
        by("writer", node("write", NodeKind::Agent, &[])),
        by("editor", node("left", NodeKind::Agent, &["write"])),
        by("editor", node("right", NodeKind::Agent, &["write"])),
        by(
            "reader",
            node("read", NodeKind::Reduce, &["write", "left", "right"]),
        ),
    ]));
    post(&mut told, "write", "a");
    told
}

fn digest(text: &str) -> Digest {
    Digest::of(text.as_bytes())
}

/// The agent of a node that was started last.
fn newest<'a>(told: &'a Told, node: &str) -> &'a AgentAssignment {
    let task_id = worker(node).task_id;
    let mut started = told.steps.iter().rev().filter_map(|step| match step {
        LeadAction::StartAgent(plan) => Some(&**plan),
        _ => None,
    });
    let found = started.find(|plan| plan.key.task_id == task_id);
    found.unwrap_or_else(|| panic!("`{node}` was started"))
}

/// The body with which a proposal of a node begins.
fn base(told: &Told, node: &str) -> Option<Digest> {
    match &newest(told, node).task {
        AgentTask::Work(task) => task.change.as_ref().map(|change| change.base),
        _ => None,
    }
}

fn version(
    owner: &str,
    number: u32,
    parent: Option<&str>,
    body: &Blob,
    change: Option<ProposedChange>,
) -> Arc<ArtifactVersion> {
    let owner = worker(owner).task_id;
    Arc::new(ArtifactVersion {
        artifact_id: ArtifactId::derive(owner, "text"),
        name: "text".to_owned(),
        version: number,
        parent: parent.map(digest),
        body: body.digest(),
        bytes: body.bytes().len() as u64,
        owner,
        key: ToolCallId::derive(StepId::derive(owner, number), "post_artifact", ""),
        contract: "text".to_owned(),
        model: "test".to_owned(),
        trust: ContentTrust::Internal,
        change: change.map(Box::new),
    })
}

/// The worker of a node hands this in.
fn post(told: &mut Told, node: &str, text: &str) {
    let plan = newest(told, node);
    let (from, change) = match &plan.task {
        AgentTask::Work(task) => (plan.key, task.change.clone()),
        _ => panic!("`{node}` is at work"),
    };
    let body = Blob::new(text.as_bytes().to_vec());
    let number = plan.round + 1;
    let news = AgentEvent::Posted {
        edit: None,
        version: version(node, number, None, &body, change),
        body,
        lessons: Vec::new(),
    };
    told.report(from, news);
}

fn review(node: &str, merged_with: &str, violations: Vec<Violation>) -> Review {
    Review {
        artifact_id: ArtifactId::derive(worker(node).task_id, "text"),
        version: 1,
        round: 0,
        violations,
        score_milli: None,
        merged_with: Some(digest(merged_with)),
    }
}

/// The critic of a node has merged its proposal with this version, which makes that text.
fn merged(told: &Told, node: &str, number: u32, parent: &str, text: &str) -> LeadInput {
    let by = worker(node).task_id;
    let change = ProposedChange {
        owner: worker("write").task_id,
        base: digest("a"),
        by,
    };
    let body = Blob::new(text.as_bytes().to_vec());
    let merged = MergedProposal {
        review: review(node, parent, Vec::new()),
        version: version("write", number, Some(parent), &body, Some(change)),
        body,
    };
    let from = newest(told, node).key;
    assert_eq!(from.kind, AgentKind::Critic);
    let event = AgentEvent::Merged(Box::new(merged));
    LeadInput::Report(AgentReport { from, event })
}

#[test]
fn both_changes_merge_and_reach_the_next_node_once() {
    let mut told = edited();
    for node in ["left", "right"] {
        assert_eq!(base(&told, node), Some(digest("a")));
        post(&mut told, node, node);
    }
    let first = merged(&told, "left", 2, "a", "ab");
    told.hear(first);
    // The critic did not know of that one: it looks again, and nothing is on record of what it said.
    let events = told.events.len();
    let late = merged(&told, "right", 2, "a", "ac");
    told.hear(late);
    assert_eq!(told.events.len(), events);
    let second = merged(&told, "right", 3, "ab", "abc");
    told.hear(second);
    let AgentTask::Work(task) = &newest(&told, "read").task else {
        panic!("it works");
    };
    assert_eq!(task.inputs, [digest("abc")]);
    let written = &told.lead.job().tasks[&worker("write").task_id];
    let bodies: Vec<Digest> = written.versions.iter().map(|version| version.body).collect();
    assert_eq!(bodies, ["a", "ab", "abc"].map(digest));
    assert_eq!(written.output, Some(digest("a")), "what it has made itself");
}

/// A lead that dies leaves all of a merge in the journal, or nothing.
#[test]
fn a_merge_is_recorded_with_the_end_of_its_task() {
    let mut told = edited();
    post(&mut told, "left", "ab");
    let input = merged(&told, "left", 2, "a", "ab");
    let mut out = Vec::new();
    told.lead.step(LeadContext::default(), input, &mut out);
    let frames = out.iter().filter_map(|step| match step {
        LeadAction::Append { events, .. } => Some(events.iter().map(JobEvent::kind).collect::<Vec<_>>()),
        _ => None,
    });
    let frames: Vec<_> = frames.collect();
    assert_eq!(frames.len(), 1);
    for kind in ["artifact_posted", "artifact_reviewed", "task_succeeded"] {
        assert!(frames[0].contains(&kind), "{frames:?}");
    }
    // The next lead knows nothing of a frame that was not written, and has the proposal reviewed again.
    let resumed = over(&told.events);
    assert_eq!(newest(&resumed, "left").key.kind, AgentKind::Critic);
}

#[test]
fn restarted_agent_keeps_its_base_version() {
    let mut told = edited();
    post(&mut told, "left", "ab");
    let input = merged(&told, "left", 2, "a", "ab");
    told.hear(input);
    let resumed = over(&told.events);
    assert_eq!(base(&resumed, "right"), Some(digest("a")));
}

#[test]
fn rejected_proposal_is_rebased_on_the_reviewed_version() {
    let mut told = edited();
    for node in ["left", "right"] {
        post(&mut told, node, node);
    }
    let input = merged(&told, "left", 2, "a", "ab");
    told.hear(input);
    let conflict = Violation {
        reason: ReasonCode::MergeConflict,
        detail: "in line 1".to_owned(),
    };
    let from = newest(&told, "right").key;
    let review = review("right", "ab", vec![conflict]);
    told.report(from, AgentEvent::Reviewed { review });
    assert_eq!(base(&told, "right"), Some(digest("ab")));
}

/// A person calls the artifact wrong while a change to it is under review.
#[test]
fn proposal_to_a_reopened_task_is_stale() {
    let mut told = edited();
    post(&mut told, "left", "ab");
    let write = worker("write").task_id;
    told.lead.journal.emit(JobEvent::TaskReopened {
        task_id: write,
        item: None,
    });
    let input = merged(&told, "left", 2, "a", "ab");
    told.hear(input);
    let reviews = &told.lead.job().tasks[&worker("left").task_id].reviews;
    let reasons = reviews.iter().flat_map(|review| &review.violations);
    let reasons: Vec<ReasonCode> = reasons.map(|flaw| flaw.reason).collect();
    assert_eq!(reasons, [ReasonCode::ProposalStale]);
    assert_eq!(told.lead.job().tasks[&write].versions.len(), 1);
}
