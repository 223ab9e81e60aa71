//! The pure rules of the journal: who may append, which sequence number comes next, and how frames are chained.
//!
//! An engine calls [`JournalHead::admit`] before it writes, and buffers its acknowledgements in an [`AckGate`] until
//! the write is durable. The `SQLite` engine and the simulator use both types, so the simulator tests the production
//! logic. This module uses no clock, randomness or I/O.

use std::sync::LazyLock;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{Append, JournalSnapshot, StoreError};

use crate::encoding::BODY_BYTES_MAX;

mod cursor;

pub use cursor::{ChainCorruption, ChainCursor, RawFrame, WalkError};

/// The predecessor hash of the first frame of every journal.
pub const GENESIS: Digest = Digest::from_bytes([0; 32]);

/// Maximum number of frames per job.
pub const SEQ_MAX: u64 = u32::MAX as u64;

/// Domain separator for the chain's hashes. Its version is that of the chain format.
const CHAIN_CONTEXT: &str = "anthill 2026 journal frame v1";

/// A hasher with the derived key, cached because the derivation costs an extra hash.
static CHAIN_HASHER: LazyLock<blake3::Hasher> =
    LazyLock::new(|| blake3::Hasher::new_derive_key(CHAIN_CONTEXT));

/// The current epoch and last frame of a job's journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct JournalHead {
    /// The epoch that owns the job; 0 before the first lease.
    pub epoch: u64,
    /// Sequence number of the last frame; 0 if the journal is empty.
    pub last_seq: u64,
    /// Hash of the last frame; [`GENESIS`] if the journal is empty.
    pub head: Digest,
}

/// The reason why an append is rejected. A rejection changes nothing and does not affect other appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AppendRejection {
    /// Another epoch owns the job.
    Fenced { current: u64 },
    /// The frame's sequence number is not the next one.
    OutOfOrder {
        /// Sequence number of the journal's last frame.
        last: u64,
    },
}

impl AppendRejection {
    /// Converts the rejection of the given append into a store error.
    pub const fn into_store_error(self, job_id: JobId, epoch: u64, seq: u64) -> StoreError {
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
    /// The head of a job with no lease and no frames.
    pub const EMPTY: Self = Self {
        epoch: 0,
        last_seq: 0,
        head: GENESIS,
    };

    /// Grants the job to a new owner and returns the new epoch, which is higher than all earlier ones.
    pub fn grant(&mut self) -> u64 {
        self.epoch += 1;
        self.epoch
    }

    /// Checks that a frame with this epoch and sequence number may be appended. An epoch that was never granted is also
    /// rejected.
    pub const fn admit(&self, epoch: u64, seq: u64) -> Result<(), AppendRejection> {
        if epoch != self.epoch || epoch == 0 {
            return Err(AppendRejection::Fenced { current: self.epoch });
        }
        if seq != self.last_seq + 1 || seq > SEQ_MAX {
            return Err(AppendRejection::OutOfOrder { last: self.last_seq });
        }
        Ok(())
    }

    /// Advances the head to an admitted frame.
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

/// The frame metadata that the chain hash covers in addition to the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FrameHeader {
    pub job_id: JobId,
    pub seq: u64,
    pub epoch: u64,
    pub at: Timestamp,
}

impl FrameHeader {
    /// Builds the header of an append. Fails if its timestamp is too large to store.
    pub fn from_append(append: &Append) -> Result<Self, StoreError> {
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

/// Computes a frame's hash from the previous hash, its header and its encoded body.
///
/// Every field but the last has a fixed length, so different frames never produce the same hash input.
pub fn frame_hash(prev: Digest, header: &FrameHeader, body: &[u8]) -> Digest {
    let mut hasher = CHAIN_HASHER.clone();
    hasher.update(prev.as_bytes()).update(header.job_id.as_bytes());
    for number in [header.seq, header.epoch, header.at.0] {
        hasher.update(&number.to_le_bytes());
    }
    hasher.update(body);
    Digest::from_bytes(*hasher.finalize().as_bytes())
}

/// Computes the checksum of a snapshot.
pub fn snapshot_hash(job_id: JobId, seq: u64, state: &[u8]) -> Digest {
    Digest::of_parts([
        b"snapshot v1".as_slice(),
        job_id.as_bytes(),
        &seq.to_le_bytes(),
        state,
    ])
}

/// Rejects a snapshot that is too large to store.
pub fn check_snapshot(snapshot: &JournalSnapshot) -> Result<(), StoreError> {
    let bytes = snapshot.state.len();
    if bytes > BODY_BYTES_MAX {
        let detail = format!("a snapshot of {bytes} bytes exceeds the limit of {BODY_BYTES_MAX}");
        return Err(StoreError::Invalid { detail });
    }
    Ok(())
}

/// Returns the digests of earlier jobs' outputs that an append references but does not include as blobs.
pub fn reused_outputs(append: &Append) -> Vec<Digest> {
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

/// Buffers acknowledgements until their writes are durable. An engine that replies only through this gate cannot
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
    /// Buffers an acknowledgement until the next sync.
    pub fn hold(&mut self, answer: T) {
        self.held.push(answer);
    }

    /// Releases the buffered acknowledgements in order. Call this once everything written so far is durable.
    #[must_use]
    pub fn release_synced(&mut self) -> Vec<T> {
        std::mem::take(&mut self.held)
    }

    /// Releases the buffered acknowledgements after a failed write or sync. Their callers must be notified that the
    /// outcome is unknown.
    #[must_use]
    pub fn release_failed(&mut self) -> Vec<T> {
        std::mem::take(&mut self.held)
    }
}

#[cfg(test)]
mod tests;
