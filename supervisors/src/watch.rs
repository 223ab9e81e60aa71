//! Watching a job: every durable frame in order, and pieces of answers as they are written.
//!
//! A lead publishes only how far its journal is durable; watchers read the frames themselves from the store, each page once
//! for all of them. So a slow watcher slows nothing, misses nothing, and can begin at any frame. Pieces of answers are for
//! live views: they are dropped for watchers that do not keep up. What waits for the end alone is not woken by frames, of which
//! a run of one agent has dozens.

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
use pages::{CommonPages, Pages};
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::Sleep;

pub use anthill_contracts::job::run::{JobEnd, JobUpdate};

mod pages;

/// Pieces of answers that may wait for a slow watcher.
const LIVE_MAX: usize = 256;

/// The same for a plain call of the model endpoint.
const CALL_LIVE_MAX: usize = 16;

/// Least time between two reads of a paced watcher.
const PACE: Duration = Duration::from_millis(25);

/// How far a job is.
#[derive(Debug, Clone, Default)]
struct Progress {
    seq: u64,
    end: Option<JobEnd>,
    gone: bool,
}

/// The publishing side of one job.
#[derive(Debug, Clone)]
pub(crate) struct JobProgress {
    progress: watch::Sender<Progress>,
    /// Changes behind the progress when the run has ended, and when nothing of it lives any more.
    ending: watch::Sender<()>,
    live: broadcast::Sender<(TaskId, ModelDelta)>,
    pages: CommonPages,
    /// How often a frame was durable or a piece of an answer was written.
    signs: Arc<AtomicU64>,
}

impl Default for JobProgress {
    fn default() -> Self {
        Self::with_backlog(LIVE_MAX)
    }
}

impl JobProgress {
    /// Returns the progress of a job. The queue of live text is allocated whole, and a plain call's client has a stream of its own.
    pub(crate) fn of(job_id: JobId) -> Self {
        Self::with_backlog(if job_id.is_call() { CALL_LIVE_MAX } else { LIVE_MAX })
    }

    fn with_backlog(pieces: usize) -> Self {
        let (progress, _) = watch::channel(Progress::default());
        let (ending, _) = watch::channel(());
        let (live, _) = broadcast::channel(pieces);
        Self {
            progress,
            ending,
            live,
            pages: CommonPages::default(),
            signs: Arc::default(),
        }
    }
}

impl JobProgress {
    /// Says that everything up to this frame is durable.
    pub(crate) fn durable(&self, seq: u64) {
        self.signs.fetch_add(1, Ordering::Relaxed);
        self.progress
            .send_modify(|progress| progress.seq = progress.seq.max(seq));
    }

    /// Says that the run has ended. The first end stands.
    pub(crate) fn ended(&self, end: JobEnd) {
        self.progress.send_modify(|progress| {
            progress.end.get_or_insert(end);
        });
        self.ending.send_replace(());
    }

    /// Says that nothing of the run lives any more, so that another one may begin.
    pub(crate) fn gone(&self) {
        self.progress.send_modify(|progress| progress.gone = true);
        self.ending.send_replace(());
    }

    /// Passes a piece of an answer on to the watchers.
    pub(crate) fn live(&self, task_id: TaskId, delta: ModelDelta) {
        self.signs.fetch_add(1, Ordering::Relaxed);
        // Having no watcher is the usual case.
        let _ = self.live.send((task_id, delta));
    }

    /// A number that rises whenever the run writes something.
    pub(crate) fn signs(&self) -> u64 {
        self.signs.load(Ordering::Relaxed)
    }

    /// How the run has ended, if it has.
    pub(crate) fn end_now(&self) -> Option<JobEnd> {
        self.progress.borrow().end.clone()
    }

    /// Returns a check of whether the run has ended before its job. It keeps nothing else of the run alive.
    pub(crate) fn interruption(&self) -> Arc<dyn Fn() -> bool + Send + Sync> {
        let progress = self.progress.subscribe();
        Arc::new(move || {
            progress
                .borrow()
                .end
                .as_ref()
                .is_some_and(|end| !end.status.is_terminal())
        })
    }

    /// Waits until a frame is durable, or the run has ended.
    pub(crate) async fn wait_durable(&self, seq: u64) {
        let mut progress = self.progress.subscribe();
        // The sender lives in `self`.
        let _ = progress
            .wait_for(|progress| progress.seq >= seq || progress.end.is_some())
            .await;
    }

    /// Waits until nothing of the run lives any more.
    pub(crate) async fn wait_gone(&self) {
        let mut ending = self.ending.subscribe();
        while !self.progress.borrow().gone {
            // The sender lives in `self`.
            let _ = ending.changed().await;
        }
    }

    /// Waits for the end of the run.
    pub(crate) async fn wait_end(&self) -> JobEnd {
        let mut ending = self.ending.subscribe();
        loop {
            if let Some(end) = self.end_now() {
                return end;
            }
            // The sender lives in `self`.
            let _ = ending.changed().await;
        }
    }
}

