//! The folder `fleet` of a data directory: files that commands and a daemon write beside each other.
//!
//! A file is replaced whole, so a reader needs no lock; what is read, changed and written again is, under one. A command
//! leaves a new random number in the file `revision` behind its work, by which a running daemon notices it. To tell the
//! daemon over its socket was rejected: commands must work without one, and keys would pass through it.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
};
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use rustix::fs::{AtFlags, statat};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::authority::random;

/// The name of the folder within a data directory.
pub const FOLDER: &str = "fleet";

/// The certificate of the fleet's authority.
pub(crate) const AUTHORITY_CERTIFICATE: &str = "authority.pem";
/// The key of the authority, on the one node that keeps it.
pub(crate) const AUTHORITY_KEY: &str = "authority.key";
/// The certificate of this node. It is written last, so a node belongs to a fleet where it is there.
pub(crate) const NODE_CERTIFICATE: &str = "node.pem";
/// The key of this node.
pub(crate) const NODE_KEY: &str = "node.key";

/// An empty file that marks the folder of a cluster's node.
pub(crate) const CLUSTER: &str = "cluster";

/// Where the node takes links, as a command was told.
const LISTEN: &str = "listen";
const LOCK: &str = "lock";
const REVISION: &str = "revision";

/// Most bytes of a file.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The folder. What it does blocks on the disk.
#[derive(Debug, Clone)]
pub(crate) struct Folder(PathBuf);

impl Folder {
    /// The folder at this path, which need not be there yet.
    pub(crate) fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// Where a file of it lies.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Makes it, and a folder within it, for their owner alone.
    pub(crate) fn create(&self, within: &str) -> Result<(), UserError> {
        let path = self.path(within);
        let lasting = create_private(&self.0)
            .and_then(|()| create_private(&path))
            .and_then(|()| sync_folder_of(&path));
        lasting.map_err(|error| not_written(&path, &error))
    }

    /// Keeps others from changing the folder until the answer is dropped.
    pub(crate) fn lock(&self) -> Result<File, UserError> {
        let path = self.path(LOCK);
        let file = match private().create_new(true).open(&path) {
            Ok(made) => hand_over(&made, &path).map(|()| made),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => private().open(&path),
            failed => failed,
        };
        let locked = file.and_then(|file| file.lock().map(|()| file));
        locked.map_err(|error| not_written(&path, &error))
    }

    /// What a file holds; nothing where it is not there.
    pub(crate) fn read(&self, name: &str) -> Result<Option<Vec<u8>>, UserError> {
        let path = self.path(name);
        match bytes_of(&path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.invalid(name, error)),
        }
    }

    /// Reads a file that no other user may read.
    ///
    /// Kubernetes gives a pod's `fsGroup` access to every file of a volume at each mount, so access for the group alone is removed.
    pub(crate) fn read_key(&self, name: &str) -> Result<Option<String>, UserError> {
        let Some(bytes) = self.read(name)? else {
            return Ok(None);
        };
        let path = self.path(name);
        let about = fs::metadata(&path).map_err(|error| self.invalid(name, error))?;
        let mode = about.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            let private = Permissions::from_mode(mode & 0o600);
            if mode & 0o007 != 0 || fs::set_permissions(&path, private).is_err() {
                let remedy = format!("run `chmod 600 {}` as the file's owner", path.display());
                return Err(self.invalid(name, format!("invalid mode {mode:o}: expected 600; {remedy}")));
            }
            tracing::warn!(path = %path.display(), "removed the group's access to a key");
        }
        let text = String::from_utf8(bytes);
        text.map(Some)
            .map_err(|_| self.invalid(name, "it contains no key"))
    }

    /// Replaces a file whole. It holds what was written, durably, when this returns.
    pub(crate) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), UserError> {
        let path = self.path(name);
        let draft = self.path(&format!("{name}.new"));
        let written = write_private(&draft, bytes).and_then(|()| rename(&draft, &path));
        written.map_err(|error| not_written(&path, &error))
    }

    /// What [`Folder::write_record`] has written; nothing where the file is not there.
    pub(crate) fn read_record<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, UserError> {
        let Some(bytes) = self.read(name)? else {
            return Ok(None);
        };
        let record = rmp_serde::from_slice(&bytes);
        record.map(Some).map_err(|error| self.invalid(name, error))
    }

    /// Replaces a file as [`Folder::write`] does. Fields stand with their names, so that an older program that takes the folder
    /// over passes over those that it does not know.
    pub(crate) fn write_record(&self, name: &str, record: &impl Serialize) -> Result<(), UserError> {
        let bytes = rmp_serde::to_vec_named(record).expect("writing plain data to memory cannot fail");
        self.write(name, &bytes)
    }

    /// Another value after each command that has changed the folder.
    pub(crate) fn revision(&self) -> Result<Option<Vec<u8>>, UserError> {
        self.read(REVISION)
    }

    /// Has a running daemon read the folder anew.
    pub(crate) fn revise(&self) -> Result<(), UserError> {
        self.write(REVISION, &random::<16>())
    }

    /// Says what is wrong with a file.
    pub(crate) fn invalid(&self, name: &str, what: impl std::fmt::Display) -> UserError {
        let path = self.path(name);
        UserError::new(&codes::FLEET_INVALID, format!("`{}`: {what}", path.display()))
    }
}

