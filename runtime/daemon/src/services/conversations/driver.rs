//! Advances one conversation until it is idle. Every step is idempotent, even if another node runs it concurrently.

use std::collections::BTreeSet;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::status::JobStatus;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::colony::Submission;
use anthill_contracts::ports::conversations::ConversationEvent;
use anthill_supervisors::conversation::{Attachment, Turn, exhaustion};
use futures::StreamExt as _;
use serde_json::json;
use tokio::time::sleep;
use tracing::warn;

use super::log::{Address, Log};
use super::notes::Notes;
use super::outcome::{failure, is_passing};
use super::{ConversationService, TICK, WAKES};
use crate::bundles::SUMMARY;
use crate::services::jobs::STRANDED;
use crate::services::keys;

/// Errors that are raised only after the idempotency key was looked up, and so prove that the turn has no job.
static NO_ROOM: [&codes::Code; 4] = [
    &codes::NO_NODE,
    &codes::SERVER_BUSY,
    &codes::TENANT_FULL,
    &codes::TENANT_LIMIT,
];

/// Maximum time that a stopped turn waits for its in-flight writes.
const WRITE_WAIT_MAX: Duration = Duration::from_mins(2);

/// The driver's next action for a turn.
#[expect(clippy::large_enum_variant, reason = "it is matched at once and never stored")]
enum Step {
    Append(ConversationEvent, Attachment),
    /// Watches the job from after this frame until its run ends.
    Follow(JobId, u64),
    Sleep(Duration),
}

impl ConversationService {
    /// Processes everything that is due, then replaces `wakes` with a single wake for the next timer.
    pub(super) async fn drive(&self, address: &Address, wakes: &BTreeSet<String>) -> Result<(), UserError> {
        let log = self.advance(address).await?;
        let mut next = None;
        match log.map(|log| log.state.due()) {
            Some(Some(due)) => next = Some(self.schedule(address, due, 0).await?),
            Some(None) => {}
            None => self.logs.purge(address).await?,
        }
        for wake in wakes.iter().filter(|wake| Some(*wake) != next.as_ref()) {
            self.logs.control.remove(WAKES, wake.clone(), 1).await?;
        }
        Ok(())
    }

