//! The limits of the `SQLite` engine. Every queue and every size has one.

use std::time::Duration;

/// Limits and timing options for the `SQLite` engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreOptions {
    /// Maximum number of appends queued for the writer. Further ones fail with `Busy`.
    pub queue_max: usize,
    /// Maximum total size of the queued appends, in bytes.
    pub queue_bytes_max: usize,
    pub batch_max: usize,
    /// Maximum number of bytes in one commit, unless a single append is larger.
    pub batch_bytes_max: usize,
    /// Maximum number of concurrent reads.
    pub readers_max: usize,
    /// Size of the write-ahead log that triggers a checkpoint. A larger value makes the pauses longer but rarer.
    pub checkpoint_bytes: u64,
    /// How long the projector lets changes accumulate while no reader is waiting, so that it does not compete with a burst
    /// of appends. This delay never affects readers in this process.
    pub project_linger: Duration,
    /// Maximum size of the journal database, above which the disk counts as full. `None` sets no limit.
    pub database_bytes_max: Option<u64>,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            queue_max: 4096,
            queue_bytes_max: 64 * 1024 * 1024,
            batch_max: 1024,
            batch_bytes_max: 8 * 1024 * 1024,
            readers_max: 4,
            checkpoint_bytes: 16 * 1024 * 1024,
            project_linger: Duration::from_secs(1),
            database_bytes_max: None,
        }
    }
}
