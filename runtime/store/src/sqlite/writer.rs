//! The journal writer: one thread with one connection, which commits appends in groups.
//!
//! A caller encodes and compresses its append on its own thread, puts the result into a bounded queue and waits. The
//! writer drains the queue into one transaction, commits it with one sync, and only then replies. The next group
//! accumulates during the sync, so no timer is needed.
//!
//! Epoch and sequence number are checked against the head that this thread caches, and again by the `UPDATE` of the
//! lease row in the same transaction. A rejected append does not affect the others in its group. A failed write,
//! commit, checkpoint or sync stops the thread permanently, as does a deleted journal. All waiting callers are then
//! notified that the outcome is unknown, and nothing further is acknowledged.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::store::{JournalSnapshot, Lease, ScrubDepth, StoreError};
use rusqlite::{Connection, TransactionBehavior};
use tokio::sync::oneshot;

use crate::journal::{AckGate, FrameHeader};
use crate::metrics;
use crate::sqlite::blobs::{BlobFileGuard, PreparedBlob};
use crate::sqlite::directory::{FileIdentity, JOURNAL_FILE};
use crate::sqlite::failure::{StoreHealth, read_failure, write_failure};
use crate::sqlite::leases::{self, LeaseRow};
use crate::sqlite::options::StoreOptions;
use crate::sqlite::projector::ProjectorQueue;
use crate::sqlite::schema;
use crate::sqlite::sweep::{self, SweepBatch};
use crate::sqlite::views::HourlyCosts;
use crate::tail::AppendedFrame;

mod group;

/// Idle time after which the writer checkpoints its log.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of times in a row that the writer's thread yields while it expects more appends. Together these yields
/// take some tens of microseconds.
const GATHER_YIELDS_MAX: u32 = 64;

/// Maximum number of cached journal heads.
const CACHED_HEADS_MAX: usize = 4_096;

/// Bytes that a commit writes in addition to its rows: the pages of the lease rows, and interior B-tree pages.
const COMMIT_OVERHEAD_BYTES: u64 = 4 * 4096;

/// The size of the last page of a job's frames. Every commit that appends to the job rewrites that page.
const JOB_OVERHEAD_BYTES: u64 = 4096;

/// An append that is ready to be written.
#[derive(Debug)]
pub(crate) struct PreparedAppend {
    pub(crate) header: FrameHeader,
    /// The encoded events.
    pub(crate) body: Vec<u8>,
    /// The stored form of `body`, if it differs.
    pub(crate) packed: Option<Vec<u8>>,
    /// The decoded events, for readers in this process.
    pub(crate) events: Arc<[JobEvent]>,
    /// Blobs that become durable with the frame.
    pub(crate) blobs: Vec<PreparedBlob>,
    /// Outputs of other jobs that the append reuses, and whose blobs must exist.
    pub(crate) reused_outputs: Vec<Digest>,
}

/// An operation for the writer thread.
#[derive(Debug)]
pub(crate) enum WriteOp {
    Append(PreparedAppend),
    TakeLease {
        job_id: JobId,
        holder: NodeId,
    },
    PutSnapshot {
        job_id: JobId,
        snapshot: JournalSnapshot,
    },
    /// Removes a job, which hides it from all readers.
    Remove {
        job_id: JobId,
        /// The expected sequence number of the job's last frame.
        last_seq: u64,
        /// The job's costs that budgets still count.
        costs: Vec<HourlyCosts>,
    },
    /// Records costs that belong to no job.
    AddCosts(HourlyCosts),
    /// Deletes one batch of the data of removed jobs.
    Sweep(SweepBatch),
    /// Writes nothing. Its completion shows that all earlier operations are done.
    Probe,
    /// Erases deleted data from the file, after the commit.
    Scrub(ScrubDepth),
}

