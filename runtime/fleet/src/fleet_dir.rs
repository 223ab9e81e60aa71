//! The `fleet` folder of a data directory, which CLI commands and a daemon write concurrently.
//!
//! Files are replaced atomically, so readers need no lock; a read-modify-write takes one. After its changes, a command
//! writes a new random number to the file `revision`, which a running daemon polls. The daemon's socket is not used for
//! this, because commands must work without a daemon, and keys would pass through it.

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

use crate::authority::random_bytes;

/// The name of the folder within a data directory.
pub const FLEET_DIR: &str = "fleet";

pub(crate) const AUTHORITY_CERTIFICATE: &str = "authority.pem";
/// The authority's private key. Only the authority node has this file.
pub(crate) const AUTHORITY_KEY: &str = "authority.key";
/// This node's certificate. It is written last, so its presence means that the node belongs to a fleet.
pub(crate) const NODE_CERTIFICATE: &str = "node.pem";
/// This node's private key.
pub(crate) const NODE_KEY: &str = "node.key";

/// An empty file that marks the folder of a cluster's node.
pub(crate) const CLUSTER: &str = "cluster";

/// The file that holds the listen address given to a CLI command.
const LISTEN: &str = "listen";
const LOCK: &str = "lock";
const REVISION: &str = "revision";

const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The fleet directory. Its operations block on disk I/O.
#[derive(Debug, Clone)]
pub(crate) struct FleetDir(PathBuf);

impl FleetDir {
    /// The directory need not exist yet.
    pub(crate) fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Creates the directory and its subdirectory `within`, accessible only to their owner.
    pub(crate) fn create(&self, within: &str) -> Result<(), UserError> {
        let path = self.path(within);
        let lasting = create_private_dir(&self.0)
            .and_then(|()| create_private_dir(&path))
            .and_then(|()| sync_parent_dir(&path));
        lasting.map_err(|error| write_error(&path, &error))
    }

    /// Takes the directory's write lock until the returned file is dropped.
    pub(crate) fn lock(&self) -> Result<File, UserError> {
        let path = self.path(LOCK);
        let file = match private_options().create_new(true).open(&path) {
            Ok(made) => chown_to_parent_owner(&made, &path).map(|()| made),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => private_options().open(&path),
            failed => failed,
        };
        let locked = file.and_then(|file| file.lock().map(|()| file));
        locked.map_err(|error| write_error(&path, &error))
    }

    /// Reads a file, or returns `None` if it does not exist.
    pub(crate) fn read(&self, name: &str) -> Result<Option<Vec<u8>>, UserError> {
        let path = self.path(name);
        match read_limited(&path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.invalid_file_error(name, error)),
        }
    }

    /// Reads a private key file. Fails if other users can access it.
    ///
    /// If only the file's group has extra access, this removes that access instead of failing, because Kubernetes
    /// grants a pod's `fsGroup` access to every file whenever it mounts a volume.
    pub(crate) fn read_key(&self, name: &str) -> Result<Option<String>, UserError> {
        let Some(bytes) = self.read(name)? else {
            return Ok(None);
        };
        let path = self.path(name);
        let about = fs::metadata(&path).map_err(|error| self.invalid_file_error(name, error))?;
        let mode = about.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            let private = Permissions::from_mode(mode & 0o600);
            if mode & 0o007 != 0 || fs::set_permissions(&path, private).is_err() {
                let remedy = format!("run `chmod 600 {}` as the file's owner", path.display());
                return Err(
                    self.invalid_file_error(name, format!("invalid mode {mode:o}: expected 600; {remedy}"))
                );
            }
            tracing::warn!(path = %path.display(), "removed the group's access to a key");
        }
        let text = String::from_utf8(bytes);
        text.map(Some)
            .map_err(|_| self.invalid_file_error(name, "it contains no key"))
    }

    /// Replaces a file atomically. The contents are durable when this returns.
    pub(crate) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), UserError> {
        let path = self.path(name);
        let draft = self.path(&format!("{name}.new"));
        let written = write_private(&draft, bytes).and_then(|()| rename_durably(&draft, &path));
        written.map_err(|error| write_error(&path, &error))
    }

    /// Reads a file written by [`FleetDir::write_record`], or returns `None` if it does not exist.
    pub(crate) fn read_record<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, UserError> {
        let Some(bytes) = self.read(name)? else {
            return Ok(None);
        };
        let record = rmp_serde::from_slice(&bytes);
        record
            .map(Some)
            .map_err(|error| self.invalid_file_error(name, error))
    }

    /// Like [`FleetDir::write`], but serializes a record. Fields are encoded by name, so that an older version can skip
    /// unknown ones.
    pub(crate) fn write_record(&self, name: &str, record: &impl Serialize) -> Result<(), UserError> {
        let bytes = rmp_serde::to_vec_named(record).expect("writing plain data to memory cannot fail");
        self.write(name, &bytes)
    }

    /// Returns a value that changes whenever a command modifies the directory.
    pub(crate) fn revision(&self) -> Result<Option<Vec<u8>>, UserError> {
        self.read(REVISION)
    }

    /// Writes a new revision, which makes a running daemon reload the directory.
    pub(crate) fn bump_revision(&self) -> Result<(), UserError> {
        self.write(REVISION, &random_bytes::<16>())
    }

    pub(crate) fn invalid_file_error(&self, name: &str, what: impl std::fmt::Display) -> UserError {
        let path = self.path(name);
        UserError::new(&codes::FLEET_INVALID, format!("`{}`: {what}", path.display()))
    }
}

