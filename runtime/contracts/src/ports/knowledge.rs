//! Ports of the knowledge base: recalling signals, reporting runs, embedding texts, and storing facts.

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::codes::{self, Code};
use crate::digest::Digest;
use crate::fault::UserError;
use crate::id::{JobId, ReceiptId, TaskId, TenantId};
use crate::knowledge::recall::{RecallRequest, RunReport, SnapshotRef};
use crate::knowledge::signal::Receipt;
use crate::knowledge::usage::WorkCost;
use crate::ports::clock::Timestamp;
use crate::ports::cluster::StoreFuture;
use crate::ports::store::ScrubDepth;

/// The interface through which agents and leads use the knowledge base.
pub trait Knowledge: Send + Sync {
    /// Takes a snapshot of the current knowledge and retains it for a job. Returns the snapshot once it is durable. If the
    /// job already has a snapshot, returns that one.
    fn cut(&self, job_id: JobId) -> BoxFuture<'_, Result<SnapshotRef, KnowledgeError>>;

    /// Releases the snapshot of a job that has ended. This is best effort: a snapshot that is not released expires
    /// later.
    fn release(&self, job_id: JobId);

    /// Selects the signals to show to a run. The receipt must be stored before it is returned.
    fn recall(&self, ask: RecallRequest) -> BoxFuture<'_, Result<Receipt, KnowledgeError>>;

    /// Records the result of a run, and returns once the resulting facts are durable. A second report for the same
    /// receipt has no effect.
    fn conclude(&self, conclusion: RunReport) -> BoxFuture<'_, Result<(), KnowledgeError>>;

    /// Returns whether a person's verdict has rejected a task's result, which must then not be reused.
    fn is_rejected(&self, _tenant: &TenantId, _task_id: TaskId) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Returns the correct answer that a person gave in a verdict on a task, followed by the verdict's
    /// comment in parentheses if it has one.
    fn correction(&self, _tenant: &TenantId, _task_id: TaskId) -> BoxFuture<'_, Option<String>> {
        Box::pin(std::future::ready(None))
    }

    /// Returns whether a person has rejected work that was based on this cached model reply. Only rejections since the reply
    /// was cached count.
    fn is_reply_rejected(
        &self,
        _tenant: &TenantId,
        _reply: Digest,
        _stored: Timestamp,
    ) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Adds a checked task to the cost statistics. This is best effort: the update may be lost.
    fn count_cost(&self, _receipt: &Receipt, _cost: WorkCost) {}
}

/// Computes text embeddings, so that a signal can be found by meaning as well as by keywords.
pub trait Embedder: Send + Sync {
    /// Returns one vector per text, in order and all of the same length.
    ///
    /// The texts must be sent only to the provider that the node's configuration names, and an error must never include
    /// them. [`KnowledgeError::Busy`] and [`KnowledgeError::Away`] indicate transient failures.
    fn embed(&self, texts: Vec<String>) -> BoxFuture<'_, Result<Vec<Vec<i8>>, KnowledgeError>>;

    /// Like [`Self::embed`], but charges the cost to a tenant.
    fn embed_for(
        &self,
        _tenant: &TenantId,
        texts: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<Vec<i8>>, KnowledgeError>> {
        self.embed(texts)
    }

    /// Returns an identifier of the embedding model. Vectors with different identifiers cannot be compared, and vectors
    /// with the same one can be stored and reused.
    fn maker(&self) -> String;

    /// Returns whether the model runs in this process, and is fast enough for startup to wait for it.
    fn is_in_process(&self) -> bool {
        false
    }
}

/// A stored fact: a sortable key, and a value that is opaque to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FactRow {
    pub key: Vec<u8>,
    /// The value; `None` removes the row.
    pub value: Option<Vec<u8>>,
}

/// Changes to a [`KnowledgeStore`] that are committed atomically.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KnowledgeBatch {
    /// Facts that were added, changed or removed.
    pub facts: Vec<FactRow>,
    /// Receipts that were issued, encoded.
    pub issued: Vec<ReceiptRow>,
    /// The IDs of receipts whose runs have ended, each with its encoded conclusion.
    pub concluded: Vec<(ReceiptId, Vec<u8>)>,
    /// Replacements for earlier conclusions, including conclusions in this batch. Missing receipts are ignored.
    pub revised: Vec<(ReceiptId, Vec<u8>)>,
    /// Receipts to delete; missing ones are ignored.
    pub forgotten: Vec<ReceiptId>,
    /// Receipts that replace stored ones, leaving their conclusions unchanged. Missing ones are ignored.
    pub replaced: Vec<ReceiptRow>,
    /// If set, deleted data is then purged from the store's files. If that fails, the rest of the batch may still be
    /// durable.
    pub scrub: Option<ScrubDepth>,
}

/// A stored receipt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptRow {
    pub receipt_id: ReceiptId,
    /// The time of issue.
    pub at: Timestamp,
    /// The encoded receipt. In a listing it is empty if the row is corrupt, so that one row does not hide the others.
    pub receipt: Vec<u8>,
    /// The encoded outcome; `None` while the run is in progress.
    pub conclusion: Option<Vec<u8>>,
}

/// Durable storage for facts and receipts. An acknowledged write must survive a crash of the process.
pub trait KnowledgeStore: Send + Sync {
    /// Returns all facts, in key order.
    fn load_facts(&self) -> BoxFuture<'_, Result<Vec<FactRow>, KnowledgeError>>;

    /// Returns the receipt with this ID, if it exists.
    fn receipt(&self, receipt_id: ReceiptId) -> BoxFuture<'_, Result<Option<ReceiptRow>, KnowledgeError>>;

