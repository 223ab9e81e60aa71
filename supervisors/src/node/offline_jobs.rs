//! Operations on a job that has no lead: cancelling it by driving the lead's state machine directly, journaling a
//! request for its next run, and pausing a job that may crash the daemon.

use std::collections::VecDeque;

use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::knowledge::Knowledge;
use anthill_contracts::ports::store::{Append, Lease, Store};

use super::NodeArguments;
use crate::lead::child_link::{ChildHost, ChildLink};
use crate::lead::journal::{append_with_retry, fold};
use crate::lead::machine::{JobRequest, Lead, LeadAction, LeadContext, LeadInput, RunStart};
use crate::lead::shell::report_outcome;
use crate::metrics;
use crate::watch::JobEnd;

/// The pause detail of a job that is waiting for a free job slot.
pub(super) const QUEUED: &str = "it is queued and resumes when a job slot is free";

/// Stores the first frame of a job that starts later.
pub(super) async fn submit(
    arguments: &NodeArguments,
    job_id: JobId,
    mut events: Vec<JobEvent>,
    blobs: Vec<Blob>,
) -> Result<(), UserError> {
    let node_id = arguments.node_id;
    let Lease { epoch, last_seq } = arguments.store.take_lease(job_id, node_id).await?;
    // An earlier submission with the same idempotency key has been stored meanwhile.
    if last_seq > 0 {
        return Ok(());
    }
    events.push(JobEvent::LeadChanged { node_id, epoch });
    let append = Append {
        job_id,
        epoch,
        seq: 1,
        at: arguments.clock.now(),
        events: events.into(),
        blobs,
    };
    Ok(append_with_retry(&*arguments.store, append).await?)
}

/// Cancels the job durably. No agents are started for a job that is ending, so there are none to stop.
pub(super) async fn cancel(
    store: &dyn Store,
    knowledge: &dyn Knowledge,
    clock: &dyn Clock,
    job_id: JobId,
    node_id: NodeId,
    host: Option<&ChildHost>,
) -> Result<JobEnd, UserError> {
    let lease = store.take_lease(job_id, node_id).await?;
    let mut lead = Lead::new(fold(store, job_id).await?, lease.last_seq, Roles::none());
    let begin = LeadInput::Start(RunStart {
        node_id,
        epoch: lease.epoch,
        spec: None,
        bundle: Vec::new(),
        topup: None,
        invalid: None,
        request: None,
    });
    let mut inputs = VecDeque::from([begin, LeadInput::Cancel]);
    while let Some(input) = inputs.pop_front() {
        let mut steps = Vec::new();
        let cx = LeadContext {
            now: clock.now(),
            ..LeadContext::default()
        };
        lead.step(cx, input, &mut steps);
        for step in steps {
            match step {
                LeadAction::Append { seq, events, blobs } => {
                    let append = Append {
                        job_id,
                        epoch: lease.epoch,
                        seq,
                        at: clock.now(),
                        events: events.into(),
                        blobs,
                    };
                    append_with_retry(store, append).await?;
                    inputs.push_back(LeadInput::Appended { seq });
                }
                LeadAction::ReportRun(report) => {
                    // Outcomes from before the job paused are still valid.
                    let receipt_id = report.receipt.receipt_id;
                    let is_acknowledged = report_outcome(*report, |report| knowledge.conclude(report))
                        .await
                        .is_ok();
                    if !is_acknowledged {
                        metrics::report_dropped("run");
                    }
                    inputs.push_back(LeadInput::RunReported {
                        receipt_id,
                        is_acknowledged,
                    });
                }
                LeadAction::Child(order) if order.limits.is_none() => {
                    let (_link, orders) = tokio::sync::watch::channel(order);
                    inputs
                        .push_back(Box::pin(ChildLink::new(store, host, orders).follow(clock, drop)).await?);
                }
                LeadAction::StopAgents => inputs.push_back(LeadInput::AgentsStopped),
                _ => {}
            }
        }
    }
    if !lead.has_ended() {
        return Err(UserError::new(&codes::DEFECT, "the job was not cancelled"));
    }
    Ok(JobEnd::from_state(lead.job()))
}

/// Durably journals a request to a job, and leaves the job paused for a daemon to resume. Returns whether the job
/// should resume, which it should not if the request is a duplicate or the job has ended.
///
/// Nothing else is decided here. The next lead works out which plan nodes can start as a result.
pub(super) async fn record_request(
    store: &dyn Store,
    clock: &dyn Clock,
    job_id: JobId,
    node_id: NodeId,
    request: JobRequest,
) -> Result<bool, UserError> {
    let Lease { epoch, last_seq } = store.take_lease(job_id, node_id).await?;
    let job = fold(store, job_id).await?;
    let mut events = vec![JobEvent::LeadChanged { node_id, epoch }];
    let mut blobs = Vec::new();
    match request {
        JobRequest::TopUp(limits) => events.push(JobEvent::BudgetToppedUp { limits }),
        JobRequest::Answer(answer) => {
            if !answer.is_new_to(&job)? {
                return Ok(false);
            }
            let (closing, body) = answer.into_events();
            events.extend(closing);
            blobs.push(body);
        }
        JobRequest::Call(answer) => {
            let (event, blob) = answer.to_event(&job, clock.now())?;
            events.push(event);
            blobs.extend(blob);
        }
        JobRequest::Compensate { .. }
        | JobRequest::Relayed(_)
        | JobRequest::PauseWithParent
        | JobRequest::Interrupt
        | JobRequest::RetryRows { .. } => {
            return Err(UserError::new(&codes::DEFECT, "this request needs a lead"));
        }
    }
    let is_open = !job.status.is_terminal();
    if !is_open {
        // Drop the `LeadChanged` event, because a job that has ended gets no new lead.
        events.remove(0);
    }
    events.extend(is_open.then(|| JobEvent::JobPaused {
        reason: ReasonCode::Interrupted,
        partial: job.output,
        wall_ms: 0,
        detail: QUEUED.to_owned(),
        until: None,
        obstacle: None,
        provider: None,
    }));
    let append = Append {
        job_id,
        epoch,
        seq: last_seq + 1,
        at: clock.now(),
        events: events.into(),
        blobs,
    };
    append_with_retry(store, append).await?;
    Ok(is_open)
}

/// Pauses the job durably, and preserves the partial result of any earlier pause.
///
/// That result is taken from the job's row, which the store had built by the time the daemon listed its open jobs. The
/// journal is not folded, because that may be what crashes the process.
pub(super) async fn pause(
    store: &dyn Store,
    clock: &dyn Clock,
    job_id: JobId,
    node_id: NodeId,
    reason: ReasonCode,
    detail: String,
) -> Result<(), UserError> {
    let lease = store.take_lease(job_id, node_id).await?;
    let partial = store.job(job_id).await?.and_then(|row| row.output);
    let taken = JobEvent::LeadChanged {
        node_id,
        epoch: lease.epoch,
    };
    let paused = JobEvent::JobPaused {
        reason,
        partial,
        wall_ms: 0,
        detail,
        until: None,
        obstacle: None,
        provider: None,
    };
    let append = Append {
        job_id,
        epoch: lease.epoch,
        seq: lease.last_seq + 1,
        at: clock.now(),
        events: vec![taken, paused].into(),
        blobs: Vec::new(),
    };
    append_with_retry(store, append).await?;
    Ok(())
}
