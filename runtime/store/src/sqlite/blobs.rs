//! Content-addressed blob storage. Blobs are compressed if that saves space, stored once, and verified on every read.
//!
//! A blob of up to 256 KiB is stored in the database, and is written and synced together with the frame that references
//! it. For larger blobs a file is faster. The file and its directory entry are synced before the frame is handed to the
//! writer.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::ports::store::StoreError;
use rusqlite::{Connection, OptionalExtension, params};

use crate::blob_codec::{BLOB_BYTES_MAX, BlobEncoding, check_length, compress, corrupt_blob, decode_blob};
use crate::sqlite::directory;
use crate::sqlite::failure::{io_failure, read_failure, stopped_error};

/// Maximum uncompressed size of a blob that is stored in the database.
pub(crate) const INLINE_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of cached compressed blobs.
const SHARED_CACHE_MAX: usize = 64;

const FOLDER: &str = "blobs";
const UNFINISHED_DIR: &str = "unfinished";

/// The location and encoding of a stored blob. The discriminants are part of the on-disk format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BlobFormat {
    Plain = 0,
    Zstd = 1,
    FilePlain = 2,
    FileZstd = 3,
}

impl BlobFormat {
    fn from_number(number: i64) -> Option<Self> {
        [Self::Plain, Self::Zstd, Self::FilePlain, Self::FileZstd]
            .into_iter()
            .find(|form| *form as i64 == number)
    }

    const fn is_zstd(self) -> bool {
        matches!(self, Self::Zstd | Self::FileZstd)
    }
}

/// A blob that is ready to be written together with the frame that references it.
#[derive(Debug, Clone)]
pub(crate) struct PreparedBlob {
    digest: Digest,
    form: BlobFormat,
    bytes: usize,
    payload: BlobPayload,
}

#[derive(Debug, Clone)]
enum BlobPayload {
    Plain(Blob),
    Compressed(Vec<u8>),
    InFile(BlobFileGuard),
}

/// Prevents a blob's file from being removed. It does so while any clone exists outside the [`BlobFolder`].
pub(crate) type BlobFileGuard = Arc<()>;

impl PreparedBlob {
    pub(crate) const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the guard for the blob's file, if it has one. Hold it until the row is durable.
    pub(crate) fn file_guard(&self) -> Option<BlobFileGuard> {
        match &self.payload {
            BlobPayload::InFile(hold) => Some(Arc::clone(hold)),
            BlobPayload::Plain(_) | BlobPayload::Compressed(_) => None,
        }
    }

    /// Returns the number of bytes that the writer inserts into the database.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.inline_bytes().map_or(0, <[u8]>::len)
    }

    /// Returns the blob's size on disk. A blob in a file counts with its uncompressed size.
    pub(crate) fn disk_bytes(&self) -> usize {
        self.inline_bytes().map_or(self.bytes, <[u8]>::len)
    }

    fn inline_bytes(&self) -> Option<&[u8]> {
        match &self.payload {
            BlobPayload::Plain(blob) => Some(blob.bytes()),
            BlobPayload::Compressed(bytes) => Some(bytes),
            BlobPayload::InFile(_) => None,
        }
    }
}

/// The directory for blobs that are too large for the database.
#[derive(Debug)]
pub(crate) struct BlobFolder {
    root: PathBuf,
    next_temp_number: AtomicU64,
    /// Guards for the files that in-flight appends need.
    guards: Mutex<BTreeMap<Digest, BlobFileGuard>>,
    /// Cache of compressed blobs that many jobs share.
    shared: Mutex<BTreeMap<Digest, PreparedBlob>>,
    /// Whether the store is closed, in which case another store may own the directory. Changes only while
    /// `guards` is locked.
    is_closed: AtomicBool,
}

impl BlobFolder {
    /// Creates a handle for the blob directory of the data directory `dir`.
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            root: dir.join(FOLDER),
            next_temp_number: AtomicU64::new(0),
            guards: Mutex::default(),
            shared: Mutex::default(),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Prevents further file removals, because the next store to open the directory may rely on the files.
    pub(crate) fn close(&self) {
        let _held = self.lock_guards();
        self.is_closed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Removes partial files left by a killed process. Only the process that has locked the data directory may call
    /// this.
    pub(crate) fn remove_unfinished(&self) -> Result<(), StoreError> {
        let folder = self.root.join(UNFINISHED_DIR);
        match fs::remove_dir_all(&folder) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(io_failure(&folder, &error)),
        }
    }

