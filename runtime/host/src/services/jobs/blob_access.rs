//! Blob access control. A job may read its bundle, the bundle's files, and the blobs that its journal references. If such a
//! blob is the end of a chain, the job may also read the earlier blobs in that chain.
//!
//! Blobs are content-addressed and shared between the jobs of all tenants, so knowing a hash grants nothing: the caller's
//! own job must reference it. A blob does not list the jobs that use it, because every append would have to update that
//! list.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{ArtifactId, JobId};
use anthill_contracts::job::artifact::Splice;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::chain::predecessor;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::store::{Store, StoreError};

/// Maximum number of jobs in the cache.
const JOBS_MAX: usize = 64;

/// Maximum number of cached addresses across all jobs, about 50 MB. The most recently used job is never evicted,
/// however many it has.
const ADDRESSES_MAX: usize = 1_000_000;

/// Number of frames in one read.
const PAGE_FRAMES: usize = 512;

/// An LRU cache of the blobs that each job references, least recently used first.
#[derive(Default)]
pub(super) struct JobBlobIndex(Mutex<VecDeque<Arc<BlobIndexEntry>>>);

/// The cache entry of one job.
struct BlobIndexEntry {
    job_id: JobId,
    references: tokio::sync::Mutex<BlobReferences>,
    /// The number of addresses in `references`.
    size: AtomicUsize,
}

/// The blob addresses in the part of a journal that has been read.
#[derive(Default)]
struct BlobReferences {
    addresses: HashSet<Digest>,
    /// The versions of each shared artifact, as a digest and a diff from the previous version.
    shared_artifacts: BTreeMap<ArtifactId, Vec<(Digest, Splice)>>,
    /// The sequence number of the last frame that was read.
    seq: u64,
}

impl JobBlobIndex {
    /// Whether a job references this address.
    pub(super) async fn contains(
        &self,
        store: &dyn Store,
        job_id: JobId,
        address: Digest,
    ) -> Result<bool, StoreError> {
        let known = self.entry(job_id);
        let mut named = known.references.lock().await;
        // Journals are append-only, so a cached reference stays valid.
        if named.addresses.contains(&address) {
            return Ok(true);
        }
        let read = named.catch_up(store, job_id).await;
        known.size.store(named.addresses.len(), Ordering::Relaxed);
        read?;
        Ok(named.addresses.contains(&address))
    }

    /// Rebuilds a version of a shared artifact from its diffs, because it is not stored whole.
    pub(super) async fn shared_artifact(
        &self,
        store: &dyn Store,
        job_id: JobId,
        digest: Digest,
    ) -> Result<Blob, StoreError> {
        let known = self.entry(job_id);
        let mut named = known.references.lock().await;
        named.catch_up(store, job_id).await?;
        let versions = named
            .shared_artifacts
            .values()
            .find_map(|versions| versions.get(..=versions.iter().position(|(body, _)| *body == digest)?));
        let mut text = String::new();
        for (_, splice) in versions.ok_or(StoreError::NoBlob { digest })? {
            splice.apply(&mut text);
        }
        drop(named);
        Ok(Blob::new(text.into_bytes()))
    }

    /// Returns a job's cache entry, creating it if necessary, and marks it as the most recently used.
    fn entry(&self, job_id: JobId) -> Arc<BlobIndexEntry> {
        let mut jobs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let place = jobs.iter().position(|known| known.job_id == job_id);
        let known = place.and_then(|place| jobs.remove(place));
        let known = known.unwrap_or_else(|| {
            Arc::new(BlobIndexEntry {
                job_id,
                references: tokio::sync::Mutex::default(),
                size: AtomicUsize::new(0),
            })
        });
        jobs.push_back(Arc::clone(&known));
        while jobs.len() > 1 && is_over_capacity(&jobs) {
            jobs.pop_front();
        }
        known
    }
}

fn is_over_capacity(jobs: &VecDeque<Arc<BlobIndexEntry>>) -> bool {
    let addresses: usize = jobs.iter().map(|known| known.size.load(Ordering::Relaxed)).sum();
    jobs.len() > JOBS_MAX || addresses > ADDRESSES_MAX
}

impl BlobReferences {
    /// Reads the journal's new frames. Cancel-safe: the next call resumes after the last complete page.
    async fn catch_up(&mut self, store: &dyn Store, job_id: JobId) -> Result<(), StoreError> {
        loop {
            let frames = store.frames(job_id, self.seq + 1, PAGE_FRAMES).await?;
            let Some(last) = frames.last() else { return Ok(()) };
            let mut bundle = None;
            for event in frames.iter().flat_map(|frame| &frame.events) {
                self.addresses.extend(event.blob_digests());
                for last in event.chains() {
                    self.read_chain(store, *last).await?;
                }
                if let JobEvent::JobSubmitted { spec } = event {
                    bundle = spec.bundle.clone();
                }
            }
            if let Some(BundleRef::Kept { address, .. }) = bundle {
                self.read_bundle(store, address).await?;
            }
            // This comes after the last await, so that a dropped request cannot add a version twice.
            for event in frames.iter().flat_map(|frame| &frame.events) {
                if let JobEvent::SharedArtifactChanged { version, splice } = event {
                    self.shared_artifacts
                        .entry(version.artifact_id)
                        .or_default()
                        .push((version.body, Splice::clone(splice)));
                }
            }
            self.seq = last.seq;
        }
    }

    async fn read_chain(&mut self, store: &dyn Store, last: Digest) -> Result<(), StoreError> {
        let mut link = Some(last);
        while let Some(address) = link {
            self.addresses.insert(address);
            link = match store.blob(address).await {
                Ok(body) => predecessor(&body),
                // End the chain here. A request for this blob will report the error.
                Err(StoreError::NoBlob { .. } | StoreError::Corrupt { .. }) => None,
                Err(error) => return Err(error),
            };
        }
        Ok(())
    }

    async fn read_bundle(&mut self, store: &dyn Store, address: Digest) -> Result<(), StoreError> {
        self.addresses.insert(address);
        let body = match store.blob(address).await {
            Ok(body) => body,
            // A request for the bundle itself will report that it is missing.
            Err(StoreError::NoBlob { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        // An unparsable bundle references no files. Resuming the job reports the error, and its other blobs stay
        // readable.
        let bundle: Bundle = serde_json::from_slice(body.bytes()).unwrap_or_default();
        self.addresses.extend(bundle.files.into_values());
        Ok(())
    }
}

#[cfg(test)]
mod tests;
