//! A bundle as it was at a commit of git, to be compared with what it is now.
//!
//! `git archive` writes one folder out and leaves the repository as it is. A work tree was rejected: it is an entry of the
//! repository, which a killed process would leave there.

use std::fmt::Display;
use std::path::Path;
use std::process::Command;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use tar::Archive;
use tempfile::TempDir;

/// Writes out what a bundle's folder held at a commit of its repository. It goes when the answer is dropped.
pub fn at_commit(bundle: &Path, commit: &Path) -> Result<TempDir, UserError> {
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
