//! The projector: takes committed frames into the tables that people read, on a thread of its own.
//!
//! It takes new frames from the writer while it keeps up, and from the journal otherwise. It keeps one cursor per job beside the
//! rows, in one transaction with them.
//! So it can stop at any moment, lag, or lose its file, and only has to go on from the cursor. A read of this process
//! waits until the rows that it needs stand in the tables, which is what lets people read what they wrote; a job that
//! looks for earlier work waits only if another job has just finished work under that key. Where the projector cannot (its file is broken, a chain is
//! damaged), reads fold the journal themselves.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::store::{Scrub, StoreError};
use rusqlite::{Connection, ffi};
use tokio::sync::oneshot;

use crate::fold::{Delta, JobFold};
use crate::growth::Growth;
use crate::metrics;
use crate::sqlite::directory::VIEWS_FILE;
use crate::sqlite::leases::{self, LeaseRow, ListedLease};
use crate::sqlite::{closing, frames, schema, views};
use crate::tail::{Appended, Tails};

/// Frames after which a transaction is committed, and most frames of one job in it.
const ROUND_FRAMES_MAX: u64 = 20_000;

/// Frames after which the projector does not linger any more.
const EAGER_FRAMES: u64 = 10_000;

/// Memory of the waiting frames at which no further one is kept, so one frame may exceed it. At half of it, the projector stops lingering.
const FRESH_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Tasks of all jobs whose folds are kept between rounds. A job beyond that is folded again from its first frame.
const KEPT_TASKS_MAX: usize = 100_000;

/// Jobs whose folds are kept between rounds.
const KEPT_JOBS_MAX: usize = 1_024;

/// Minimum time for which a fold is kept without being used.
const KEPT_IDLE_MIN: Duration = Duration::from_secs(5);

/// The same for each of its tasks, so that folding a large job again takes a small share of the time.
const KEPT_IDLE_PER_TASK: Duration = Duration::from_millis(1);

/// The wait before a failed round is repeated.
const RETRY_WAIT: Duration = Duration::from_secs(3);

/// Maximum size of a `views.db` whose pages are checked when it is opened. A daemon checks a larger one in the background.
const CHECKED_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Whose rows a reader needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Those of one job.
    Job(JobId),
    /// Those of every job.
    All,
    /// The memos under a key, of every job but the one that asks.
    Memo { asker: JobId, key: Digest },
}

impl Wanted {
    fn is_of(self, job_id: JobId) -> bool {
        match self {
            Self::Job(wanted) => job_id == wanted,
            Self::All => true,
            Self::Memo { asker, .. } => job_id != asker,
        }
    }
}

/// What the projector has to do; shared with the writer and with readers.
#[derive(Debug)]
pub(crate) struct Inbox {
    state: Mutex<InboxState>,
    changed: Condvar,
    linger: Duration,
    /// What others are told that follow all journals.
    pub(crate) growth: Growth,
    /// The newest frames of jobs that have readers.
    pub(crate) tails: Tails,
}

type ScrubRequest = (Scrub, oneshot::Sender<Result<(), StoreError>>);

#[derive(Debug, Default)]
struct InboxState {
    pending: BTreeSet<JobId>,
    frames: u64,
    /// New frames of the pending jobs, as far as there was room.
    fresh: HashMap<JobId, Vec<Appended>>,
    fresh_bytes: usize,
    /// Those of the round under way.
    working: Vec<JobId>,
    /// The memos that `pending` and `working` change.
    memos: [ChangedMemos; 2],
    /// Jobs that a round has given up on; their readers fold for themselves.
    given_up: BTreeSet<JobId>,
    waiters: Vec<oneshot::Sender<()>>,
    scrubs: Vec<ScrubRequest>,
    /// Those that were requested before the current round began, so that it removes their rows.
    due_scrubs: Vec<ScrubRequest>,
    /// Whether the last round failed. Nobody waits for the next one.
    is_failing: bool,
    closing: bool,
    dead: bool,
}

