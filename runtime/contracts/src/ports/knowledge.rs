//! The knowledge as a port: what agents of a job ask of it, what they leave there, and where its facts are kept.

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::codes::{self, Code};
use crate::digest::Digest;
use crate::fault::UserError;
use crate::id::{JobId, ReceiptId, TaskId, TenantId};
use crate::knowledge::recall::{Cut, RecallRequest, RunReport};
use crate::knowledge::signal::Receipt;
use crate::knowledge::usage::WorkCost;
use crate::ports::clock::Timestamp;
use crate::ports::cluster::Stored;
use crate::ports::store::Scrub;

/// What agents and leads need of the knowledge.
pub trait Knowledge: Send + Sync {
    /// Holds the knowledge for a job as it is now, and answers when that is durable. A job for which it is held already
    /// is answered with what is held.
    fn cut(&self, job_id: JobId) -> BoxFuture<'_, Result<Cut, KnowledgeError>>;

    /// Lets go of what is held for a job that has ended. What cannot be told is let go of later by itself.
    fn release(&self, job_id: JobId);

    /// Chooses what a run is shown. The receipt is kept before it is answered.
    fn recall(&self, ask: RecallRequest) -> BoxFuture<'_, Result<Receipt, KnowledgeError>>;

    /// Takes in how a run ended. Answers when the facts are durable; a second conclusion of one receipt changes
    /// nothing.
    fn conclude(&self, conclusion: RunReport) -> BoxFuture<'_, Result<(), KnowledgeError>>;

    /// Returns whether a person's verdict has rejected a task's result, which must then not be reused.
    fn is_rejected(&self, _tenant: &TenantId, _task_id: TaskId) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Returns the right answer in a person's verdict on a task, followed by its comment in parentheses if it has one.
    fn correction(&self, _tenant: &TenantId, _task_id: TaskId) -> BoxFuture<'_, Option<String>> {
        Box::pin(std::future::ready(None))
    }

    /// Returns whether a person has rejected work with this reply since the answer cache stored it.
    fn is_reply_rejected(
        &self,
        _tenant: &TenantId,
        _reply: Digest,
        _stored: Timestamp,
    ) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Adds a checked task to the statistics on cost. It may be lost.
    fn count_cost(&self, _receipt: &Receipt, _cost: WorkCost) {}
}

/// Turns texts into directions of meaning, so that a signal is found that says the same in other words.
pub trait Embedder: Send + Sync {
    /// One vector per text, in order, all of one length. The texts go to the provider that the node's configuration
    /// names and to no other, and an error never repeats them. [`KnowledgeError::Busy`] and [`KnowledgeError::Away`]
    /// may pass.
    fn embed(&self, texts: Vec<String>) -> BoxFuture<'_, Result<Vec<Vec<i8>>, KnowledgeError>>;

    /// Embeds the texts of one tenant, which pays for them.
    fn embed_for(
        &self,
        _tenant: &TenantId,
        texts: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<Vec<i8>>, KnowledgeError>> {
        self.embed(texts)
    }

    /// What makes them: directions of two makers cannot be compared, and those of one maker can be kept.
    fn maker(&self) -> String;

    /// Returns whether the model runs in this process, and is fast enough for a start to wait for it.
    fn is_in_process(&self) -> bool {
        false
    }
}

/// One row of facts: a key that sorts, and a value that only the knowledge itself understands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FactRow {
    /// The key.
    pub key: Vec<u8>,
    /// The value; `None` removes the row.
    pub value: Option<Vec<u8>>,
}

/// What becomes durable together.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KnowledgeBatch {
    /// Facts that are new, changed or gone.
    pub facts: Vec<FactRow>,
    /// Receipts that were issued, encoded.
    pub issued: Vec<ReceiptRow>,
    /// Receipts that were concluded.
    pub concluded: Vec<(ReceiptId, Vec<u8>)>,
    /// Conclusions that replace earlier ones, including those of this batch; missing receipts are ignored.
    pub revised: Vec<(ReceiptId, Vec<u8>)>,
    /// Receipts to delete; missing ones are ignored.
    pub forgotten: Vec<ReceiptId>,
    /// Receipts that replace stored ones, whose conclusions stay; missing ones are ignored.
    pub replaced: Vec<ReceiptRow>,
    /// How to clear the store's files of removed data afterwards. If that fails, the rest of the batch may be durable.
    pub scrub: Option<Scrub>,
}

/// One receipt as it is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptRow {
    /// Its id.
    pub receipt_id: ReceiptId,
    /// When it was issued.
    pub at: Timestamp,
    /// The receipt, encoded. In a list it is empty if the row is damaged, so that one row does not hide the others.
    pub receipt: Vec<u8>,
    /// Its outcome, encoded; `None` while the run goes on.
    pub conclusion: Option<Vec<u8>>,
}

