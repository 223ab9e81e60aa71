//! Uploads and pushed bundles in the database, with a cache on the node's disk.
//!
//! The database is the source of truth: every fetch queries it, so a cached copy of a removed item is never returned.
//! An upload is stored as a tar archive of its visible files, not as it was sent, because hidden files may hold keys
//! and do not count against a limit.

use std::collections::BTreeSet;
use std::io::{Cursor, Read};
use std::path::PathBuf;
use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::StoreFuture;
use anthill_contracts::ports::files::{FileFilter, FileKey, FileKind, FileStore, StoredFile};
use anthill_contracts::ports::services::Upload;
use anthill_contracts::ports::store::StoreError;
use anthill_store::{LocalFileStore, StagedUpload};
use tokio::sync::Mutex;
use tokio_postgres::Row;

use crate::Database;
use crate::columns::bigint;
use crate::failure::unavailable;

mod parts;

const KINDS: [FileKind; 2] = [FileKind::Upload, FileKind::Bundle];

const DOWNLOADS_MAX: usize = 8;

/// Finds a file. Its last-use time is written at most once a minute, so that jobs that share an upload do not queue for
/// its row.
const FIND: &str = "
    WITH found AS (
        SELECT id, used_at < anthill.file_time() - 60000 AS is_stale FROM anthill.files
        WHERE (tenant, kind, digest) = ($1, $2, $3) AND state = 'complete'
    ), touched AS (
        UPDATE anthill.files SET used_at = anthill.file_time()
        WHERE id = (SELECT id FROM found WHERE is_stale) AND state = 'complete' RETURNING id
    )
    SELECT id FROM found WHERE NOT is_stale UNION ALL SELECT id FROM touched";

const LIST: &str = "
    SELECT tenant, digest, bytes, used_at FROM anthill.files
    WHERE state = 'complete' AND kind = $1 AND ($2 IS NULL OR tenant = $2) AND ($3 IS NULL OR used_at < $3)
    ORDER BY tenant, digest";

const REMOVE: &str = "
    UPDATE anthill.files SET state = 'removed'
    WHERE (tenant, kind, digest, used_at) = ($1, $2, $3, $4) AND state = 'complete'";

/// One node's handle to the cluster's file store. Clones share the cache.
#[derive(Clone)]
pub struct PgFiles {
    database: Database,
    cache: LocalFileStore,
    /// Locks, striped by digest, so that jobs that need the same item download it once.
    downloads: Arc<[Mutex<()>; DOWNLOADS_MAX]>,
}

/// A downloaded item that matches its digest.
enum DownloadedFile {
    Upload(StagedUpload),
    Bundle(Blob),
}

impl PgFiles {
    /// Creates a store that caches items in a directory of its own.
    pub fn new(database: Database, cache: LocalFileStore) -> Self {
        Self {
            database,
            cache,
            downloads: Arc::default(),
        }
    }

    /// Returns a copy of this store that uses another handle to the same database, such as one that waits out outages.
    #[must_use]
    pub fn with_database(&self, database: Database) -> Self {
        Self {
            database,
            ..self.clone()
        }
    }

