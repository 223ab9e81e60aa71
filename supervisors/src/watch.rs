//! Watching a job: every durable frame in order, and model output as it is streamed.
//!
//! A lead publishes only the sequence number of its last durable frame. Watchers read the frames from the store
//! themselves, and share each page that is read. A slow watcher therefore slows nothing down, misses nothing, and can
//! start at any frame. Streamed deltas are only for live views, and are dropped for watchers that lag. A task that only
//! waits for the end is not woken by frames, of which even a single agent's run has dozens.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::run::SharedFrame;
use anthill_contracts::ports::model::ModelDelta;
use anthill_contracts::ports::store::{Store, StoreError};
use futures::future::Either;
use pages::{FramePageCache, SharedPageCache};
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::Sleep;

pub use anthill_contracts::job::run::{JobEnd, JobUpdate};

mod pages;

/// Maximum number of streamed deltas buffered for a slow watcher.
const LIVE_MAX: usize = 256;

/// Like [`LIVE_MAX`], but for a plain call of the model endpoint.
const CALL_LIVE_MAX: usize = 16;

/// Minimum interval between two reads by a paced watcher.
const PACE: Duration = Duration::from_millis(25);

/// The published state of a run.
#[derive(Debug, Clone, Default)]
struct RunProgress {
    seq: u64,
    end: Option<JobEnd>,
    gone: bool,
}

/// The publishing side of a run's progress.
#[derive(Debug, Clone)]
pub(crate) struct JobProgress {
    progress: watch::Sender<RunProgress>,
    /// Notified after `progress` is updated, but only when the run ends and when it is cleaned up.
    ending: watch::Sender<()>,
    live: broadcast::Sender<(TaskId, ModelDelta)>,
    pages: SharedPageCache,
    /// Counts progress events, such as durable frames and streamed deltas.
    progress_counter: Arc<AtomicU64>,
}

impl Default for JobProgress {
    fn default() -> Self {
        Self::with_backlog(LIVE_MAX)
    }
}

impl JobProgress {
    /// Creates the progress channels for a job. The queue for streamed deltas is allocated up front. A plain model call gets
    /// a small queue, because its client receives deltas through a separate stream.
    pub(crate) fn for_job(job_id: JobId) -> Self {
        Self::with_backlog(if job_id.is_call() { CALL_LIVE_MAX } else { LIVE_MAX })
    }

    fn with_backlog(pieces: usize) -> Self {
        let (progress, _) = watch::channel(RunProgress::default());
        let (ending, _) = watch::channel(());
        let (live, _) = broadcast::channel(pieces);
        Self {
            progress,
            ending,
            live,
            pages: SharedPageCache::default(),
            progress_counter: Arc::default(),
        }
    }
}

impl JobProgress {
    /// Publishes that all frames up to `seq` are durable.
    pub(crate) fn mark_durable(&self, seq: u64) {
        self.progress_counter.fetch_add(1, Ordering::Relaxed);
        self.progress
            .send_modify(|progress| progress.seq = progress.seq.max(seq));
    }

    /// Publishes the run's outcome. The first outcome wins.
    pub(crate) fn mark_ended(&self, end: JobEnd) {
        self.progress.send_modify(|progress| {
            progress.end.get_or_insert(end);
        });
        self.ending.send_replace(());
    }

    /// Publishes that the run is cleaned up, so that another may start.
    pub(crate) fn mark_cleaned_up(&self) {
        self.progress.send_modify(|progress| progress.gone = true);
        self.ending.send_replace(());
    }

    /// Broadcasts a streamed delta to the watchers.
    pub(crate) fn send_delta(&self, task_id: TaskId, delta: ModelDelta) {
        self.progress_counter.fetch_add(1, Ordering::Relaxed);
        // Usually there is no watcher, so ignore the error.
        let _ = self.live.send((task_id, delta));
    }

    /// Returns a counter that increases whenever the run writes a frame or streams a delta.
    pub(crate) fn progress_counter(&self) -> u64 {
        self.progress_counter.load(Ordering::Relaxed)
    }

    /// Returns the run's outcome if it has ended.
    pub(crate) fn outcome(&self) -> Option<JobEnd> {
        self.progress.borrow().end.clone()
    }

    /// Returns a function that checks whether the run ended without finishing its job. It keeps nothing else of the run
    /// alive.
    pub(crate) fn interruption_check(&self) -> Arc<dyn Fn() -> bool + Send + Sync> {
        let progress = self.progress.subscribe();
        Arc::new(move || {
            progress
                .borrow()
                .end
                .as_ref()
                .is_some_and(|end| !end.status.is_terminal())
        })
    }

    /// Waits until the frame `seq` is durable, or the run has ended.
    pub(crate) async fn wait_durable(&self, seq: u64) {
        let mut progress = self.progress.subscribe();
        // This cannot fail, because `self` owns the sender.
        let _ = progress
            .wait_for(|progress| progress.seq >= seq || progress.end.is_some())
            .await;
    }

    /// Waits until the run is cleaned up.
    pub(crate) async fn wait_cleaned_up(&self) {
        let mut ending = self.ending.subscribe();
        while !self.progress.borrow().gone {
            // This cannot fail, because `self` owns the sender.
            let _ = ending.changed().await;
        }
    }

    /// Waits for the end of the run.
    pub(crate) async fn wait_end(&self) -> JobEnd {
        let mut ending = self.ending.subscribe();
        loop {
            if let Some(end) = self.outcome() {
                return end;
            }
            // This cannot fail, because `self` owns the sender.
            let _ = ending.changed().await;
        }
    }
}

