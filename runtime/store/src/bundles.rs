//! Bundles that callers have pushed: the body of each in a file that is called by its hash, apart for each tenant.
//!
//! They lie apart from the documents that callers send. Those go when no job has read them for long, and a bundle stays as
//! long as a name may lead to it.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::store::StoreError;

use crate::sqlite::directory;
use crate::sqlite::failure::io_failure;

/// How the name of every body ends.
const ENDING: &str = "bundle";

/// The extension of a body while it is written.
pub(crate) const DRAFT_ENDING: &str = "part";

/// The pushed bundles of a data directory.
pub struct BundleFolder {
    dir: PathBuf,
}

impl BundleFolder {
    /// Those of a data directory that this process holds.
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// Where the body with this address lies, if it is kept for the tenant.
    pub fn place(&self, tenant: &TenantId, address: Digest) -> PathBuf {
        let name = format!("{}.{ENDING}", name_of(address));
        self.home(tenant).join(name)
    }

    /// Where everything lies that is kept for a tenant, if anything is.
    pub(crate) fn home(&self, tenant: &TenantId) -> PathBuf {
        self.root().join(tenant.as_str())
    }

    /// Keeps a body for a tenant. Answers when it is durable; blocks on the disk.
    pub fn keep(&self, tenant: &TenantId, body: &Blob) -> Result<(), StoreError> {
        let place = self.place(tenant, body.digest());
        let home = self.home(tenant);
        directory::create(&home)?;
        let draft = place.with_extension(DRAFT_ENDING);
        let written = directory::write_synced(&draft, body.bytes()).and_then(|()| fs::rename(&draft, &place));
        written.map_err(|error| io_failure(&place, &error))?;
        [&home, &self.root(), &self.dir]
            .into_iter()
            .try_for_each(|folder| directory::sync(folder))
    }

    /// Reads a body at its place; nothing where another file or a folder lies there. Blocks on the disk.
    pub fn read(place: &Path) -> Option<Result<Blob, StoreError>> {
        let is_body = place.extension() == Some(OsStr::new(ENDING)) && place.is_file();
        is_body.then(|| {
            let bytes = fs::read(place).map_err(|error| io_failure(place, &error))?;
            let body = Blob::new(bytes);
            if place.file_stem() == Some(OsStr::new(&name_of(body.digest()))) {
                return Ok(body);
            }
            let detail = "a pushed bundle does not match its digest".to_owned();
            Err(StoreError::Corrupt { detail })
        })
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.dir.join("bundles")
    }
}

fn name_of(address: Digest) -> String {
    let hash = blake3::Hash::from_bytes(*address.as_bytes());
    hash.to_hex().as_str().to_owned()
}

#[cfg(test)]
mod tests;
