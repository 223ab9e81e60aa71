//! Storage for pushed bundles: one content-addressed file per bundle, in a directory per tenant.
//!
//! Bundles are stored separately from uploaded documents. An upload is removed when no job has read it for a long time,
//! whereas a bundle is retained as long as a name may refer to it.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::store::StoreError;

use crate::sqlite::directory;
use crate::sqlite::failure::io_failure;

const BUNDLE_EXTENSION: &str = "bundle";

/// The extension of a bundle file while it is being written.
pub(crate) const PARTIAL_EXTENSION: &str = "part";

/// The pushed bundles of a data directory.
pub struct BundleFolder {
    dir: PathBuf,
}

impl BundleFolder {
    /// Creates a handle for the data directory `dir`, which this process must have locked.
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// Returns the path of the tenant's bundle with this digest. The file may not exist.
    pub fn path(&self, tenant: &TenantId, address: Digest) -> PathBuf {
        let name = format!("{}.{BUNDLE_EXTENSION}", file_stem_for(address));
        self.tenant_dir(tenant).join(name)
    }

    /// Returns the directory of the tenant's bundles, which may not exist.
    pub(crate) fn tenant_dir(&self, tenant: &TenantId) -> PathBuf {
        self.root().join(tenant.as_str())
    }

    /// Stores a bundle for a tenant. Blocks until it is durable.
    pub fn store(&self, tenant: &TenantId, body: &Blob) -> Result<(), StoreError> {
        let place = self.path(tenant, body.digest());
        let home = self.tenant_dir(tenant);
        directory::create(&home)?;
        let draft = place.with_extension(PARTIAL_EXTENSION);
        let written = directory::write_synced(&draft, body.bytes()).and_then(|()| fs::rename(&draft, &place));
        written.map_err(|error| io_failure(&place, &error))?;
        [&home, &self.root(), &self.dir]
            .into_iter()
            .try_for_each(|folder| directory::sync(folder))
    }

    /// Reads the bundle at `place` and verifies its digest. Returns `None` if the path is not a bundle file. Blocks on
    /// disk I/O.
    pub fn read(place: &Path) -> Option<Result<Blob, StoreError>> {
        let is_body = place.extension() == Some(OsStr::new(BUNDLE_EXTENSION)) && place.is_file();
        is_body.then(|| {
            let bytes = fs::read(place).map_err(|error| io_failure(place, &error))?;
            let body = Blob::new(bytes);
            if place.file_stem() == Some(OsStr::new(&file_stem_for(body.digest()))) {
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

fn file_stem_for(address: Digest) -> String {
    let hash = blake3::Hash::from_bytes(*address.as_bytes());
    hash.to_hex().as_str().to_owned()
}

#[cfg(test)]
mod tests;
