//! Excludes the files that anthill generated from a job's inputs.
//!
//! Otherwise a brief saved in an input folder would be quoted as a second source for its own claims. The exclusions are
//! the data directory, folders created for results, and result files written next to documents. Uploads are also stored
//! in the data directory, but are read if a job names them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Paths that are excluded from inputs. All must be absolute and free of symbolic links.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GeneratedPaths {
    data_dirs: BTreeSet<PathBuf>,
    upload_dirs: BTreeSet<PathBuf>,
    folders: BTreeSet<PathBuf>,
    files: BTreeSet<PathBuf>,
}

impl GeneratedPaths {
    /// Excludes everything in a data directory, even if an input points inside that directory.
    pub fn add_data_dir(&mut self, folder: PathBuf) {
        self.data_dirs.insert(folder);
    }

    /// Exempts `folder` from the exclusion of the data directory that contains it, because it holds uploads.
    pub fn add_upload_dir(&mut self, folder: PathBuf) {
        self.upload_dirs.insert(folder);
    }

    /// Excludes an output folder from every input that contains it. If an input is this folder or lies inside
    /// it, the user named it on purpose, so only individually excluded files are left out.
    pub fn add_folder(&mut self, folder: PathBuf) {
        self.folders.insert(folder);
    }

    /// Excludes a single file.
    pub fn add_file(&mut self, file: PathBuf) {
        self.files.insert(file);
    }

    pub(super) fn is_upload(&self, base: &Path) -> bool {
        self.upload_dirs.iter().any(|folder| base.starts_with(folder))
    }

    /// Whether the path `full`, at or below the input `base`, is excluded as generated.
    pub(super) fn excludes(&self, base: &Path, full: &Path) -> bool {
        let is_received = self.is_upload(base);
        let is_left_out = |above: &Path| {
            let is_below = above != base && above.starts_with(base);
            (!is_received && self.data_dirs.contains(above)) || (is_below && self.folders.contains(above))
        };
        self.files.contains(full) || full.ancestors().any(is_left_out)
    }
}

#[cfg(test)]
mod tests;
