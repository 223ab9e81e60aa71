//! What the watchers of one run read of its journal: each frame is read, checked and decoded once for all of them.
//!
//! Pages begin at fixed frames, so watchers that have come to different frames share them, and one that falls behind finds its
//! page in the journal again. The way rejected was a queue from the lead to each watcher: it would hold as much as the slowest
//! watcher has left to hear.
//!
//! Where a run has many watchers, they read by turns. A thousand that are woken by each frame at once would take the processor
//! from the job; so each of them is some tenths of a second late, and then reads all that has happened.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::run::SharedFrame;
use anthill_contracts::ports::store::{Store, StoreError};
use tokio::sync::Semaphore;
use tokio::time;

/// Frames of one page, which are read at once.
const FRAMES_MAX: usize = 64;

/// Events in the pages that are kept for further watchers, some megabytes. The newest page is kept whatever it holds.
const EVENTS_MAX: usize = 8192;

/// Watchers of a run that have a turn at once; as many need none.
const TURNS: usize = 5;

/// How long a turn is taken: the least that timers tell.
const TURN: Duration = Duration::from_millis(1);

/// The way to the pages of a run, which are there as long as a watcher reads. Clones lead to the same ones.
#[derive(Debug, Clone, Default)]
pub(super) struct CommonPages(Arc<Mutex<Weak<Pages>>>);

impl CommonPages {
    /// The pages that other watchers have, or new ones.
    pub(super) fn join(&self) -> Arc<Pages> {
        let mut common = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        common.upgrade().unwrap_or_else(|| {
            let pages = Arc::default();
            *common = Arc::downgrade(&pages);
            pages
        })
    }
}

/// The pages that were read last, of one job. Each watcher holds them once.
#[derive(Debug)]
pub(super) struct Pages {
    /// The one that was read last comes last.
    kept: Mutex<VecDeque<Page>>,
    /// Held by the watcher that reads for all.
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

/// Frames from a fixed one on, as far as they were there.
#[derive(Debug)]
struct Page {
    first_seq: u64,
    frames: Vec<Arc<SharedFrame>>,
}

impl Pages {
    /// Waits for the turn of a watcher, where there are many.
    pub(super) async fn turn(self: &Arc<Self>) {
        if Arc::strong_count(self) > TURNS {
            // It is never closed.
            let _turn = self.turns.acquire().await;
            time::sleep(TURN).await;
        }
    }

    /// Frames from a number on, to the end of its page at most; none where the journal has none, or is gone.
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
        // The watcher before this one may have read it.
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

    /// Frames from a number on, where that frame is kept.
    fn find(&self, from_seq: u64) -> Option<VecDeque<Arc<SharedFrame>>> {
        let kept = self.kept();
        let page = kept.iter().find(|page| page.first_seq == first_of(from_seq))?;
        let before = usize::try_from(from_seq - page.first_seq).ok()?;
        let rest = page.frames.get(before..).filter(|rest| !rest.is_empty())?;
        Some(rest.iter().cloned().collect())
    }

    /// How many frames of a page are kept.
    fn known(&self, first_seq: u64) -> usize {
        let kept = self.kept();
        let page = kept.iter().find(|page| page.first_seq == first_seq);
        page.map_or(0, |page| page.frames.len())
    }

    /// Adds frames behind those that are known of a page.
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
        // A page that a panic takes away is read again.
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Page {
    fn events(&self) -> usize {
        self.frames.iter().map(|frame| frame.events.len()).sum()
    }
}

/// The first frame of the page in which a frame stands; frames are numbered from 1.
const fn first_of(seq: u64) -> u64 {
    seq - (seq - 1) % FRAMES_MAX as u64
}

#[cfg(test)]
mod tests;