/// Returns whether the folder has a node's key but no certificate, because a join has not completed or the certificate
/// was lost. Blocks on disk I/O.
pub fn lacks_certificate(folder: &Path) -> bool {
    folder.join(NODE_KEY).exists() && !folder.join(NODE_CERTIFICATE).exists()
}

/// Returns whether the folder's certificate was issued from a cluster's database. Blocks on disk I/O.
pub fn is_cluster_dir(folder: &Path) -> bool {
    folder.join(CLUSTER).exists()
}

/// Saves the address on which the node listens for links. A running daemon reads it when the node joins.
pub fn save_listen_address(folder: &Path, address: &str) -> Result<(), UserError> {
    let folder = FleetDir::new(folder);
    folder.create("")?;
    folder.write(LISTEN, address.as_bytes())
}

/// Returns the listen address that a command has saved, if any.
pub fn load_listen_address(folder: &Path) -> Result<Option<String>, UserError> {
    let folder = FleetDir::new(folder);
    let Some(bytes) = folder.read(LISTEN)? else {
        return Ok(None);
    };
    let text = String::from_utf8(bytes);
    text.map(Some)
        .map_err(|_| folder.invalid_file_error(LISTEN, "it contains no address"))
}

fn write_error(path: &Path, error: &io::Error) -> UserError {
    let code = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => &codes::DISK_FULL,
        _ => &codes::DATA_NOT_WRITABLE,
    };
    UserError::new(code, format!("`{}`: {error}", path.display()))
}

fn read_limited(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let length = File::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    if length as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// Returns the options for writing a file that only its owner may access.
fn private_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // A leftover file may have a different mode.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = private_options().create_new(true).open(path)?;
    chown_to_parent_owner(&file, path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Creates a directory and its parents, accessible only to their owner.
fn create_private_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    // Strip any trailing slash, which would cause a symlink to be followed.
    let path = path.components().as_path();
    let above = parent_dir(path);
    DirBuilder::new().recursive(true).mode(0o700).create(above)?;
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => return Ok(()),
        made => made?,
    }
    let made = File::open(path)?;
    if made.metadata()?.is_dir() {
        chown_to_parent_owner(&made, path)?;
    }
    Ok(())
}

/// Transfers a file that root has just created to the owner of its parent directory. A daemon runs as its own user, and
/// could not otherwise read what `sudo anthill node` writes.
fn chown_to_parent_owner(made: &File, path: &Path) -> io::Result<()> {
    let folder = File::open(parent_dir(path))?;
    let above = folder.metadata()?;
    let own = rustix::fs::fstat(made)?;
    if own.st_uid != 0 || above.uid() == 0 {
        return Ok(());
    }
    // The directory's owner could have redirected the path while the file was created, so check that the file
    // really is in that directory.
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

fn parent_dir(path: &Path) -> &Path {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    folder.unwrap_or(Path::new("."))
}

fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent_dir(to)
}

/// Syncs the parent directory, which makes the file's name durable.
fn sync_parent_dir(path: &Path) -> io::Result<()> {
    File::open(parent_dir(path))?.sync_all()
}

#[cfg(test)]
mod tests;
