//! Advances one conversation until it is idle. Every step is idempotent, even if another node runs it concurrently.

use std::collections::BTreeSet;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::attachment::IMAGES_LABEL;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::status::JobStatus;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::conversations::ConversationEvent;
use anthill_contracts::ports::services::Submission;
use anthill_supervisors::conversation::{ActiveTurn, Attachment, exhaustion_reason};
use futures::StreamExt as _;
use serde_json::json;
use tokio::time::sleep;
use tracing::warn;

use super::attachments::{with_attachments, with_remaining_attachments};
use super::log::{ConversationAddress, ConversationLog};
use super::notes::UserNotes;
use super::outcome::{failure_event, is_transient};
use super::{ConversationService, TICK, WAKES};
use crate::bundles::SUMMARY;
use crate::services::jobs::STRANDED;
use crate::services::key_holders;

/// Submission errors that prove that the turn has no job yet, because they occur only after the idempotency key lookup.
static CAPACITY_ERRORS: [&codes::Code; 4] = [
    &codes::NO_NODE,
    &codes::SERVER_BUSY,
    &codes::TENANT_FULL,
    &codes::TENANT_LIMIT,
];

/// Maximum time that a stopped turn waits for its in-flight writes.
const WRITE_WAIT_MAX: Duration = Duration::from_mins(2);

/// The driver's next action for a turn.
#[expect(clippy::large_enum_variant, reason = "it is matched at once and never stored")]
enum DriverAction {
    Append(ConversationEvent, Attachment),
    /// Watches the job's frames after this sequence number, until its run ends.
    Follow(JobId, u64),
    Sleep(Duration),
}

impl ConversationService {
    /// Processes everything that is due, then replaces `wakes` with a single wake for the next timer.
    pub(super) async fn drive(
        &self,
        address: &ConversationAddress,
        wakes: &BTreeSet<String>,
    ) -> Result<(), UserError> {
        let log = self.advance(address).await?;
        let mut next = None;
        match log.map(|log| log.state.next_deadline()) {
            Some(Some(due)) => next = Some(self.schedule_wake(address, due).await?),
            Some(None) => {}
            None => self.logs.purge(address).await?,
        }
        for wake in wakes.iter().filter(|wake| Some(*wake) != next.as_ref()) {
            self.logs.control.remove_unsynced(WAKES, wake.clone(), 1).await?;
        }
        Ok(())
    }

