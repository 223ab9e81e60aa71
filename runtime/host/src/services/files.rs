//! The uploads and pushed bundles of a daemon: in its data directory, or in a cluster's database with a local cache.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::files::{FileFilter, FileKey, FileKind, FileStore};
use anthill_contracts::ports::store::StoreError;
use anthill_store::{LocalFileStore, UploadFolder};
use tracing::warn;

use crate::database::{self, Database, SharedFiles};
use crate::generated_files;

pub mod inputs;

/// The directory in a node's data directory that caches uploads and bundles.
const CACHE: &str = "cache";

/// The interval between cache trims.
const TRIM_INTERVAL: Duration = Duration::from_mins(10);

/// Minimum age of the data that a trim deletes. Younger data may belong to a write in flight.
const TRIM_AGE_MS: u64 = 60 * 60 * 1000;

/// A handle to the file store and its local directory.
#[derive(Clone)]
pub struct DaemonFiles {
    /// The store handle used for requests.
    pub store: Arc<dyn FileStore>,
    /// The local directory, which also receives incoming archives.
    pub local: Arc<UploadFolder>,
    /// The source of `store` in a cluster, and `None` otherwise.
    shared: Option<SharedFiles>,
    data_dir: PathBuf,
}

impl DaemonFiles {
    /// Opens the files of a data directory that this process has locked, or of a cluster if `database` is given.
    /// Performs blocking I/O.
    pub fn open(data_dir: &Path, database: Option<&Database>) -> Result<Self, StoreError> {
        let root = database.map_or_else(|| data_dir.to_owned(), |_| data_dir.join(CACHE));
        let local = Arc::new(UploadFolder::open(&root)?);
        let directory = LocalFileStore::new(Arc::clone(&local));
        let shared = database.map(|database| database::files(database, directory.clone()));
        let store: Arc<dyn FileStore> = match shared.as_ref().zip(database) {
            Some((shared, database)) => shared(database),
            None => Arc::new(directory),
        };
        Ok(Self {
            store,
            local,
            shared,
            data_dir: generated_files::resolve_links(data_dir),
        })
    }

    /// Whether other nodes use the same store.
    pub const fn is_shared(&self) -> bool {
        self.shared.is_some()
    }

    /// Whether a canonical path is inside a directory that contains the uploads of all tenants.
    pub fn is_upload_storage(&self, path: &Path) -> bool {
        self.local.contains(path) || (self.is_shared() && path.starts_with(&self.data_dir))
    }

    /// Deletes the remains of interrupted writes, and cached copies of removed items.
    pub async fn trim(&self, now: Timestamp) -> Result<(), StoreError> {
        self.store
            .trim(Timestamp(now.0.saturating_sub(TRIM_AGE_MS)))
            .await
    }

    /// Removes an item, however recently it was used.
    pub async fn remove_now(&self, key: FileKey) -> Result<(), StoreError> {
        let filter = FileFilter {
            kind: key.kind,
            tenant: Some(key.tenant.clone()),
            used_before: None,
        };
        while let Some(file) = self
            .store
            .list(filter.clone())
            .await?
            .into_iter()
            .find(|file| file.key == key)
        {
            self.store.remove(file).await?;
        }
        Ok(())
    }

    /// Deletes this node's cached copies of removed items.
    pub async fn drop_removed_copies(&self) -> Result<(), StoreError> {
        let cache = LocalFileStore::new(Arc::clone(&self.local));
        for kind in [FileKind::Upload, FileKind::Bundle]
            .into_iter()
            .filter(|_| self.is_shared())
        {
            let filter = FileFilter {
                kind,
                tenant: None,
                used_before: None,
            };
            let cached = cache.list(filter.clone()).await?;
            let stored: BTreeSet<FileKey> = self
                .store
                .list(filter)
                .await?
                .into_iter()
                .map(|file| file.key)
                .collect();
            for file in cached.into_iter().filter(|file| !stored.contains(&file.key)) {
                cache.remove(file).await?;
            }
        }
        Ok(())
    }

    /// Trims the cache periodically. Every node must do this itself, because only one node runs garbage collection.
    pub async fn trim_loop(self, clock: Arc<dyn Clock>) {
        loop {
            tokio::time::sleep(TRIM_INTERVAL).await;
            if let Err(error) = self.trim(clock.now()).await {
                warn!(%error, "cannot trim the cache of uploads and bundles");
            }
        }
    }
}