    /// Advances the conversation until it is idle, and returns its log. Returns `None` if it was deleted.
    async fn advance(&self, address: &Address) -> Result<Option<Log<'_>>, UserError> {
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
                let Some((mut event, mut attachment)) = log.state.next(self.logs.clock.now()) else {
                    return Ok(Some(log));
                };
                if let Some((seq, sender)) = log.state.current()
                    && keys::is_revoked(&*self.logs.control, &sender.caller).await?
                {
                    event = ConversationEvent::Stopped {
                        to: Some(seq),
                        detail: "the sender's API key was revoked".to_owned(),
                    };
                } else if matches!(event, ConversationEvent::Started { .. }) {
                    let user = log
                        .state
                        .settings
                        .as_ref()
                        .and_then(|settings| settings.user.as_deref());
                    attachment = Attachment::Notes(Notes::of(address, user).read(&*self.logs.control).await?);
                }
                log.append(event, attachment).await?;
                continue;
            };
            let step = match turn.job_id {
                // Do not inspect a job that was just submitted: that would only force an early update of its
                // projection.
                Some(job_id) if new_job.take() == Some(job_id) && turn.stop.is_none() => {
                    Step::Follow(job_id, 0)
                }
                Some(job_id)
                    if !log.state.is_deleted && self.awaits_write(&turn, job_id, &mut stopped).await? =>
                {
                    Step::Sleep(TICK / 10)
                }
                Some(job_id) => self.inspect(address, &turn, job_id).await?,
                None => self.submit(address, &turn).await?,
            };
            if let Step::Append(ConversationEvent::Submitted { job_id }, _) = step {
                new_job = Some(job_id);
            }
            match step {
                Step::Append(event, attachment) => self.record(&mut log, &turn, event, attachment).await?,
                Step::Sleep(time) => drop(tokio::time::timeout(time, changed).await),
                // The stream of a job without a lead ends immediately, so avoid a busy loop.
                Step::Follow(job_id, seq) if followed.take() == Some((job_id, seq)) => sleep(TICK / 4).await,
                Step::Follow(job_id, seq) => {
                    // Frames are needed only to detect that another node is making progress.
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
                        // Another node may have stopped the turn and then failed before it cancelled the job.
                        _ = tokio::time::timeout(5 * TICK, changed) => {}
                    }
                }
            }
        }
    }

    /// Whether a stopped turn has a write in flight, which cancelling would leave in doubt. `stopped` tracks when this
    /// wait started.
    async fn awaits_write(
        &self,
        turn: &Turn,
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

    async fn record(
        &self,
        log: &mut Log<'_>,
        turn: &Turn,
        event: ConversationEvent,
        attachment: Attachment,
    ) -> Result<(), UserError> {
        let submitted = if let ConversationEvent::Submitted { job_id } = event {
            Some(job_id)
        } else {
            None
        };
        log.append(event, attachment).await?;
        // Another node may have failed the turn because its own submission was rejected.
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

    /// Submits the turn's job. A stopped turn is submitted too, because that is the way to find a job that it may
    /// already have.
    async fn submit(&self, address: &Address, turn: &Turn) -> Result<Step, UserError> {
        if let Some(cause) = exhaustion(&turn.spec.budget) {
            return Ok(Step::Append(failure(turn, cause), Attachment::None));
        }
        let spec = if turn.to.is_some() {
            JobSpec::clone(&turn.spec)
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
            // If the restored backup already contains the job, it has no label, so submit again without one.
            submitted = Some(control.submit(Submission { spec, key }).await).filter(
                |result| !matches!(result, Err(problem) if problem.code == &codes::SUBMISSION_DIFFERS),
            );
        }
        let submitted = match submitted {
            Some(submitted) => submitted,
            None => control.submit(Submission { spec, key }).await,
        };
        let submitted = submitted.map_err(|problem| {
            // The error may reveal details of the operator's files that the submitter may see but the sender may not.
            if problem.code != &codes::BUNDLE_INVALID || turn.submitter() == turn.sender.caller {
                return problem;
            }
            warn!(%problem, "cannot start a turn");
            problem.in_short()
        });
        Ok(match submitted {
            Ok(job_id) => Step::Append(ConversationEvent::Submitted { job_id }, Attachment::None),
            Err(problem)
                if !is_passing(&problem) || turn.stop.is_some() && NO_ROOM.contains(&problem.code) =>
            {
                Step::Append(failure(turn, problem.message), Attachment::None)
            }
            Err(_) if turn.pause.is_some() => Step::Sleep(TICK),
            Err(problem) => Step::Append(
                ConversationEvent::Waiting {
                    job_id: None,
                    detail: problem.in_short().message,
                },
                Attachment::Pause(0),
            ),
        })
    }

    async fn inspect(&self, address: &Address, turn: &Turn, job_id: JobId) -> Result<Step, UserError> {
        let jobs = self.jobs.reads(&turn.sender.caller);
        let job = match jobs.show(job_id).await {
            Err(problem) if [&codes::JOB_NOT_FOUND, &codes::DATA_CORRUPT].contains(&problem.code) => {
                return Ok(Step::Append(
                    failure(turn, problem.in_short().message),
                    Attachment::None,
                ));
            }
            job => job?,
        };
        let row = job.row;
        if row.status.is_terminal() {
            self.store_writes(address, turn, &row).await?;
            let (event, attachment) = self.conclude(address, turn, row).await?;
            return Ok(Step::Append(event, attachment));
        }
        if turn.stop.is_some() {
            return match self.jobs.control(&turn.sender.caller).cancel(job_id).await {
                Err(problem) if problem.code != &codes::JOB_ENDED => Err(problem),
                _ => Ok(Step::Follow(job_id, row.seq)),
            };
        }
        let detail = row.detail.unwrap_or_default();
        Ok(
            match row
                .reason
                .filter(|_| row.status == JobStatus::Paused && (!job.is_led || detail == STRANDED))
            {
                None if turn.pause > Some(0) && turn.pause < Some(row.seq) => {
                    Step::Append(ConversationEvent::Resumed, Attachment::None)
                }
                None => Step::Follow(job_id, row.seq),
                Some(ReasonCode::Interrupted) if detail != STRANDED => Step::Follow(job_id, row.seq),
                // Nobody is expected to resume these jobs, and they would block the queued messages.
                Some(reason) if reason.ends_partial() || matches!(reason, ReasonCode::BudgetExhausted(_)) => {
                    Step::Append(
                        ConversationEvent::Stopped { to: turn.to, detail },
                        Attachment::None,
                    )
                }
                Some(_) if turn.pause < Some(row.seq) => Step::Append(
                    ConversationEvent::Waiting {
                        job_id: Some(job_id),
                        detail,
                    },
                    Attachment::Pause(row.seq),
                ),
                Some(_) => {
                    let age = Duration::from_millis(self.logs.clock.now().0.saturating_sub(row.updated_at.0));
                    Step::Sleep((age / 100).clamp(TICK / 4, 10 * TICK))
                }
            },
        )
    }
}

fn summary_job(turn: &JobSpec) -> Result<JobSpec, UserError> {
    let spec = json!({
        "name": "summary",
        "goal": "Summarize the conversation so far.",
        "bundle": SUMMARY,
        "tenant": turn.tenant,
        "model": turn.usual_model(None),
        "budget": turn.budget,
        "knowledge": { "use": false },
        "work": { "context_tokens_max": turn.work.context_tokens_max.saturating_mul(2).clamp(32_000, 2_000_000) },
        "conversation": turn.conversation,
        "labels": turn.labels,
    });
    serde_json::from_value(spec).map_err(|error| UserError::new(&codes::DEFECT, error))
}
