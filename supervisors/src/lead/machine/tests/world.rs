//! A simulated environment for the lead, with an always durable journal and scripted agents.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use anthill_actors::agent::{
    AgentCommand, AgentEvent, AgentFailure, AgentKey, AgentKind, AgentReport, Reservation,
};
use anthill_actors::worker::RejectedWork;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{
    ArtifactId, JobId, NodeId, ReceiptId, SignalId, StepId, TaskId, TenantId, ToolCallId,
};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, Review, Violation};
use anthill_contracts::job::budget::{Amount, BudgetLimits};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{MapItem, NodeKind, Plan, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::recall::{RunTokenUsage, SnapshotRef};
use anthill_contracts::knowledge::signal::{
    Arm, BundleClass, Exposure, Polarity, Proposal, Receipt, ScoredOutcome, SelectionReason, SignalBody,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::TokenCountSource;
use anthill_contracts::ports::store::Memo;

use crate::lead::budgeted_job::BudgetedJob;
use crate::lead::machine::{
    AgentAssignment, AgentTask, InputListing, Invalidation, Lead, LeadAction, LeadContext, LeadInput,
    ListedText, LoadedText, RunStart,
};
use crate::testing::roles;

/// How agents behave.
#[derive(Debug, Clone, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each stands for something that agents do or not"
)]
pub(super) struct Behaviour {
    /// What a step costs beyond being a step.
    pub(super) cost: Amount,
    /// Whether agents say that their models are about to be asked.
    pub(super) asks: bool,
    /// How often the worker of the first document crashes, with each of its models.
    pub(super) crashes: u32,
    /// How often the first reviews reject.
    pub(super) rejections: u32,
    /// How many models of a list have all of their work rejected.
    pub(super) weak_models: usize,
    /// How many models of a list go round in circles.
    pub(super) circling_models: usize,
    /// After how many steps that is seen.
    pub(super) circle_steps: usize,
    /// Whether every lookup finds earlier work.
    pub(super) remembers: bool,
    /// What workers have learned.
    pub(super) lessons: Vec<Proposal>,
    /// Whether the provider refuses to work.
    pub(super) provider_down: bool,
    /// Whether the job goes on when a reader fails.
    pub(super) readers_are_optional: bool,
    /// Why the readers of these documents fail, by the document's number.
    pub(super) troubles: BTreeMap<u32, ReasonCode>,
    /// Documents that are listed with other content, and into how many parts they are cut.
    pub(super) relisted: BTreeMap<u32, u32>,
    /// Documents that are gone when the inputs are listed.
    pub(super) gone: BTreeSet<u32>,
    /// Which documents are found changed when a brief is about to be written or reviewed, one list a time.
    pub(super) changes: Vec<(AgentKind, Vec<String>)>,
}

/// The world around one lead.
pub(super) struct World {
    pub(super) journal: Vec<Vec<JobEvent>>,
    pub(super) behaviour: Behaviour,
    pub(super) plan_reasons: Vec<String>,
    pub(super) topup: Option<BudgetLimits>,
    pub(super) invalid: Option<Invalidation>,
    /// What nodes have made, where a story says so; else it is not looked into.
    pub(super) bodies: BTreeMap<Digest, Blob>,
    /// Extracted texts, by the path of their document.
    pub(super) texts: BTreeMap<String, Blob>,
    pub(super) cancel_after_frames: Option<usize>,
    pub(super) told_early: Vec<String>,
    pub(super) stops_agents_often: bool,
    pub(super) agents_per_reader: Option<u64>,
    /// What the knowledge holds for the job.
    pub(super) cut: Option<SnapshotRef>,
    /// Leads that the knowledge tells first that what it held is gone.
    pub(super) loses: u32,
    /// As of when, and by which seeds, it was asked.
    pub(super) recalled: Vec<(AgentKey, Digest, Option<SnapshotRef>)>,
    /// Whether the knowledge answers what agents are shown.
    pub(super) knows: bool,
    /// Whether the knowledge acknowledges what it is told.
    pub(super) acknowledges: bool,
    /// What the knowledge was told.
    pub(super) concluded: Vec<(ReceiptId, Vec<ScoredOutcome>, Vec<Proposal>)>,
    /// What the knowledge was told that runs have spent.
    pub(super) spent: Vec<(ReceiptId, Option<RunTokenUsage>)>,
    /// Runs of which the knowledge was told that checks have refused their work.
    pub(super) refused: BTreeSet<ReceiptId>,
    /// The refused work of other models that workers were shown.
    pub(super) shown_refused: Vec<RejectedWork>,
    /// How many workers were told that an earlier attempt got nowhere.
    pub(super) told_stalls: usize,
    /// With how much less than usual tasks begin.
    pub(super) level: DegradationLevel,
    documents: u32,
    pub(super) spec: JobSpec,
    durable_steps: BTreeSet<StepId>,
    durable_grants: BTreeSet<StepId>,
    crashed: BTreeMap<(TaskId, usize), u32>,
    inbox: VecDeque<LeadInput>,
}