/// The keys of memos that the tables do not show yet.
#[derive(Debug, Default)]
struct ChangedMemos {
    keys: HashSet<Digest>,
    /// Whether others may have changed as well.
    is_incomplete: bool,
}

impl InboxState {
    fn has_work(&self) -> bool {
        !(self.pending.is_empty() && self.waiters.is_empty() && self.scrubs.is_empty())
    }

    fn is_idle(&self) -> bool {
        !self.has_work() && !self.closing
    }

    const fn is_filling_up(&self) -> bool {
        self.frames >= EAGER_FRAMES || self.fresh_bytes >= FRESH_BYTES_MAX / 2
    }

    fn take_in(&mut self, frame: &Appended) {
        let keys = frame.events.iter().flat_map(JobEvent::memo_keys);
        self.memos[0].keys.extend(keys);
        // The frame that crosses the limit is kept. It shares its items with the lead, and decoding it again would copy them.
        if self.fresh_bytes < FRESH_BYTES_MAX {
            self.fresh
                .entry(frame.header.job_id)
                .or_default()
                .push(frame.clone());
        }
        self.fresh_bytes += frame.weight();
    }

    fn is_caught_up(&self, wanted: Wanted) -> bool {
        if let Wanted::Memo { key, .. } = wanted
            && !self
                .memos
                .iter()
                .any(|memos| memos.is_incomplete || memos.keys.contains(&key))
        {
            return true;
        }
        let mut open = self.pending.iter().chain(&self.working);
        !open.any(|job_id| wanted.is_of(*job_id))
    }
}

impl Inbox {
    pub(crate) fn new(linger: Duration) -> Self {
        Self {
            state: Mutex::default(),
            changed: Condvar::new(),
            linger,
            growth: Growth::default(),
            tails: Tails::default(),
        }
    }

    /// Announces that frames of these jobs are durable, with the frames themselves if nothing else has changed. Called before anybody
    /// hears of them.
    pub(crate) fn announce(
        &self,
        jobs: impl IntoIterator<Item = JobId>,
        frames: u64,
        appended: Option<&[Appended]>,
    ) {
        let mut state = self.lock();
        if state.dead {
            return;
        }
        if let Some(appended) = appended {
            for frame in appended {
                state.take_in(frame);
            }
        } else {
            state.memos[0].is_incomplete = true;
            state.fresh.clear();
        }
        let was_idle = state.pending.is_empty();
        state.pending.extend(jobs);
        state.frames += frames;
        if was_idle || state.is_filling_up() {
            self.changed.notify_all();
        }
    }

    /// Waits until everything that is wanted and was announced so far stands in the tables. `false` where the tables
    /// cannot be trusted for it, and the journal must be asked.
    pub(crate) async fn caught_up(&self, wanted: Wanted) -> bool {
        let Some(waiting) = self.wait(wanted) else {
            return self.is_sound(wanted);
        };
        waiting.await.is_ok() && self.is_sound(wanted)
    }

    /// Waits until the projector has gone through a round; `false` if rounds fail, or its thread has ended.
    pub(crate) async fn works(&self) -> bool {
        let round = {
            let mut state = self.lock();
            if state.dead {
                return false;
            }
            self.next_answer(&mut state)
        };
        round.await.is_ok()
    }

    /// Clears the file of the rows of the jobs that were removed so far.
    pub(crate) async fn scrub(&self, depth: Scrub) -> Result<(), StoreError> {
        let stopped = || StoreError::Stopped {
            detail: format!("`{VIEWS_FILE}` cannot be updated"),
        };
        let (reply, scrubbed) = oneshot::channel();
        self.lock().scrubs.push((depth, reply));
        if !self.works().await {
            return Err(stopped());
        }
        scrubbed.await.map_err(|_| stopped())?
    }

    /// Ends the thread once everything announced is projected.
    pub(crate) fn close(&self) {
        self.lock().closing = true;
        self.changed.notify_all();
    }

