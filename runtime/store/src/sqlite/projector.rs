//! The projector thread, which applies committed frames to the query tables.
//!
//! It works in rounds, each of which projects one batch of pending jobs. It gets new frames from the writer while it keeps
//! up, and reads them from the journal otherwise. It stores one cursor per job, in the same transaction as the rows. It can
//! therefore stop at any moment, lag, or lose its file, and only has to resume from the cursors.
//!
//! A read in this process waits until the rows that it needs are projected, which gives read-your-writes consistency. A
//! memo lookup waits only if another job has just finished work under that key. If the projector fails because its file
//! or a journal is corrupt, reads fold the journal themselves.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::store::{ScrubDepth, StoreError};
use rusqlite::{Connection, ffi};
use tokio::sync::oneshot;

use crate::change_feed::ChangeFeed;
use crate::fold::{JobFold, ProjectionDelta};
use crate::metrics;
use crate::sqlite::directory::VIEWS_FILE;
use crate::sqlite::leases::{self, LeaseRow, ListedLease};
use crate::sqlite::{clean_shutdown, frames, schema, views};
use crate::tail::{AppendedFrame, TailCache};

/// A transaction is committed after this many frames. It also holds at most this many frames of any one job.
const ROUND_FRAMES_MAX: u64 = 20_000;

/// Number of pending frames at which the projector stops waiting for more and starts projecting.
const EAGER_FRAMES: u64 = 10_000;

/// Soft limit on the memory of buffered frames: the frame that crosses it is still buffered. At half of this limit, the
/// projector stops waiting for more frames and starts projecting.
const BUFFERED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Maximum total number of tasks in the cached `JobFold` values. An evicted job is folded again from its first frame.
const CACHED_TASKS_MAX: usize = 100_000;

/// Maximum number of cached `JobFold` values.
const CACHED_JOBS_MAX: usize = 1_024;

/// Minimum time for which an unused fold stays cached.
const CACHE_IDLE_MIN: Duration = Duration::from_secs(5);

/// An unused fold stays cached for this time multiplied by its job's task count, or for `CACHE_IDLE_MIN` if that is
/// longer. Larger jobs take longer to fold again.
const CACHE_IDLE_PER_TASK: Duration = Duration::from_millis(1);

/// Delay before the projector retries a batch of frames that it failed to project.
const RETRY_WAIT: Duration = Duration::from_secs(3);

/// Maximum size of a `views.db` whose pages are checked when it is opened. A daemon checks a larger one in the background.
const OPEN_CHECK_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The projected rows that a reader needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadScope {
    Job(JobId),
    All,
    /// The memos under `key` from all jobs except `asker`.
    Memo {
        asker: JobId,
        key: Digest,
    },
}

impl ReadScope {
    fn includes(self, job_id: JobId) -> bool {
        match self {
            Self::Job(wanted) => job_id == wanted,
            Self::All => true,
            Self::Memo { asker, .. } => job_id != asker,
        }
    }
}

/// The projector's work queue, shared with the writer and the readers.
#[derive(Debug)]
pub(crate) struct ProjectorQueue {
    state: Mutex<ProjectorQueueState>,
    changed: Condvar,
    linger: Duration,
    pub(crate) change_feed: ChangeFeed,
    /// The newest frames of jobs that have readers.
    pub(crate) tails: TailCache,
}

type ScrubRequest = (ScrubDepth, oneshot::Sender<Result<(), StoreError>>);

#[derive(Debug, Default)]
struct ProjectorQueueState {
    pending: BTreeSet<JobId>,
    frames: u64,
    /// New frames of the pending jobs, up to the memory limit.
    buffered: HashMap<JobId, Vec<AppendedFrame>>,
    buffered_bytes: usize,
    /// The jobs that are being projected now.
    working: Vec<JobId>,
    /// The memos changed by the jobs in `pending` and in `working`, in that order.
    memos: [ChangedMemos; 2],
    /// Jobs that could not be projected. Their readers fold the journal instead.
    failed_jobs: BTreeSet<JobId>,
    waiters: Vec<oneshot::Sender<()>>,
    scrubs: Vec<ScrubRequest>,
    /// Scrubs that were requested before the current batch of jobs was started. They run after the batch, because it deletes
    /// the rows that they must erase.
    due_scrubs: Vec<ScrubRequest>,
    /// Whether the last batch failed to project. If so, readers do not wait for the next one.
    is_failing: bool,
    closing: bool,
    dead: bool,
}

