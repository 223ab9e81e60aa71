//! Bodies by content: compressed where it helps, stored once, checked whenever they are read.
//!
//! Up to 256 KiB a body lies inside the database, where it is written and synced together with the frame that names
//! it. Above, a file is faster; it is synced, and its name as well, before the frame is even handed to the writer.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::ports::store::StoreError;
use rusqlite::{Connection, OptionalExtension, params};

use crate::packing::{BLOB_BYTES_MAX, Packing, check_length, damaged, pack, restore};
use crate::sqlite::directory;
use crate::sqlite::failure::{io_failure, read_failure, stopped};

/// Longest body inside the database, before compression.
pub(crate) const INLINE_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of cached compressed bodies.
const SHARED_MAX: usize = 64;

const FOLDER: &str = "blobs";
const UNFINISHED: &str = "unfinished";

/// How a body is stored; the numbers are part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Plain = 0,
    Zstd = 1,
    FilePlain = 2,
    FileZstd = 3,
}

impl Form {
    fn of(number: i64) -> Option<Self> {
        [Self::Plain, Self::Zstd, Self::FilePlain, Self::FileZstd]
            .into_iter()
            .find(|form| *form as i64 == number)
    }

    const fn is_zstd(self) -> bool {
        matches!(self, Self::Zstd | Self::FileZstd)
    }
}

/// A body that is ready to be written together with the frame that names it.
#[derive(Debug, Clone)]
pub(crate) struct PreparedBlob {
    digest: Digest,
    form: Form,
    bytes: usize,
    body: Body,
}

#[derive(Debug, Clone)]
enum Body {
    Plain(Blob),
    Packed(Vec<u8>),
    InFile(FileHold),
}

/// Keeps the file of a body as long as it is held outside of the folder as well.
pub(crate) type FileHold = Arc<()>;

impl PreparedBlob {
    /// Its address.
    pub(crate) const fn digest(&self) -> Digest {
        self.digest
    }

    /// What keeps its file, where it has one. To be held until the row is durable.
    pub(crate) fn file(&self) -> Option<FileHold> {
        match &self.body {
            Body::InFile(hold) => Some(Arc::clone(hold)),
            Body::Plain(_) | Body::Packed(_) => None,
        }
    }

    /// Bytes that the writer puts into the database.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.inline().map_or(0, <[u8]>::len)
    }

    /// Bytes that it takes on the disk; in a file, as many as before it was compressed.
    pub(crate) fn disk_bytes(&self) -> usize {
        self.inline().map_or(self.bytes, <[u8]>::len)
    }

    fn inline(&self) -> Option<&[u8]> {
        match &self.body {
            Body::Plain(blob) => Some(blob.bytes()),
            Body::Packed(bytes) => Some(bytes),
            Body::InFile(_) => None,
        }
    }
}

/// The folder of the bodies that are too large for the database.
#[derive(Debug)]
pub(crate) struct BlobFolder {
    root: PathBuf,
    unfinished: AtomicU64,
    /// Files that appends on their way need.
    held: Mutex<BTreeMap<Digest, FileHold>>,
    /// Cache of compressed bodies that many jobs share.
    shared: Mutex<BTreeMap<Digest, PreparedBlob>>,
    /// Whether another store may have the folder by now. It changes only while `held` is locked.
    is_closed: AtomicBool,
}

impl BlobFolder {
    /// The folder below a data directory.
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            root: dir.join(FOLDER),
            unfinished: AtomicU64::new(0),
            held: Mutex::default(),
            shared: Mutex::default(),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Lets no file be removed from here any more: the next store may count on it.
    pub(crate) fn close(&self) {
        let _held = self.held();
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Whether it is closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Removes what a killed process left half written. Only the owner of the data directory may do this.
    pub(crate) fn sweep(&self) -> Result<(), StoreError> {
        let folder = self.root.join(UNFINISHED);
        match fs::remove_dir_all(&folder) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(io_failure(&folder, &error)),
        }
    }

    /// Compresses a body where that helps and, where it is large, makes its file durable.
    pub(crate) fn prepare(&self, blob: &Blob) -> Result<PreparedBlob, StoreError> {
        let bytes = blob.bytes().len();
        check_length(bytes)?;
        let packed = pack(blob.bytes());
        let digest = blob.digest();
        if bytes > INLINE_BYTES_MAX {
            let form = if packed.is_some() {
                Form::FileZstd
            } else {
                Form::FilePlain
            };
            // Before it is looked for: from now on it stays, or is written anew.
            let hold = self.hold(digest);
            self.write_file(digest, form, packed.as_deref().unwrap_or(blob.bytes()))?;
            return Ok(PreparedBlob {
                digest,
                form,
                bytes,
                body: Body::InFile(hold),
            });
        }
        Ok(match packed {
            Some(packed) => PreparedBlob {
                digest,
                form: Form::Zstd,
                bytes,
                body: Body::Packed(packed),
            },
            None => PreparedBlob {
                digest,
                form: Form::Plain,
                bytes,
                body: Body::Plain(blob.clone()),
            },
        })
    }