    fn wait(&self, wanted: Wanted) -> Option<oneshot::Receiver<()>> {
        let mut state = self.lock();
        if state.is_caught_up(wanted) || state.dead {
            return None;
        }
        Some(self.next_answer(&mut state))
    }

    /// Returns a receiver that resolves after the next round. It fails if rounds fail or the thread ends.
    fn next_answer(&self, state: &mut InboxState) -> oneshot::Receiver<()> {
        let (tx, rx) = oneshot::channel();
        if !state.is_failing {
            state.waiters.push(tx);
            self.changed.notify_all();
        }
        rx
    }

    fn is_sound(&self, wanted: Wanted) -> bool {
        let state = self.lock();
        let is_given_up = state.given_up.iter().any(|job_id| wanted.is_of(*job_id));
        !is_given_up && !state.dead
    }

    /// Waits up to `timeout` for anything to do, and returns whether there is.
    fn has_work_within(&self, timeout: Duration) -> bool {
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), timeout, |state| state.is_idle());
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        !state.is_idle()
    }

    /// The next round's jobs and waiters; `None` when it is time to end.
    fn next_round(&self) -> Option<(Vec<JobId>, Vec<oneshot::Sender<()>>)> {
        let mut state = self.lock();
        while state.is_idle() {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        let in_no_hurry =
            |state: &mut InboxState| state.waiters.is_empty() && !state.closing && !state.is_filling_up();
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

    fn take_fresh(&self) -> HashMap<JobId, Vec<Appended>> {
        let mut state = self.lock();
        state.fresh_bytes = 0;
        std::mem::take(&mut state.fresh)
    }

    fn end_round(&self, given_up: &[JobId], waiters: Vec<oneshot::Sender<()>>) {
        let mut state = self.lock();
        state.is_failing = false;
        state.working.clear();
        state.memos[1] = ChangedMemos::default();
        state.given_up.extend(given_up);
        drop(state);
        for waiter in waiters {
            // A reader that went away needs no answer.
            let _ = waiter.send(());
        }
    }

    /// Puts the jobs of a failed round back, and releases all readers. Returns whether the round before it failed too.
    fn fail_round(&self) -> bool {
        let mut state = self.lock();
        let jobs = std::mem::take(&mut state.working);
        state.pending.extend(jobs);
        state.memos[0].is_incomplete = true;
        state.waiters.clear();
        std::mem::replace(&mut state.is_failing, true)
    }

    /// Waits up to `timeout` for the store to close, and returns whether it does.
    fn closes_within(&self, timeout: Duration) -> bool {
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), timeout, |state| !state.closing);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.closing
    }

    fn die(&self) {
        let mut state = self.lock();
        state.dead = true;
        state.waiters.clear();
        state.scrubs.clear();
        state.due_scrubs.clear();
    }

    fn lock(&self) -> MutexGuard<'_, InboxState> {
        // Every change of the state is one assignment; a panic leaves nothing half done.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The thread's own state.
pub(crate) struct Projector {
    inbox: Arc<Inbox>,
    journal: Connection,
    views: Connection,
    clock: Arc<dyn Clock>,
    /// Folds, each with the time of its last use.
    kept: HashMap<JobId, (JobFold, Duration)>,
    /// Whether the tables had the mark of a clean shutdown.
    pub(super) was_clean: bool,
}

