//! Writes a job's result to its output directory, each file atomically.
//!
//! The directory is created before the job starts, so that no money is spent on a job whose result cannot be
//! written.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_host::results::{OUTPUT_ROOT, ResultFile};

use crate::console::CommandFailure;
use crate::write_file::write_whole;

pub(crate) mod report;
pub(crate) mod texts;

/// Creates the directory and checks that it is writable.
pub fn prepare_folder(folder: &Path) -> Result<(), UserError> {
    let probe = || -> io::Result<()> {
        fs::create_dir_all(folder)?;
        tempfile::NamedTempFile::new_in(folder).map(drop)
    };
    probe().map_err(|error| not_writable_error(folder, &error))
}

/// A job's output directory while a command waits for the result. On drop, a default directory is removed if it is
/// still empty. One that the user named is left in place.
#[derive(Debug)]
pub struct ResultFolder(pub PathBuf);

impl Drop for ResultFolder {
    fn drop(&mut self) {
        if self.0.parent().is_some_and(|above| above.ends_with(OUTPUT_ROOT)) {
            // This fails, as intended, if the directory is not empty.
            let _ = fs::remove_dir(&self.0);
        }
    }
}

/// Writes the files of a result and returns their paths.
pub async fn write(folder: &Path, files: &[ResultFile]) -> Result<Vec<PathBuf>, CommandFailure> {
    fs::create_dir_all(folder).map_err(|error| not_writable_error(folder, &error))?;
    let mut written = Vec::new();
    for (name, bytes) in files {
        let path = folder.join(name);
        write_whole(&path, bytes).await?;
        written.push(path);
    }
    Ok(written)
}

/// Returns the name and the hash of each file.
pub(crate) fn file_digests(files: &[ResultFile]) -> Vec<(String, Digest)> {
    files
        .iter()
        .map(|(name, bytes)| (name.clone(), Digest::of(bytes)))
        .collect()
}

pub(crate) fn not_writable_error(folder: &Path, error: &io::Error) -> UserError {
    UserError::new(
        &codes::OUTPUT_NOT_WRITABLE,
        format!(
            "cannot write to the output directory `{}`: {error}",
            folder.display()
        ),
    )
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::prepare_folder as prepare;

#[cfg(test)]
mod tests;
