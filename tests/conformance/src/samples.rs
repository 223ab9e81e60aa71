//! Sample events of every kind, with fixed IDs, for the conformance suite and the golden frames.

use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{
    ApprovalId, ArtifactId, JobId, NodeId, ReceiptId, SignalId, StepId, TaskId, TenantId, ToolCallId,
};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, Review, Splice, Violation};
use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension, Usd};
use anthill_contracts::job::call::{
    ApprovalTerms, ApprovalVerdict, CallDecision, CallState, DeferredEnd, PolicyDecision,
};
use anthill_contracts::job::child::{Child, ChildPhase, ChildUsage, RelayedCall};
use anthill_contracts::job::choice::{ChoiceSubject, SubmissionChoice, WeighedOption};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::event::{Escalation, JobEvent, Reuse};
use anthill_contracts::job::extracted_text;
use anthill_contracts::job::plan::{MapItem, NodeKind, Plan, PlanCondition, PlanNode, PlanPatch};
use anthill_contracts::job::provenance::{ForkPoint, Provenance, Trial};
use anthill_contracts::job::shape::ResultSelection;
use anthill_contracts::job::spec::{
    InputSpec, JobSpec, KnowledgeSpec, ReviewSpec, RoutingSpec, Shape, WorkSpec,
};
use anthill_contracts::job::state::WorkspaceState;
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::{Wait, WaitOutcome, WaitRequest};
use anthill_contracts::job::workspace;
use anthill_contracts::knowledge::recall::SnapshotRef;
use anthill_contracts::knowledge::signal::{
    Arm, BundleClass, EvidenceClass, Exposure, Polarity, Proposal, Receipt, ScoredOutcome, SelectionReason,
    SignalBody, Trigger,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::TokenCountSource;
use anthill_contracts::ports::store::JobStatus;
use anthill_contracts::ports::tool::EffectClass;

/// Returns the ID of the sample job.
pub fn job_id() -> JobId {
    JobId::new(1_700_000_000_000, 1)
}

pub fn node_id() -> NodeId {
    NodeId::new(1_700_000_000_000, 2)
}

pub fn body(text: &str) -> Blob {
    Blob::new(text.as_bytes())
}

/// Returns a spec with every field set.
pub fn spec(tenant: &str) -> JobSpec {
    JobSpec {
        name: "brief".to_owned(),
        goal: "What does the colony promise?".to_owned(),
        tenant: tenant.parse::<TenantId>().expect("the name of a tenant"),
        shape: Shape::Plan,
        model: "builtin/extract".parse().expect("the name of a model"),
        inputs: vec![InputSpec {
            path: "/data/docs".into(),
            include: vec!["**/*.md".to_owned()],
            exclude: vec!["draft/**".to_owned()],
        }],
        budget: BudgetLimits {
            tokens_in: Some(100_000),
            usd: Some(Usd(500_000)),
            ..BudgetLimits::default()
        },
        review: ReviewSpec::default(),
        output: limits(),
        work: WorkSpec {
            answer_tokens_max: 2_000,
            ..WorkSpec::default()
        },
        plan: Some(plan()),
        knowledge: KnowledgeSpec::default(),
        routing: RoutingSpec::default(),
        bundle: None,
        params: serde_json::Map::new(),
        submitter: None,
        trace: None,
        draft: false,
        workspace: None,
        rows: None,
        conversation: None,
        user: None,
        labels: std::collections::BTreeMap::new(),
    }
}

/// Returns the limits on a result's length, as older versions journaled them.
fn limits() -> serde_json::Map<String, serde_json::Value> {
    let limits = [
        ("sections_max", 8),
        ("claims_max", 24),
        ("claims_per_document_max", 4),
        ("words_max", 1200),
    ];
    limits
        .map(|(name, limit)| (name.to_owned(), limit.into()))
        .into_iter()
        .collect()
}

/// Returns a plan with documents, a map over them, a reduce and a check.
pub fn plan() -> Plan {
    let node = |id: &str, kind, role: Option<&str>, deps: &[&str]| PlanNode {
        role: role.map(str::to_owned),
        deps: deps.iter().map(|dep| (*dep).to_owned()).collect(),
        ..PlanNode::new(id, kind)
    };
    let read = PlanNode {
        over: Some("documents".to_owned()),
        instructions: Some("quote briefly".to_owned()),
        review: true,
        optional: true,
        ..node("read", NodeKind::Map, Some("reader"), &["documents"])
    };
    let nodes = vec![
        node("documents", NodeKind::List, None, &[]),
        read,
        node("brief", NodeKind::Reduce, Some("writer"), &["read"]),
        node("verify", NodeKind::Check, None, &["brief"]),
    ];
    Plan::from_iter(nodes)
}

/// Returns a patch that adds another route to the brief, through a list that a node produces.
fn patch() -> PlanPatch {
    let condition = PlanCondition {
        of: "brief".to_owned(),
        at: Some("/count".to_owned()),
        above: Some(3.into()),
        ..PlanCondition::default()
    };
    let again = PlanNode {
        role: Some("reader".to_owned()),
        deps: vec!["brief".to_owned()],
        over: Some("brief".to_owned()),
        at: Some("/sections".to_owned()),
        when: Some(condition),
        ..PlanNode::new("again", NodeKind::Map)
    };
    PlanPatch {
        drop: vec!["verify".to_owned()],
        add: vec![Arc::new(again)],
        replace: vec![Arc::new(PlanNode::new("more", NodeKind::Join))],
    }
}

/// Returns the items of the plan's map node.
pub fn items() -> Vec<Arc<MapItem>> {
    let item = |path: &str| MapItem {
        document: Some(DocumentSlice {
            path: path.to_owned(),
            digest: Digest::of(path.as_bytes()),
            start: 0,
            end: 100,
        }),
        ..MapItem::inline(path)
    };
    vec![Arc::new(item("a.md")), Arc::new(item("b.md"))]
}

/// Returns the ID of the task that reads item `index`.
pub fn reader(index: u32) -> TaskId {
    TaskId::derive(job_id(), "read", Some(index))
}

/// Returns the cost of a sample step.
pub fn cost() -> Amount {
    Amount {
        tokens_in: 900,
        tokens_out: 120,
        usd_micro: 35,
        steps: 1,
        ..Amount::ZERO
    }
}

pub fn step(task_id: TaskId, seq: u32, kind: StepKind) -> StepRecord {
    StepRecord {
        step_id: StepId::derive(task_id, seq),
        seq,
        phase: StepPhase::Work,
        round: 0,
        kind,
        request: body("request").digest(),
        answer: body("answer").digest(),
        cost: cost(),
        details: None,
    }
}

/// Returns a step that calls a model.
pub fn model_step(task_id: TaskId, seq: u32) -> StepRecord {
    step(
        task_id,
        seq,
        StepKind::Model {
            model: "builtin/extract".to_owned(),
            counted: TokenCountSource::Provider,
            alias: None,
        },
    )
}

/// Returns the ID of a job that looks up memos and has none of its own.
pub fn asker() -> JobId {
    JobId::new(99, 1)
}

/// Returns a version of a reader's artifact.
pub fn version(task_id: TaskId, number: u32) -> Arc<ArtifactVersion> {
    let step_id = StepId::derive(task_id, number);
    Arc::new(ArtifactVersion {
        artifact_id: ArtifactId::derive(task_id, "findings"),
        name: "findings".to_owned(),
        version: number,
        parent: (number > 1).then(|| body(&format!("findings {}", number - 1)).digest()),
        body: body(&format!("findings {number}")).digest(),
        bytes: 10,
        owner: task_id,
        key: ToolCallId::derive(step_id, "post_artifact", "{}"),
        contract: "findings".to_owned(),
        model: "builtin/extract".to_owned(),
        trust: ContentTrust::External,
        change: None,
    })
}

/// Returns a review of a version, which accepts it if there are no violations.
pub fn review(task_id: TaskId, number: u32, violations: Vec<Violation>) -> Review {
    Review {
        artifact_id: ArtifactId::derive(task_id, "findings"),
        version: number,
        round: number - 1,
        score_milli: Some(if violations.is_empty() { 1000 } else { 500 }),
        violations,
        merged_with: None,
    }
}

/// Returns one event of each kind.
pub fn events() -> Vec<JobEvent> {
    let mut events = job_events();
    events.extend(task_events(reader(0)));
    events.extend(change_events(reader(0)));
    events.push(escalated(reader(0)));
    events.push(JobEvent::TaskDegraded {
        task_id: reader(0),
        level: DegradationLevel::SmallModels,
    });
    events.extend(question_events(reader(0)));
    events.extend(signal_events(reader(0)));
    events.push(JobEvent::StepLost {
        task_id: reader(0),
        step_id: StepId::derive(reader(0), 0),
        cost: cost().model_usage(),
    });
    events.push(JobEvent::StepAsked {
        task_id: reader(0),
        step_id: StepId::derive(reader(0), 0),
    });
    events.push(JobEvent::WorkClaimed {
        task_id: reader(0),
        name: "the cellar".to_owned(),
    });
    events.push(JobEvent::ModelChosen {
        task_id: reader(0),
        model: "local/small".parse().expect("a model's name"),
    });
    events.push(JobEvent::ModelFellBack {
        task_id: reader(0),
        from: "local/small".parse().expect("a model's name"),
        to: "local/spare".parse().expect("a model's name"),
        critic: false,
    });
    events.extend(ledger_events(reader(0)));
    let text = extracted_text::next_version(job_id(), "lease.pdf", &body("findings 1"), None);
    events.push(JobEvent::TextExtracted {
        version: Arc::new(text),
    });
    let edit = WorkspaceState::default().next_version(reader(0), workspace::EDITS, &body("findings 1"));
    events.push(JobEvent::WorkspaceChanged {
        version: Arc::new(edit),
    });
    events.push(JobEvent::WorkspaceRebased {
        task_id: reader(0),
        onto: 1,
    });
    events.extend(shape_events(reader(0)));
    let provenance = Box::new(Provenance {
        version: Some("sample@2".to_owned()),
        teaches_as: Some(body("version").digest()),
        trial: Some(Trial {
            rollout_id: body("rollout").digest(),
            stage: 1,
            is_candidate: true,
        }),
        fork: Some(ForkPoint {
            parent: JobId::new(1, 1),
            at: Some(reader(0)),
        }),
        parent: None,
    });
    events.push(JobEvent::ProvenanceRecorded { provenance });
    events.extend(team_events(reader(0)));
    events
}

/// Returns the events of a change to a shared artifact, a child job, and a call by that child.
fn team_events(task_id: TaskId) -> [JobEvent; 4] {
    let version = Arc::new(WorkspaceState::default().next_version(task_id, "log", &body("entry")));
    let splice = Box::new(Splice::between("", "entry"));
    let child = Arc::new(Child {
        job_id: JobId::child(task_id, 0),
        phase: ChildPhase::Paused(vec![task_id]),
        seq: 7,
        node: "one".to_owned(),
        usage: ChildUsage::default(),
    });
    let call = Arc::new(RelayedCall {
        caller: task_id,
        run: 2,
        role: "clerk".to_owned(),
        call_id: version.key,
        tool: "send".to_owned(),
        args: [("to".to_owned(), "all".into())].into_iter().collect(),
        reason: "it is due".to_owned(),
        effect: EffectClass::Irreversible,
        above: vec![(task_id, 0)],
        until: None,
        is_served: false,
    });
    [
        JobEvent::SharedArtifactChanged { version, splice },
        JobEvent::ChildChanged { task_id, child },
        JobEvent::CallRelayed { task_id, call },
        JobEvent::RowsRetried { model: None },
    ]
}

/// Returns the events of a choice, a selection and a waiting call.
fn shape_events(task_id: TaskId) -> [JobEvent; 4] {
    let option = WeighedOption {
        name: "single".to_owned(),
        jobs: 4,
        success_milli: Some(750),
        usd_micro: 1_200,
        rejected: None,
    };
    let choice = Box::new(SubmissionChoice {
        subject: ChoiceSubject::Shape,
        node: None,
        scope: "shape/sample".parse().ok(),
        taken: option.name.clone(),
        why: "it is the only option".to_owned(),
        options: vec![option],
    });
    let selection = Box::new(ResultSelection {
        winner: Some(reader(1)),
        distinct: vec![vec![reader(1)]],
        why: "attempt 1 was the first valid one".to_owned(),
    });
    let wait = Box::new(Wait {
        request: None,
        task_id,
        call_id: call(task_id, 0).call_id,
        wanted: WaitRequest::Lock {
            name: "the cellar".to_owned(),
            hold_ms: 1_000,
        },
        until: Some(Timestamp(1_700_000_001_000)),
    });
    let outcome = Box::new(WaitOutcome {
        is_granted: true,
        text: "locked".to_owned(),
        held_until: Some(Timestamp(1_700_000_002_000)),
        ..WaitOutcome::default()
    });
    [
        JobEvent::ChoiceMade { choice },
        JobEvent::ResultSelected { task_id, selection },
        JobEvent::WaitStarted { wait },
        JobEvent::WaitEnded { task_id, outcome },
    ]
}

/// Returns the decision that a write of a task needs one approval. `seq` is its step.
pub fn call(task_id: TaskId, seq: u32) -> CallDecision {
    CallDecision {
        call_id: ToolCallId::derive(StepId::derive(task_id, seq), "refund", "{}"),
        seq,
        tool: "refund".to_owned(),
        effect: EffectClass::IdempotentWrite,
        arguments: body("arguments").digest(),
        reason: Some(body("reason").digest()),
        decision: PolicyDecision::Ask,
        rule: Some("large-refunds".to_owned()),
        message: "refunds above 50 need approval".to_owned(),
        approval: Some(ApprovalTerms {
            binding: Digest::of(b"tool and rule"),
            quorum: 1,
            approvers: vec!["key k3Jx90aQ".to_owned()],
            expires_at: Timestamp(1_700_000_002_000),
        }),
        undoes: None,
        normalized: None,
        once: None,
    }
}

/// Returns the events of a write that is edited, sent and replayed, and the start of a compensation.
fn ledger_events(task_id: TaskId) -> Vec<JobEvent> {
    let first = Box::new(call(task_id, 1));
    let second = call(task_id, 2);
    let call_id = first.call_id;
    let approval_id = ApprovalId::derive(
        call_id,
        None,
        Digest::of(b"tool and rule").as_bytes(),
        first.arguments.as_bytes(),
    );
    vec![
        JobEvent::CallDecided { task_id, call: first },
        JobEvent::TaskParked { task_id },
        JobEvent::ApprovalAnswered {
            task_id,
            call_id,
            approval_id,
            by: "key k3Jx90aQ".to_owned(),
            verdict: ApprovalVerdict::Edit(Arc::new(serde_json::json!({ "amount": 49.5, "order": "A-1" }))),
        },
        JobEvent::TaskResumed { task_id },
        JobEvent::EffectPrepared {
            task_id,
            call_id,
            at: Timestamp(1_700_000_001_500),
        },
        JobEvent::CallSettled {
            task_id,
            call_id,
            state: CallState::Done,
            result: Some(body("result").digest()),
            detail: "found in the shop".to_owned(),
            by: Some("user 1000".to_owned()),
        },
        JobEvent::EffectReplayed {
            task_id,
            call_id: second.call_id,
            seq: second.seq,
            of: call_id,
        },
        JobEvent::CompensationStarted {
            by: Some("user 1000".to_owned()),
            then: Box::new(DeferredEnd {
                status: JobStatus::Failed,
                reason: Some(ReasonCode::ModelError),
                detail: "no answer".to_owned(),
                output: None,
            }),
        },
    ]
}

/// Returns a receipt with a text that was shown and an action that was withheld for measurement.
pub fn receipt(task_id: TaskId) -> Receipt {
    let exposure = |kept, body| Exposure {
        signal: SignalId::of_parts(&[b"sample"]),
        propensity_milli: 980,
        kept,
        chosen: if kept {
            SelectionReason::Drawn
        } else {
            SelectionReason::Probation
        },
        tokens: 12,
        polarity: Polarity::Do,
        body,
        credit_milli: None,
        mean_micro: 52_000,
    };
    let text = SignalBody::Text {
        text: "Quote the sentence with the figure in it.".to_owned(),
    };
    let action = SignalBody::Action {
        schema: "extract_strategy".to_owned(),
        args: r#"{"rank":"lead"}"#.to_owned(),
    };
    Receipt {
        receipt_id: ReceiptId::derive(task_id, "worker"),
        job_id: job_id(),
        task_id,
        tenant: TenantId::default(),
        scope: "read/markdown".parse().expect("a scope"),
        bundle: BundleClass { family: 7, exact: 9 },
        arm: Arm::Treated,
        exposures: vec![exposure(true, text), exposure(false, action)],
        at: Timestamp(1_700_000_000_400),
        model: None,
        weighed: Vec::new(),
        external: None,
        task: None,
    }
}

fn signal_events(task_id: TaskId) -> Vec<JobEvent> {
    let receipt = receipt(task_id);
    let outcome = ScoredOutcome {
        receipt_id: receipt.receipt_id,
        score_milli: 875,
        class: EvidenceClass::Verifier,
        harm: false,
        at: Timestamp(1_700_000_000_900),
    };
    let proposal = Proposal {
        polarity: Polarity::Avoid,
        body: SignalBody::Text {
            text: "Do not join two sentences into one quotation.".to_owned(),
        },
        trigger: Trigger::default(),
        parents: Vec::new(),
        source: String::new(),
    };
    vec![
        JobEvent::KnowledgeCut {
            cut: SnapshotRef {
                digest: Digest::of(b"what was known"),
                at: Timestamp(1_700_000_000_700),
            },
            inputs: Digest::of(b"the inputs"),
            documents: 12,
        },
        JobEvent::SignalsProposed {
            task_id,
            proposals: vec![proposal],
        },
        JobEvent::SignalCredited {
            task_id,
            receipt_id: receipt.receipt_id,
            outcome: Some(outcome),
        },
        JobEvent::SignalExposed {
            task_id,
            receipt: Box::new(receipt),
        },
    ]
}

fn job_events() -> Vec<JobEvent> {
    let partial = Some(body("partial").digest());
    let output = Some(body("brief").digest());
    let reason = ReasonCode::BudgetExhausted(Dimension::TokensIn);
    vec![
        JobEvent::JobSubmitted {
            spec: Arc::new(spec("default")),
        },
        JobEvent::LeadChanged {
            node_id: node_id(),
            epoch: 1,
        },
        JobEvent::PlanRefused {
            proposal: 1,
            reasons: vec!["`a` depends on itself".to_owned()],
        },
        JobEvent::PlanProposed {
            plan: plan(),
            author: "template:map_reduce_verify".to_owned(),
        },
        JobEvent::NodeExpanded {
            node: "read".to_owned(),
            items: items(),
        },
        JobEvent::BudgetExhausted {
            task_id: Some(reader(0)),
            dimension: Dimension::TokensIn,
        },
        JobEvent::BudgetToppedUp {
            limits: BudgetLimits {
                steps: Some(9),
                ..BudgetLimits::default()
            },
        },
        JobEvent::JobPaused {
            reason,
            detail: "the budget is used up".to_owned(),
            partial,
            wall_ms: 700,
            until: None,
            obstacle: None,
            provider: None,
        },
        JobEvent::JobSucceeded { output, wall_ms: 900 },
        JobEvent::JobFailed {
            reason: ReasonCode::ModelError,
            detail: "no answer".to_owned(),
            wall_ms: 5,
        },
        JobEvent::JobCancelled { wall_ms: 6 },
    ]
}

/// Returns the events of a task from its start to its success.
fn task_events(task_id: TaskId) -> Vec<JobEvent> {
    let step_id = StepId::derive(task_id, 0);
    let tool = StepKind::Tool {
        call_id: ToolCallId::derive(step_id, "read_file", "{}"),
        tool: "read_file".to_owned(),
        ok: true,
    };
    let finding = Violation {
        reason: ReasonCode::QuoteNotFound,
        detail: "claim 1".to_owned(),
    };
    let reused = Some(Reuse {
        job_id: JobId::new(1_600_000_000_000, 3),
        task_id,
        saved: cost(),
        score: None,
    });
    vec![
        JobEvent::TaskStarted { task_id, attempt: 1 },
        JobEvent::BudgetReserved {
            task_id,
            step_id,
            amount: cost(),
        },
        JobEvent::StepRecorded {
            task_id,
            step: step(task_id, 0, tool),
        },
        JobEvent::BudgetReleased { task_id, step_id },
        JobEvent::ArtifactPosted {
            task_id,
            version: version(task_id, 2),
        },
        JobEvent::ArtifactReviewed {
            task_id,
            review: review(task_id, 2, vec![finding]),
        },
        JobEvent::TaskSucceeded {
            task_id,
            output: Some(body("findings 2").digest()),
            reused,
            memo: Some(Digest::of(b"memo")),
        },
    ]
}

/// Returns the events of a task's retry, failure, cancellation and reopening, and of changes to the plan and inputs.
fn change_events(task_id: TaskId) -> Vec<JobEvent> {
    vec![
        JobEvent::TaskRetried {
            task_id,
            attempt: 1,
            detail: "it panicked".to_owned(),
            reason: None,
        },
        JobEvent::TaskFailed {
            task_id,
            reason: ReasonCode::Poison,
            detail: "three crashes".to_owned(),
        },
        JobEvent::TaskCancelled {
            task_id,
            reason: ReasonCode::Cancelled,
        },
        JobEvent::TaskReopened {
            task_id,
            item: items().into_iter().next(),
        },
        JobEvent::NodeGrown {
            node: "read".to_owned(),
            items: items(),
        },
        JobEvent::InputsChanged {
            paths: vec!["a.md".to_owned()],
        },
        JobEvent::NodeSkipped {
            node: "read".to_owned(),
            detail: "its condition does not hold".to_owned(),
        },
        JobEvent::PlanPatched {
            version: 2,
            patch: patch(),
            author: "test".to_owned(),
            reason: "tool_timeout".to_owned(),
        },
    ]
}

/// Returns the events of a question to a person and its answer.
fn question_events(task_id: TaskId) -> Vec<JobEvent> {
    vec![
        JobEvent::QuestionAsked {
            task_id,
            until: Some(Timestamp(1_700_000_001_000)),
            wording: None,
        },
        JobEvent::QuestionAnswered {
            task_id,
            text: "yes".to_owned(),
            by: Some("user 1000".to_owned()),
        },
    ]
}

/// Returns the event of a task's escalation to a larger model.
fn escalated(task_id: TaskId) -> JobEvent {
    let escalation = Escalation {
        from: "local/small".parse().expect("the name of a model"),
        to: "openai/large".parse().expect("the name of a model"),
        reason: ReasonCode::CriticRejected,
        detail: "quote_not_found: claim 1".to_owned(),
    };
    JobEvent::TaskEscalated { task_id, escalation }
}
