//! Fixture of a job dated January 1970 whose calls still wait for a person. It is backdated because a test cannot wait
//! for an hour.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TaskId, ToolCallId};
use anthill_contracts::job::call::{ApprovalTerms, CallDecision, CallState, PolicyDecision, arguments_blob};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::{SystemClock, Timestamp};
use anthill_contracts::ports::tool::EffectClass;
use anthill_kit::cli::Workplace;
use anthill_kit::jobs::append_frames;
use anthill_store::{SqliteStore, StoreOptions};
use serde_json::json;

use crate::served::rig::Served;

fn ids() -> (JobId, ToolCallId) {
    (JobId::new(1, 1), ToolCallId::from_bytes([1; 16]))
}

/// Writes the job, with one call in doubt and one that waits for approval, to the data of a stopped daemon.
pub(super) fn add(place: &Workplace) {
    let (job_id, call_id) = ids();
    let arguments = arguments_blob(&json!({}));
    let task_id = TaskId::planning(job_id);
    let spec = serde_json::from_value(json!({ "name": "old", "goal": "Send the mails." }));
    let spec = Arc::new(spec.expect("the spec is complete"));
    let allowed = CallDecision {
        call_id,
        seq: 0,
        tool: "send".to_owned(),
        effect: EffectClass::Irreversible,
        arguments: arguments.digest(),
        reason: None,
        decision: PolicyDecision::Allow,
        rule: None,
        message: String::new(),
        approval: None,
        undoes: None,
        normalized: None,
        once: None,
    };
    let asked = CallDecision {
        call_id: ToolCallId::from_bytes([2; 16]),
        seq: 1,
        decision: PolicyDecision::Ask,
        approval: Some(ApprovalTerms {
            binding: Digest::of(b"rule"),
            quorum: 1,
            approvers: Vec::new(),
            expires_at: Timestamp(1 << 44),
        }),
        ..allowed.clone()
    };
    let started = JobEvent::TaskStarted { task_id, attempt: 1 };
    let mut events = vec![JobEvent::JobSubmitted { spec }, started];
    events.extend(
        [allowed, asked]
            .map(Box::new)
            .map(|call| JobEvent::CallDecided { task_id, call }),
    );
    events.push(JobEvent::CallSettled {
        task_id,
        call_id,
        state: CallState::InDoubt,
        result: None,
        detail: String::new(),
        by: None,
    });
    let clock = Arc::new(SystemClock::new());
    let store = SqliteStore::open(&place.path(".anthill"), clock, StoreOptions::default());
    let store = store.expect("the daemon has stopped");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(append_frames(&store, job_id, [(events, vec![arguments])]));
}

/// Cancels the job, which withdraws its request for approval, and resolves the other call.
pub(super) fn settle(served: &Served) {
    let (job_id, call_id) = ids();
    served.place.run(["job", "cancel", &job_id.to_string()]).ok();
    served
        .place
        .run(["effect", "resolve", &call_id.to_string(), "--failed"])
        .ok();
}
