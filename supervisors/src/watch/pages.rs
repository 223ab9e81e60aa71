//! A page cache shared by the watchers of one run, so that each frame is read, verified and decoded only once.
//!
//! Pages start at fixed frames, so watchers at different positions share them, and a watcher that falls behind reads
//! its page from the journal again. A queue per watcher is not used, because it would have to hold the slowest
//! watcher's whole backlog.
//!
//! If a run has many watchers, their reads are throttled. Waking a thousand watchers on every frame would take the CPU
//! away from the job. Instead each one lags by a few tenths of a second, and then reads everything new.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::run::SharedFrame;
use anthill_contracts::ports::store::{Store, StoreError};
use tokio::sync::Semaphore;
use tokio::time;

/// The number of frames per page, which are read in one query.
const FRAMES_MAX: usize = 64;

/// Maximum number of events in the cached pages, amounting to a few megabytes. The newest page is always retained.
const EVENTS_MAX: usize = 8192;

/// The number of throttling permits. A run with no more watchers than this is not throttled.
const THROTTLE_PERMITS: usize = 5;

/// The time for which a throttling permit is held, which is the timer's resolution.
const THROTTLE_TIME: Duration = Duration::from_millis(1);

/// A weak handle to a run's page cache, which exists only while a watcher uses it. Clones refer to the same cache.
#[derive(Debug, Clone, Default)]
pub(super) struct SharedPageCache(Arc<Mutex<Weak<FramePageCache>>>);

impl SharedPageCache {
    /// Returns the cache that other watchers are using, or creates one.
    pub(super) fn get_or_create(&self) -> Arc<FramePageCache> {
        let mut common = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        common.upgrade().unwrap_or_else(|| {
            let pages = Arc::default();
            *common = Arc::downgrade(&pages);
            pages
        })
    }
}

/// The most recently read pages of one job's journal. Each watcher holds exactly one reference.
#[derive(Debug)]
pub(super) struct FramePageCache {
    /// Ordered from the least to the most recently read.
    pages: Mutex<VecDeque<FramePage>>,
    /// Held by the watcher that is reading from the store.
    read_lock: tokio::sync::Mutex<()>,
    throttle_permits: Semaphore,
}

impl Default for FramePageCache {
    fn default() -> Self {
        Self {
            pages: Mutex::default(),
            read_lock: tokio::sync::Mutex::default(),
            throttle_permits: Semaphore::new(THROTTLE_PERMITS),
        }
    }
}

/// A cached page. It holds the frames that the page had when it was last read from the store.
#[derive(Debug)]
struct FramePage {
    first_seq: u64,
    frames: Vec<Arc<SharedFrame>>,
}

impl FramePageCache {
    /// Waits for a throttling permit if the run has many watchers.
    pub(super) async fn throttle(self: &Arc<Self>) {
        if Arc::strong_count(self) > THROTTLE_PERMITS {
            // The semaphore is never closed.
            let _turn = self.throttle_permits.acquire().await;
            time::sleep(THROTTLE_TIME).await;
        }
    }

    /// Returns the frames from `from_seq` up to at most the end of its page. Empty if the journal has no such frames or
    /// no longer exists.
    pub(super) async fn read(
        &self,
        store: &dyn Store,
        job_id: JobId,
        from_seq: u64,
    ) -> Result<VecDeque<Arc<SharedFrame>>, StoreError> {
        if let Some(found) = self.find(from_seq) {
            return Ok(found);
        }
        let _turn = self.read_lock.lock().await;
        // The previous lock holder may have read this page.
        if let Some(found) = self.find(from_seq) {
            return Ok(found);
        }
        let first_seq = page_start(from_seq);
        let known = self.cached_len(first_seq);
        let next_seq = first_seq + known as u64;
        let read = store.frames(job_id, next_seq, FRAMES_MAX - known).await?;
        self.insert(first_seq, read);
        Ok(self.find(from_seq).unwrap_or_default())
    }

    /// Returns the cached frames from `from_seq` on, if that frame is cached.
    fn find(&self, from_seq: u64) -> Option<VecDeque<Arc<SharedFrame>>> {
        let kept = self.lock_pages();
        let page = kept.iter().find(|page| page.first_seq == page_start(from_seq))?;
        let before = usize::try_from(from_seq - page.first_seq).ok()?;
        let rest = page.frames.get(before..).filter(|rest| !rest.is_empty())?;
        Some(rest.iter().cloned().collect())
    }

    /// Returns the number of cached frames in a page.
    fn cached_len(&self, first_seq: u64) -> usize {
        let kept = self.lock_pages();
        let page = kept.iter().find(|page| page.first_seq == first_seq);
        page.map_or(0, |page| page.frames.len())
    }

    /// Appends frames to a page, and evicts the oldest pages if the cache is full.
    fn insert(&self, first_seq: u64, read: Vec<Frame>) {
        let mut kept = self.lock_pages();
        let place = kept.iter().position(|page| page.first_seq == first_seq);
        let mut page = place.and_then(|place| kept.remove(place)).unwrap_or(FramePage {
            first_seq,
            frames: Vec::new(),
        });
        let read = read.into_iter().map(|frame| Arc::new(SharedFrame::from(frame)));
        page.frames.extend(read);
        kept.push_back(page);
        let mut events: usize = kept.iter().map(FramePage::event_count).sum();
        while events > EVENTS_MAX && kept.len() > 1 {
            events -= kept.pop_front().map_or(0, |oldest| oldest.event_count());
        }
    }

    fn lock_pages(&self) -> MutexGuard<'_, VecDeque<FramePage>> {
        // Poisoning is harmless, because a page lost in a panic is read again.
        self.pages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FramePage {
    fn event_count(&self) -> usize {
        self.frames.iter().map(|frame| frame.events.len()).sum()
    }
}

/// Returns the first frame of the page that contains `seq`. Frames are numbered from 1.
const fn page_start(seq: u64) -> u64 {
    seq - (seq - 1) % FRAMES_MAX as u64
}

#[cfg(test)]
mod tests;