    /// Compresses a blob if that saves space. A large blob is also written durably to its file.
    pub(crate) fn prepare(&self, blob: &Blob) -> Result<PreparedBlob, StoreError> {
        let bytes = blob.bytes().len();
        check_length(bytes)?;
        let packed = compress(blob.bytes());
        let digest = blob.digest();
        if bytes > INLINE_BYTES_MAX {
            let form = if packed.is_some() {
                BlobFormat::FileZstd
            } else {
                BlobFormat::FilePlain
            };
            // Take the guard before checking for the file, so that the file is either retained or rewritten.
            let hold = self.guard_file(digest);
            self.write_file(digest, form, packed.as_deref().unwrap_or(blob.bytes()))?;
            return Ok(PreparedBlob {
                digest,
                form,
                bytes,
                payload: BlobPayload::InFile(hold),
            });
        }
        Ok(match packed {
            Some(packed) => PreparedBlob {
                digest,
                form: BlobFormat::Zstd,
                bytes,
                payload: BlobPayload::Compressed(packed),
            },
            None => PreparedBlob {
                digest,
                form: BlobFormat::Plain,
                bytes,
                payload: BlobPayload::Plain(blob.clone()),
            },
        })
    }

    /// Like [`Self::prepare`], but cached, for a blob that many jobs share.
    pub(crate) fn prepare_shared(&self, blob: &Blob) -> Result<PreparedBlob, StoreError> {
        let shared = || self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = shared().get(&blob.digest()) {
            return Ok(known.clone());
        }
        let prepared = self.prepare(blob)?;
        if matches!(prepared.payload, BlobPayload::Compressed(_)) {
            let mut shared = shared();
            if shared.len() >= SHARED_CACHE_MAX {
                shared.clear();
            }
            shared.insert(blob.digest(), prepared.clone());
        }
        Ok(prepared)
    }

    /// Removes blob files that have no row. They are left by removals, rejected appends and killed processes.
    pub(crate) fn remove_orphans(
        &self,
        has_row: impl Fn(Digest) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        for folder in list_dir(&self.root)? {
            for path in list_dir(&folder)? {
                let Some(digest) = digest_from_path(&path) else {
                    continue;
                };
                // While this lock is held, no append can start to rely on the file.
                let held = self.lock_guards();
                if self.is_closed.load(Ordering::Relaxed) {
                    return Err(stopped_error("the store is closed".to_owned()));
                }
                let is_held = held.get(&digest).is_some_and(is_held);
                if !is_held && !has_row(digest)? {
                    fs::remove_file(&path).map_err(|error| io_failure(&path, &error))?;
                }
            }
        }
        Ok(())
    }

    /// Visits the path of every blob that is stored in a file.
    pub(crate) fn visit_files(
        &self,
        conn: &Connection,
        visit: &mut impl FnMut(PathBuf),
    ) -> rusqlite::Result<()> {
        let mut query = conn.prepare("SELECT digest, form FROM blobs WHERE form >= ?1")?;
        let mut rows = query.query([BlobFormat::FilePlain as i64])?;
        while let Some(row) = rows.next()? {
            if let Some(form) = BlobFormat::from_number(row.get(1)?) {
                visit(self.path(Digest::from_bytes(row.get(0)?), form));
            }
        }
        Ok(())
    }

    fn guard_file(&self, digest: Digest) -> BlobFileGuard {
        let mut held = self.lock_guards();
        held.retain(|_, hold| is_held(hold));
        Arc::clone(held.entry(digest).or_default())
    }

