//! The writer: commits the queued appends of all jobs in groups, one group at a time and in queue order.
//!
//! It retries through an outage. Meanwhile the queue fills, and callers wait for capacity.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::store::{DurabilityFuture, StoreError};
use anthill_store::blob_cache::BlobCache;
use anthill_store::change_feed::ChangeFeed;
use anthill_store::journal::{AppendRejection, FrameHeader, JournalHead};
use anthill_store::metrics::{APPENDS, BATCH, BYTES, COMMIT, FRAMES, QUEUE};
use anthill_store::tail::AppendedFrame;
use metrics::{counter, gauge, histogram};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::backlog::Backlog;
use super::batch::{self, FrameRun, PreparedFrame};
use super::blobs;
use super::heads::HeadCache;
use crate::Database;

/// Maximum number and total size of the queued appends. A larger append is accepted when the queue is empty.
const QUEUE_MAX: usize = 4096;
const QUEUE_BYTES_MAX: u32 = 64 * 1024 * 1024;

/// Maximum number of appends in one commit group, and the total size at which a group is full.
const GROUP_MAX: usize = 1024;
const GROUP_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The state that the writer shares with the handles of its store.
#[derive(Debug, Default)]
pub(super) struct PgWriterState {
    pub(super) heads: HeadCache,
    pub(super) recent: BlobCache,
    pub(super) growth: ChangeFeed,
    pub(super) backlog: Arc<Backlog>,
}

/// A queued append. If `frame` is `None`, it is only a request to be notified when all earlier appends are done.
pub(super) struct QueuedAppend {
    frame: Option<PreparedFrame>,
    reply: AppendReply,
}

struct AppendReply {
    sender: oneshot::Sender<Result<(), StoreError>>,
    _permit: OwnedSemaphorePermit,
}

impl AppendReply {
    fn send(self, outcome: Result<(), StoreError>) {
        // The caller may have stopped waiting.
        drop(self.sender.send(outcome));
    }

    fn fail(self, error: StoreError) {
        let outcome = match error {
            StoreError::Fenced { .. } | StoreError::OutOfOrder { .. } | StoreError::NoBlob { .. } => {
                "refused"
            }
            _ => "failed",
        };
        counter!(APPENDS, "outcome" => outcome).increment(1);
        self.send(Err(error));
    }
}

/// The sending end of the writer's queue.
pub(super) struct AppendQueue {
    sender: mpsc::Sender<QueuedAppend>,
    capacity: Arc<Semaphore>,
}

impl AppendQueue {
    pub(super) fn new() -> (Self, mpsc::Receiver<QueuedAppend>) {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        let capacity = Arc::new(Semaphore::new(QUEUE_BYTES_MAX as usize));
        (Self { sender, capacity }, receiver)
    }

    /// Waits for capacity and queues a frame.
    pub(super) async fn push(&self, frame: Option<PreparedFrame>) -> Result<DurabilityFuture, StoreError> {
        let bytes = u32::try_from(frame.as_ref().map_or(0, PreparedFrame::bytes)).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.capacity)
            .acquire_many_owned(bytes.min(QUEUE_BYTES_MAX))
            .await;
        let (sender, outcome) = oneshot::channel();
        let reply = AppendReply {
            sender,
            _permit: room.map_err(|_| closed_error())?,
        };
        self.sender
            .send(QueuedAppend { frame, reply })
            .await
            .map_err(|_| closed_error())?;
        Ok(Box::pin(async move {
            outcome.await.unwrap_or_else(|_| Err(closed_error()))
        }))
    }

    /// Rejects further frames.
    pub(super) fn close(&self) {
        self.capacity.close();
    }

    /// Returns whether the writer's task has ended.
    pub(super) fn has_writer_ended(&self) -> bool {
        self.sender.is_closed()
    }
}

/// The background task that commits appends.
pub(super) struct PgWriter {
    /// A database handle that waits out an outage.
    pub(super) db: Database,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) author: i64,
    pub(super) written: Arc<PgWriterState>,
}

/// The appends of one commit.
#[derive(Default)]
struct CommitGroup {
    runs: BTreeMap<JobId, FrameRun>,
    /// For each job, one reply channel per frame.
    replies: BTreeMap<JobId, Vec<AppendReply>>,
    bytes: usize,
}

impl PgWriter {
    pub(super) async fn run(self, mut queue: mpsc::Receiver<QueuedAppend>) {
        let mut taken = Vec::new();
        while queue.recv_many(&mut taken, GROUP_MAX).await > 0 {
            let mut waiting: VecDeque<QueuedAppend> = std::mem::take(&mut taken).into();
            gauge!(QUEUE).set((queue.len() + waiting.len()) as f64);
            while !waiting.is_empty() {
                let group = self.build_group(&mut waiting).await;
                self.commit(group).await;
            }
            gauge!(QUEUE).set(queue.len() as f64);
            // The callers that just got a reply usually have another frame, which should join the next group.
            tokio::task::yield_now().await;
        }
    }