/// Watches one run of a job.
pub struct JobWatch {
    job_id: JobId,
    store: Arc<dyn Store>,
    progress: watch::Receiver<Progress>,
    ending: watch::Receiver<()>,
    live: broadcast::Receiver<(TaskId, ModelDelta)>,
    common: CommonPages,
    /// None until it reads: one that waits for the end alone keeps nothing in memory.
    pages: Option<Arc<Pages>>,
    next_seq: u64,
    read: VecDeque<Arc<SharedFrame>>,
    over: bool,
    is_paced: bool,
    /// Ends when a paced watcher may read again.
    pause: Option<Pin<Box<Sleep>>>,
    /// The piece of an answer that ended the pause.
    piece: Option<(TaskId, ModelDelta)>,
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
            common: job_progress.pages.clone(),
            pages: None,
            next_seq: from_seq.max(1),
            read: VecDeque::new(),
            over: false,
            is_paced: false,
            pause: None,
            piece: None,
        }
    }

    /// Reads frames at most once per 25 ms, because each batch costs a wake-up and a write on both sides of a connection. The
    /// first frame after a quiet time, pieces of answers and the end of the run are not delayed.
    #[must_use]
    pub const fn paced(mut self) -> Self {
        self.is_paced = true;
        self
    }

    /// Leaves out every frame before this one.
    pub(crate) fn skip_to(&mut self, seq: u64) {
        self.next_seq = self.next_seq.max(seq);
    }

    /// The next thing that happened; `None` after the end.
    pub async fn next(&mut self) -> Result<Option<JobUpdate>, StoreError> {
        loop {
            if let Some(frame) = self.read.pop_front() {
                self.next_seq = frame.seq + 1;
                return Ok(Some(JobUpdate::Events(frame)));
            }
            if let Some((task_id, delta)) = self.piece.take() {
                return Ok(Some(JobUpdate::Live { task_id, delta }));
            }
            if self.over {
                return Ok(None);
            }
            let progress = self.progress.borrow_and_update().clone();
            if self.next_seq <= progress.seq {
                self.keep_pace().await;
                let pages = self.pages.get_or_insert_with(|| self.common.join());
                pages.turn().await;
                self.read = pages.read(&*self.store, self.job_id, self.next_seq).await?;
                if self.read.is_empty() {
                    // It has ended, and was removed before this watcher came to its end.
                    return Err(StoreError::NoJob { job_id: self.job_id });
                }
                // One that is catching up does not wait.
                if self.is_paced && self.next_seq + self.read.len() as u64 > self.progress.borrow().seq {
                    self.pause = Some(Box::pin(tokio::time::sleep(PACE)));
                }
                continue;
            }
            if let Some(end) = progress.end {
                self.over = true;
                return Ok(Some(JobUpdate::Ended(end)));
            }
            if let Some((task_id, delta)) = self.wait().await {
                return Ok(Some(JobUpdate::Live { task_id, delta }));
            }
        }
    }

    /// Waits for the end of the run, whatever happens until then.
    pub async fn end(&mut self) -> JobEnd {
        end_of(&self.progress, &mut self.ending).await
    }

    /// The same for an owner that reads nothing else: pieces of answers would be held for it until then.
    pub async fn into_end(mut self) -> JobEnd {
        drop(self.live);
        end_of(&self.progress, &mut self.ending).await
    }

    async fn keep_pace(&mut self) {
        if let Some(pause) = self.pause.take() {
            tokio::select! {
                biased;
                piece = self.live.recv() => self.piece = piece.ok(),
                () = pause => {}
                _ = end_of(&self.progress, &mut self.ending) => {}
            }
        }
    }

    /// Waits until there is more to read, or for a piece of an answer.
    async fn wait(&mut self) -> Option<(TaskId, ModelDelta)> {
        match self.live.try_recv() {
            Ok(piece) => return Some(piece),
            Err(TryRecvError::Lagged(_)) => return None,
            Err(TryRecvError::Empty | TryRecvError::Closed) => {}
        }
        // No frame has the last number that there is: a watcher that begins there waits for the end.
        let news = if self.next_seq == u64::MAX {
            Either::Left(self.ending.changed())
        } else {
            Either::Right(self.progress.changed())
        };
        let piece = tokio::select! {
            biased;
            changed = news => {
                // Without a sender nothing can follow, and the lead did not say why.
                self.over = changed.is_err();
                None
            }
            piece = self.live.recv() => piece.ok(),
        };
        if let (Some(_), Some(pages)) = (&piece, &self.pages) {
            pages.turn().await;
        }
        piece
    }
}

async fn end_of(progress: &watch::Receiver<Progress>, ending: &mut watch::Receiver<()>) -> JobEnd {
    loop {
        let end = progress.borrow().end.clone();
        if let Some(end) = end {
            return end;
        }
        if ending.changed().await.is_err() {
            return JobEnd::broken(UserError::new(
                &codes::DEFECT,
                "the lead stopped without reporting a result",
            ));
        }
    }
}

#[cfg(test)]
mod tests;