impl Projector {
    /// Opens both files and announces what the tables lack. Tables that cannot be read are made anew.
    pub(crate) fn open(
        dir: &Path,
        stamp: Option<&str>,
        inbox: Arc<Inbox>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, StoreError> {
        let journal = schema::open_journal_to_read(dir)?;
        let tables = open_tables(dir).and_then(|views| Ok((closing::take(&views, stamp)?, views)));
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
            kept: HashMap::new(),
            was_clean,
        })
    }

    /// Works until the inbox is closed. Returns the tables if they are complete, and too large to be checked at each start.
    pub(crate) fn run(mut self) -> Option<Connection> {
        let _ending = Ending(Arc::clone(&self.inbox));
        while let Some((jobs, waiters)) = self.inbox.next_round() {
            match self.project(&jobs) {
                Ok(given_up) => self.inbox.end_round(&given_up, waiters),
                Err(error) => {
                    if !self.inbox.fail_round() {
                        tracing::warn!(%error, "cannot update `views.db`; reads replay the journal until a retry succeeds");
                    }
                    drop(waiters);
                    // The folds are ahead of the transaction that was rolled back.
                    self.kept.clear();
                    if self.inbox.closes_within(RETRY_WAIT) {
                        return None;
                    }
                    continue;
                }
            }
            self.scrub();
            while !self.kept.is_empty() && !self.inbox.has_work_within(KEPT_IDLE_MIN / 5) {
                self.forget_surplus();
            }
        }
        if let Err(error) = schema::checkpoint(&self.views, "TRUNCATE") {
            tracing::warn!(%error, "failed to checkpoint `views.db`");
            return None;
        }
        let is_large = schema::database_bytes(&self.views).is_ok_and(|bytes| bytes > CHECKED_BYTES_MAX);
        (is_large && self.inbox.is_sound(Wanted::All)).then_some(self.views)
    }

    /// Clears the file once for all requests that are due.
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

    /// Takes the new frames of these jobs in. Answers the jobs whose journals it could not read.
    ///
    /// Many jobs share a transaction: a commit writes a page of every table and index, however little has changed.
    fn project(&mut self, jobs: &[JobId]) -> rusqlite::Result<Vec<JobId>> {
        let mut given_up = Vec::new();
        let mut left = jobs;
        let mut fresh = self.inbox.take_fresh();
        while !left.is_empty() {
            let journal = self.journal.unchecked_transaction()?;
            let views = self.views.unchecked_transaction()?;
            let mut frames = 0;
            while let Some((&job_id, rest)) = left.split_first().filter(|_| frames < ROUND_FRAMES_MAX) {
                let appended = fresh.remove(&job_id).unwrap_or_default();
                let mut fold = self.kept.remove(&job_id).map(|(fold, _)| fold);
                let projected = project_job(&journal, &views, job_id, appended, &mut fold, &mut frames)?;
                self.kept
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
        self.forget_surplus();
        Ok(given_up)
    }

    fn forget_surplus(&mut self) {
        let now = self.clock.mono();
        self.kept
            .retain(|_, (fold, used)| !is_unused(fold.task_count(), now.saturating_sub(*used)));
        let tasks: usize = self.kept.values().map(|(fold, _)| fold.task_count()).sum();
        if is_surplus(self.kept.len(), tasks) {
            self.kept.clear();
        }
    }
}

/// Projects frames of a job, and adds the number of folded frames to `frames`. Returns whether more frames remain.
fn project_job(
    journal: &Connection,
    views: &Connection,
    job_id: JobId,
    fresh: Vec<Appended>,
    fold: &mut Option<JobFold>,
    frames: &mut u64,
) -> rusqlite::Result<Result<bool, StoreError>> {
    let kept = fold.take();
    let lease = match leases::load(journal, job_id) {
        Ok(Some(lease)) => lease,
        // It was removed.
        Ok(None) => return views::forget(views, job_id).map(|()| Ok(false)),
        Err(error) => return Ok(Err(error)),
    };
    let cursor = views::cursor(views, job_id)?;
    if cursor.is_some_and(|cursor| (cursor.seq, cursor.head) == (lease.head.last_seq, lease.head.head)) {
        // An earlier round has read ahead.
        *fold = kept;
        return Ok(Ok(false));
    }
    let mut round = Round::new(kept, cursor, &lease);
    let first_seq = round.fold.seq();
    for frame in fresh {
        if frame.header.seq == round.fold.seq() + 1 && !round.diverged {
            // They are in memory already, so the limit on frames does not matter.
            let _ = round.take(frame.frame());
        }
    }
    let walked = frames::walk(journal, &lease, round.fold.seq() + 1, |frame| {
        Ok(round.take(frame))
    });
    if let Err(error) = walked {
        return Ok(Err(error.of(job_id)));
    }
    if round.diverged {
        views::forget(views, job_id)?;
        return Ok(Ok(true));
    }
    if round.frames > 0 {
        // It is outside of the seal, and a damaged one must not keep the job from its tables.
        let bytes = leases::bytes(journal, lease.job_no).unwrap_or_default();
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

/// Whether the fold of a job with this many tasks has been idle for too long to be kept.
fn is_unused(tasks: usize, idle: Duration) -> bool {
    idle >= KEPT_IDLE_MIN.max(KEPT_IDLE_PER_TASK.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX)))
}

/// Whether the folds of these jobs, with these tasks together, are too many to be kept. A job alone is kept at any size.
const fn is_surplus(jobs: usize, tasks: usize) -> bool {
    jobs > KEPT_JOBS_MAX || (jobs > 1 && tasks > KEPT_TASKS_MAX)
}

/// However the thread ends, by a panic too, no caller waits for it any more.
struct Ending(Arc<Inbox>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.die();
    }
}