impl WriteOp {
    fn bytes(&self) -> usize {
        match self {
            Self::Append(append) => {
                append.body.len() + append.blobs.iter().map(PreparedBlob::stored_bytes).sum::<usize>()
            }
            Self::TakeLease { .. }
            | Self::Remove { .. }
            | Self::AddCosts(_)
            | Self::Sweep(_)
            | Self::Probe
            | Self::Scrub(_) => 0,
            Self::PutSnapshot { snapshot, .. } => snapshot.state.len(),
        }
    }
}

/// The result of a write that has become durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteAck {
    Done,
    Leased(Lease),
}

type WriteResult = Result<WriteAck, StoreError>;

struct WriteCommand {
    op: WriteOp,
    bytes: usize,
    reply: oneshot::Sender<WriteResult>,
}

/// The sending side of the writer's queue.
pub(crate) struct WriterHandle {
    queue: RwLock<Option<SyncSender<WriteCommand>>>,
    gauge: Arc<QueueGauge>,
    health: Arc<StoreHealth>,
    queue_max: usize,
    queue_bytes_max: usize,
}

/// The current size of the writer's queue.
#[derive(Debug, Default)]
struct QueueGauge {
    bytes: AtomicUsize,
    appends: AtomicUsize,
}

impl QueueGauge {
    fn enter(&self, bytes: usize) -> usize {
        self.appends.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed)
    }

    fn leave(&self, bytes: usize) {
        self.appends.fetch_sub(1, Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn report(&self) {
        ::metrics::gauge!(metrics::QUEUE).set(self.appends.load(Ordering::Relaxed) as f64);
    }
}

impl WriterHandle {
    /// Queues an operation and waits until it is durable or rejected. Fails immediately if the queue is full.
    pub(crate) async fn submit(&self, op: WriteOp) -> WriteResult {
        self.enqueue(op)?.await
    }

    /// Queues an operation, and returns a future that resolves once it is durable or rejected. Fails immediately if the
    /// queue is full.
    pub(crate) fn enqueue(
        &self,
        op: WriteOp,
    ) -> Result<impl Future<Output = WriteResult> + Send + 'static, StoreError> {
        let reply = self.try_push(op)?;
        let health = Arc::clone(&self.health);
        Ok(async move { reply.await.unwrap_or_else(|_| Err(health.closed_error())) })
    }

    /// Closes the queue. The writer finishes the queued operations and exits.
    pub(crate) fn close(&self) {
        self.queue.write().unwrap_or_else(PoisonError::into_inner).take();
    }

    fn try_push(&self, op: WriteOp) -> Result<oneshot::Receiver<WriteResult>, StoreError> {
        self.health.check()?;
        let queue = self.queue.read().unwrap_or_else(PoisonError::into_inner);
        let queue = queue.as_ref().ok_or_else(|| self.health.closed_error())?;
        let (reply, answer) = oneshot::channel();
        let bytes = op.bytes();
        let waiting = self.gauge.enter(bytes);
        // An empty queue accepts even an append above the limit, which could otherwise never be written.
        let is_full = waiting > 0 && waiting + bytes > self.queue_bytes_max;
        let sent = if is_full {
            Err(self.busy_error())
        } else {
            self.send(queue, WriteCommand { op, bytes, reply })
        };
        if sent.is_err() {
            self.gauge.leave(bytes);
        }
        sent.map(|()| answer)
    }

    fn send(&self, queue: &SyncSender<WriteCommand>, command: WriteCommand) -> Result<(), StoreError> {
        match queue.try_send(command) {
            Ok(()) => Ok(()),
            Err(TrySendError::Full(_)) => Err(self.busy_error()),
            Err(TrySendError::Disconnected(_)) => Err(self.health.closed_error()),
        }
    }

    fn busy_error(&self) -> StoreError {
        ::metrics::counter!(metrics::APPENDS, "outcome" => "busy").increment(1);
        StoreError::Busy {
            queue_max: self.queue_max,
        }
    }
}

