//! Which bodies belong to a job: those that its journal names with their chains, its bundle, and the files of that bundle.
//!
//! Bodies are kept by their content, and jobs of all tenants share them. So a hash shows nothing by itself: it must be one
//! that the caller's own job names. The way rejected was a list of owners beside each body, which every append would write.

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

/// Most jobs whose addresses are remembered.
const JOBS_MAX: usize = 64;

/// Most addresses of these together, about 50 MB; those of the job that was asked for last stay, however many they are.
const ADDRESSES_MAX: usize = 1_000_000;

/// Frames that are read at once.
const FRAMES_AT_ONCE: usize = 512;

/// What is remembered of the jobs that were asked for last, the oldest question first.
#[derive(Default)]
pub(super) struct Bodies(Mutex<VecDeque<Arc<Known>>>);

/// What is remembered of one job.
struct Known {
    job_id: JobId,
    named: tokio::sync::Mutex<Named>,
    /// How many addresses `named` holds.
    size: AtomicUsize,
}

/// The addresses that a journal names, as far as it has been read.
#[derive(Default)]
struct Named {
    addresses: HashSet<Digest>,
    /// The versions of its shared artifacts, each as its digest and its difference from the one before.
    shared: BTreeMap<ArtifactId, Vec<(Digest, Splice)>>,
    /// The last frame that was read.
    seq: u64,
}

impl Bodies {
    /// Whether a job names this address.
    pub(super) async fn has(
        &self,
        store: &dyn Store,
        job_id: JobId,
        address: Digest,
    ) -> Result<bool, StoreError> {
        let known = self.of(job_id);
        let mut named = known.named.lock().await;
        // A journal only grows: what it named once it names still.
        if named.addresses.contains(&address) {
            return Ok(true);
        }
        let read = named.read_on(store, job_id).await;
        known.size.store(named.addresses.len(), Ordering::Relaxed);
        read?;
        Ok(named.addresses.contains(&address))
    }

    /// Returns the body of a version of a shared artifact, which is not stored whole.
    pub(super) async fn shared(
        &self,
        store: &dyn Store,
        job_id: JobId,
        digest: Digest,
    ) -> Result<Blob, StoreError> {
        let known = self.of(job_id);
        let mut named = known.named.lock().await;
        named.read_on(store, job_id).await?;
        let versions = named
            .shared
            .values()
            .find_map(|versions| versions.get(..=versions.iter().position(|(body, _)| *body == digest)?));
        let mut text = String::new();
        for (_, splice) in versions.ok_or(StoreError::NoBlob { digest })? {
            splice.apply(&mut text);
        }
        drop(named);
        Ok(Blob::new(text.into_bytes()))
    }

    /// What is remembered of a job, which is the last that was asked for now.
    fn of(&self, job_id: JobId) -> Arc<Known> {
        let mut jobs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let place = jobs.iter().position(|known| known.job_id == job_id);
        let known = place.and_then(|place| jobs.remove(place));
        let known = known.unwrap_or_else(|| {
            Arc::new(Known {
                job_id,
                named: tokio::sync::Mutex::default(),
                size: AtomicUsize::new(0),
            })
        });
        jobs.push_back(Arc::clone(&known));
        while jobs.len() > 1 && is_too_much(&jobs) {
            jobs.pop_front();
        }
        known
    }
}

fn is_too_much(jobs: &VecDeque<Arc<Known>>) -> bool {
    let addresses: usize = jobs.iter().map(|known| known.size.load(Ordering::Relaxed)).sum();
    jobs.len() > JOBS_MAX || addresses > ADDRESSES_MAX
}

impl Named {
    /// Takes in what the journal has beyond what was read. Stopped anywhere, it goes on from there the next time.
    async fn read_on(&mut self, store: &dyn Store, job_id: JobId) -> Result<(), StoreError> {
        loop {
            let frames = store.frames(job_id, self.seq + 1, FRAMES_AT_ONCE).await?;
            let Some(last) = frames.last() else { return Ok(()) };
            let mut bundle = None;
            for event in frames.iter().flat_map(|frame| &frame.events) {
                self.addresses.extend(event.bodies());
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
            // After the last wait, so that a request that is dropped adds none twice.
            for event in frames.iter().flat_map(|frame| &frame.events) {
                if let JobEvent::SharedArtifactChanged { version, splice } = event {
                    self.shared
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
                // A request for this link reports it.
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
            // Asked for by its address, it is missed there.
            Err(StoreError::NoBlob { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        // One that cannot be read names no files. Its job says so when it is resumed; its other bodies are shown.
        let bundle: Bundle = serde_json::from_slice(body.bytes()).unwrap_or_default();
        self.addresses.extend(bundle.files.into_values());
        Ok(())
    }
}

#[cfg(test)]
mod tests;