    /// Returns up to `rows_max` receipts issued at or after `from`, oldest first.
    fn receipts_since(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>>;

    /// Returns up to `rows_max` receipts that were issued at or after `from` and have no conclusion yet, newest first.
    /// Receipts of external agents are excluded.
    fn open_receipts(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>>;

    /// Commits a batch atomically and durably. Batches must become durable in the order in which they are submitted.
    fn commit(&self, batch: KnowledgeBatch) -> BoxFuture<'_, Result<(), KnowledgeError>>;

    /// Like [`Self::commit`], but a power failure may lose the batch until a later one is durable.
    fn commit_unsynced(&self, batch: KnowledgeBatch) -> BoxFuture<'_, Result<(), KnowledgeError>> {
        self.commit(batch)
    }

    /// Flushes queued writes and releases all resources. Further calls have no effect. Returns the error that stopped
    /// the store, if any.
    ///
    /// This blocks, so an actor must call it on the blocking pool.
    fn close(&self) -> Result<(), KnowledgeError>;
}

/// One fact in a [`FactArchive`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedFact {
    /// The key of its row.
    pub key: Vec<u8>,
    /// The fact's version. If two facts have the same key, the one whose version sorts last is newer.
    pub version: Vec<u8>,
    /// The value of its row; `None` removes this version and all older ones.
    pub value: Option<Vec<u8>>,
    /// The signature of the node that wrote it; `None` for a fact that was imported from a file.
    pub proof: Option<Vec<u8>>,
}

/// Changes to a [`FactArchive`] that are committed atomically.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ArchiveBatch {
    /// A random number that distinguishes a retry of this batch from a different batch with the same
    /// outcomes.
    pub id: i64,
    /// The facts, each key at most once.
    pub facts: Vec<ArchivedFact>,
    /// The runs whose outcomes are counted in these facts.
    pub outcomes: Vec<(JobId, ReceiptId)>,
    /// Whether other nodes must read these facts from the archive, because gossip does not carry them. If set, the version
    /// of the cluster's control data is incremented.
    pub is_announced: bool,
    /// Receipts issued to external agents. They are archived so that any node can count their outcomes.
    pub receipts: Vec<(JobId, ReceiptRow)>,
    /// External agents' receipts to delete.
    pub forgotten: Vec<ReceiptId>,
    /// Archived receipts issued before this time are deleted, whichever node issued them. Ignored if `receipts` is empty.
    pub expired_before: Timestamp,
}

/// Shared storage for the facts of all nodes of a cluster, and a record of the runs whose outcomes have been
/// counted.
pub trait FactArchive: Send + Sync {
    /// Returns the facts that have changed since `cursor`, and the next cursor, from one snapshot. Cursor 0 selects all
    /// facts. A fact may be returned more than once.
    fn read(&self, cursor: u64) -> StoreFuture<'_, (Vec<ArchivedFact>, u64)>;

    /// Stores a batch, never overwriting a newer version of a fact with an older one. Stores nothing and returns `false` if
    /// another batch has already counted one of this batch's outcomes.
    fn write(&self, batch: ArchiveBatch) -> StoreFuture<'_, bool>;

    /// Returns a receipt of an external agent, without its conclusion.
    fn receipt(&self, receipt_id: ReceiptId) -> StoreFuture<'_, Option<ReceiptRow>>;

    /// Returns the next page of external agents' receipts after `last`, in ID order. The page may be empty
    /// only if there are no more receipts.
    fn receipts_after(&self, last: Option<ReceiptId>) -> StoreFuture<'_, Vec<ReceiptRow>>;

    /// Returns whether the outcome of a run is counted.
    fn is_counted(&self, job_id: JobId, receipt_id: ReceiptId) -> StoreFuture<'_, bool>;
}

/// An error from the knowledge service or its store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KnowledgeError {
    /// Too many requests are queued.
    #[error("the knowledge service is busy")]
    Busy,
    /// The knowledge actor is unavailable. It restarts automatically.
    #[error("the knowledge service is unavailable")]
    Away,
    /// The job's snapshot no longer exists.
    #[error("the job's knowledge snapshot is no longer available")]
    CutGone,
    /// The store cannot be read or written.
    #[error("cannot read or write the knowledge store: {detail}")]
    NotKept {
        /// The error from the disk or the database.
        detail: String,
    },
    /// Stored data cannot be decoded.
    #[error("the knowledge store is corrupt: {detail}")]
    Damaged {
        /// The location and nature of the corruption.
        detail: String,
    },
    /// The data was written by a newer version of anthill.
    #[error("the knowledge was written by a newer version of anthill: {detail}")]
    TooNew {
        /// The file or record, and how it differs from the format that this version reads.
        detail: String,
    },
    /// A rule rejected the request.
    #[error("rejected: {detail}")]
    Refused {
        /// The rule, and how to satisfy it.
        detail: String,
    },
}

impl KnowledgeError {
    /// Returns the stable error code.
    pub const fn code(&self) -> &'static Code {
        match self {
            Self::Busy | Self::Away | Self::CutGone => &codes::KNOWLEDGE_AWAY,
            Self::NotKept { .. } => &codes::KNOWLEDGE_NOT_KEPT,
            Self::Damaged { .. } => &codes::KNOWLEDGE_DAMAGED,
            Self::TooNew { .. } => &codes::DATA_TOO_NEW,
            Self::Refused { .. } => &codes::SIGNAL_REFUSED,
        }
    }
}

impl From<KnowledgeError> for UserError {
    fn from(error: KnowledgeError) -> Self {
        Self::new(error.code(), &error)
    }
}