/// The state of the writer thread.
pub(crate) struct JournalWriter {
    conn: Connection,
    journal: FileIdentity,
    queue: Receiver<WriteCommand>,
    gauge: Arc<QueueGauge>,
    health: Arc<StoreHealth>,
    projector: Arc<ProjectorQueue>,
    clock: Arc<dyn Clock>,
    options: StoreOptions,
    heads: HashMap<JobId, LeaseRow>,
    /// Whether blobs may be deleted, because this process has removed a job or an earlier removal is not fully swept.
    has_removed: bool,
    /// Whether the connection currently syncs its commits.
    is_synced: bool,
    /// A command that did not fit in the previous group.
    next: Option<WriteCommand>,
    last_group_size: usize,
    log_bytes: u64,
}

/// The writer's dependencies, shared with the rest of the store.
pub(crate) struct WriterPorts {
    pub(crate) health: Arc<StoreHealth>,
    /// Notified of durable frames.
    pub(crate) projector: Arc<ProjectorQueue>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl JournalWriter {
    /// Opens the journal, and creates or migrates its tables if necessary.
    pub(crate) fn open(
        dir: &Path,
        options: StoreOptions,
        ports: WriterPorts,
    ) -> Result<(Self, WriterHandle), StoreError> {
        let conn = schema::open_journal(dir, &options)?;
        let journal = FileIdentity::in_dir(dir, JOURNAL_FILE)?;
        let has_removed = sweep::has_pending_work(&conn).map_err(read_failure)?;
        let (sender, queue) = sync_channel(options.queue_max);
        let gauge = Arc::new(QueueGauge::default());
        let handle = WriterHandle {
            queue: RwLock::new(Some(sender)),
            gauge: Arc::clone(&gauge),
            health: Arc::clone(&ports.health),
            queue_max: options.queue_max,
            queue_bytes_max: options.queue_bytes_max,
        };
        let WriterPorts {
            health,
            projector,
            clock,
        } = ports;
        let heads = HashMap::new();
        let writer = Self {
            conn,
            journal,
            queue,
            gauge,
            health,
            projector,
            clock,
            options,
            heads,
            has_removed,
            is_synced: true,
            next: None,
            last_group_size: 0,
            log_bytes: 0,
        };
        Ok((writer, handle))
    }

    /// Runs until the queue is closed or a write fails. Returns the connection, so that the caller can close it last. The
    /// order matters because the last connection to close deletes the write-ahead log.
    pub(crate) fn run(mut self) -> Connection {
        let ended = self.run_loop();
        self.projector.close();
        if ended.is_err() {
            // Closing would checkpoint onto a disk that has just failed, and delete the log that still holds every
            // acknowledged frame.
            let kept = rusqlite::config::DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
            let _ = self.conn.set_db_config(kept, true);
        }
        self.conn
    }

    fn run_loop(&mut self) -> Result<(), WriterStopped> {
        while let Some(group) = self.next_group()? {
            // The store may also have been stopped by another thread that failed to sync a blob.
            self.health.check().map_err(|_| WriterStopped)?;
            self.write(group)?;
            if self.log_bytes >= self.options.checkpoint_bytes {
                self.checkpoint("PASSIVE")?;
            }
        }
        self.checkpoint("TRUNCATE")
    }

    /// Waits for a command, and groups it with other queued ones up to the limits of one commit.
    fn next_group(&mut self) -> Result<Option<Vec<WriteCommand>>, WriterStopped> {
        let first = match self.next.take() {
            Some(command) => command,
            None => match self.wait()? {
                Some(command) => command,
                None => return Ok(None),
            },
        };
        let group = self.gather(first);
        for command in &group {
            self.gauge.leave(command.bytes);
        }
        self.gauge.report();
        Ok(Some(group))
    }

    /// Collects the commands queued after `first`, up to the limits of one commit.
    ///
    /// Callers that the last commit acknowledged are likely to append again immediately. So while the group
    /// is smaller than the previous one, the writer keeps yielding until `GATHER_YIELDS_MAX` yields in a row
    /// bring no command. Otherwise the first caller to return would be synced alone, and all others would
    /// wait for that sync.
    fn gather(&mut self, first: WriteCommand) -> Vec<WriteCommand> {
        let mut bytes = first.bytes;
        let mut group = vec![first];
        let mut turns = 0;
        while group.len() < self.options.batch_max {
            match self.queue.try_recv() {
                Ok(command) if bytes + command.bytes > self.options.batch_bytes_max => {
                    self.next = Some(command);
                    break;
                }
                Ok(command) => {
                    bytes += command.bytes;
                    group.push(command);
                    turns = 0;
                }
                Err(_) if expects_more(group.len(), self.last_group_size, turns) => {
                    std::thread::yield_now();
                    turns += 1;
                }
                Err(_) => break,
            }
        }
        self.last_group_size = group.len();
        group
    }

    fn wait(&mut self) -> Result<Option<WriteCommand>, WriterStopped> {
        loop {
            match self.queue.recv_timeout(IDLE_TIMEOUT) {
                Ok(command) => return Ok(Some(command)),
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
                Err(RecvTimeoutError::Timeout) => self.on_idle()?,
            }
        }
    }

    /// Checks that the journal still exists, and checkpoints the log if it has grown.
    fn on_idle(&mut self) -> Result<(), WriterStopped> {
        self.journal.check().map_err(|failure| {
            self.health.stop(failure);
            WriterStopped
        })?;
        match self.log_bytes {
            0 => Ok(()),
            _ => self.checkpoint("PASSIVE"),
        }
    }

    /// Writes a group in one transaction, and replies once it is durable.
    fn write(&mut self, group: Vec<WriteCommand>) -> Result<(), WriterStopped> {
        let size = group.len();
        let mut replies = Vec::with_capacity(size);
        let mut works = Vec::with_capacity(size);
        for command in group {
            let scrub = if let WriteOp::Scrub(depth) = command.op {
                Some(depth)
            } else {
                None
            };
            replies.push((command.reply, scrub));
            works.push(command.op);
        }
        match self.commit(works) {
            Ok((answers, report)) => {
                self.log_bytes += report.log_bytes();
                // Publish before replying, so that a caller also finds its acknowledged frame in the projections.
                self.publish(&report);
                report.record_metrics(size);
                for ((reply, scrub), answer) in replies.into_iter().zip(answers) {
                    let answer = match scrub {
                        Some(depth) => self.scrub(depth)?.and(answer),
                        None => answer,
                    };
                    // A failed send is ignored: a caller that has stopped waiting can find the frame in the journal.
                    let _ = reply.send(answer);
                }
                Ok(())
            }
            Err(failure) => {
                self.health.stop(failure.clone());
                ::metrics::counter!(metrics::APPENDS, "outcome" => "failed").increment(size as u64);
                for (reply, _) in replies {
                    let _ = reply.send(Err(failure.clone()));
                }
                Err(WriterStopped)
            }
        }
    }

    /// Announces newly durable frames to the projector and to this process's readers.
    fn publish(&self, report: &GroupCommitReport) {
        let jobs = report.jobs.iter().copied();
        if report.has_removed {
            self.projector.tails.clear();
        } else {
            self.projector.tails.insert(&report.appended);
        }
        let appended = (!report.has_removed).then_some(&*report.appended);
        self.projector.announce(jobs.clone(), report.frames, appended);
        self.projector.change_feed.publish(jobs, &report.appended);
    }

    fn commit(&mut self, works: Vec<WriteOp>) -> Result<(Vec<WriteResult>, GroupCommitReport), StoreError> {
        if self.heads.len() > CACHED_HEADS_MAX {
            self.heads.clear();
        }
        let needs_sync = !works.iter().all(|work| self.is_first_lease(work));
        if needs_sync != self.is_synced {
            schema::set_synced(&self.conn, needs_sync).map_err(|error| write_failure(&error))?;
            self.is_synced = needs_sync;
        }
        let behavior = TransactionBehavior::Immediate;
        let tx = self
            .conn
            .transaction_with_behavior(behavior)
            .map_err(|error| write_failure(&error))?;
        let mut gate = AckGate::default();
        let mut group = group::WriteGroup::new(&tx, &mut self.heads, &mut self.has_removed);
        for work in works {
            gate.hold(group.apply(work)?);
        }
        let report = group.finish()?;
        let started = self.clock.mono();
        tx.commit().map_err(|error| write_failure(&error))?;
        ::metrics::histogram!(metrics::COMMIT)
            .record(self.clock.mono().saturating_sub(started).as_secs_f64());
        // Check before acknowledging anything, because the next process will read whichever file is at the path.
        self.journal.check()?;
        Ok((gate.release_synced(), report))
    }

    /// Whether this takes the lease of a job that has none. That needs no sync: it fences no earlier writer, and the job's first
    /// frame makes it durable.
    fn is_first_lease(&self, work: &WriteOp) -> bool {
        matches!(work, WriteOp::TakeLease { job_id, .. }
            if !self.heads.contains_key(job_id) && matches!(leases::load(&self.conn, *job_id), Ok(None)))
    }

    fn scrub(&self, depth: ScrubDepth) -> Result<Result<(), StoreError>, WriterStopped> {
        schema::scrub(&self.conn, depth).map_err(|error| {
            self.health.stop(write_failure(&error));
            WriterStopped
        })
    }

    fn checkpoint(&mut self, mode: &str) -> Result<(), WriterStopped> {
        let started = self.clock.mono();
        let done = schema::checkpoint(&self.conn, mode);
        ::metrics::histogram!(metrics::CHECKPOINT)
            .record(self.clock.mono().saturating_sub(started).as_secs_f64());
        let is_whole = done.map_err(|error| {
            self.health.stop(write_failure(&error));
            WriterStopped
        })?;
        // If a reader blocked part of the checkpoint, retry after a quarter of the normal interval.
        self.log_bytes = if is_whole {
            0
        } else {
            self.options.checkpoint_bytes / 4 * 3
        };
        Ok(())
    }
}

/// Whether a group of this size should wait for more commands, after `turns` yields that brought none.
const fn expects_more(size: usize, last_size: usize, turns: u32) -> bool {
    size < last_size && turns < GATHER_YIELDS_MAX
}

/// The writer has stopped. The cause is recorded in the store's health.
struct WriterStopped;

/// A summary of the writes of one group.
#[derive(Debug, Default)]
struct GroupCommitReport {
    jobs: Vec<JobId>,
    appended: Vec<AppendedFrame>,
    has_removed: bool,
    frames: u64,
    rejected: u64,
    frame_bytes: u64,
    blob_bytes: u64,
    /// Bytes that sweeping added to the write-ahead log.
    removal_bytes: u64,
    /// Guards for the files of new blobs. They are dropped with the report, once the rows are durable.
    file_guards: Vec<BlobFileGuard>,
}

impl GroupCommitReport {
    /// Estimates the bytes that the group added to the write-ahead log.
    fn log_bytes(&self) -> u64 {
        let jobs = self.jobs.len() as u64 * JOB_OVERHEAD_BYTES;
        self.frame_bytes + self.blob_bytes + self.removal_bytes + jobs + COMMIT_OVERHEAD_BYTES
    }

    fn record_metrics(&self, size: usize) {
        ::metrics::histogram!(metrics::BATCH).record(size as f64);
        ::metrics::counter!(metrics::APPENDS, "outcome" => "committed").increment(self.frames);
        ::metrics::counter!(metrics::APPENDS, "outcome" => "refused").increment(self.rejected);
        ::metrics::counter!(metrics::FRAMES).increment(self.frames);
        ::metrics::counter!(metrics::BYTES, "kind" => "frame").increment(self.frame_bytes);
        ::metrics::counter!(metrics::BYTES, "kind" => "blob").increment(self.blob_bytes);
    }
}

#[cfg(test)]
mod tests;
