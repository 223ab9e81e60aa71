//! The uploads and bundles of a data directory as a [`FileStore`]. The time of an item's last use is its modification time.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::{Clock as _, SystemClock, Timestamp};
use anthill_contracts::ports::cluster::StoreFuture;
use anthill_contracts::ports::files::{FileFilter, FileKey, FileKind, FileStore, StoredFile};
use anthill_contracts::ports::services::Upload;
use anthill_contracts::ports::store::StoreError;

use super::{DraftDir, LAST_USE_LOCK, UploadFolder, total_bytes, touch};
use crate::bundles::PARTIAL_EXTENSION;
use crate::sqlite::failure::{io_failure, stopped_error};

/// The file store of a single daemon, and the cache of a node in a cluster.
#[derive(Clone)]
pub struct LocalFileStore(Arc<UploadFolder>);

impl LocalFileStore {
    pub const fn new(folder: Arc<UploadFolder>) -> Self {
        Self(folder)
    }

    /// Runs work on the blocking pool.
    pub fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&UploadFolder) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'static, T> {
        let folder = Arc::clone(&self.0);
        Box::pin(async move {
            let worked = tokio::task::spawn_blocking(move || work(&folder)).await;
            worked.map_err(|error| stopped_error(error.to_string()))?
        })
    }

    /// Returns the path of an item, which may not exist.
    pub fn path(&self, key: &FileKey) -> PathBuf {
        self.0.path(key)
    }
}

impl FileStore for LocalFileStore {
    fn put_upload(
        &self,
        tenant: TenantId,
        mut archive: File,
        bytes_max: Option<u64>,
    ) -> StoreFuture<'_, Upload> {
        self.run_blocking(move |folder| folder.store_archive(&tenant, &mut archive, bytes_max))
    }

    fn put_bundle(&self, tenant: TenantId, body: Blob, bytes_max: Option<u64>) -> StoreFuture<'_, ()> {
        self.run_blocking(move |folder| {
            let place = folder.bundles.path(&tenant, body.digest());
            let put = || folder.bundles.store(&tenant, &body);
            folder.put_within_quota(&tenant, &place, body.bytes().len() as u64, bytes_max, put)
        })
    }

    fn fetch(&self, key: FileKey) -> StoreFuture<'_, Option<PathBuf>> {
        let path = self.path(&key);
        self.run_blocking(move |_| {
            let exists = match key.kind {
                FileKind::Upload => touch(&path),
                FileKind::Bundle => touch_file(&path),
            };
            Ok(exists.then_some(path))
        })
    }

    fn list(&self, filter: FileFilter) -> StoreFuture<'_, Vec<StoredFile>> {
        self.run_blocking(move |folder| folder.list(&filter))
    }

    fn remove(&self, file: StoredFile) -> StoreFuture<'_, bool> {
        self.run_blocking(move |folder| folder.remove_unused(&file))
    }

    fn trim(&self, before: Timestamp) -> StoreFuture<'_, ()> {
        // Drafts of uploads are removed when the directory is opened.
        self.run_blocking(move |folder| {
            for home in entries(&folder.bundles.root())? {
                for path in entries(&home)? {
                    let is_draft = path.extension().is_some_and(|ending| ending == PARTIAL_EXTENSION);
                    if is_draft && used_at(&path).is_some_and(|used| used < before) {
                        fs::remove_file(&path).map_err(|error| io_failure(&path, &error))?;
                    }
                }
            }
            Ok(())
        })
    }
}

impl UploadFolder {
    fn path(&self, key: &FileKey) -> PathBuf {
        match key.kind {
            FileKind::Upload => self.upload_path(&key.tenant, key.digest),
            FileKind::Bundle => self.bundles.path(&key.tenant, key.digest),
        }
    }

    fn list(&self, filter: &FileFilter) -> Result<Vec<StoredFile>, StoreError> {
        let root = match filter.kind {
            FileKind::Upload => self.root.clone(),
            FileKind::Bundle => self.bundles.root(),
        };
        let homes = match &filter.tenant {
            Some(tenant) => vec![root.join(tenant.as_str())],
            None => entries(&root)?,
        };
        let listed = |path: PathBuf| {
            let key = FileKey {
                tenant: path.parent()?.file_name()?.to_str()?.parse().ok()?,
                kind: filter.kind,
                digest: Self::parse_digest(path.file_stem()?)?,
            };
            let used_at = used_at(&path).filter(|used| filter.used_before.is_none_or(|time| *used < time))?;
            (self.path(&key) == path).then(|| StoredFile {
                key,
                bytes: total_bytes(&path),
                used_at,
            })
        };
        let mut files = Vec::new();
        for home in homes {
            files.extend(entries(&home)?.into_iter().filter_map(listed));
        }
        files.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(files)
    }

    fn remove_unused(&self, file: &StoredFile) -> Result<bool, StoreError> {
        let path = self.path(&file.key);
        let draft = DraftDir(self.next_temp_path()?);
        let finding = LAST_USE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        if used_at(&path) != Some(file.used_at) {
            return Ok(false);
        }
        let removed = match file.key.kind {
            FileKind::Upload => fs::rename(&path, &draft.0),
            FileKind::Bundle => fs::remove_file(&path),
        };
        removed.map_err(|error| io_failure(&path, &error))?;
        drop(finding);
        // Drop cached sizes that are not in use, or those for inactive tenants would stay in memory forever.
        let mut sizes = self.sizes.lock().unwrap_or_else(PoisonError::into_inner);
        sizes.retain(|_, of_tenant| Arc::strong_count(of_tenant) > 1);
        Ok(true)
    }

    /// Parses the digest from the name of an upload's directory.
    pub fn parse_digest(name: &std::ffi::OsStr) -> Option<Digest> {
        format!("b3:{}", name.to_str()?).parse().ok()
    }
}

/// Marks a file as used, and returns whether it exists.
fn touch_file(path: &Path) -> bool {
    let _finding = LAST_USE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let now = SystemTime::UNIX_EPOCH + Duration::from_millis(SystemClock::new().now().0);
    // If this fails, the file keeps its previous modification time.
    let _ = File::open(path).and_then(|file| file.set_modified(now));
    path.is_file()
}

fn used_at(path: &Path) -> Option<Timestamp> {
    let modified = fs::metadata(path).ok()?.modified().ok()?;
    let since = modified
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    since.as_millis().try_into().ok().map(Timestamp)
}

/// Lists a directory. Returns no entries if there is no directory at this path.
pub(super) fn entries(directory: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let entries = match fs::read_dir(directory) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            return Ok(Vec::new());
        }
        entries => entries,
    };
    let paths = entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(|error| io_failure(directory, &error))
}
