//! The data directory of a cluster's node. Its jobs are in the database, so a marker keeps commands from starting a second store here.

use std::path::Path;

use anthill_contracts::ports::store::StoreError;

use crate::SqliteStore;
use crate::sqlite::directory::{self, Claim, NODE_MARKER};
use crate::sqlite::failure::io_failure;

/// The lock on a node's data directory.
#[derive(Debug)]
pub struct NodeDirectory {
    _claim: Claim,
}

impl NodeDirectory {
    /// Locks a directory and marks it as a node's. Fails if it has a journal that was not moved to a cluster.
    pub fn claim(dir: &Path) -> Result<Self, StoreError> {
        let mut claim = directory::claim(dir)?;
        if !Self::is_marked(dir) {
            if SqliteStore::is_at(dir) {
                let detail = format!(
                    "the data directory `{}` has jobs of its own: move them with `anthill migrate --to URL`, or give \
                     this node an empty `--data-dir`",
                    dir.display()
                );
                return Err(StoreError::Unusable { detail });
            }
            Self::mark(dir)?;
        }
        claim.sign()?;
        Ok(Self { _claim: claim })
    }

    /// Marks a directory as a node's, durably.
    pub fn mark(dir: &Path) -> Result<(), StoreError> {
        let text = b"The jobs of this directory are in a PostgreSQL database.\n";
        let file = dir.join(NODE_MARKER);
        directory::write_synced(&file, text).map_err(|error| io_failure(&file, &error))?;
        directory::sync(dir)
    }

    /// Whether a directory is marked as a node's.
    pub fn is_marked(dir: &Path) -> bool {
        dir.join(NODE_MARKER).is_file()
    }
}
