//! Verification of a stored frame against its predecessor.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::store::StoreError;

use super::{FrameHeader, JournalHead, frame_hash};
use crate::encoding::decode_events;

/// A frame in its stored form, not yet verified or decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawFrame {
    pub header: FrameHeader,
    /// The encoded events.
    pub body: Vec<u8>,
    pub hash: Digest,
}

/// The first corruption found in a journal's hash chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainCorruption {
    pub seq: u64,
    pub detail: String,
}

impl ChainCorruption {
    pub fn new(seq: u64, detail: &str) -> Self {
        Self {
            seq,
            detail: detail.to_owned(),
        }
    }

    /// Converts this into [`StoreError::Corrupt`].
    pub fn into_store_error(self, job_id: JobId) -> StoreError {
        StoreError::Corrupt {
            detail: format!("frame {} of job {job_id}: {}", self.seq, self.detail),
        }
    }
}

/// The reason why reading a journal's frames ended early.
#[derive(Debug)]
pub enum WalkError {
    /// The hash chain is broken.
    Corrupt(ChainCorruption),
    /// A frame could not be read or decoded, or needs a newer version.
    Store(StoreError),
}

impl WalkError {
    pub fn into_store_error(self, job_id: JobId) -> StoreError {
        match self {
            Self::Corrupt(flaw) => flaw.into_store_error(job_id),
            Self::Store(error) => error,
        }
    }
}

/// A reader's position in a journal's hash chain.
#[derive(Debug, Clone, Copy)]
pub struct ChainCursor {
    /// Sequence number of the next frame.
    pub seq: u64,
    prev: Digest,
    epoch: u64,
}

impl ChainCursor {
    /// Starts at frame `seq`, whose predecessor has the hash `prev`.
    pub const fn new(seq: u64, prev: Digest) -> Self {
        Self { seq, prev, epoch: 0 }
    }

    /// Checks and decodes the next frame of a journal that ends at `head`.
    pub fn check(&mut self, raw: &RawFrame, head: &JournalHead) -> Result<Frame, WalkError> {
        let FrameHeader {
            job_id,
            seq,
            epoch,
            at,
        } = raw.header;
        let flaw = |detail: &str| Err(WalkError::Corrupt(ChainCorruption::new(self.seq, detail)));
        if seq != self.seq {
            return flaw("the frame is missing");
        }
        if frame_hash(self.prev, &raw.header, &raw.body) != raw.hash {
            return flaw("the hash does not match the content and the previous frame");
        }
        if epoch < self.epoch || epoch > head.epoch {
            return flaw("the epoch is out of order");
        }
        if seq == head.last_seq && raw.hash != head.head {
            return flaw("the frame differs from the last acknowledged frame");
        }
        let events = decode_events(&raw.body).map_err(WalkError::Store)?;
        self.seq = seq + 1;
        self.prev = raw.hash;
        self.epoch = epoch;
        Ok(Frame {
            job_id,
            seq,
            epoch,
            at,
            events,
            hash: raw.hash,
        })
    }
}