    /// Like [`Self::prepare`], but cached: for a body that many jobs share.
    pub(crate) fn prepare_shared(&self, blob: &Blob) -> Result<PreparedBlob, StoreError> {
        let shared = || self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = shared().get(&blob.digest()) {
            return Ok(known.clone());
        }
        let prepared = self.prepare(blob)?;
        if matches!(prepared.body, Body::Packed(_)) {
            let mut shared = shared();
            if shared.len() >= SHARED_MAX {
                shared.clear();
            }
            shared.insert(blob.digest(), prepared.clone());
        }
        Ok(prepared)
    }

    /// Removes the files of bodies that have no row: a removal leaves them, and so do a refused append and a killed process.
    pub(crate) fn remove_strays(
        &self,
        has_row: impl Fn(Digest) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        for folder in entries(&self.root)? {
            for path in entries(&folder)? {
                let Some(digest) = digest_of(&path) else { continue };
                // As long as this is locked no append can begin to count on the file.
                let held = self.held();
                if self.is_closed.load(Ordering::Relaxed) {
                    return Err(stopped("the store is closed".to_owned()));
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
        let mut rows = query.query([Form::FilePlain as i64])?;
        while let Some(row) = rows.next()? {
            if let Some(form) = Form::of(row.get(1)?) {
                visit(self.path(Digest::from_bytes(row.get(0)?), form));
            }
        }
        Ok(())
    }

    fn hold(&self, digest: Digest) -> FileHold {
        let mut held = self.held();
        held.retain(|_, hold| is_held(hold));
        Arc::clone(held.entry(digest).or_default())
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<Digest, FileHold>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, digest: Digest, form: Form) -> PathBuf {
        let hex = blake3::Hash::from_bytes(*digest.as_bytes()).to_hex();
        let (folder, name) = hex.as_str().split_at(2);
        let extension = if form.is_zstd() { "zst" } else { "raw" };
        self.root.join(folder).join(format!("{name}.{extension}"))
    }

    fn write_file(&self, digest: Digest, form: Form, bytes: &[u8]) -> Result<(), StoreError> {
        let path = self.path(digest, form);
        let folder = path.parent().expect("a body's file lies in a folder");
        directory::create(folder)?;
        let exists = fs::metadata(&path).is_ok_and(|file| file.len() == bytes.len() as u64);
        if !exists {
            let number = self.unfinished.fetch_add(1, Ordering::Relaxed);
            let unfinished = self.root.join(UNFINISHED).join(number.to_string());
            directory::create(&self.root.join(UNFINISHED))?;
            directory::write_synced(&unfinished, bytes).map_err(|error| io_failure(&path, &error))?;
            fs::rename(&unfinished, &path).map_err(|error| io_failure(&path, &error))?;
        }
        // Also where the file is there already: its writer may not have come this far yet, and this append must
        // not be acknowledged on a name that a power cut takes away.
        directory::sync(folder)?;
        directory::sync(&self.root)
    }

    fn read_file(&self, digest: Digest, form: Form) -> Result<Vec<u8>, StoreError> {
        let path = self.path(digest, form);
        let mut bytes = Vec::new();
        let read =
            File::open(&path).and_then(|file| file.take(BLOB_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        match read {
            Ok(_) => Ok(bytes),
            // Its path is left out: journals repeat this, and tenants read them. The address says which file it is.
            Err(error) => Err(damaged(digest, &format!("failed to read the file: {error}"))),
        }
    }
}

/// Whether an append holds a file beside the folder itself.
fn is_held(hold: &FileHold) -> bool {
    Arc::strong_count(hold) > 1
}

/// What lies in a folder, if there is one.
fn entries(folder: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let found = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        found => found.map_err(|error| io_failure(folder, &error))?,
    };
    let paths: io::Result<Vec<PathBuf>> = found.map(|entry| Ok(entry?.path())).collect();
    paths.map_err(|error| io_failure(folder, &error))
}

/// The address of the body that a file holds.
fn digest_of(path: &Path) -> Option<Digest> {
    let folder = path.parent()?.file_name()?.to_str()?;
    let name = path.file_stem()?.to_str()?;
    format!("b3:{folder}{name}").parse().ok()
}

/// Writes a body's row, and answers whether it is new; one that is there already is left as it is.
pub(crate) fn insert(conn: &Connection, blob: &PreparedBlob) -> rusqlite::Result<bool> {
    let sql = "INSERT OR IGNORE INTO blobs (digest, form, bytes, body) VALUES (?1, ?2, ?3, ?4)";
    let row = params![
        blob.digest.as_bytes(),
        blob.form as i64,
        blob.bytes,
        blob.inline()
    ];
    let inserted = conn.prepare_cached(sql)?.execute(row)?;
    Ok(inserted > 0)
}

/// Whether a body has a row.
pub(crate) fn exists(conn: &Connection, digest: Digest) -> rusqlite::Result<bool> {
    conn.prepare_cached("SELECT 1 FROM blobs WHERE digest = ?1")?
        .exists([digest.as_bytes()])
}

/// Reads a body and checks it against its address.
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
    let form = Form::of(number).ok_or_else(|| damaged(digest, "unknown encoding"))?;
    let stored = match body {
        Some(body) => body,
        None => folder.read_file(digest, form)?,
    };
    let packing = if form.is_zstd() {
        Packing::Zstd
    } else {
        Packing::Plain
    };
    restore(digest, stored, packing, bytes)
}

#[cfg(test)]
mod tests;