    /// Builds a group from the front of the queue, until the group is full or the next entry must wait for
    /// the group to commit.
    async fn build_group(&self, waiting: &mut VecDeque<QueuedAppend>) -> CommitGroup {
        let mut group = CommitGroup::default();
        while let Some(QueuedAppend { frame, reply }) = waiting.pop_front_if(|next| group.accepts(next)) {
            let Some(frame) = frame else {
                reply.send(Ok(()));
                continue;
            };
            let job_id = frame.header.job_id;
            let run = match group.runs.entry(job_id) {
                Entry::Occupied(run) => run.into_mut(),
                Entry::Vacant(vacant) => match self.admit(&frame.header).await {
                    Ok(head) => vacant.insert(FrameRun::new(head)),
                    Err(error) => {
                        reply.fail(error);
                        continue;
                    }
                },
            };
            group.bytes += frame.bytes();
            run.push(frame);
            group.replies.entry(job_id).or_default().push(reply);
        }
        group
    }

    /// Checks that a frame may follow its journal's head, and returns that head. If the check fails against the cached head,
    /// it is repeated with the head from the database.
    async fn admit(&self, header: &FrameHeader) -> Result<JournalHead, StoreError> {
        let FrameHeader {
            job_id, seq, epoch, ..
        } = *header;
        let heads = &self.written.heads;
        if let Some(head) = heads.get(job_id).filter(|head| head.admit(epoch, seq).is_ok()) {
            return Ok(head);
        }
        let head = heads.refresh(&self.db, job_id).await?;
        head.admit(epoch, seq)
            .map_err(|verdict| verdict.into_store_error(job_id, epoch, seq))?;
        Ok(head)
    }

    async fn commit(
        &self,
        CommitGroup {
            runs, mut replies, ..
        }: CommitGroup,
    ) {
        if runs.is_empty() {
            return;
        }
        let started = self.clock.mono();
        let absent = match batch::append(&self.db, self.author, &runs).await {
            Ok(absent) => absent,
            Err(error) => {
                for reply in replies.into_values().flatten() {
                    reply.fail(error.clone());
                }
                return;
            }
        };
        histogram!(COMMIT).record(self.clock.mono().saturating_sub(started));
        let (rejected, stored): (Vec<_>, Vec<_>) =
            runs.into_iter().partition(|(job_id, _)| absent.contains(job_id));
        let refusals: Vec<_> = rejected
            .into_iter()
            .map(|(job_id, run)| (run, replies.remove(&job_id)))
            .collect();
        self.publish_committed(stored);
        for reply in replies.into_values().flatten() {
            reply.send(Ok(()));
        }
        for (run, replies) in refusals {
            let error = self.rejection_reason(&run).await;
            for reply in replies.into_iter().flatten() {
                reply.fail(error.clone());
            }
        }
    }

    /// Passes durable frames to the caches, the projector and the metrics.
    fn publish_committed(&self, runs: Vec<(JobId, FrameRun)>) {
        let PgWriterState {
            heads,
            recent,
            growth,
            backlog,
        } = &*self.written;
        let mut count = 0;
        let mut frame_bytes = 0;
        let mut blob_bytes = 0;
        for (job_id, run) in runs {
            heads.update(job_id, run.after);
            let mut appended = Vec::new();
            for (
                PreparedFrame {
                    header,
                    body,
                    events,
                    blobs,
                    ..
                },
                hash,
            ) in run.frames
            {
                count += 1;
                frame_bytes += body.len();
                blob_bytes += blobs.iter().map(|packed| packed.body().len()).sum::<usize>();
                recent.insert(blobs.into_iter().map(|packed| packed.blob).collect());
                appended.push(AppendedFrame {
                    header,
                    hash,
                    events,
                    bytes: body.len(),
                });
            }
            growth.publish([job_id], &appended);
            backlog.add(job_id, run.before.head, appended);
        }
        histogram!(BATCH).record(count as f64);
        counter!(APPENDS, "outcome" => "committed").increment(count);
        counter!(FRAMES).increment(count);
        counter!(BYTES, "kind" => "frame").increment(frame_bytes as u64);
        counter!(BYTES, "kind" => "blob").increment(blob_bytes as u64);
    }

    /// Determines why the database rejected a job's frames.
    async fn rejection_reason(&self, run: &FrameRun) -> StoreError {
        let (first, _) = &run.frames[0];
        let FrameHeader {
            job_id, seq, epoch, ..
        } = first.header;
        let head = match self.written.heads.refresh(&self.db, job_id).await {
            Ok(head) => head,
            Err(error) => return error,
        };
        if let Err(verdict) = head.admit(epoch, seq) {
            return verdict.into_store_error(job_id, epoch, seq);
        }
        for digest in &first.needed {
            if let Err(error) = blobs::read(&self.db, *digest).await {
                return error;
            }
        }
        AppendRejection::OutOfOrder { last: head.last_seq }.into_store_error(job_id, epoch, seq)
    }
}

impl CommitGroup {
    /// Returns whether the next entry can be handled before this group is committed. If a job already has frames in this
    /// group, a further frame that the database might reject waits for the next group, so that the earlier frames are still
    /// written.
    fn accepts(&self, next: &QueuedAppend) -> bool {
        let Some(PreparedFrame { header, needed, .. }) = &next.frame else {
            return self.runs.is_empty();
        };
        let continues =
            |run: &FrameRun| needed.is_empty() && run.after.admit(header.epoch, header.seq).is_ok();
        self.bytes < GROUP_BYTES_MAX && self.runs.get(&header.job_id).is_none_or(continues)
    }
}

fn closed_error() -> StoreError {
    StoreError::Stopped {
        detail: "the store is closed".to_owned(),
    }
}