fn node(id: &str, kind: NodeKind, role: Option<&str>, deps: &[&str]) -> PlanNode {
    PlanNode {
        role: role.map(str::to_owned),
        deps: deps.iter().map(|dep| (*dep).to_owned()).collect(),
        over: (kind == NodeKind::Map).then(|| "documents".to_owned()),
        review: role.is_some(),
        ..PlanNode::new(id, kind)
    }
}

fn plan() -> Plan {
    Plan::from_iter([
        node("documents", NodeKind::List, None, &[]),
        node("read", NodeKind::Map, Some("reader"), &["documents"]),
        node("brief", NodeKind::Reduce, Some("writer"), &["read"]),
        node("verify", NodeKind::Check, None, &["brief"]),
    ])
}

/// What is known at some moment.
pub(super) fn cut(number: u8) -> SnapshotRef {
    SnapshotRef {
        digest: Digest::of(&[number]),
        at: Timestamp(u64::from(number)),
    }
}

fn job_id() -> JobId {
    JobId::new(1, 1)
}

/// What an agent is shown: one text.
pub(super) fn receipt(key: AgentKey) -> Receipt {
    let exposure = Exposure {
        signal: SignalId::of_parts(&[b"text"]),
        propensity_milli: 1000,
        kept: true,
        chosen: SelectionReason::Drawn,
        tokens: 4,
        polarity: Polarity::Do,
        body: SignalBody::Text {
            text: "Look twice.".to_owned(),
        },
        credit_milli: None,
        mean_micro: 1,
    };
    Receipt {
        receipt_id: ReceiptId::derive(key.task_id, key.kind.as_str()),
        job_id: job_id(),
        task_id: key.task_id,
        tenant: TenantId::default(),
        scope: "read/text".parse().expect("a scope"),
        bundle: BundleClass::default(),
        arm: Arm::Treated,
        exposures: vec![exposure],
        at: Timestamp::default(),
        model: None,
        weighed: Vec::new(),
        external: None,
        task: None,
    }
}

impl World {
    pub(super) fn new(documents: u32, budget: BudgetLimits) -> Self {
        let spec = serde_json::json!({"name": "t", "goal": "why?", "budget": budget});
        Self {
            journal: Vec::new(),
            behaviour: Behaviour::default(),
            plan_reasons: Vec::new(),
            topup: None,
            invalid: None,
            bodies: BTreeMap::new(),
            texts: BTreeMap::new(),
            cancel_after_frames: None,
            told_early: Vec::new(),
            stops_agents_often: false,
            agents_per_reader: None,
            cut: Some(cut(1)),
            loses: 0,
            recalled: Vec::new(),
            knows: true,
            acknowledges: true,
            concluded: Vec::new(),
            spent: Vec::new(),
            refused: BTreeSet::new(),
            shown_refused: Vec::new(),
            told_stalls: 0,
            level: DegradationLevel::Usual,
            documents,
            spec: serde_json::from_value(spec).expect("the spec is valid"),
            durable_steps: BTreeSet::new(),
            durable_grants: BTreeSet::new(),
            crashed: BTreeMap::new(),
            inbox: VecDeque::new(),
        }
    }

    /// The same job after its process died, with the first frames of its journal.
    pub(super) fn resumed(other: &Self, frames: usize) -> Self {
        let mut world = Self::new(other.documents, BudgetLimits::default());
        world.spec = other.spec.clone();
        for events in &other.journal[..frames] {
            world.keep(events.clone());
        }
        world
    }

    /// Runs a lead until it has ended.
    pub(super) fn run(&mut self) -> Lead {
        let mut job = BudgetedJob::new(job_id());
        self.journal.iter().flatten().for_each(|event| job.apply(event));
        let epoch = job.epoch + 1;
        let spec = job.spec.is_none().then(|| Arc::new(self.spec.clone()));
        let mut lead = Lead::new(job, self.journal.len() as u64, Arc::clone(roles()));
        let topup = self.topup;
        self.inbox.push_back(LeadInput::Start(RunStart {
            node_id: NodeId::new(1, 1),
            epoch,
            spec,
            bundle: Vec::new(),
            topup,
            invalid: self.invalid.take(),
            request: None,
        }));
        let mut inputs = 0;
        while let Some(input) = self.inbox.pop_front() {
            inputs += 1;
            assert!(inputs < 10_000, "the job does not end");
            let mut out = Vec::new();
            lead.step(
                LeadContext {
                    run_ms: inputs,
                    random: inputs,
                    now: Timestamp(inputs),
                    degradation: self.level,
                },
                input,
                &mut out,
            );
            assert_eq!(lead.check(), Ok(()));
            for step in out {
                self.perform(&lead, step);
            }
        }
        assert!(lead.has_ended(), "the job is stuck: {:?}", lead.job().nodes);
        lead
    }

