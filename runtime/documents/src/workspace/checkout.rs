//! A tree checked out to a directory for programs. The directory persists between commands, which preserves ignored
//! files such as build output.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use anthill_contracts::ports::workspace::WorkDirectory;

use super::disk::Directory;
use super::ignored::IgnoreRules;
use super::scan::{Seen, keep_moved, look, scan};
use super::tree::{Changes, Tree};

/// A directory with a snapshot of its state when it was last written or read.
pub struct Checkout {
    directory: WorkDirectory,
    seen: Seen,
    /// Files that the last read found changed, but that are excluded from the tree.
    pub private: Vec<Arc<str>>,
}

impl Checkout {
    /// Creates a checkout in `directory`, which must be empty.
    pub fn new(directory: WorkDirectory) -> Self {
        let seen = Seen::default();
        Self {
            directory,
            seen,
            private: Vec::new(),
        }
    }

    pub fn path(&self) -> &Path {
        (*self.directory).as_ref()
    }

    /// Updates the directory to match `tree`. After an error, the directory is unusable.
    pub fn write(mut self, tree: &Tree) -> io::Result<Self> {
        let root = Directory::open(self.path())?;
        let changes = self.seen.tree.changes_to(tree);
        for (path, _) in changes.iter().filter(|(_, entry)| entry.is_none()) {
            root.remove(path)?;
            self.seen.stamps.remove(path);
        }
        for (path, entry) in &changes {
            let Some(entry) = entry else { continue };
            let (parent, name) = root.make_parent(path)?;
            parent.unlink(name)?;
            parent.create(name, entry)?;
            self.seen.stamps.insert(Arc::clone(path), look(&parent, name)?.1);
        }
        self.seen.tree.change(changes);
        Ok(self)
    }

    /// Returns the changes since the last write or read.
    pub fn read(&mut self, rules: &IgnoreRules) -> Result<Changes, String> {
        let mut seen = scan(self.path(), &self.seen, rules, &BTreeSet::new(), &|_, _| true)?;
        keep_moved(self.path(), &self.seen, &mut seen, rules).map_err(|error| error.to_string())?;
        self.private = seen
            .private
            .iter()
            .filter(|(path, stamp)| self.seen.private.get(*path) != Some(stamp))
            .map(|(path, _)| Arc::clone(path))
            .collect();
        self.private.sort_unstable();
        Ok(std::mem::replace(&mut self.seen, seen)
            .tree
            .changes_to(&self.seen.tree))
    }
}
