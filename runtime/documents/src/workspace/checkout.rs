//! A tree checked out to a directory for programs. The directory persists between commands, which preserves ignored
//! files such as build output.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use anthill_contracts::ports::workspace::WorkDirectory;

use super::disk::DirectoryHandle;
use super::ignored::IgnoreRules;
use super::scan::{DirectorySnapshot, recover_moved_files, scan, stat_entry};
use super::tree::{FileChanges, FileTree};

/// A directory with a snapshot of its state when it was last written or read.
pub struct Checkout {
    directory: WorkDirectory,
    snapshot: DirectorySnapshot,
    /// Files that had changed at the last `read_changes` but are excluded from the tree.
    pub excluded_changes: Vec<Arc<str>>,
}

impl Checkout {
    /// Creates a checkout in `directory`, which must be empty.
    pub fn new(directory: WorkDirectory) -> Self {
        let snapshot = DirectorySnapshot::default();
        Self {
            directory,
            snapshot,
            excluded_changes: Vec::new(),
        }
    }

    pub fn path(&self) -> &Path {
        (*self.directory).as_ref()
    }

    /// Updates the directory to match `tree`. After an error, the directory is unusable.
    pub fn write(mut self, tree: &FileTree) -> io::Result<Self> {
        let root = DirectoryHandle::open(self.path())?;
        let changes = self.snapshot.tree.changes_to(tree);
        for (path, _) in changes.iter().filter(|(_, entry)| entry.is_none()) {
            root.remove(path)?;
            self.snapshot.stamps.remove(path);
        }
        for (path, entry) in &changes {
            let Some(entry) = entry else { continue };
            let (parent, name) = root.make_parent(path)?;
            parent.unlink(name)?;
            parent.create(name, entry)?;
            self.snapshot
                .stamps
                .insert(Arc::clone(path), stat_entry(&parent, name)?.1);
        }
        self.snapshot.tree.apply_changes(changes);
        Ok(self)
    }

    /// Returns the changes since the last write or read.
    pub fn read_changes(&mut self, rules: &IgnoreRules) -> Result<FileChanges, String> {
        let mut seen = scan(self.path(), &self.snapshot, rules, &BTreeSet::new(), &|_, _| true)?;
        recover_moved_files(self.path(), &self.snapshot, &mut seen, rules)
            .map_err(|error| error.to_string())?;
        self.excluded_changes = seen
            .excluded
            .iter()
            .filter(|(path, stamp)| self.snapshot.excluded.get(*path) != Some(stamp))
            .map(|(path, _)| Arc::clone(path))
            .collect();
        self.excluded_changes.sort_unstable();
        Ok(std::mem::replace(&mut self.snapshot, seen)
            .tree
            .changes_to(&self.snapshot.tree))
    }
}