    fn keep(&mut self, events: Vec<JobEvent>) {
        for event in &events {
            match event {
                JobEvent::StepRecorded { step, .. } => drop(self.durable_steps.insert(step.step_id)),
                JobEvent::BudgetReserved { step_id, .. } => drop(self.durable_grants.insert(*step_id)),
                _ => {}
            }
        }
        self.journal.push(events);
    }

    fn perform(&mut self, lead: &Lead, step: LeadAction) {
        if self.stops_agents_often {
            self.inbox.push_back(LeadInput::AgentsStopped);
        }
        match step {
            LeadAction::Append { seq, events, .. } => {
                self.keep(events);
                assert_eq!(seq, self.journal.len() as u64);
                self.inbox.push_back(LeadInput::Appended { seq });
                if self.cancel_after_frames == Some(self.journal.len()) {
                    self.inbox.push_back(LeadInput::Cancel);
                }
            }
            LeadAction::ListInputs => self.list(),
            LeadAction::LoadTexts(texts) => {
                let fetch = |ListedText { path, .. }| LoadedText {
                    body: self.texts[&path].clone(),
                    path,
                };
                let texts = Ok(texts.into_iter().map(fetch).collect());
                self.inbox.push_back(LeadInput::TextsLoaded { texts });
            }
            LeadAction::QueryInputs(reading) => {
                let found = Ok(reading.evaluate(&self.bodies));
                self.inbox.push_back(LeadInput::InputsQueried { reading, found });
            }
            LeadAction::MakePlan(_) => self.make_plan(),
            LeadAction::LookUpMemo(lookup) => self.look_up(lookup.task_id),
            LeadAction::PinSnapshot { .. } => {
                self.inbox.push_back(LeadInput::SnapshotPinned { cut: self.cut });
            }
            LeadAction::Recall { key, .. } if self.loses > 0 => {
                self.loses -= 1;
                self.cut = Some(cut(2));
                self.inbox.push_back(LeadInput::SnapshotLost { key });
            }
            LeadAction::Recall { key, request, .. } => {
                self.recalled.push((key, request.seed, request.cut));
                let receipt = Receipt {
                    receipt_id: request.receipt_id,
                    ..receipt(key)
                };
                let receipt = self.knows.then(|| Box::new(receipt));
                self.inbox.push_back(LeadInput::Recalled { key, receipt });
            }
            LeadAction::ReportRun(report) => {
                let receipt_id = report.receipt.receipt_id;
                if report.refused {
                    self.refused.insert(receipt_id);
                }
                self.concluded
                    .push((receipt_id, report.outcomes, report.proposals));
                self.spent.push((receipt_id, report.spent));
                self.inbox.push_back(LeadInput::RunReported {
                    receipt_id,
                    is_acknowledged: self.acknowledges,
                });
            }
            LeadAction::StartAgent(plan) => self.start(lead, &plan),
            LeadAction::SendCommand(key, order) => self.tell(lead, key, &order),
            LeadAction::ArmBackoff { task_id, .. } => {
                self.inbox.push_back(LeadInput::BackoffOver { task_id });
            }
            LeadAction::StopAgents => self.inbox.push_back(LeadInput::AgentsStopped),
            LeadAction::Compose(_) => {
                let body = Some(Blob::new(b"partial".to_vec()));
                self.inbox.push_back(LeadInput::PartialReady { body });
            }
            LeadAction::ArmWallTimer { .. }
            | LeadAction::ArmExpiry { .. }
            | LeadAction::ValidatePlan(_)
            | LeadAction::OpenBlackboard { .. }
            | LeadAction::ShowVersion(_)
            | LeadAction::Reply(_)
            | LeadAction::StopWaiting(_)
            | LeadAction::StopAgent(_)
            | LeadAction::Child(_)
            | LeadAction::MakePatch { .. }
            | LeadAction::End => {}
        }
    }

