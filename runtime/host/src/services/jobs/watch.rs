//! The update stream for a job's watcher: the recorded frames, then live updates if the job is running, then its final
//! status.
//!
//! In a cluster, the stream follows the job from node to node through the journal, and waits out database outages.
//!
//! At most one page of frames is read ahead, so a slow watcher neither accumulates memory nor slows anything down.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::services::JobUpdates;
use anthill_contracts::ports::store::JobRow;
use futures::StreamExt as _;
use futures::stream;

use super::leads::JournalTail;
use super::leads::LeadProcess;
use super::remote_text;
use super::tenant_scope::VisibleJob;
use anthill_supervisors::watch::{JobEnd, JobUpdate, JobWatch};

/// Number of frames in one read.
const PAGE_FRAMES: usize = 64;

/// The delay before retrying an unavailable database.
const OUTAGE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The state of one watcher's update stream.
pub(super) struct JobWatcher {
    job: VisibleJob,
    next_seq: u64,
    buffered: VecDeque<Frame>,
    run: Option<JobWatch>,
    /// Whether nothing will follow the recorded frames.
    is_over: bool,
    /// The number of consecutive polls that found no new frames.
    idle_polls: u32,
    /// Whether the last update reported an outage.
    is_delayed: bool,
}

impl JobWatcher {
    /// Starts watching at frame `from_seq`.
    pub(super) fn new(job: VisibleJob, from_seq: u64) -> Self {
        let next_seq = from_seq.max(1);
        // Subscribe to a local run immediately, because live text is not replayed to late subscribers.
        let run = job.leads().watch_local(job.id(), next_seq).map(JobWatch::paced);
        Self {
            job,
            next_seq,
            buffered: VecDeque::new(),
            run,
            is_over: false,
            idle_polls: 0,
            is_delayed: false,
        }
    }

    /// Converts the watcher into a stream, which includes live text from other nodes.
    pub(super) fn into_updates(self) -> JobUpdates {
        let remote = match self.job.leads() {
            LeadProcess::Local(shared) if shared.cluster.is_shared() => {
                Some(remote_text::subscribe(Arc::clone(shared), self.job.id()).boxed())
            }
            _ => None,
        };
        let mut own = Box::pin(stream::unfold(Some(self), |watching| async move {
            let mut watching = watching?;
            let update = watching.next_with_retry().await;
            let is_last = matches!(update, Ok(JobUpdate::Ended(_)) | Err(_));
            Some((update, (!is_last).then_some(watching)))
        }));
        let Some(mut remote) = remote else { return own };
        Box::pin(stream::poll_fn(move |context| {
            match own.poll_next_unpin(context) {
                Poll::Pending => remote.poll_next_unpin(context).map(|update| update.map(Ok)),
                ready @ Poll::Ready(_) => ready,
            }
        }))
    }

    /// Returns the next update. An outage is reported once, as a delay.
    async fn next_with_retry(&mut self) -> Result<JobUpdate, UserError> {
        loop {
            match self.next_update().await {
                Err(problem) if problem.code == &codes::DATABASE_UNAVAILABLE => {
                    self.run = None;
                    if !std::mem::replace(&mut self.is_delayed, true) {
                        let why = problem.code.title.to_owned();
                        return Ok(JobUpdate::Delayed { why });
                    }
                }
                update => {
                    self.is_delayed = false;
                    return update;
                }
            }
            tokio::time::sleep(OUTAGE_RETRY_DELAY).await;
        }
    }

    async fn next_update(&mut self) -> Result<JobUpdate, UserError> {
        loop {
            if let Some(run) = &mut self.run {
                let lost = || UserError::new(&codes::DEFECT, "the lead stopped without reporting a result");
                match run.next().await?.ok_or_else(lost)? {
                    JobUpdate::Ended(end) if self.job.leads().continues_after(&end) => self.run = None,
                    update => {
                        if let JobUpdate::Events(frame) = &update {
                            self.next_seq = frame.seq + 1;
                        }
                        return Ok(update);
                    }
                }
            }
            if let Some(frame) = self.buffered.pop_front() {
                self.next_seq = frame.seq + 1;
                return Ok(JobUpdate::Events(Arc::new(frame.into())));
            }
            if self.job.leads().is_leaving() {
                let message = "this node is leaving the cluster, and another one continues the stream";
                return Err(UserError::new(&codes::OWNER_CHANGED, message));
            }
            let frames = self.job.frames(self.next_seq, PAGE_FRAMES);
            self.buffered = frames.await?.into();
            if !self.buffered.is_empty() {
                self.idle_polls = 0;
                continue;
            }
            if self.is_over {
                return Ok(JobUpdate::Ended(self.end().await?));
            }
            match self.job.wait_at_tail(self.next_seq, self.idle_polls).await? {
                JournalTail::Run(run) => self.run = Some(run.paced()),
                JournalTail::MaybeMore => self.idle_polls = self.idle_polls.wrapping_add(1),
                // Loop once more, to read the frames that were written before the job stopped.
                JournalTail::Ended => self.is_over = true,
            }
        }
    }

    /// Returns the job's current status as the stream's final update.
    async fn end(&self) -> Result<JobEnd, UserError> {
        let row = self.job.row().await?;
        let untold = self.job.leads().unrecorded_end(self.job.id());
        let untold = untold.filter(|_| !row.status.is_terminal());
        Ok(untold.unwrap_or_else(|| recorded_end(row)))
    }
}

/// Returns the final status that a job's row records.
pub(super) fn recorded_end(row: JobRow) -> JobEnd {
    JobEnd {
        status: row.status,
        reason: row.reason,
        detail: row.detail.unwrap_or_default(),
        output: row.output,
        problem: None,
    }
}