    fn lock_guards(&self) -> MutexGuard<'_, BTreeMap<Digest, BlobFileGuard>> {
        self.guards.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, digest: Digest, form: BlobFormat) -> PathBuf {
        let hex = blake3::Hash::from_bytes(*digest.as_bytes()).to_hex();
        let (folder, name) = hex.as_str().split_at(2);
        let extension = if form.is_zstd() { "zst" } else { "raw" };
        self.root.join(folder).join(format!("{name}.{extension}"))
    }

    fn write_file(&self, digest: Digest, form: BlobFormat, bytes: &[u8]) -> Result<(), StoreError> {
        let path = self.path(digest, form);
        let folder = path.parent().expect("a body's file lies in a folder");
        directory::create(folder)?;
        let exists = fs::metadata(&path).is_ok_and(|file| file.len() == bytes.len() as u64);
        if !exists {
            let number = self.next_temp_number.fetch_add(1, Ordering::Relaxed);
            let unfinished = self.root.join(UNFINISHED_DIR).join(number.to_string());
            directory::create(&self.root.join(UNFINISHED_DIR))?;
            directory::write_synced(&unfinished, bytes).map_err(|error| io_failure(&path, &error))?;
            fs::rename(&unfinished, &path).map_err(|error| io_failure(&path, &error))?;
        }
        // Sync even if the file already exists. Its writer may not have synced yet, and this append must not be
        // acknowledged while a power failure could lose the directory entry.
        directory::sync(folder)?;
        directory::sync(&self.root)
    }

    fn read_file(&self, digest: Digest, form: BlobFormat) -> Result<Vec<u8>, StoreError> {
        let path = self.path(digest, form);
        let mut bytes = Vec::new();
        let read =
            File::open(&path).and_then(|file| file.take(BLOB_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        match read {
            Ok(_) => Ok(bytes),
            // Omit the path, because this message is journaled and tenants can read it. The digest identifies the file.
            Err(error) => Err(corrupt_blob(digest, &format!("failed to read the file: {error}"))),
        }
    }
}

/// Whether an append holds the guard, in addition to the folder's own reference.
fn is_held(hold: &BlobFileGuard) -> bool {
    Arc::strong_count(hold) > 1
}

/// Lists a directory. A missing directory counts as empty.
fn list_dir(folder: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let found = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        found => found.map_err(|error| io_failure(folder, &error))?,
    };
    let paths: io::Result<Vec<PathBuf>> = found.map(|entry| Ok(entry?.path())).collect();
    paths.map_err(|error| io_failure(folder, &error))
}

/// Parses a blob's digest from the path of its file.
fn digest_from_path(path: &Path) -> Option<Digest> {
    let folder = path.parent()?.file_name()?.to_str()?;
    let name = path.file_stem()?.to_str()?;
    format!("b3:{folder}{name}").parse().ok()
}

/// Inserts a blob's row unless it exists, and returns whether it was inserted.
pub(crate) fn insert(conn: &Connection, blob: &PreparedBlob) -> rusqlite::Result<bool> {
    let sql = "INSERT OR IGNORE INTO blobs (digest, form, bytes, body) VALUES (?1, ?2, ?3, ?4)";
    let row = params![
        blob.digest.as_bytes(),
        blob.form as i64,
        blob.bytes,
        blob.inline_bytes()
    ];
    let inserted = conn.prepare_cached(sql)?.execute(row)?;
    Ok(inserted > 0)
}

pub(crate) fn exists(conn: &Connection, digest: Digest) -> rusqlite::Result<bool> {
    conn.prepare_cached("SELECT 1 FROM blobs WHERE digest = ?1")?
        .exists([digest.as_bytes()])
}

/// Reads a blob and checks it against its digest.
pub(crate) fn read(conn: &Connection, folder: &BlobFolder, digest: Digest) -> Result<Blob, StoreError> {
    let sql = "SELECT form, bytes, body FROM blobs WHERE digest = ?1";
    let mut statement = conn.prepare_cached(sql).map_err(read_failure)?;
    let row = statement
        .query_row([digest.as_bytes()], |row| {
            Ok((row.get(0)?, row.get(1)?, row.get(2)?))
        })
        .optional();
    let (number, bytes, body): (i64, usize, Option<Vec<u8>>) =
        row.map_err(read_failure)?.ok_or(StoreError::NoBlob { digest })?;
    let form = BlobFormat::from_number(number).ok_or_else(|| corrupt_blob(digest, "unknown encoding"))?;
    let stored = match body {
        Some(body) => body,
        None => folder.read_file(digest, form)?,
    };
    let packing = if form.is_zstd() {
        BlobEncoding::Zstd
    } else {
        BlobEncoding::Plain
    };
    decode_blob(digest, stored, packing, bytes)
}

#[cfg(test)]
mod tests;
