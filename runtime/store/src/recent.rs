//! Bodies that were written a moment ago, in memory.
//!
//! What a job has just made is what it reads next: a critic the report, a writer the findings. From here they come
//! without a thread, a query and a decompression. Only what is durable is kept, and the oldest goes first.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::{Blob, Digest};

/// Most bytes of all bodies together.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// Longer bodies are not kept: one would push out many.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// The bodies.
#[derive(Debug, Default)]
pub struct Recent(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    bodies: HashMap<Digest, Blob>,
    /// Oldest first.
    order: VecDeque<Digest>,
    bytes: usize,
}

impl Recent {
    /// Keeps bodies that are durable now.
    pub fn keep(&self, blobs: Vec<Blob>) {
        let mut kept = self.lock();
        for blob in blobs {
            let digest = blob.digest();
            let bytes = blob.bytes().len();
            if bytes > BODY_BYTES_MAX || kept.bodies.contains_key(&digest) {
                continue;
            }
            kept.bodies.insert(digest, blob);
            kept.order.push_back(digest);
            kept.bytes += bytes;
        }
        while kept.bytes > BYTES_MAX {
            let oldest = kept
                .order
                .pop_front()
                .and_then(|digest| kept.bodies.remove(&digest));
            kept.bytes -= oldest.map_or(0, |blob| blob.bytes().len());
        }
    }

    /// A body, if it is still here.
    pub fn find(&self, digest: Digest) -> Option<Blob> {
        self.lock().bodies.get(&digest).cloned()
    }

    /// Lets go of everything.
    pub fn clear(&self) {
        *self.lock() = Kept::default();
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