/// What one transaction takes in.
struct Round {
    fold: JobFold,
    delta: Delta,
    /// Where the tables stand; frames up to here only bring the fold back.
    cursor: Option<views::Cursor>,
    frames: u64,
    diverged: bool,
}

impl Round {
    fn new(kept: Option<JobFold>, cursor: Option<views::Cursor>, lease: &LeaseRow) -> Self {
        let seq = cursor.map_or(0, |cursor| cursor.seq);
        let fold = kept
            .filter(|fold| fold.seq() == seq)
            .unwrap_or_else(|| JobFold::new(lease.job_id));
        Self {
            fold,
            delta: Delta::default(),
            cursor,
            frames: 0,
            diverged: seq > lease.head.last_seq,
        }
    }

    fn take(&mut self, frame: anthill_contracts::job::event::Frame) -> ControlFlow<()> {
        let seq = frame.seq;
        let hash = frame.hash;
        self.fold.apply(frame, &mut self.delta);
        match self.cursor {
            Some(cursor) if seq < cursor.seq => self.delta = Delta::default(),
            Some(cursor) if seq == cursor.seq => {
                self.delta = Delta::default();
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

/// Compares all cursors with all heads once, so that the tables also follow a journal that came from elsewhere.
fn announce_backlog(views: &Connection, leases: &[ListedLease], inbox: &Inbox) -> rusqlite::Result<()> {
    let mut cursors: HashMap<_, _> = views::cursors(views)?.into_iter().collect();
    let mut lagging = Vec::new();
    // A damaged row is named when that job is read.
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
        // An interrupted erasure may have removed these jobs, and their text outlasts their rows.
        let (reply, _) = oneshot::channel();
        inbox.lock().scrubs.push((Scrub::Full, reply));
    }
    let tx = views.unchecked_transaction()?;
    for unknown in cursors.into_keys() {
        views::forget(&tx, unknown)?;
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
    if schema::database_bytes(&views)? <= CHECKED_BYTES_MAX
        && let Some(flaw) = schema::first_corrupt_page(&views)?
    {
        return Err(rusqlite::Error::SqliteFailure(
            ffi::Error::new(ffi::SQLITE_CORRUPT),
            Some(flaw),
        ));
    }
    Ok(views)
}

/// Removes `views.db`, so that the next start rebuilds it.
pub(crate) fn remove_tables(dir: &Path) {
    for suffix in ["", "-wal", "-shm"] {
        let path: PathBuf = dir.join(format!("{VIEWS_FILE}{suffix}"));
        // What is not there need not be removed; what cannot be is told by the next attempt to open it.
        let _ = std::fs::remove_file(path);
    }
}

#[cfg(test)]
mod tests;
