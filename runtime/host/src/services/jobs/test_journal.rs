//! Journals with tool calls, for tests that read them without a node. The daemon's tests include this file too.
#![allow(dead_code, reason = "each crate's tests use a part of it")]

use std::path::Path;
use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{JobId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::call::{ApprovalTerms, CallDecision, CallState, PolicyDecision, arguments_blob};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::Store;
use anthill_contracts::ports::tool::EffectClass;
use anthill_kit::jobs::append_frames;
use anthill_store::{SqliteStore, StoreOptions};
use serde_json::{Value, json};

use crate::boot;

/// The journal of a job with one task, written as one frame at time 1.
pub(crate) struct Journal {
    job_id: JobId,
    task_id: TaskId,
    steps: u32,
    events: Vec<JobEvent>,
    blobs: Vec<Blob>,
}

impl Journal {
    /// Starts the journal of a tenant's job.
    pub(crate) fn new(job_id: JobId, tenant: &str) -> Self {
        let spec = json!({ "name": "refunds", "goal": "Refund the orders.", "tenant": tenant });
        let spec = Arc::new(serde_json::from_value(spec).expect("the spec is complete"));
        let task_id = TaskId::planning(job_id);
        let started = JobEvent::TaskStarted { task_id, attempt: 1 };
        Self {
            job_id,
            task_id,
            steps: 0,
            events: vec![JobEvent::JobSubmitted { spec }, started],
            blobs: vec![Blob::new(*b"{}")],
        }
    }

    /// Adds a call of `lookup`, which no rule applies to.
    pub(crate) fn read(&mut self) {
        let (seq, call_id) = self.next_call();
        self.record(seq, call_id, "lookup");
    }

    /// Adds a call to `refund` that ends in `state`. If that is `Done`, also records a step for the call.
    pub(crate) fn write(&mut self, state: CallState, arguments: &Value, result: &str) -> ToolCallId {
        let (seq, call_id) = self.next_call();
        let task_id = self.task_id;
        let arguments = arguments_blob(arguments);
        let result = Blob::new(result.as_bytes().to_vec());
        let approval = (state == CallState::Waiting).then(|| ApprovalTerms {
            binding: Digest::of(b"rule"),
            quorum: 2,
            approvers: Vec::new(),
            expires_at: Timestamp(9),
        });
        let call = Box::new(CallDecision {
            call_id,
            seq,
            tool: "refund".to_owned(),
            effect: EffectClass::Irreversible,
            arguments: arguments.digest(),
            reason: None,
            decision: approval
                .as_ref()
                .map_or(PolicyDecision::Allow, |_| PolicyDecision::Ask),
            rule: Some("refunds".to_owned()),
            message: String::new(),
            approval,
            undoes: None,
            normalized: None,
            once: None,
        });
        self.events.push(JobEvent::CallDecided { task_id, call });
        if state != CallState::Waiting {
            self.events.push(JobEvent::CallSettled {
                task_id,
                call_id,
                state,
                result: Some(result.digest()),
                detail: String::new(),
                by: None,
            });
        }
        if state == CallState::Done {
            self.record(seq, call_id, "refund");
        }
        self.blobs.extend([arguments, result]);
        call_id
    }

    /// Ends the job.
    pub(crate) fn cancel(&mut self) {
        self.events.push(JobEvent::JobCancelled { wall_ms: 1 });
    }

    /// Starts the journal of a child of this job.
    pub(crate) fn child(job_id: JobId, tenant: &str) -> Self {
        let task_id = TaskId::planning(job_id);
        let parent = json!({ "parent": { "job_id": job_id, "task_id": task_id, "above": [] } });
        let provenance = serde_json::from_value(parent).expect("a provenance");
        let mut journal = Self::new(JobId::child(task_id, 0), tenant);
        journal
            .events
            .insert(1, JobEvent::ProvenanceRecorded { provenance });
        journal
    }

    fn next_call(&mut self) -> (u32, ToolCallId) {
        self.steps += 1;
        let step_id = StepId::derive(self.task_id, self.steps);
        (self.steps, ToolCallId::derive(step_id, "tool", "{}"))
    }

    fn record(&mut self, seq: u32, call_id: ToolCallId, tool: &str) {
        let task_id = self.task_id;
        let tool = tool.to_owned();
        let body = Digest::of(b"{}");
        let step = StepRecord {
            step_id: StepId::derive(task_id, seq),
            seq,
            phase: StepPhase::Work,
            round: 0,
            kind: StepKind::Tool {
                call_id,
                tool,
                ok: true,
            },
            request: body,
            answer: body,
            cost: Amount::ZERO,
            details: None,
        };
        self.events.push(JobEvent::StepRecorded { task_id, step });
    }
}

/// Opens a store in a folder and writes these journals to it.
pub(crate) async fn store_with(dir: &Path, journals: impl IntoIterator<Item = Journal>) -> Arc<dyn Store> {
    let store = SqliteStore::open(dir, boot::clock(), StoreOptions::default()).expect("it opens");
    for journal in journals {
        append_frames(&store, journal.job_id, [(journal.events, journal.blobs)]).await;
    }
    Arc::new(store)
}
