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
use anthill_contracts::ports::colony::JobUpdates;
use anthill_contracts::ports::store::JobRow;
use futures::StreamExt as _;
use futures::stream;

use super::leads::Following;
use super::leads::Leads;
use super::remote_text;
use super::wall::VisibleJob;
use anthill_supervisors::watch::{JobEnd, JobUpdate, JobWatch};

/// Number of frames in one read.
const FRAMES_AT_ONCE: usize = 64;

/// The delay before retrying an unavailable database.
const OUTAGE_WAIT: Duration = Duration::from_millis(500);

/// The state of one watcher's update stream.
pub(super) struct Watching {
    job: VisibleJob,
    next_seq: u64,
    read: VecDeque<Frame>,
    run: Option<JobWatch>,
    /// Whether nothing will follow the recorded frames.
    is_over: bool,
    /// The number of consecutive polls that found no new frames.
    looks: u32,
    /// Whether the last update reported an outage.
    is_delayed: bool,
}

impl Watching {
    /// Starts watching at frame `from_seq`.
    pub(super) fn new(job: VisibleJob, from_seq: u64) -> Self {
        let next_seq = from_seq.max(1);
        // Subscribe to a local run immediately, because live text is not replayed to late subscribers.
        let run = job.leads().run(job.id(), next_seq).map(JobWatch::paced);
        Self {
            job,
            next_seq,
            read: VecDeque::new(),
            run,
            is_over: false,
            looks: 0,
            is_delayed: false,
        }
    }

    /// Converts the watcher into a stream, which includes live text from other nodes.
    pub(super) fn updates(self) -> JobUpdates {
        let remote = match self.job.leads() {
            Leads::Own(shared) if shared.cluster.is_shared() => {
                Some(remote_text::of(Arc::clone(shared), self.job.id()).boxed())
            }
            _ => None,
        };
        let mut own = Box::pin(stream::unfold(Some(self), |watching| async move {
            let mut watching = watching?;
            let update = watching.next_patiently().await;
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
    async fn next_patiently(&mut self) -> Result<JobUpdate, UserError> {
        loop {
            match self.next().await {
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
            tokio::time::sleep(OUTAGE_WAIT).await;
        }
    }

    async fn next(&mut self) -> Result<JobUpdate, UserError> {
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
            if let Some(frame) = self.read.pop_front() {
                self.next_seq = frame.seq + 1;
                return Ok(JobUpdate::Events(Arc::new(frame.into())));
            }
            if self.job.leads().is_leaving() {
                let message = "this node is leaving the cluster, and another one continues the stream";
                return Err(UserError::new(&codes::OWNER_CHANGED, message));
            }
            let frames = self.job.frames(self.next_seq, FRAMES_AT_ONCE);
            self.read = frames.await?.into();
            if !self.read.is_empty() {
                self.looks = 0;
                continue;
            }
            if self.is_over {
                return Ok(JobUpdate::Ended(self.end().await?));
            }
            match self.job.following(self.next_seq, self.looks).await? {
                Following::Run(run) => self.run = Some(run.paced()),
                Following::More => self.looks = self.looks.wrapping_add(1),
                // Loop once more, to read the frames that were written before the job stopped.
                Following::Nothing => self.is_over = true,
            }
        }
    }

    /// Returns the job's current status as the stream's final update.
    async fn end(&self) -> Result<JobEnd, UserError> {
        let row = self.job.row().await?;
        let untold = self.job.leads().untold_end(self.job.id());
        let untold = untold.filter(|_| !row.status.is_terminal());
        Ok(untold.unwrap_or_else(|| end_told_by(row)))
    }
}

/// Returns the end that a job's row records.
pub(super) fn end_told_by(row: JobRow) -> JobEnd {
    JobEnd {
        status: row.status,
        reason: row.reason,
        detail: row.detail.unwrap_or_default(),
        output: row.output,
        problem: None,
    }
}