    fn look_up(&mut self, task_id: TaskId) {
        let output = Digest::of(task_id.to_string().as_bytes());
        let memo = Memo {
            job_id: job_id(),
            task_id,
            output,
            cost: Amount::ZERO,
            score: None,
        };
        let memo = self.behaviour.remembers.then_some(memo);
        self.inbox.push_back(LeadInput::MemoLookedUp {
            task_id,
            key: Some(output),
            memo,
        });
    }

    fn make_plan(&mut self) {
        let mut plan = plan();
        let readers = Arc::make_mut(&mut plan.nodes[1]);
        readers.budget.agents = self.agents_per_reader;
        readers.optional = self.behaviour.readers_are_optional;
        let plan = Some((plan, "template:test".to_owned()));
        self.inbox.push_back(LeadInput::PlanMade {
            plan,
            reasons: self.plan_reasons.clone(),
        });
    }

    fn list(&mut self) {
        let there = (0..self.documents).filter(|index| !self.behaviour.gone.contains(index));
        let items = there.flat_map(|index| {
            let parts = self.behaviour.relisted.get(&index).copied();
            let mut content = index.to_le_bytes().to_vec();
            content.extend_from_slice(if parts.is_some() { b"new" } else { b"d" });
            (0..parts.unwrap_or(1)).map(move |part| MapItem {
                document: Some(DocumentSlice {
                    path: format!("d{index}"),
                    digest: Digest::of(&content),
                    start: u64::from(part),
                    end: u64::from(part) + 1,
                }),
                ..MapItem::inline(format!("d{index} part {part}"))
            })
        });
        let text = |(path, body): (&String, &Blob)| ListedText {
            path: path.clone(),
            digest: body.digest(),
            bytes: body.bytes().len() as u64,
        };
        let listed = InputListing {
            items: items.map(Arc::new).collect(),
            documents: self.documents as usize,
            body: Blob::new(b"listing".to_vec()),
            texts: self.texts.iter().map(text).collect(),
        };
        self.inbox
            .push_back(LeadInput::InputsListed { listed: Ok(listed) });
    }

    fn report(&mut self, from: AgentKey, event: AgentEvent) {
        self.inbox
            .push_back(LeadInput::Report(AgentReport { from, event }));
    }

    fn start(&mut self, lead: &Lead, plan: &AgentAssignment) {
        if let AgentTask::Work(task) = &plan.task {
            self.shown_refused.extend(task.rejected_work.clone());
            let mut told = task.objections.iter().map(|flaw| flaw.reason);
            self.told_stalls += usize::from(told.any(|reason| reason == ReasonCode::Stalled));
        }
        let key = plan.key;
        let task = &lead.job().tasks[&key.task_id];
        let first_reader = TaskId::derive(job_id(), "read", Some(0));
        let tier = (key.task_id, task.refused_tiers.len());
        let crashed = self.crashed.entry(tier).or_default();
        if key.task_id == first_reader && *crashed < self.behaviour.crashes {
            *crashed += 1;
            self.inbox.push_back(LeadInput::Crashed {
                agent: key,
                detail: "boom".to_owned(),
            });
            return;
        }
        if self.behaviour.provider_down {
            let failure = AgentFailure {
                reason: ReasonCode::ModelError,
                detail: "down".to_owned(),
                concerns_job: true,
            };
            self.report(key, AgentEvent::Failed { failure });
            return;
        }
        let document = task
            .path()
            .and_then(|path| path.strip_prefix('d')?.parse::<u32>().ok());
        if let Some(reason) = document.and_then(|document| self.behaviour.troubles.get(&document)) {
            let failure = AgentFailure {
                reason: *reason,
                detail: "it cannot be done".to_owned(),
                concerns_job: false,
            };
            self.report(key, AgentEvent::Failed { failure });
            return;
        }
        let changes = &mut self.behaviour.changes;
        let is_due = document.is_none() && changes.first().is_some_and(|(kind, _)| *kind == key.kind);
        if is_due {
            let (_, paths) = changes.remove(0);
            self.report(key, AgentEvent::InputsChanged { paths });
            return;
        }
        if key.kind == AgentKind::Critic {
            self.review(lead, key);
        } else {
            self.work(lead, key);
        }
    }

    /// Whether the model whose turn it is goes round in circles.
    fn is_circling(&self, task: &TaskState) -> bool {
        task.refused_tiers.len() < self.behaviour.circling_models
    }