/// The keys of memos that are not projected yet.
#[derive(Debug, Default)]
struct ChangedMemos {
    keys: HashSet<Digest>,
    /// Whether memos under other keys may have changed too.
    is_incomplete: bool,
}

impl ProjectorQueueState {
    fn has_work(&self) -> bool {
        !(self.pending.is_empty() && self.waiters.is_empty() && self.scrubs.is_empty())
    }

    fn is_idle(&self) -> bool {
        !self.has_work() && !self.closing
    }

    const fn is_filling_up(&self) -> bool {
        self.frames >= EAGER_FRAMES || self.buffered_bytes >= BUFFERED_BYTES_MAX / 2
    }

    fn buffer_frame(&mut self, frame: &AppendedFrame) {
        let keys = frame.events.iter().flat_map(JobEvent::memo_keys);
        self.memos[0].keys.extend(keys);
        // Buffer even the frame that crosses the limit. Its data is shared with the lead, whereas decoding it
        // from the journal would make a copy.
        if self.buffered_bytes < BUFFERED_BYTES_MAX {
            self.buffered
                .entry(frame.header.job_id)
                .or_default()
                .push(frame.clone());
        }
        self.buffered_bytes += frame.memory_bytes();
    }

    fn is_caught_up(&self, scope: ReadScope) -> bool {
        if let ReadScope::Memo { key, .. } = scope
            && !self
                .memos
                .iter()
                .any(|memos| memos.is_incomplete || memos.keys.contains(&key))
        {
            return true;
        }
        let mut open = self.pending.iter().chain(&self.working);
        !open.any(|job_id| scope.includes(*job_id))
    }
}

impl ProjectorQueue {
    pub(crate) fn new(linger: Duration) -> Self {
        Self {
            state: Mutex::default(),
            changed: Condvar::new(),
            linger,
            change_feed: ChangeFeed::default(),
            tails: TailCache::default(),
        }
    }

    /// Announces that new frames of these jobs are durable. Pass the frames in `appended` if nothing else
    /// about the jobs has changed, and `None` otherwise. Must be called before the appends are acknowledged.
    pub(crate) fn announce(
        &self,
        jobs: impl IntoIterator<Item = JobId>,
        frames: u64,
        appended: Option<&[AppendedFrame]>,
    ) {
        let mut state = self.lock();
        if state.dead {
            return;
        }
        if let Some(appended) = appended {
            for frame in appended {
                state.buffer_frame(frame);
            }
        } else {
            state.memos[0].is_incomplete = true;
            state.buffered.clear();
        }
        let was_idle = state.pending.is_empty();
        state.pending.extend(jobs);
        state.frames += frames;
        if was_idle || state.is_filling_up() {
            self.changed.notify_all();
        }
    }

    /// Waits until all frames announced so far that affect `scope` are projected. Returns `false` if the tables cannot
    /// be trusted for these rows, so that the journal must be read instead.
    pub(crate) async fn wait_until_current(&self, scope: ReadScope) -> bool {
        let Some(waiting) = self.subscribe_if_behind(scope) else {
            return self.is_reliable(scope);
        };
        waiting.await.is_ok() && self.is_reliable(scope)
    }

    /// Waits until the projector has completed a batch of jobs. Returns `false` if it is failing or its thread has exited.
    pub(crate) async fn wait_for_round(&self) -> bool {
        let round = {
            let mut state = self.lock();
            if state.dead {
                return false;
            }
            self.subscribe(&mut state)
        };
        round.await.is_ok()
    }

    /// Scrubs the views database file, so that it retains no data of the jobs that have been removed so far.
    pub(crate) async fn scrub(&self, depth: ScrubDepth) -> Result<(), StoreError> {
        let stopped = || StoreError::Stopped {
            detail: format!("`{VIEWS_FILE}` cannot be updated"),
        };
        let (reply, scrubbed) = oneshot::channel();
        self.lock().scrubs.push((depth, reply));
        if !self.wait_for_round().await {
            return Err(stopped());
        }
        scrubbed.await.map_err(|_| stopped())?
    }

