//! Extracts a bundle from a git commit, for comparison with its current version.
//!
//! `git archive` exports one directory without changing the repository. A worktree is not used, because a killed
//! process would leave it registered in the repository.

use std::fmt::Display;
use std::path::Path;
use std::process::Command;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use tar::Archive;
use tempfile::TempDir;

/// Extracts a bundle's directory, as of `commit`, into a temporary directory.
pub fn extract_commit(bundle: &Path, commit: &Path) -> Result<TempDir, UserError> {
    let refused = |why: &dyn Display| {
        let bundle = bundle.display();
        let commit = commit.display();
        let message = format!(
            "invalid bundle `{commit}`: expected a directory, or a commit that contains `{bundle}` ({why})"
        );
        UserError::new(&codes::BUNDLE_INVALID, message)
    };
    let mut git = Command::new("git");
    git.arg("-C")
        .arg(bundle)
        .args(["archive", "--format=tar"])
        .arg(commit);
    let written = git
        .output()
        .map_err(|error| refused(&format_args!("git: {error}")))?;
    if !written.status.success() {
        let told = String::from_utf8_lossy(&written.stderr);
        return Err(refused(&told.lines().next().unwrap_or("git failed")));
    }
    let folder = tempfile::tempdir().map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
    let unpacked = Archive::new(written.stdout.as_slice()).unpack(folder.path());
    unpacked.map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
    Ok(folder)
}