    /// Hands in what there is, or takes the next step.
    fn work(&mut self, lead: &Lead, key: AgentKey) {
        let task = &lead.job().tasks[&key.task_id];
        let is_circling = self.is_circling(task);
        if is_circling && task.current_steps().len() >= self.behaviour.circle_steps {
            let failure = AgentFailure {
                reason: ReasonCode::Stalled,
                detail: "it made the same call again and again".to_owned(),
                concerns_job: false,
            };
            self.report(key, AgentEvent::Failed { failure });
        } else if !is_circling && task.current_steps().iter().any(|step| step.round == task.round()) {
            self.post(lead, key);
        } else {
            let step_id = StepId::derive(key.task_id, number(task.steps.len()));
            let amount = Amount {
                steps: 1,
                ..self.behaviour.cost
            };
            self.report(
                key,
                AgentEvent::Reserve(Reservation {
                    step_id,
                    amount,
                    floor: None,
                }),
            );
        }
    }

    fn tell(&mut self, lead: &Lead, key: AgentKey, order: &AgentCommand) {
        match *order {
            AgentCommand::Granted(step_id) if self.behaviour.asks => {
                self.report(key, AgentEvent::SendingRequest(step_id));
            }
            AgentCommand::Granted(step_id)
            | AgentCommand::GrantedLess(step_id, _)
            | AgentCommand::MaySend(step_id) => {
                if !self.durable_grants.contains(&step_id) {
                    self.told_early.push(format!("{step_id} was granted"));
                }
                let task = &lead.job().tasks[&key.task_id];
                let body = Blob::new(step_id.to_string().into_bytes());
                let step = StepRecord {
                    step_id,
                    seq: number(task.steps.len()),
                    phase: StepPhase::Work,
                    round: task.round(),
                    kind: StepKind::Model {
                        model: "test".to_owned(),
                        counted: TokenCountSource::Provider,
                        alias: None,
                    },
                    request: body.digest(),
                    answer: body.digest(),
                    cost: Amount {
                        steps: 1,
                        ..self.behaviour.cost
                    },
                    details: None,
                };
                self.report(
                    key,
                    AgentEvent::StepTaken {
                        step: Box::new(step),
                        blobs: vec![body],
                        edit: None,
                        next: None,
                    },
                );
            }
            AgentCommand::Refused(_, dimension) => {
                let failure = AgentFailure {
                    reason: ReasonCode::BudgetExhausted(dimension),
                    detail: String::new(),
                    concerns_job: false,
                };
                self.report(key, AgentEvent::Failed { failure });
            }
            AgentCommand::Claimed(..) | AgentCommand::Call(_) => {
                unreachable!("no agent of this world claims work or calls a tool")
            }
            AgentCommand::Durable(step_id) => {
                if !self.durable_steps.contains(&step_id) {
                    self.told_early.push(format!("{step_id} was called durable"));
                }
                if self.is_circling(&lead.job().tasks[&key.task_id]) {
                    self.work(lead, key);
                } else {
                    self.post(lead, key);
                }
            }
        }
    }

    fn post(&mut self, lead: &Lead, key: AgentKey) {
        let task = &lead.job().tasks[&key.task_id];
        let last = task.steps.last().expect("a step was taken").step_id;
        let body = Blob::new(format!("body of {last}").into_bytes());
        let version = ArtifactVersion {
            artifact_id: ArtifactId::derive(key.task_id, "out"),
            name: "out".to_owned(),
            version: number(task.versions.len()) + 1,
            parent: task.versions.last().map(|version| version.body),
            body: body.digest(),
            bytes: body.bytes().len() as u64,
            owner: key.task_id,
            key: ToolCallId::derive(last, "post_artifact", "{}"),
            contract: "findings".to_owned(),
            model: "test".to_owned(),
            trust: ContentTrust::Internal,
            change: None,
        };
        self.report(
            key,
            AgentEvent::Posted {
                edit: None,
                version: Arc::new(version),
                body,
                lessons: self.behaviour.lessons.clone(),
            },
        );
    }

    fn review(&mut self, lead: &Lead, key: AgentKey) {
        let task = &lead.job().tasks[&key.task_id];
        let round = task.round();
        let is_weak = task.refused_tiers.len() < self.behaviour.weak_models;
        let rejects = (is_weak || round < self.behaviour.rejections) && !task.versions.is_empty();
        let flaw = Violation {
            reason: ReasonCode::QuoteNotFound,
            detail: "not there".to_owned(),
        };
        let review = Review {
            artifact_id: ArtifactId::derive(key.task_id, "out"),
            version: task.versions.last().map_or(1, |version| version.version),
            round,
            violations: if rejects { vec![flaw] } else { Vec::new() },
            score_milli: Some(1000),
            merged_with: None,
        };
        self.report(key, AgentEvent::Reviewed { review });
    }
}

fn number(count: usize) -> u32 {
    u32::try_from(count).expect("a test counts to small numbers")
}