    /// Makes the thread exit once all announced frames are projected.
    pub(crate) fn close(&self) {
        self.lock().closing = true;
        self.changed.notify_all();
    }

    fn subscribe_if_behind(&self, scope: ReadScope) -> Option<oneshot::Receiver<()>> {
        let mut state = self.lock();
        if state.is_caught_up(scope) || state.dead {
            return None;
        }
        Some(self.subscribe(&mut state))
    }

    /// Returns a receiver that resolves after the next batch of jobs is projected. It fails if the projector fails or exits.
    fn subscribe(&self, state: &mut ProjectorQueueState) -> oneshot::Receiver<()> {
        let (tx, rx) = oneshot::channel();
        if !state.is_failing {
            state.waiters.push(tx);
            self.changed.notify_all();
        }
        rx
    }

    fn is_reliable(&self, scope: ReadScope) -> bool {
        let state = self.lock();
        let is_given_up = state.failed_jobs.iter().any(|job_id| scope.includes(*job_id));
        !is_given_up && !state.dead
    }

    /// Waits up to `timeout` for work or for shutdown, and returns whether either has arrived.
    fn wait_for_work(&self, timeout: Duration) -> bool {
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), timeout, |state| state.is_idle());
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        !state.is_idle()
    }

    /// Waits for the next batch, and returns its jobs and the readers that wait for it. Returns `None` when the thread
    /// should exit.
    fn next_round(&self) -> Option<(Vec<JobId>, Vec<oneshot::Sender<()>>)> {
        let mut state = self.lock();
        while state.is_idle() {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        let in_no_hurry = |state: &mut ProjectorQueueState| {
            state.waiters.is_empty() && !state.closing && !state.is_filling_up()
        };
        let lingered = self.changed.wait_timeout_while(state, self.linger, in_no_hurry);
        let (mut state, _) = lingered.unwrap_or_else(PoisonError::into_inner);
        if state.closing && !state.has_work() {
            return None;
        }
        let jobs: Vec<JobId> = std::mem::take(&mut state.pending).into_iter().collect();
        state.working.clone_from(&jobs);
        state.frames = 0;
        state.memos[1] = std::mem::take(&mut state.memos[0]);
        let scrubs = std::mem::take(&mut state.scrubs);
        state.due_scrubs.extend(scrubs);
        Some((jobs, std::mem::take(&mut state.waiters)))
    }

    fn take_buffered(&self) -> HashMap<JobId, Vec<AppendedFrame>> {
        let mut state = self.lock();
        state.buffered_bytes = 0;
        std::mem::take(&mut state.buffered)
    }

    fn end_round(&self, given_up: &[JobId], waiters: Vec<oneshot::Sender<()>>) {
        let mut state = self.lock();
        state.is_failing = false;
        state.working.clear();
        state.memos[1] = ChangedMemos::default();
        state.failed_jobs.extend(given_up);
        drop(state);
        for waiter in waiters {
            // Ignore readers that have stopped waiting.
            let _ = waiter.send(());
        }
    }

    /// Requeues the jobs of a failed batch, and releases all readers. Returns whether the previous batch failed too.
    fn fail_round(&self) -> bool {
        let mut state = self.lock();
        let jobs = std::mem::take(&mut state.working);
        state.pending.extend(jobs);
        state.memos[0].is_incomplete = true;
        state.waiters.clear();
        std::mem::replace(&mut state.is_failing, true)
    }

    /// Waits up to `timeout` for the store to close, and returns whether it does.
    fn wait_for_close(&self, timeout: Duration) -> bool {
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), timeout, |state| !state.closing);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.closing
    }

    fn mark_dead(&self) {
        let mut state = self.lock();
        state.dead = true;
        state.waiters.clear();
        state.scrubs.clear();
        state.due_scrubs.clear();
    }

    fn lock(&self) -> MutexGuard<'_, ProjectorQueueState> {
        // Each state change is a single assignment, so a panic cannot leave one half done.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state of the projector thread.
