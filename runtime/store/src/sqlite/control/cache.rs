//! A cache of recently used conversation rows. A conversation turn reads dozens, and each database read costs two thread
//! switches.
//!
//! Only the process that holds the data directory writes these rows. It updates the cache while it holds the connection, so
//! a cancelled caller leaves no stale row.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anthill_contracts::ports::control::{ControlRow, ControlSpace};

const SPACES: [ControlSpace; 2] = [ControlSpace::Conversations, ControlSpace::ConversationLogs];

/// The size above which the cache is cleared.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// The estimated size of a row without its value.
const ROW_BYTES: usize = 384;

#[derive(Default)]
pub(super) struct RowCache(Mutex<CachedRows>);

#[derive(Default)]
struct CachedRows {
    /// `None` if the row does not exist.
    rows: HashMap<(ControlSpace, String), Option<ControlRow>>,
    bytes: usize,
}

impl RowCache {
    #[expect(clippy::option_option, reason = "the absence of a row is cached too")]
    pub(super) fn get(&self, space: ControlSpace, name: &str) -> Option<Option<ControlRow>> {
        self.lock().rows.get(&(space, name.to_owned())).cloned()
    }

    pub(super) fn put(&self, space: ControlSpace, name: &str, row: Option<&ControlRow>) {
        if SPACES.contains(&space) {
            let mut cached = self.lock();
            if cached.bytes > BYTES_MAX {
                *cached = CachedRows::default();
            }
            cached.bytes += ROW_BYTES + row.map_or(0, |row| row.value.len());
            cached.rows.insert((space, name.to_owned()), row.cloned());
        }
    }

    pub(super) fn invalidate(&self, space: ControlSpace, name: &str) {
        self.lock().rows.remove(&(space, name.to_owned()));
    }

    pub(super) fn clear(&self) {
        *self.lock() = CachedRows::default();
    }

    fn lock(&self) -> MutexGuard<'_, CachedRows> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
