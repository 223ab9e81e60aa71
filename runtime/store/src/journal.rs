//! The journal's verdicts, pure: who may append, which number comes next, and how frames are chained.
//!
//! An engine asks [`JournalHead::admit`] before it writes, and holds its answers in an [`AckGate`] until the write is
//! durable. Both are used by the `SQLite` engine and by the simulator, so that what the simulator proves is what runs.
//! Nothing here reads a clock, draws a number or touches a disk.

use std::sync::LazyLock;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{Append, Snapshot, StoreError};

use crate::encoding::BODY_BYTES_MAX;

mod link;

pub use link::{Flaw, Link, RawFrame, WalkError};

/// What stands before the first frame of every journal.
pub const GENESIS: Digest = Digest::from_bytes([0; 32]);

/// Most frames of one job.
pub const SEQ_MAX: u64 = u32::MAX as u64;

/// Separates the chain's hashes from every other use of the hash function; its number follows the chain's format.
const CHAIN_CONTEXT: &str = "anthill 2026 journal frame v1";

/// Deriving the key costs a hash of its own, so it is done once.
static CHAIN: LazyLock<blake3::Hasher> = LazyLock::new(|| blake3::Hasher::new_derive_key(CHAIN_CONTEXT));

/// Where a job's journal stands: its fence, and the last frame of its chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct JournalHead {
    /// The epoch that owns the job; 0 before the first lease.
    pub epoch: u64,
    /// Number of the last frame; 0 where there is none.
    pub last_seq: u64,
    /// Hash of the last frame; [`GENESIS`] where there is none.
    pub head: Digest,
}

/// Why an append is refused. A refusal changes nothing and harms no other append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// Another epoch owns the job.
    Fenced {
        /// The epoch that owns it.
        current: u64,
    },
    /// The frame's number is not the next one.
    OutOfOrder {
        /// The last frame's.
        last: u64,
    },
}

impl Verdict {
    /// The refusal as the port tells it.
    pub const fn refusal(self, job_id: JobId, epoch: u64, seq: u64) -> StoreError {
        match self {
            Self::Fenced { current } => StoreError::Fenced {
                job_id,
                epoch,
                current,
            },
            Self::OutOfOrder { last } => StoreError::OutOfOrder { job_id, seq, last },
        }
    }
}

impl JournalHead {
    /// A job of which nothing is known.
    pub const EMPTY: Self = Self {
        epoch: 0,
        last_seq: 0,
        head: GENESIS,
    };

    /// Gives the job to a new owner and answers its epoch, which is higher than every earlier one.
    pub fn grant(&mut self) -> u64 {
        self.epoch += 1;
        self.epoch
    }

    /// Whether a frame of this epoch and number may be appended. An epoch that was never granted is refused as well.
    pub const fn admit(&self, epoch: u64, seq: u64) -> Result<(), Verdict> {
        if epoch != self.epoch || epoch == 0 {
            return Err(Verdict::Fenced { current: self.epoch });
        }
        if seq != self.last_seq + 1 || seq > SEQ_MAX {
            return Err(Verdict::OutOfOrder { last: self.last_seq });
        }
        Ok(())
    }

    /// Moves on to an admitted frame.
    pub fn advance(&mut self, header: &FrameHeader, hash: Digest) {
        assert_eq!(
            header.seq,
            self.last_seq + 1,
            "only an admitted frame advances the head"
        );
        self.last_seq = header.seq;
        self.head = hash;
    }
}

/// What the chain covers beside a frame's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FrameHeader {
    /// The job.
    pub job_id: JobId,
    /// The frame's number.
    pub seq: u64,
    /// The writer's fence.
    pub epoch: u64,
    /// When it was appended.
    pub at: Timestamp,
}

impl FrameHeader {
    /// Returns the header of an append, unless its time cannot be stored.
    pub fn of(append: &Append) -> Result<Self, StoreError> {
        let Append {
            job_id,
            seq,
            epoch,
            at,
            ..
        } = *append;
        if i64::try_from(at.0).is_err() {
            let detail = format!("invalid time {}", at.0);
            return Err(StoreError::Invalid { detail });
        }
        Ok(Self {
            job_id,
            seq,
            epoch,
            at,
        })
    }
}

/// The hash of a frame: over the hash before it, its header and its encoded body.
///
/// Every field but the last has a fixed length, so no two frames share the bytes that are hashed.
pub fn chain(prev: Digest, header: &FrameHeader, body: &[u8]) -> Digest {
    let mut hasher = CHAIN.clone();
    hasher.update(prev.as_bytes()).update(header.job_id.as_bytes());
    for number in [header.seq, header.epoch, header.at.0] {
        hasher.update(&number.to_le_bytes());
    }
    hasher.update(body);
    Digest::from_bytes(*hasher.finalize().as_bytes())
}

/// The hash that guards a snapshot.
pub fn snapshot_hash(job_id: JobId, seq: u64, state: &[u8]) -> Digest {
    Digest::of_parts([
        b"snapshot v1".as_slice(),
        job_id.as_bytes(),
        &seq.to_le_bytes(),
        state,
    ])
}

/// Rejects a snapshot that is too large to store.
pub fn check_snapshot(snapshot: &Snapshot) -> Result<(), StoreError> {
    let bytes = snapshot.state.len();
    if bytes > BODY_BYTES_MAX {
        let detail = format!("a snapshot of {bytes} bytes exceeds the limit of {BODY_BYTES_MAX}");
        return Err(StoreError::Invalid { detail });
    }
    Ok(())
}

/// The outputs of earlier jobs that an append names and does not bring.
pub fn taken_over(append: &Append) -> Vec<Digest> {
    let is_brought = |digest: &Digest| append.blobs.iter().any(|blob| blob.digest() == *digest);
    let named = append.events.iter().filter_map(|event| match event {
        JobEvent::TaskSucceeded {
            output,
            reused: Some(_),
            ..
        } => *output,
        _ => None,
    });
    named.filter(|digest| !is_brought(digest)).collect()
}

/// Holds answers back until what they acknowledge is durable. An engine that answers only through a gate cannot
/// acknowledge before the sync.
#[derive(Debug)]
pub struct AckGate<T> {
    held: Vec<T>,
}

impl<T> Default for AckGate<T> {
    fn default() -> Self {
        Self { held: Vec::new() }
    }
}

impl<T> AckGate<T> {
    /// Holds an answer.
    pub fn hold(&mut self, answer: T) {
        self.held.push(answer);
    }

    /// Everything written so far is durable: the answers may go out, in the order in which they came.
    #[must_use]
    pub fn synced(&mut self) -> Vec<T> {
        std::mem::take(&mut self.held)
    }

    /// The write or the sync failed: callers that wait must hear that the outcome is unknown.
    #[must_use]
    pub fn failed(&mut self) -> Vec<T> {
        std::mem::take(&mut self.held)
    }
}

#[cfg(test)]
mod tests;