pub(crate) struct Projector {
    inbox: Arc<ProjectorQueue>,
    journal: Connection,
    views: Connection,
    clock: Arc<dyn Clock>,
    /// Cached folds, each with the time of its last use.
    folds: HashMap<JobId, (JobFold, Duration)>,
    /// Whether `views.db` had a valid clean-shutdown marker.
    pub(super) was_clean: bool,
}

impl Projector {
    /// Opens both databases and queues the jobs whose projections lag. Rebuilds the tables if they cannot be read.
    pub(crate) fn open(
        dir: &Path,
        stamp: Option<&str>,
        inbox: Arc<ProjectorQueue>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, StoreError> {
        let journal = schema::open_journal_read_only(dir)?;
        let tables = open_tables(dir).and_then(|views| Ok((clean_shutdown::take(&views, stamp)?, views)));
        let was_clean = matches!(tables, Ok((true, _)));
        let leases = if was_clean {
            None
        } else {
            Some(leases::load_all(&journal)?)
        };
        let compared = |views: Connection| match &leases {
            Some(leases) => announce_backlog(&views, leases, &inbox).map(|()| views),
            None => Ok(views),
        };
        let views = match tables.and_then(|(_, views)| compared(views)) {
            Ok(views) => views,
            Err(error) => {
                tracing::warn!(%error, "failed to read `views.db`; rebuilding it from the journal");
                remove_tables(dir);
                open_tables(dir)
                    .and_then(compared)
                    .map_err(|error| crate::sqlite::directory::open_failure(dir, &error))?
            }
        };
        Ok(Self {
            inbox,
            journal,
            views,
            clock,
            folds: HashMap::new(),
            was_clean,
        })
    }

    /// Runs until the queue is closed. If the tables are complete and too large to be checked at each start, returns the
    /// connection so that the caller can write the clean-shutdown marker.
    pub(crate) fn run(mut self) -> Option<Connection> {
        let _ending = ProjectorExitGuard(Arc::clone(&self.inbox));
        while let Some((jobs, waiters)) = self.inbox.next_round() {
            match self.project(&jobs) {
                Ok(given_up) => self.inbox.end_round(&given_up, waiters),
                Err(error) => {
                    if !self.inbox.fail_round() {
                        tracing::warn!(%error, "cannot update `views.db`; reads replay the journal until a retry succeeds");
                    }
                    drop(waiters);
                    // The folds are ahead of the transaction that was rolled back.
                    self.folds.clear();
                    if self.inbox.wait_for_close(RETRY_WAIT) {
                        return None;
                    }
                    continue;
                }
            }
            self.scrub();
            while !self.folds.is_empty() && !self.inbox.wait_for_work(CACHE_IDLE_MIN / 5) {
                self.evict_folds();
            }
        }
        if let Err(error) = schema::checkpoint(&self.views, "TRUNCATE") {
            tracing::warn!(%error, "failed to checkpoint `views.db`");
            return None;
        }
        let is_large = schema::database_bytes(&self.views).is_ok_and(|bytes| bytes > OPEN_CHECK_BYTES_MAX);
        (is_large && self.inbox.is_reliable(ReadScope::All)).then_some(self.views)
    }

    /// Scrubs the file once for all requests that are due.
    fn scrub(&self) {
        let requests = std::mem::take(&mut self.inbox.lock().due_scrubs);
        let Some(depth) = requests.iter().map(|(depth, _)| *depth).max() else {
            return;
        };
        let scrubbed = schema::scrub(&self.views, depth)
            .unwrap_or_else(|error| Err(super::failure::write_failure(&error)));
        for (_, reply) in requests {
            if let Err(Err(error)) = reply.send(scrubbed.clone()) {
                tracing::warn!(%error, "cannot clear `views.db` of removed data");
            }
        }
    }

    /// Projects the new frames of these jobs. Returns the jobs whose journals could not be read.
    ///
    /// Many jobs share a transaction, because a commit writes a page of every table and index, however little has
    /// changed.
    fn project(&mut self, jobs: &[JobId]) -> rusqlite::Result<Vec<JobId>> {
        let mut given_up = Vec::new();
        let mut left = jobs;
        let mut fresh = self.inbox.take_buffered();
        while !left.is_empty() {
            let journal = self.journal.unchecked_transaction()?;
            let views = self.views.unchecked_transaction()?;
            let mut frames = 0;
            while let Some((&job_id, rest)) = left.split_first().filter(|_| frames < ROUND_FRAMES_MAX) {
                let appended = fresh.remove(&job_id).unwrap_or_default();
                let mut fold = self.folds.remove(&job_id).map(|(fold, _)| fold);
                let projected = project_job(&journal, &views, job_id, appended, &mut fold, &mut frames)?;
                self.folds
                    .extend(fold.map(|fold| (job_id, (fold, self.clock.mono()))));
                match projected {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(error) => {
                        tracing::error!(%job_id, %error, "failed to update `views.db` from a journal");
                        given_up.push(job_id);
                    }
                }
                left = rest;
            }
            drop(journal);
            views.commit()?;
        }
        self.evict_folds();
        Ok(given_up)
    }

    fn evict_folds(&mut self) {
        let now = self.clock.mono();
        self.folds
            .retain(|_, (fold, used)| !is_idle_too_long(fold.task_count(), now.saturating_sub(*used)));
        let tasks: usize = self.folds.values().map(|(fold, _)| fold.task_count()).sum();
        if exceeds_cache_limits(self.folds.len(), tasks) {
            self.folds.clear();
        }
    }
}

/// Projects frames of a job, and adds the number of folded frames to `frames`. Returns whether more frames remain.
fn project_job(
    journal: &Connection,
    views: &Connection,
    job_id: JobId,
    fresh: Vec<AppendedFrame>,
    fold: &mut Option<JobFold>,
    frames: &mut u64,
) -> rusqlite::Result<Result<bool, StoreError>> {
    let kept = fold.take();
    let lease = match leases::load(journal, job_id) {
        Ok(Some(lease)) => lease,
        // The job was removed.
        Ok(None) => return views::delete_job(views, job_id).map(|()| Ok(false)),
        Err(error) => return Ok(Err(error)),
    };
    let cursor = views::cursor(views, job_id)?;
    if cursor.is_some_and(|cursor| (cursor.seq, cursor.head) == (lease.head.last_seq, lease.head.head)) {
        // An earlier round has already projected these frames.
        *fold = kept;
        return Ok(Ok(false));
    }
    let mut round = JobProjection::new(kept, cursor, &lease);
    let first_seq = round.fold.seq();
    for frame in fresh {
        if frame.header.seq == round.fold.seq() + 1 && !round.diverged {
            // These frames are already in memory, so the frame limit does not apply.
            let _ = round.apply(frame.to_frame());
        }
    }
    let walked = frames::walk(journal, &lease, round.fold.seq() + 1, |frame| {
        Ok(round.apply(frame))
    });
    if let Err(error) = walked {
        return Ok(Err(error.into_store_error(job_id)));
    }
    if round.diverged {
        views::delete_job(views, job_id)?;
        return Ok(Ok(true));
    }
    if round.frames > 0 {
        // The lease's seal does not cover the job's size, so the size may be corrupt. That must not prevent
        // the job from being projected.
        let bytes = leases::job_bytes(journal, lease.job_no).unwrap_or_default();
        views::write(views, job_id, bytes, &round.fold, &round.delta)?;
        ::metrics::counter!(metrics::PROJECTED).increment(round.frames);
    }
    *frames += round.fold.seq() - first_seq;
    let has_more = round.fold.seq() < lease.head.last_seq;
    if !round.fold.status().is_terminal() {
        *fold = Some(round.fold);
    }
    Ok(Ok(has_more))
}

/// Whether the fold of a job with this many tasks has been idle long enough to be evicted.
fn is_idle_too_long(tasks: usize, idle: Duration) -> bool {
    idle >= CACHE_IDLE_MIN.max(CACHE_IDLE_PER_TASK.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX)))
}

