//! Storage for uploads and pushed bundles. Items are content-addressed, and are stored separately for each tenant.
//!
//! Jobs read from the file system, so a store returns local paths. A store that several nodes share fills a local cache
//! to provide them.

use std::fs::File;
use std::path::PathBuf;

use crate::digest::{Blob, Digest};
use crate::id::TenantId;
use crate::ports::clock::Timestamp;
use crate::ports::cluster::StoreFuture;
use crate::ports::services::Upload;

/// The kind of a stored item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    /// A directory of documents.
    Upload,
    /// A version of a pushed bundle, stored as one file.
    Bundle,
}

/// The key of a stored item.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileKey {
    /// The tenant that uploaded the item.
    pub tenant: TenantId,
    pub kind: FileKind,
    /// The hash of its content.
    pub digest: Digest,
}

/// An entry in a listing of stored items.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredFile {
    pub key: FileKey,
    /// The total size of its files.
    pub bytes: u64,
    /// The time at which the item was last stored or fetched. It may not be updated for a fetch within the next minute.
    pub used_at: Timestamp,
}

/// Selects the items of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileFilter {
    /// Only items of this kind.
    pub kind: FileKind,
    /// Only items of this tenant.
    pub tenant: Option<TenantId>,
    /// Only items that were last used before this time.
    pub used_before: Option<Timestamp>,
}

/// Stores uploads and bundles. An item must be either complete and durable, or invisible.
///
/// A new item that would take the total size of its tenant's uploads and bundles above `bytes_max` must be rejected
/// with `StoreError::TenantFull`.
pub trait FileStore: Send + Sync {
    /// Stores the visible files of an archive. Fails with `StoreError::Invalid` if the archive cannot be unpacked.
    fn put_upload(&self, tenant: TenantId, archive: File, bytes_max: Option<u64>) -> StoreFuture<'_, Upload>;

    /// Stores a bundle's blob under its digest.
    fn put_bundle(&self, tenant: TenantId, body: Blob, bytes_max: Option<u64>) -> StoreFuture<'_, ()>;

    /// Returns the path of an item on this machine, if the item exists, and marks it as used.
    fn fetch(&self, key: FileKey) -> StoreFuture<'_, Option<PathBuf>>;

    /// Lists items in the order of their keys.
    fn list(&self, filter: FileFilter) -> StoreFuture<'_, Vec<StoredFile>>;

    /// Removes an item unless it was used after it was listed. Returns whether it was removed.
    fn remove(&self, file: StoredFile) -> StoreFuture<'_, bool>;

    /// Deletes the leftovers of interrupted writes and the local copies of removed items, if they are older than
    /// `before`.
    fn trim(&self, before: Timestamp) -> StoreFuture<'_, ()>;
}