/// Whether the folder has a node's key but no certificate: a join has not completed, or the certificate was lost. Blocks on the disk.
pub fn lacks_certificate(folder: &Path) -> bool {
    folder.join(NODE_KEY).exists() && !folder.join(NODE_CERTIFICATE).exists()
}

/// Returns whether the folder's certificate was issued from a cluster's database. Blocks on the disk.
pub fn is_of_cluster(folder: &Path) -> bool {
    folder.join(CLUSTER).exists()
}

/// Keeps in the folder of a fleet where the node is to take links. A daemon that runs looks at it when the node joins.
pub fn keep_listen(folder: &Path, address: &str) -> Result<(), UserError> {
    let folder = Folder::new(folder);
    folder.create("")?;
    folder.write(LISTEN, address.as_bytes())
}

/// Where the node is to take links, if a command was told.
pub fn kept_listen(folder: &Path) -> Result<Option<String>, UserError> {
    let folder = Folder::new(folder);
    let Some(bytes) = folder.read(LISTEN)? else {
        return Ok(None);
    };
    let text = String::from_utf8(bytes);
    text.map(Some)
        .map_err(|_| folder.invalid(LISTEN, "it contains no address"))
}

fn not_written(path: &Path, error: &io::Error) -> UserError {
    let code = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => &codes::DISK_FULL,
        _ => &codes::DATA_NOT_WRITABLE,
    };
    UserError::new(code, format!("`{}`: {error}", path.display()))
}

fn bytes_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let length = File::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    if length as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// Options for a file that only its owner may read.
fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // One that was left behind may have another mode.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = private().create_new(true).open(path)?;
    hand_over(&file, path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Makes a folder that only its owner may enter, and those above it.
fn create_private(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    // Without a slash at its end, behind which a link would be followed.
    let path = path.components().as_path();
    let above = folder_of(path);
    DirBuilder::new().recursive(true).mode(0o700).create(above)?;
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => return Ok(()),
        made => made?,
    }
    let made = File::open(path)?;
    if made.metadata()?.is_dir() {
        hand_over(&made, path)?;
    }
    Ok(())
}

/// Gives what the superuser has just made to the owner of the folder above it: a daemon has a user of its own, and could not read what
/// `sudo anthill node` leaves for it.
fn hand_over(made: &File, path: &Path) -> io::Result<()> {
    let folder = File::open(folder_of(path))?;
    let above = folder.metadata()?;
    let own = rustix::fs::fstat(made)?;
    if own.st_uid != 0 || above.uid() == 0 {
        return Ok(());
    }
    // That user could have had the path lead elsewhere while it was made, so it has to lie in the very folder that is theirs.
    let there = statat(
        &folder,
        path.file_name().unwrap_or_default(),
        AtFlags::SYMLINK_NOFOLLOW,
    )?;
    if (there.st_dev, there.st_ino) == (own.st_dev, own.st_ino) {
        fchown(made, Some(above.uid()), Some(above.gid()))?;
    }
    Ok(())
}

fn folder_of(path: &Path) -> &Path {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    folder.unwrap_or(Path::new("."))
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_folder_of(to)
}

/// Makes the name of a file durable.
fn sync_folder_of(path: &Path) -> io::Result<()> {
    File::open(folder_of(path))?.sync_all()
}

#[cfg(test)]
mod tests;
