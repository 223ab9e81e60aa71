//! Helpers for walking and copying directory trees from which other processes may remove files at any time.

use std::fs::{self, File, Metadata};
use std::io;
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;

use crate::sqlite::directory;

/// Builds the error for a failed file operation. `verb` is, for example, `read` or `write to`.
pub(super) fn file_error(verb: &str, path: &Path, error: &io::Error) -> UserError {
    let code = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            &codes::DISK_FULL
        }
        _ => &codes::DATA_NOT_WRITABLE,
    };
    UserError::new(code, format!("cannot {verb} `{}`: {error}", path.display()))
}

/// Turns the error for a missing file into `None`.
pub(super) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the entries of the directory `below` in `root`, sorted and relative to `root`.
pub(super) fn children(root: &Path, below: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = if_present(fs::read_dir(root.join(below)))?.into_iter().flatten();
    let paths = entries.filter_map(|entry| if_present(entry).transpose());
    let mut paths = paths
        .map(|entry| Ok(below.join(entry?.file_name())))
        .collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// Visits `below` and every file and directory in it, parents first, with paths relative to `root`. Follows symbolic links.
pub(super) fn walk(
    root: &Path,
    below: &Path,
    mut visit: impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let mut pending = vec![below.to_owned()];
    while let Some(path) = pending.pop() {
        let about = if_present(fs::metadata(root.join(&path)))?;
        let Some(about) = about.filter(|about| about.is_file() || about.is_dir()) else {
            continue;
        };
        visit(&path, &about)?;
        if about.is_dir() {
            pending.extend(children(root, &path)?.into_iter().rev());
        }
    }
    Ok(())
}

/// Copies the file or tree `below` from one directory to another, skipping files that the destination already has.
pub(super) fn copy(from: &Path, to: &Path, below: &Path) -> io::Result<()> {
    walk(from, below, |path, about| {
        let target = to.join(path);
        if about.is_dir() {
            return directory::private_dir_builder().recursive(true).create(target);
        }
        if !target.exists()
            && let Some(mut source) = if_present(File::open(from.join(path)))?
        {
            create(&target, &mut source)?;
        }
        Ok(())
    })
}

/// Creates a private file with the given content, and its parent directories.
pub(super) fn create(path: &Path, content: &mut impl io::Read) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        directory::private_dir_builder().recursive(true).create(parent)?;
    }
    let mut file = directory::private_file_options().create_new(true).open(path)?;
    io::copy(content, &mut file).map(drop)
}