/// Whether this many folds, with this many tasks in total, exceed the cache limits. A single fold never exceeds them.
const fn exceeds_cache_limits(jobs: usize, tasks: usize) -> bool {
    jobs > CACHED_JOBS_MAX || (jobs > 1 && tasks > CACHED_TASKS_MAX)
}

/// A guard that releases all waiting callers when the thread exits, even by a panic.
struct ProjectorExitGuard(Arc<ProjectorQueue>);

impl Drop for ProjectorExitGuard {
    fn drop(&mut self) {
        self.0.mark_dead();
    }
}

/// The projection of one job's frames within one transaction.
struct JobProjection {
    fold: JobFold,
    delta: ProjectionDelta,
    /// The last frame that is already in the tables. Frames up to it are replayed only to rebuild the fold.
    cursor: Option<views::ProjectionCursor>,
    frames: u64,
    diverged: bool,
}

impl JobProjection {
    fn new(kept: Option<JobFold>, cursor: Option<views::ProjectionCursor>, lease: &LeaseRow) -> Self {
        let seq = cursor.map_or(0, |cursor| cursor.seq);
        let fold = kept
            .filter(|fold| fold.seq() == seq)
            .unwrap_or_else(|| JobFold::new(lease.job_id));
        Self {
            fold,
            delta: ProjectionDelta::default(),
            cursor,
            frames: 0,
            diverged: seq > lease.head.last_seq,
        }
    }