/// Where facts and receipts are kept. Everything acknowledged survives the death of the process.
pub trait KnowledgeStore: Send + Sync {
    /// Every fact, in order of keys.
    fn load_facts(&self) -> BoxFuture<'_, Result<Vec<FactRow>, KnowledgeError>>;

    /// One receipt.
    fn receipt(&self, receipt_id: ReceiptId) -> BoxFuture<'_, Result<Option<ReceiptRow>, KnowledgeError>>;

    /// Receipts issued from a time on, oldest first, at most `rows_max`.
    fn receipts_since(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>>;

    /// Receipts of jobs issued from a time on whose runs have not ended as far as is known, newest first, at most `rows_max`.
    fn open_receipts(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>>;

    /// Makes a batch durable, whole or not at all. Batches become durable in the order in which they are given.
    fn commit(&self, batch: KnowledgeBatch) -> BoxFuture<'_, Result<(), KnowledgeError>>;

    /// Writes what is queued and gives everything free; a second call does nothing more. Blocks: in an actor, call it on the
    /// blocking pool. Answers the failure that stopped it, if one did.
    fn close(&self) -> Result<(), KnowledgeError>;
}

/// One fact in a [`FactArchive`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedFact {
    /// The key of its row.
    pub key: Vec<u8>,
    /// Its version. Of two facts with one key, the one whose version sorts last is the newer.
    pub version: Vec<u8>,
    /// The value of its row; `None` removes this version and all older ones.
    pub value: Option<Vec<u8>>,
    /// The signature of the node that wrote it; `None` for a fact that was imported from a file.
    pub proof: Option<Vec<u8>>,
}

/// Changes of a [`FactArchive`] that are stored together or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ArchiveBatch {
    /// A random number that distinguishes a resent batch from another one with the same outcomes.
    pub id: i64,
    /// The facts, each key at most once.
    pub facts: Vec<ArchivedFact>,
    /// The runs whose outcomes these facts count.
    pub outcomes: Vec<(JobId, ReceiptId)>,
    /// Whether the nodes have to read the archive, because gossip does not carry these facts. Raises the control version.
    pub is_announced: bool,
    /// Receipts issued to external agents, so that any node can count them.
    pub receipts: Vec<(JobId, ReceiptRow)>,
    /// Such receipts to delete.
    pub forgotten: Vec<ReceiptId>,
    /// With `receipts`, those issued before this time are deleted as well, whichever node issued them.
    pub expired_before: Timestamp,
}

/// The facts of all nodes of a cluster, and the runs whose outcomes they count.
pub trait FactArchive: Send + Sync {
    /// Returns from one snapshot the facts that changed since a cursor, and the next cursor. 0 selects all facts. A fact may be
    /// returned again.
    fn read(&self, cursor: u64) -> Stored<'_, (Vec<ArchivedFact>, u64)>;

    /// Stores a batch, but never an older version over a newer one. Stores nothing and returns false if another batch has counted
    /// one of its outcomes.
    fn write(&self, batch: ArchiveBatch) -> Stored<'_, bool>;

    /// Returns a receipt of an external agent, without its conclusion.
    fn receipt(&self, receipt_id: ReceiptId) -> Stored<'_, Option<ReceiptRow>>;

    /// Returns the next such receipts in the order of their IDs; none only at the end.
    fn receipts_after(&self, last: Option<ReceiptId>) -> Stored<'_, Vec<ReceiptRow>>;

    /// Returns whether the outcome of a run is counted.
    fn is_counted(&self, job_id: JobId, receipt_id: ReceiptId) -> Stored<'_, bool>;
}

/// Failed to ask or to tell the knowledge.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KnowledgeError {
    /// Too much is waiting.
    #[error("the knowledge service is busy")]
    Busy,
    /// Its actor is away; it comes back by itself.
    #[error("the knowledge service is unavailable")]
    Away,
    /// What was held for a job is not there any more.
    #[error("the job's knowledge snapshot is no longer available")]
    CutGone,
    /// Its files cannot be read or written.
    #[error("cannot read or write the knowledge store: {detail}")]
    NotKept {
        /// What the disk or the database said.
        detail: String,
    },
    /// What is kept does not decode.
    #[error("the knowledge store is corrupt: {detail}")]
    Damaged {
        /// Where and what.
        detail: String,
    },
    /// A newer version wrote it.
    #[error("the knowledge was written by a newer version of anthill: {detail}")]
    TooNew {
        /// The file or record, and how it differs from what this version reads.
        detail: String,
    },
    /// A rule refuses it.
    #[error("rejected: {detail}")]
    Refused {
        /// Which rule, and what would fit it.
        detail: String,
    },
}

impl KnowledgeError {
    /// The stable code.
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