    /// Advances the conversation until it is idle, and returns its log. Returns `None` if it was deleted.
    async fn advance(&self, address: &ConversationAddress) -> Result<Option<ConversationLog<'_>>, UserError> {
        if !self.logs.is_current(address).await? {
            return Ok(None);
        }
        let mut log = self.logs.open(address.clone()).await?;
        let mut followed = None;
        let mut new_job = None;
        let mut stopped = None;
        loop {
            let changed = self.logs.changes(address).notified();
            log.refresh().await?;
            if log.state.is_deleted && log.state.turn.is_none() || !self.logs.is_current(address).await? {
                return Ok(None);
            }
            let Some(turn) = log.state.turn.clone() else {
                log.checkpoint().await?;
                let Some((mut event, mut attachment)) = log.state.next_entry(self.logs.clock.now()) else {
                    return Ok(Some(log));
                };
                if let Some((seq, sender)) = log.state.current_message()
                    && key_holders::is_revoked(&*self.logs.control, &sender.caller).await?
                {
                    event = ConversationEvent::Stopped {
                        to: Some(seq),
                        detail: "the sender's API key was revoked".to_owned(),
                    };
                } else if matches!(event, ConversationEvent::Started { .. }) {
                    let settings = log.state.settings.as_ref();
                    let user = settings.and_then(|settings| settings.user.as_deref());
                    let notes = UserNotes::for_conversation(address, user);
                    attachment = Attachment::Notes(notes.read(&*self.logs.control).await?);
                }
                log.append(event, attachment).await?;
                continue;
            };
            let step = match turn.job_id {
                // Do not inspect a job that was just submitted: that would only force an early update of its
                // projection.
                Some(job_id) if new_job.take() == Some(job_id) && turn.stop.is_none() => {
                    DriverAction::Follow(job_id, 0)
                }
                Some(job_id)
                    if !log.state.is_deleted
                        && self.should_wait_for_write(&turn, job_id, &mut stopped).await? =>
                {
                    DriverAction::Sleep(TICK / 10)
                }
                Some(job_id) => self.inspect_job(address, &turn, job_id).await?,
                None => self.submit(address, &turn).await?,
            };
            if let DriverAction::Append(ConversationEvent::Submitted { job_id }, _) = step {
                new_job = Some(job_id);
            }
            match step {
                DriverAction::Append(event, attachment) => {
                    self.append_turn_event(&mut log, &turn, event, attachment).await?;
                }
                DriverAction::Sleep(time) => drop(tokio::time::timeout(time, changed).await),
                // The stream of a job without a lead ends immediately, so avoid a busy loop.
                DriverAction::Follow(job_id, seq) if followed.take() == Some((job_id, seq)) => {
                    sleep(TICK / 4).await;
                }
                DriverAction::Follow(job_id, seq) => {
                    // Skip the frames of a local job. They are needed only to detect that another node is
                    // making progress.
                    let from_seq = if self.node.is_leading(job_id) {
                        u64::MAX
                    } else {
                        seq + 1
                    };
                    let updates = self
                        .jobs
                        .reads(&turn.sender.caller)
                        .watch(job_id, from_seq)
                        .await?;
                    tokio::select! {
                        _ = updates.count() => followed = Some((job_id, seq)),
                        // Check again periodically: another node may have stopped the turn and then failed
                        // before it cancelled the job.
                        _ = tokio::time::timeout(5 * TICK, changed) => {}
                    }
                }
            }
        }
    }

    /// Whether to delay cancelling a stopped turn because it has a write in flight, which would be left in doubt. `stopped`
    /// tracks when this wait started.
    async fn should_wait_for_write(
        &self,
        turn: &ActiveTurn,
        job_id: JobId,
        stopped: &mut Option<(JobId, Duration)>,
    ) -> Result<bool, UserError> {
        if turn.stop.is_none() {
            return Ok(false);
        }
        let now = self.logs.clock.mono();
        stopped.take_if(|(earlier, _)| *earlier != job_id);
        let (_, since) = *stopped.get_or_insert((job_id, now));
        Ok(now < since + WRITE_WAIT_MAX && self.jobs.interrupt(job_id).await?)
    }

    async fn append_turn_event(
        &self,
        log: &mut ConversationLog<'_>,
        turn: &ActiveTurn,
        event: ConversationEvent,
        attachment: Attachment,
    ) -> Result<(), UserError> {
        let submitted = if let ConversationEvent::Submitted { job_id } = event {
            Some(job_id)
        } else {
            None
        };
        log.append(event, attachment).await?;
        // Another node may have ended the turn because its own submission was rejected, which would leave
        // this node's job without a turn.
        if let Some(job_id) = submitted
            && log
                .state
                .turn
                .as_ref()
                .is_none_or(|current| current.seq != turn.seq)
            && !self
                .jobs
                .reads(&turn.sender.caller)
                .show(job_id)
                .await?
                .row
                .status
                .is_terminal()
        {
            self.jobs.control(&turn.sender.caller).cancel(job_id).await?;
        }
        Ok(())
    }

    /// Submits the turn's job. This is done even for a stopped turn, because the idempotent submission is the only way to
    /// find out whether the turn already has a job.
    async fn submit(
        &self,
        address: &ConversationAddress,
        turn: &ActiveTurn,
    ) -> Result<DriverAction, UserError> {
        if let Some(cause) = exhaustion_reason(&turn.spec.budget) {
            return Ok(DriverAction::Append(failure_event(turn, cause), Attachment::None));
        }
        let spec = if turn.to.is_some() {
            with_attachments(&turn.spec)
        } else {
            summary_job(&turn.spec)?
        };
        let key = Some(format!("conversation:{}:{}", address.id, turn.seq));
        let control = self.jobs.control(&turn.submitter());
        let mut submitted = None;
        if self
            .holds
            .restored_at()
            .is_some_and(|at| turn.sender.since < Some(at))
        {
            let mut spec = spec.clone();
            spec.labels
                .insert(JobSpec::RESTORED_LABEL.to_owned(), "true".to_owned());
            let key = key.clone();
            // If the restored backup already contains the job, that job lacks the restore label and the
            // submission is rejected as different. It is then resubmitted without the label.
            submitted = Some(control.submit(Submission { spec, key }).await).filter(
                |result| !matches!(result, Err(problem) if problem.code == &codes::SUBMISSION_DIFFERS),
            );
        }
        let submitted = match submitted {
            Some(submitted) => submitted,
            None => {
                control
                    .submit(Submission {
                        spec,
                        key: key.clone(),
                    })
                    .await
            }
        };
        let submitted = match submitted {
            // The file of an earlier message may have expired or been erased.
            Err(problem) if problem.code == &codes::UPLOAD_NOT_FOUND && turn.to.is_some() => {
                control
                    .submit(Submission {
                        spec: Box::pin(with_remaining_attachments(&turn.spec, &*control)).await,
                        key,
                    })
                    .await
            }
            submitted => submitted,
        };
        let submitted = submitted.map_err(|problem| {
            // Shorten the error, which may reveal details of the operator's files that the job's submitter
            // may see but the message's sender may not.
            if problem.code != &codes::BUNDLE_INVALID || turn.submitter() == turn.sender.caller {
                return problem;
            }
            warn!(%problem, "cannot start a turn");
            problem.in_short()
        });
        Ok(match submitted {
            Ok(job_id) => DriverAction::Append(ConversationEvent::Submitted { job_id }, Attachment::None),
            Err(problem)
                if !is_transient(&problem)
                    || turn.stop.is_some() && CAPACITY_ERRORS.contains(&problem.code) =>
            {
                DriverAction::Append(failure_event(turn, problem.message), Attachment::None)
            }
            Err(_) if turn.pause.is_some() => DriverAction::Sleep(TICK),
            Err(problem) => DriverAction::Append(
                ConversationEvent::Waiting {
                    job_id: None,
                    detail: problem.in_short().message,
                },
                Attachment::Pause(0),
            ),
        })
    }

    async fn inspect_job(
        &self,
        address: &ConversationAddress,
        turn: &ActiveTurn,
        job_id: JobId,
    ) -> Result<DriverAction, UserError> {
        let jobs = self.jobs.reads(&turn.sender.caller);
        let job = match jobs.show(job_id).await {
            Err(problem) if [&codes::JOB_NOT_FOUND, &codes::DATA_CORRUPT].contains(&problem.code) => {
                return Ok(DriverAction::Append(
                    failure_event(turn, problem.in_short().message),
                    Attachment::None,
                ));
            }
            job => job?,
        };
        let row = job.row;
        if row.status.is_terminal() {
            self.store_writes(address, turn, &row).await?;
            let (event, attachment) = self.conclude_turn(address, turn, row).await?;
            return Ok(DriverAction::Append(event, attachment));
        }
        if turn.stop.is_some() {
            return match self.jobs.control(&turn.sender.caller).cancel(job_id).await {
                Err(problem) if problem.code != &codes::JOB_ENDED => Err(problem),
                _ => Ok(DriverAction::Follow(job_id, row.seq)),
            };
        }
        let detail = row.detail.unwrap_or_default();
        Ok(
            match row
                .reason
                .filter(|_| row.status == JobStatus::Paused && (!job.is_led || detail == STRANDED))
            {
                None if turn.pause > Some(0) && turn.pause < Some(row.seq) => {
                    DriverAction::Append(ConversationEvent::Resumed, Attachment::None)
                }
                None => DriverAction::Follow(job_id, row.seq),
                Some(ReasonCode::Interrupted) if detail != STRANDED => DriverAction::Follow(job_id, row.seq),
                // End the turn: nobody is expected to resume such a job, and it would block the queued
                // messages.
                Some(reason) if reason.ends_partial() || matches!(reason, ReasonCode::BudgetExhausted(_)) => {
                    DriverAction::Append(
                        ConversationEvent::Stopped { to: turn.to, detail },
                        Attachment::None,
                    )
                }
                Some(_) if turn.pause < Some(row.seq) => DriverAction::Append(
                    ConversationEvent::Waiting {
                        job_id: Some(job_id),
                        detail,
                    },
                    Attachment::Pause(row.seq),
                ),
                Some(_) => {
                    let age = Duration::from_millis(self.logs.clock.now().0.saturating_sub(row.updated_at.0));
                    DriverAction::Sleep((age / 100).clamp(TICK / 4, 10 * TICK))
                }
            },
        )
    }
}

fn summary_job(turn: &JobSpec) -> Result<JobSpec, UserError> {
    let mut labels = turn.labels.clone();
    labels.remove(IMAGES_LABEL);
    let spec = json!({
        "name": "summary",
        "goal": "Summarize the conversation so far.",
        "bundle": SUMMARY,
        "tenant": turn.tenant,
        "model": turn.default_model(None),
        "budget": turn.budget,
        "knowledge": { "use": false },
        "work": { "context_tokens_max": turn.work.context_tokens_max.saturating_mul(2).clamp(32_000, 2_000_000) },
        "conversation": turn.conversation,
        "labels": labels,
    });
    serde_json::from_value(spec).map_err(|error| UserError::new(&codes::DEFECT, error))
}