    fn apply(&mut self, frame: anthill_contracts::job::event::Frame) -> ControlFlow<()> {
        let seq = frame.seq;
        let hash = frame.hash;
        self.fold.apply(frame, &mut self.delta);
        match self.cursor {
            Some(cursor) if seq < cursor.seq => self.delta = ProjectionDelta::default(),
            Some(cursor) if seq == cursor.seq => {
                self.delta = ProjectionDelta::default();
                self.diverged |= hash != cursor.head;
            }
            _ => self.frames += 1,
        }
        let enough = self.diverged || self.frames >= ROUND_FRAMES_MAX;
        if enough {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

/// Queues every job whose cursor differs from its journal head, and deletes the rows of unknown jobs. This also
/// reconciles the tables with a journal that was copied from elsewhere.
fn announce_backlog(
    views: &Connection,
    leases: &[ListedLease],
    inbox: &ProjectorQueue,
) -> rusqlite::Result<()> {
    let mut cursors: HashMap<_, _> = views::cursors(views)?.into_iter().collect();
    let mut lagging = Vec::new();
    // A corrupt lease row is reported when its job is read.
    for lease in leases.iter().flatten() {
        let cursor = cursors.remove(&lease.job_id);
        let is_even = cursor.map_or(lease.head.last_seq == 0, |cursor| {
            (cursor.seq, cursor.head) == (lease.head.last_seq, lease.head.head)
        });
        if !is_even {
            lagging.push(lease.job_id);
        }
    }
    if !cursors.is_empty() {
        // An interrupted erasure may have removed these jobs. Deleting their rows leaves their text in the
        // file, so request a scrub.
        let (reply, _) = oneshot::channel();
        inbox.lock().scrubs.push((ScrubDepth::Full, reply));
    }
    let tx = views.unchecked_transaction()?;
    for unknown in cursors.into_keys() {
        views::delete_job(&tx, unknown)?;
    }
    tx.commit()?;
    if !lagging.is_empty() {
        inbox.announce(lagging, 0, None);
    }
    Ok(())
}

fn open_tables(dir: &Path) -> rusqlite::Result<Connection> {
    let mut views = schema::open_views(dir)?;
    views::set_up(&mut views)?;
    if schema::database_bytes(&views)? <= OPEN_CHECK_BYTES_MAX
        && let Some(error) = schema::first_corrupt_page(&views)?
    {
        return Err(rusqlite::Error::SqliteFailure(
            ffi::Error::new(ffi::SQLITE_CORRUPT),
            Some(error),
        ));
    }
    Ok(views)
}

/// Removes `views.db`, so that the next start rebuilds it.
pub(crate) fn remove_tables(dir: &Path) {
    for suffix in ["", "-wal", "-shm"] {
        let path: PathBuf = dir.join(format!("{VIEWS_FILE}{suffix}"));
        // Ignore errors: a missing file is fine, and any other problem is reported by the next attempt to open it.
        let _ = std::fs::remove_file(path);
    }
}

#[cfg(test)]
mod tests;
