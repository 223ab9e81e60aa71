//! An in-memory cache of recently written blobs.
//!
//! A job usually reads a blob soon after producing it: a critic reads the report, and a writer reads the
//! findings. A cache hit avoids a thread switch, a query and decompression. Only durable blobs are cached,
//! and the oldest is evicted first.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::{Blob, Digest};

/// Maximum total size of the cached blobs, in bytes.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// Larger blobs are not cached, because each would evict many others.
const ENTRY_BYTES_MAX: usize = 64 * 1024;

/// A size-limited FIFO cache of blobs.
#[derive(Debug, Default)]
pub struct BlobCache(Mutex<BlobCacheInner>);

#[derive(Debug, Default)]
struct BlobCacheInner {
    blobs: HashMap<Digest, Blob>,
    /// Oldest first.
    order: VecDeque<Digest>,
    bytes: usize,
}

impl BlobCache {
    /// Caches blobs that have become durable.
    pub fn insert(&self, blobs: Vec<Blob>) {
        let mut kept = self.lock();
        for blob in blobs {
            let digest = blob.digest();
            let bytes = blob.bytes().len();
            if bytes > ENTRY_BYTES_MAX || kept.blobs.contains_key(&digest) {
                continue;
            }
            kept.blobs.insert(digest, blob);
            kept.order.push_back(digest);
            kept.bytes += bytes;
        }
        while kept.bytes > BYTES_MAX {
            let oldest = kept
                .order
                .pop_front()
                .and_then(|digest| kept.blobs.remove(&digest));
            kept.bytes -= oldest.map_or(0, |blob| blob.bytes().len());
        }
    }

    pub fn get(&self, digest: Digest) -> Option<Blob> {
        self.lock().blobs.get(&digest).cloned()
    }

    pub fn clear(&self) {
        *self.lock() = BlobCacheInner::default();
    }

    fn lock(&self) -> MutexGuard<'_, BlobCacheInner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