    /// Copies the items of a data directory that the database lacks, and reads all items back. Returns the item count.
    pub async fn import(database: Database, source: LocalFileStore) -> Result<u64, StoreError> {
        let files = Self::new(database, source);
        let mut count = 0;
        for kind in KINDS {
            for StoredFile { key, bytes, .. } in files.cache.list(all_tenants_filter(kind, None)).await? {
                let path = files.cache.path(&key);
                let shown = files.cache.path(&key);
                let content = files.cache.run_blocking(move |folder| folder.pack(&path));
                files.store(&key, bytes, None, content).await?;
                let id = files.find(&key).await?;
                let id = id.ok_or_else(|| unavailable("an imported file was removed"))?;
                files.download(&key, &id).await.map_err(|error| match error {
                    StoreError::Corrupt { .. } => StoreError::Corrupt {
                        detail: format!(
                            "`{}` does not match its name: restore or delete it",
                            shown.display()
                        ),
                    },
                    error => error,
                })?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Stores an item. The `content` future is not polled if the item already exists or would exceed
    /// `bytes_max`.
    async fn store(
        &self,
        key: &FileKey,
        bytes: u64,
        bytes_max: Option<u64>,
        content: impl Future<Output = Result<impl Read + Send + 'static, StoreError>>,
    ) -> Result<(), StoreError> {
        let database = &self.database;
        let (tenant, kind, digest) = key_columns(key);
        let size = bigint(bytes);
        let limit = bytes_max.map(bigint);
        let publish = |draft: Option<Vec<u8>>| async move {
            let sql = "SELECT anthill.publish_file($1, $2, $3, $4, $5, $6)";
            let rows = database
                .query(sql, &[&tenant, &kind, &digest, &size, &limit, &draft])
                .await?;
            match (rows[0].get(0), bytes_max) {
                ("full", Some(bytes_max)) => Err(StoreError::TenantFull { bytes_max }),
                (outcome, _) => Ok(outcome == "stored"),
            }
        };
        if publish(None).await? {
            return Ok(());
        }
        let content = content.await?;
        let sql =
            "INSERT INTO anthill.files (tenant, kind, digest, bytes) VALUES ($1, $2, $3, $4) RETURNING id";
        let id: Vec<u8> = database.query(sql, &[&tenant, &kind, &digest, &size]).await?[0].get(0);
        parts::write(database, &id, content).await?;
        let published = publish(Some(id.clone())).await;
        // The draft still exists if another writer was faster. If it cannot be deleted now, a later trim deletes it.
        let sql = "UPDATE anthill.files SET state = 'removed' WHERE id = $1 AND state = 'draft'";
        if database.execute(sql, &[&id]).await == Ok(1) {
            let _ = parts::purge(database).await;
        }
        published?
            .then_some(())
            .ok_or_else(|| unavailable("a file expired while it was being stored"))
    }

    /// Returns the id of an item, and marks it as used.
    async fn find(&self, key: &FileKey) -> Result<Option<Vec<u8>>, StoreError> {
        let (tenant, kind, digest) = key_columns(key);
        let rows = self.database.query(FIND, &[&tenant, &kind, &digest]).await?;
        Ok(rows.first().map(|row| row.get(0)))
    }

    /// Reads an item from the database and checks its hash.
    async fn download(&self, key: &FileKey, id: &[u8]) -> Result<DownloadedFile, StoreError> {
        let draft = self
            .cache
            .run_blocking(anthill_store::UploadFolder::temp_file)
            .await?;
        let kind = key.kind;
        let content = async {
            let mut file = parts::read(&self.database, id, draft).await?;
            let reading = self.cache.run_blocking(move |folder| match kind {
                FileKind::Upload => folder.unpack(&mut file).map(DownloadedFile::Upload),
                FileKind::Bundle => parts::read_blob(file).map(DownloadedFile::Bundle),
            });
            reading.await
        };
        match content.await {
            Ok(DownloadedFile::Upload(draft)) if draft.digest() == key.digest => {
                return Ok(DownloadedFile::Upload(draft));
            }
            Ok(DownloadedFile::Bundle(body)) if body.digest() == key.digest => {
                return Ok(DownloadedFile::Bundle(body));
            }
            Ok(_) | Err(StoreError::Invalid { .. }) => {}
            Err(error) => return Err(error),
        }
        let sql = "UPDATE anthill.files SET is_damaged = true WHERE id = $1";
        self.database.execute(sql, &[&id]).await?;
        let name = kind_name(kind);
        let digest = key.digest;
        let detail = format!("the {name} {digest} in the database does not match its digest: send it again");
        Err(StoreError::Corrupt { detail })
    }

    async fn install(&self, tenant: TenantId, draft: StagedUpload) -> Result<Upload, StoreError> {
        let installing = self
            .cache
            .run_blocking(move |folder| folder.install(&tenant, &draft, None));
        installing.await
    }
}

impl FileStore for PgFiles {
    fn put_upload(
        &self,
        tenant: TenantId,
        mut archive: std::fs::File,
        bytes_max: Option<u64>,
    ) -> StoreFuture<'_, Upload> {
        Box::pin(async move {
            let draft = self
                .cache
                .run_blocking(move |folder| folder.unpack(&mut archive))
                .await?;
            let key = FileKey {
                tenant,
                kind: FileKind::Upload,
                digest: draft.digest(),
            };
            let path = draft.path().to_owned();
            let content = self.cache.run_blocking(move |folder| folder.pack(&path));
            self.store(&key, draft.bytes(), bytes_max, content).await?;
            self.install(key.tenant, draft).await
        })
    }

    fn put_bundle(&self, tenant: TenantId, body: Blob, bytes_max: Option<u64>) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let key = FileKey {
                tenant,
                kind: FileKind::Bundle,
                digest: body.digest(),
            };
            let content = async { Ok(Cursor::new(body.bytes().to_vec())) };
            self.store(&key, body.bytes().len() as u64, bytes_max, content)
                .await
        })
    }

    fn fetch(&self, key: FileKey) -> StoreFuture<'_, Option<PathBuf>> {
        Box::pin(async move {
            let Some(id) = self.find(&key).await? else {
                return Ok(None);
            };
            if let Some(path) = self.cache.fetch(key.clone()).await? {
                return Ok(Some(path));
            }
            let _alone = self.downloads[usize::from(key.digest.as_bytes()[0]) % DOWNLOADS_MAX]
                .lock()
                .await;
            if self.cache.fetch(key.clone()).await?.is_none() {
                match self.download(&key, &id).await? {
                    DownloadedFile::Upload(draft) => drop(self.install(key.tenant.clone(), draft).await?),
                    DownloadedFile::Bundle(body) => {
                        self.cache.put_bundle(key.tenant.clone(), body, None).await?;
                    }
                }
            }
            Ok(Some(self.cache.path(&key)))
        })
    }

    fn list(&self, filter: FileFilter) -> StoreFuture<'_, Vec<StoredFile>> {
        Box::pin(async move {
            let tenant = filter.tenant.as_ref().map(TenantId::as_str);
            let before = filter.used_before.map(|time| bigint(time.0));
            let rows = self
                .database
                .query(LIST, &[&kind_name(filter.kind), &tenant, &before])
                .await?;
            Ok(rows
                .iter()
                .filter_map(|row| decode_listing_row(filter.kind, row))
                .collect())
        })
    }

    fn remove(&self, file: StoredFile) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let (tenant, kind, digest) = key_columns(&file.key);
            let used_at = bigint(file.used_at.0);
            let removed = self
                .database
                .execute(REMOVE, &[&tenant, &kind, &digest, &used_at])
                .await?;
            parts::purge(&self.database).await?;
            Ok(removed > 0)
        })
    }

    fn trim(&self, before: Timestamp) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let sql = "UPDATE anthill.files SET state = 'removed' WHERE state = 'draft' AND used_at < $1";
            self.database.execute(sql, &[&bigint(before.0)]).await?;
            parts::purge(&self.database).await?;
            for kind in KINDS {
                let cached = self.cache.list(all_tenants_filter(kind, Some(before))).await?;
                if cached.is_empty() {
                    continue;
                }
                let stored = self.list(all_tenants_filter(kind, None)).await?;
                let stored: BTreeSet<FileKey> = stored.into_iter().map(|file| file.key).collect();
                for file in cached.into_iter().filter(|file| !stored.contains(&file.key)) {
                    self.cache.remove(file).await?;
                }
            }
            self.cache.trim(before).await
        })
    }
}

const fn all_tenants_filter(kind: FileKind, used_before: Option<Timestamp>) -> FileFilter {
    FileFilter {
        kind,
        tenant: None,
        used_before,
    }
}

const fn kind_name(kind: FileKind) -> &'static str {
    match kind {
        FileKind::Upload => "upload",
        FileKind::Bundle => "bundle",
    }
}

fn key_columns(key: &FileKey) -> (&str, &'static str, &[u8]) {
    (key.tenant.as_str(), kind_name(key.kind), key.digest.as_bytes())
}

/// Decodes a row of a listing. Returns `None` for an invalid row, which no `FileKey` could refer to anyway.
fn decode_listing_row(kind: FileKind, row: &Row) -> Option<StoredFile> {
    let key = FileKey {
        tenant: row.get::<_, &str>(0).parse().ok()?,
        kind,
        digest: Digest::from_bytes(row.get::<_, &[u8]>(1).try_into().ok()?),
    };
    Some(StoredFile {
        key,
        bytes: row.get::<_, i64>(2).try_into().ok()?,
        used_at: Timestamp(row.get::<_, i64>(3).try_into().ok()?),
    })
}

#[cfg(test)]
mod tests;
