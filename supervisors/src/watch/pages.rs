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
const TURNS: usize = 5;

/// The time for which a throttling permit is held, which is the timer's resolution.
const TURN: Duration = Duration::from_millis(1);

/// A weak handle to a run's page cache, which exists only while a watcher uses it. Clones refer to the same cache.
#[derive(Debug, Clone, Default)]
pub(super) struct CommonPages(Arc<Mutex<Weak<Pages>>>);

impl CommonPages {
    /// Returns the cache that other watchers are using, or creates one.
    pub(super) fn join(&self) -> Arc<Pages> {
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
pub(super) struct Pages {
    /// Ordered from the least to the most recently read.
    kept: Mutex<VecDeque<Page>>,
    /// Held by the watcher that is reading from the store.
    reading: tokio::sync::Mutex<()>,
    turns: Semaphore,
}

impl Default for Pages {
    fn default() -> Self {
        Self {
            kept: Mutex::default(),
            reading: tokio::sync::Mutex::default(),
            turns: Semaphore::new(TURNS),
        }
    }
}

/// The frames of one page that existed when it was last read.
#[derive(Debug)]
struct Page {
    first_seq: u64,
    frames: Vec<Arc<SharedFrame>>,
}

impl Pages {
    /// Waits for a throttling permit if the run has many watchers.
    pub(super) async fn turn(self: &Arc<Self>) {
        if Arc::strong_count(self) > TURNS {
            // The semaphore is never closed.
            let _turn = self.turns.acquire().await;
            time::sleep(TURN).await;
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
        let _turn = self.reading.lock().await;
        // The previous lock holder may have read it.
        if let Some(found) = self.find(from_seq) {
            return Ok(found);
        }
        let first_seq = first_of(from_seq);
        let known = self.known(first_seq);
        let next_seq = first_seq + known as u64;
        let read = store.frames(job_id, next_seq, FRAMES_MAX - known).await?;
        self.keep(first_seq, read);
        Ok(self.find(from_seq).unwrap_or_default())
    }

    /// Returns the cached frames from `from_seq` on, if that frame is cached.
    fn find(&self, from_seq: u64) -> Option<VecDeque<Arc<SharedFrame>>> {
        let kept = self.kept();
        let page = kept.iter().find(|page| page.first_seq == first_of(from_seq))?;
        let before = usize::try_from(from_seq - page.first_seq).ok()?;
        let rest = page.frames.get(before..).filter(|rest| !rest.is_empty())?;
        Some(rest.iter().cloned().collect())
    }

    /// Returns the number of cached frames in a page.
    fn known(&self, first_seq: u64) -> usize {
        let kept = self.kept();
        let page = kept.iter().find(|page| page.first_seq == first_seq);
        page.map_or(0, |page| page.frames.len())
    }

    /// Appends frames to a page, and evicts the oldest pages if the cache is full.
    fn keep(&self, first_seq: u64, read: Vec<Frame>) {
        let mut kept = self.kept();
        let place = kept.iter().position(|page| page.first_seq == first_seq);
        let mut page = place.and_then(|place| kept.remove(place)).unwrap_or(Page {
            first_seq,
            frames: Vec::new(),
        });
        let read = read.into_iter().map(|frame| Arc::new(SharedFrame::from(frame)));
        page.frames.extend(read);
        kept.push_back(page);
        let mut events: usize = kept.iter().map(Page::events).sum();
        while events > EVENTS_MAX && kept.len() > 1 {
            events -= kept.pop_front().map_or(0, |oldest| oldest.events());
        }
    }

    fn kept(&self) -> MutexGuard<'_, VecDeque<Page>> {
        // Poisoning is harmless, because a page lost in a panic is read again.
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Page {
    fn events(&self) -> usize {
        self.frames.iter().map(|frame| frame.events.len()).sum()
    }
}

/// Returns the first frame of the page that contains `seq`. Frames are numbered from 1.
const fn first_of(seq: u64) -> u64 {
    seq - (seq - 1) % FRAMES_MAX as u64
}

#[cfg(test)]
mod tests;
