//! Race-free access to files in a directory that another process may be changing.
//!
//! Every name is opened relative to its parent's descriptor and without following links, so no link or race can escape
//! the directory.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, OFlags, XattrFlags, fsetxattr, mkdirat, openat, readlinkat, statat,
    symlinkat, unlinkat,
};
use rustix::io::Errno;

use super::tree::{TreeEntry, TreeEntryKind, check_file};

/// Flags for every open. Without `NONBLOCK`, opening a pipe would wait for its other end.
const OPEN_FLAGS: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK);

pub(super) struct DirectoryHandle(pub(super) OwnedFd);

impl DirectoryHandle {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(openat(
            CWD,
            path,
            OPEN_FLAGS | OFlags::DIRECTORY,
            Mode::empty(),
        )?))
    }

    pub(super) fn open_child(&self, name: &str) -> io::Result<Self> {
        Ok(Self(openat(
            &self.0,
            name,
            OPEN_FLAGS | OFlags::DIRECTORY,
            Mode::empty(),
        )?))
    }

    /// Opens the parent directory of `path`, and returns it with the last component.
    pub(super) fn open_parent<'a>(&self, path: &'a str) -> io::Result<(Self, &'a str)> {
        self.descend(path, Self::open_child)
    }

    /// Like [`Self::open_parent`], but creates missing directories.
    pub(super) fn make_parent<'a>(&self, path: &'a str) -> io::Result<(Self, &'a str)> {
        self.descend(path, |parent, name| {
            parent.open_child(name).or_else(|_| {
                // An overlay marks a removed directory with a whiteout device, and its replacement with the opaque
                // attribute.
                let was_removed = statat(&parent.0, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|about| {
                    FileType::from_raw_mode(about.st_mode).is_char_device() && about.st_rdev == 0
                });
                if was_removed {
                    parent.unlink(name)?;
                }
                mkdirat(&parent.0, name, Mode::from_raw_mode(0o777))?;
                let child = parent.open_child(name)?;
                if was_removed {
                    fsetxattr(&child.0, "user.overlay.opaque", b"y", XattrFlags::empty())?;
                }
                Ok(child)
            })
        })
    }

    fn descend<'a>(
        &self,
        path: &'a str,
        open: impl Fn(&Self, &str) -> io::Result<Self>,
    ) -> io::Result<(Self, &'a str)> {
        let (parents, name) = path.rsplit_once('/').unwrap_or((".", path));
        let mut parent = None;
        for name in parents.split('/') {
            parent = Some(open(parent.as_ref().unwrap_or(self), name)?);
        }
        Ok((parent.ok_or(io::ErrorKind::InvalidInput)?, name))
    }

    pub(super) fn read(&self, name: &str) -> io::Result<Arc<TreeEntry>> {
        let file = match openat(&self.0, name, OPEN_FLAGS, Mode::empty()) {
            Err(Errno::LOOP) => {
                return Ok(TreeEntry::new(
                    TreeEntryKind::Link,
                    readlinkat(&self.0, name, [])?.into_bytes(),
                ));
            }
            opened => File::from(opened?),
        };
        let about = file.metadata()?;
        if !about.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let length = usize::try_from(about.len()).unwrap_or(usize::MAX);
        check_file(name, length).map_err(io::Error::other)?;
        let mut bytes = Vec::with_capacity(length);
        file.take(about.len()).read_to_end(&mut bytes)?;
        let kind = if about.mode() & 0o100 == 0 {
            TreeEntryKind::File
        } else {
            TreeEntryKind::Executable
        };
        Ok(TreeEntry::new(kind, bytes))
    }

    /// Creates a file or a link. Fails if `name` exists. Returns the open file, or `None` for a link.
    pub(super) fn create(&self, name: &str, entry: &TreeEntry) -> io::Result<Option<File>> {
        let mode = match entry.kind {
            TreeEntryKind::File => 0o666,
            TreeEntryKind::Executable => 0o777,
            TreeEntryKind::Link => {
                return Ok(symlinkat(entry.bytes.as_slice(), &self.0, name).map(|()| None)?);
            }
        };
        let flags = OPEN_FLAGS | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let mut file = File::from(openat(&self.0, name, flags, Mode::from_raw_mode(mode))?);
        file.write_all(&entry.bytes)?;
        Ok(Some(file))
    }

    /// Removes a file or a link if it exists.
    pub(super) fn unlink(&self, name: &str) -> io::Result<()> {
        match unlinkat(&self.0, name, AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(()),
            removed => Ok(removed?),
        }
    }

    /// Removes a file, and any parent directories that become empty.
    pub(super) fn remove(&self, path: &str) -> io::Result<()> {
        let (parent, name) = self.open_parent(path)?;
        parent.unlink(name)?;
        for (end, _) in path.rmatch_indices('/') {
            let (parent, name) = self.open_parent(&path[..end])?;
            if unlinkat(&parent.0, name, AtFlags::REMOVEDIR).is_err() {
                break;
            }
        }
        Ok(())
    }
}
