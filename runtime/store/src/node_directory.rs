//! The data directory of a cluster node. Its jobs are in the database, so a marker file prevents commands from starting
//! a second store in it.

use std::fs;
use std::path::Path;

use anthill_contracts::ports::store::StoreError;

use crate::SqliteStore;
use crate::sqlite::directory::{self, DirectoryLock, NODE_MARKER};
use crate::sqlite::failure::io_failure;

/// The lock on a node's data directory.
#[derive(Debug)]
pub struct NodeDirectory {
    _claim: DirectoryLock,
}

impl NodeDirectory {
    /// Locks `dir` and marks it as belonging to a cluster node. Fails if it has a journal that was not migrated to a
    /// cluster.
    pub fn lock(dir: &Path) -> Result<Self, StoreError> {
        let mut claim = directory::lock_journal(dir)?;
        if !Self::is_marked(dir) {
            if SqliteStore::is_at(dir) {
                let detail = format!(
                    "the data directory `{}` has jobs of its own: move them with `anthill migrate --to URL`, or give \
                     this node an empty `--data-dir`",
                    dir.display()
                );
                return Err(StoreError::Unusable { detail });
            }
            Self::mark(dir, "")?;
        }
        claim.record_holder()?;
        Ok(Self { _claim: claim })
    }

    /// Durably marks a locked directory as belonging to a cluster node, or replaces the marker's note.
    pub fn mark(dir: &Path, note: &str) -> Result<(), StoreError> {
        let text = format!("The jobs of this directory are in a PostgreSQL database.\n{note}");
        let draft = dir.join(format!(".tmp-{NODE_MARKER}"));
        let file = dir.join(NODE_MARKER);
        let written =
            directory::write_synced(&draft, text.as_bytes()).and_then(|()| fs::rename(&draft, &file));
        written.map_err(|error| io_failure(&file, &error))?;
        directory::sync(dir)
    }

    /// Returns the note of a directory's marker, or `None` if the directory is not marked.
    pub fn note(dir: &Path) -> Result<Option<String>, StoreError> {
        if !Self::is_marked(dir) {
            return Ok(None);
        }
        let file = dir.join(NODE_MARKER);
        let text = fs::read_to_string(&file).map_err(|error| io_failure(&file, &error))?;
        Ok(Some(text.lines().nth(1).unwrap_or_default().to_owned()))
    }

    /// Whether `dir` is marked as belonging to a cluster node.
    pub fn is_marked(dir: &Path) -> bool {
        dir.join(NODE_MARKER).is_file()
    }
}