/// Watches one run of a job.
pub struct JobWatch {
    job_id: JobId,
    store: Arc<dyn Store>,
    progress: watch::Receiver<RunProgress>,
    ending: watch::Receiver<()>,
    live: broadcast::Receiver<(TaskId, ModelDelta)>,
    shared_pages: SharedPageCache,
    /// `None` until the first read, so a watcher that only waits for the end holds no pages in memory.
    pages: Option<Arc<FramePageCache>>,
    next_seq: u64,
    buffered: VecDeque<Arc<SharedFrame>>,
    is_done: bool,
    is_paced: bool,
    /// Completes when a paced watcher may read again.
    pause: Option<Pin<Box<Sleep>>>,
    /// A streamed delta that arrived while the watcher was waiting for `pause`, and has not been returned yet.
    pending_delta: Option<(TaskId, ModelDelta)>,
}

impl JobWatch {
    pub(crate) fn new(
        job_id: JobId,
        store: Arc<dyn Store>,
        job_progress: &JobProgress,
        from_seq: u64,
    ) -> Self {
        Self {
            job_id,
            store,
            progress: job_progress.progress.subscribe(),
            ending: job_progress.ending.subscribe(),
            live: job_progress.live.subscribe(),
            shared_pages: job_progress.pages.clone(),
            pages: None,
            next_seq: from_seq.max(1),
            buffered: VecDeque::new(),
            is_done: false,
            is_paced: false,
            pause: None,
            pending_delta: None,
        }
    }

    /// Limits reads to one per 25 ms, because each batch costs a wake-up and a write on both sides of a connection. The
    /// first frame after an idle period, streamed deltas and the end of the run are not delayed.
    #[must_use]
    pub const fn paced(mut self) -> Self {
        self.is_paced = true;
        self
    }

    /// Skips all frames before `seq`.
    pub(crate) fn skip_to(&mut self, seq: u64) {
        self.next_seq = self.next_seq.max(seq);
    }

    /// Returns the next update, or `None` after the run has ended.
    pub async fn next(&mut self) -> Result<Option<JobUpdate>, StoreError> {
        loop {
            if let Some(frame) = self.buffered.pop_front() {
                self.next_seq = frame.seq + 1;
                return Ok(Some(JobUpdate::Events(frame)));
            }
            if let Some((task_id, delta)) = self.pending_delta.take() {
                return Ok(Some(JobUpdate::Live { task_id, delta }));
            }
            if self.is_done {
                return Ok(None);
            }
            let progress = self.progress.borrow_and_update().clone();
            if self.next_seq <= progress.seq {
                self.wait_for_pace().await;
                let pages = self
                    .pages
                    .get_or_insert_with(|| self.shared_pages.get_or_create());
                pages.throttle().await;
                self.buffered = pages.read(&*self.store, self.job_id, self.next_seq).await?;
                if self.buffered.is_empty() {
                    // The job ended and was deleted before this watcher caught up.
                    return Err(StoreError::NoJob { job_id: self.job_id });
                }
                // A watcher that is still catching up does not pause.
                if self.is_paced && self.next_seq + self.buffered.len() as u64 > self.progress.borrow().seq {
                    self.pause = Some(Box::pin(tokio::time::sleep(PACE)));
                }
                continue;
            }
            if let Some(end) = progress.end {
                self.is_done = true;
                return Ok(Some(JobUpdate::Ended(end)));
            }
            if let Some((task_id, delta)) = self.wait().await {
                return Ok(Some(JobUpdate::Live { task_id, delta }));
            }
        }
    }

    /// Waits for the end of the run, ignoring all updates.
    pub async fn end(&mut self) -> JobEnd {
        wait_for_end(&self.progress, &mut self.ending).await
    }

    /// Like [`Self::end`], but consumes the watcher, so that no streamed deltas are buffered for it meanwhile.
    pub async fn into_end(mut self) -> JobEnd {
        drop(self.live);
        wait_for_end(&self.progress, &mut self.ending).await
    }

    async fn wait_for_pace(&mut self) {
        if let Some(pause) = self.pause.take() {
            tokio::select! {
                biased;
                piece = self.live.recv() => self.pending_delta = piece.ok(),
                () = pause => {}
                _ = wait_for_end(&self.progress, &mut self.ending) => {}
            }
        }
    }

    /// Waits for a new frame or a streamed delta.
    async fn wait(&mut self) -> Option<(TaskId, ModelDelta)> {
        match self.live.try_recv() {
            Ok(piece) => return Some(piece),
            Err(TryRecvError::Lagged(_)) => return None,
            Err(TryRecvError::Empty | TryRecvError::Closed) => {}
        }
        // No frame has the number `u64::MAX`, so a watcher that starts there waits only for the end.
        let news = if self.next_seq == u64::MAX {
            Either::Left(self.ending.changed())
        } else {
            Either::Right(self.progress.changed())
        };
        let piece = tokio::select! {
            biased;
            changed = news => {
                // The sender was dropped without an outcome, so nothing more can follow.
                self.is_done = changed.is_err();
                None
            }
            piece = self.live.recv() => piece.ok(),
        };
        if let (Some(_), Some(pages)) = (&piece, &self.pages) {
            pages.throttle().await;
        }
        piece
    }
}

async fn wait_for_end(progress: &watch::Receiver<RunProgress>, ending: &mut watch::Receiver<()>) -> JobEnd {
    loop {
        let end = progress.borrow().end.clone();
        if let Some(end) = end {
            return end;
        }
        if ending.changed().await.is_err() {
            return JobEnd::from_error(UserError::new(
                &codes::DEFECT,
                "the lead stopped without reporting a result",
            ));
        }
    }
}

#[cfg(test)]
mod tests;
