//! Storage for uploaded documents: one directory per upload, grouped by tenant within the data directory.
//!
//! Only regular files and directories are created from an [archive](crate::archive), with fixed modes. They stay in a
//! temporary directory until all of them are durable, so a rejected archive leaves nothing behind, and the next start
//! removes what a killed process left.
//!
//! An upload is named by the hash of its files, so the same documents get the same name however they were packed.
//! Hidden files are omitted, because no job reads them and they often contain keys and repositories.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::services::Upload;
use anthill_contracts::ports::store::StoreError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::directory_files::entries;
use crate::archive::{ArchiveLimits, ArchiveReader, invalid, invalid_name};
use crate::bundles::BundleFolder;
use crate::sqlite::directory;
use crate::sqlite::failure::{io_failure, stopped_error};

mod directory_files;

pub use directory_files::LocalFileStore;

/// Maximum total size of an archive's files, in bytes.
const ARCHIVE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Maximum size of one file, in bytes. By default, jobs do not read larger files.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Maximum number of concurrent uploads. Each holds an open file, and also a thread in its last stage.
const UPLOADS_MAX: usize = 16;

/// Maximum number of concurrent uploads per tenant, so that one tenant's slow clients cannot block the others.
const UPLOADS_PER_TENANT_MAX: usize = 4;

/// Number of files that are synced concurrently. With eight, syncing takes a twelfth of the sequential time.
/// More gain nothing.
const SYNC_THREADS: usize = 8;

/// The directory for incomplete uploads. It is not a valid tenant name.
const UNFINISHED_DIR: &str = ".unfinished";

/// A file that is created in an upload and immediately removed, to set the directory's modification time to the time of
/// last use.
const USE_MARKER: &str = ".used";

/// The uploads of a data directory.
pub struct UploadFolder {
    root: PathBuf,
    /// Pushed bundles, which count against the same tenant quota.
    bundles: BundleFolder,
    next_temp_number: AtomicU64,
    permits: Arc<Semaphore>,
    /// A concurrency limit for each tenant that has an upload in progress.
    tenant_permits: Mutex<BTreeMap<TenantId, Arc<Semaphore>>>,
    sizes: Mutex<BTreeMap<TenantId, Arc<Mutex<SizesByPath>>>>,
}

/// Held while an upload is being marked as used or being removed, so that an upload that was just given to a job is not
/// removed. The lock is process-wide, because jobs open their inputs by path, without the daemon's [`UploadFolder`].
static LAST_USE_LOCK: Mutex<()> = Mutex::new(());

/// Sizes of uploads and bundles in bytes, by path.
type SizesByPath = BTreeMap<PathBuf, u64>;

impl UploadFolder {
    /// The prefix of the paths by which jobs refer to uploads.
    pub const PATH_PREFIX: &'static str = "upload";

    /// Returns the uploads directory of the data directory `dir`.
    pub fn root_in(dir: &Path) -> PathBuf {
        dir.join("uploads")
    }

    /// Opens the uploads of a data directory that this process has locked, and removes partial uploads left by a killed
    /// process.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        let root = Self::root_in(dir);
        directory::create(&root)?;
        directory::sync(dir)?;
        let unfinished = root.join(UNFINISHED_DIR);
        match fs::remove_dir_all(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(io_failure(&unfinished, &error));
            }
            _ => {}
        }
        Ok(Self {
            root,
            bundles: BundleFolder::new(dir),
            next_temp_number: AtomicU64::new(0),
            permits: Arc::new(Semaphore::new(UPLOADS_MAX)),
            tenant_permits: Mutex::default(),
            sizes: Mutex::default(),
        })
    }

    /// Whether a canonical path is inside the uploads directory, for any tenant.
    pub fn contains(&self, path: &Path) -> bool {
        self.root.canonicalize().is_ok_and(|root| path.starts_with(root))
    }

    /// Returns the new location of `path`, a path in a tenant's upload, after the data directory was moved or restored to
    /// `dir`. Returns `None` if `path` still exists. Blocks on disk I/O.
    pub fn find_relocated(dir: &Path, tenant: &TenantId, path: &Path) -> Option<PathBuf> {
        if path.exists() {
            return None;
        }
        let home = Self::root_in(dir).join(tenant.as_str());
        let uploads = path.ancestors().filter(|folder| is_upload(folder));
        uploads
            .filter_map(Path::parent)
            .filter(|former| former.ends_with(tenant.as_str()))
            .filter_map(|former| home.join(path.strip_prefix(former).ok()?).canonicalize().ok())
            .last()
    }

    /// Marks the uploads that contain these paths as used, before a job reads them. Other paths are ignored. Blocks on
    /// disk I/O.
    pub fn mark_used<'a>(dir: &Path, paths: impl IntoIterator<Item = &'a Path>) {
        // A command may run in a data directory that has never had an upload.
        let Ok(root) = Self::root_in(dir).canonicalize() else {
            return;
        };
        for path in paths {
            let mut names = path.strip_prefix(&root).into_iter().flat_map(Path::components);
            if let (Some(tenant), Some(upload)) = (names.next(), names.next()) {
                touch(&root.join(tenant).join(upload));
            }
        }
    }

    /// Acquires the tenant's and the global permit for one upload. Returns `None` if either limit is reached.
    pub fn try_acquire_permits(&self, tenant: &TenantId) -> Option<[OwnedSemaphorePermit; 2]> {
        let own = self.tenant_semaphore(tenant).try_acquire_owned().ok()?;
        let common = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        Some([own, common])
    }

    fn tenant_semaphore(&self, tenant: &TenantId) -> Arc<Semaphore> {
        let mut shares = self.tenant_permits.lock().unwrap_or_else(PoisonError::into_inner);
        // Drop unused semaphores. Each permit holds a reference to its semaphore.
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        let share = shares.entry(tenant.clone());
        Arc::clone(share.or_insert_with(|| Arc::new(Semaphore::new(UPLOADS_PER_TENANT_MAX))))
    }

    /// Creates an unlinked temporary file for an incoming archive, so that nothing is left behind if the sender stops.
    pub fn temp_file(&self) -> Result<File, StoreError> {
        let path = self.next_temp_path()?;
        let made = directory::private_file_options().create_new(true).open(&path);
        let file = made.map_err(|error| io_failure(&path, &error))?;
        fs::remove_file(&path).map_err(|error| io_failure(&path, &error))?;
        Ok(file)
    }

    /// Stores the files of an archive, and returns once all of them are durable. Fails with [`StoreError::Invalid`] for
    /// an unacceptable archive, and with [`StoreError::TenantFull`] if the tenant's total would exceed `bytes_max`.
    /// Blocks on disk I/O and on reading the archive.
    pub fn store_archive(
        &self,
        tenant: &TenantId,
        archive: &mut (impl Read + Seek),
        bytes_max: Option<u64>,
    ) -> Result<Upload, StoreError> {
        self.install(tenant, &self.unpack(archive)?, bytes_max)
    }

    /// Unpacks an archive's visible files into a temporary directory, along with the ignore rules that a workspace needs.
    /// Blocks on disk I/O.
    pub fn unpack(&self, archive: &mut (impl Read + Seek)) -> Result<StagedUpload, StoreError> {
        let draft = DraftDir(self.next_temp_path()?);
        let unpacked = UnpackedFiles::from_archive(archive, &draft.0)?;
        if unpacked.files.is_empty() {
            return Err(invalid("it contains no file that a job can read"));
        }
        Ok(StagedUpload { draft, unpacked })
    }

    /// Returns the content of a file, or a tar archive of the files in a directory. Blocks on disk I/O.
    pub fn pack(&self, root: &Path) -> Result<File, StoreError> {
        let failed = |error: io::Error| io_failure(root, &error);
        if root.is_file() {
            return File::open(root).map_err(failed);
        }
        let mut archive = tar::Builder::new(io::BufWriter::new(self.temp_file()?));
        archive.sparse(false);
        let mut paths = entries(root)?;
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(entries(&path)?);
            } else if let Ok(name) = path.strip_prefix(root) {
                archive.append_path_with_name(&path, name).map_err(failed)?;
            }
        }
        let file = archive.into_inner().and_then(|writer| Ok(writer.into_inner()?));
        file.and_then(|mut file| file.rewind().map(|()| file))
            .map_err(failed)
    }

    /// Makes a `StagedUpload` durable and moves it to its final path, with the same quota check as [`Self::store_archive`].
    pub fn install(
        &self,
        tenant: &TenantId,
        StagedUpload { draft, unpacked }: &StagedUpload,
        bytes_max: Option<u64>,
    ) -> Result<Upload, StoreError> {
        let digest = unpacked.digest();
        let place = self.upload_path(tenant, digest);
        let home = self.root.join(tenant.as_str());
        directory::create(&home)?;
        if !touch(&place) {
            sync(&unpacked.paths(&draft.0))?;
            self.put_within_quota(tenant, &place, unpacked.bytes, bytes_max, || {
                match fs::rename(&draft.0, &place) {
                    // Another caller has uploaded the same documents in the meantime.
                    Err(_) if place.is_dir() => Ok(()),
                    moved => moved.map_err(|error| io_failure(&place, &error)),
                }
            })?;
        }
        directory::sync(&home)?;
        directory::sync(&self.root)?;
        Ok(Upload {
            path: format!("{}/{digest}", Self::PATH_PREFIX),
            files: unpacked.files.len() as u64,
            bytes: unpacked.bytes,
        })
    }

    /// Calls `put` to store `bytes` bytes at `place`. Fails with [`StoreError::TenantFull`] if the item is new and
    /// would take the tenant's uploads and bundles above `bytes_max`. Blocks on disk I/O.
    fn put_within_quota(
        &self,
        tenant: &TenantId,
        place: &Path,
        bytes: u64,
        bytes_max: Option<u64>,
        put: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let sizes = self.tenant_sizes(tenant);
        // Hold the lock until the item is stored, so that a concurrent upload counts it.
        let mut sizes = sizes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(bytes_max) = bytes_max
            && !place.exists()
        {
            let homes = [self.root.join(tenant.as_str()), self.bundles.tenant_dir(tenant)];
            refresh_sizes(&mut sizes, &homes)?;
            let all = sizes.values();
            if all.fold(bytes, |sum, bytes| sum.saturating_add(*bytes)) > bytes_max {
                return Err(StoreError::TenantFull { bytes_max });
            }
        }
        put()
    }

    fn tenant_sizes(&self, tenant: &TenantId) -> Arc<Mutex<SizesByPath>> {
        let mut sizes = self.sizes.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(sizes.entry(tenant.clone()).or_default())
    }

    fn upload_path(&self, tenant: &TenantId, digest: Digest) -> PathBuf {
        let name = blake3::Hash::from_bytes(*digest.as_bytes()).to_hex();
        self.root.join(tenant.as_str()).join(name.as_str())
    }

    /// Returns an unused path for an incomplete upload.
    fn next_temp_path(&self) -> Result<PathBuf, StoreError> {
        let folder = self.root.join(UNFINISHED_DIR);
        directory::create(&folder)?;
        let number = self.next_temp_number.fetch_add(1, Ordering::Relaxed);
        Ok(folder.join(number.to_string()))
    }
}

/// Updates an upload's time of last use, and returns whether the upload exists.
fn touch(place: &Path) -> bool {
    let _finding = LAST_USE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let is_there = place.is_dir();
    if is_there {
        let mark = place.join(USE_MARKER);
        // If the file cannot be created, the previous time of use remains.
        let _ = File::create(&mark).and_then(|_| fs::remove_file(&mark));
    }
    is_there
}

/// Updates `sizes` to match the contents of the tenant's directories, which may be missing. Each item is measured only
/// once, because uploads and bundles are immutable.
fn refresh_sizes(sizes: &mut SizesByPath, homes: &[PathBuf]) -> Result<(), StoreError> {
    let mut found = SizesByPath::new();
    for home in homes {
        for place in entries(home)? {
            let known = sizes.get(&place).copied();
            let bytes = known.unwrap_or_else(|| total_bytes(&place));
            found.insert(place, bytes);
        }
    }
    *sizes = found;
    Ok(())
}

/// Returns the size of a file, or of all files in a directory tree. Files that are removed concurrently count as empty.
fn total_bytes(place: &Path) -> u64 {
    let mut places = vec![place.to_owned()];
    let mut bytes = 0_u64;
    while let Some(place) = places.pop() {
        match fs::symlink_metadata(&place) {
            Ok(about) if about.is_dir() => {
                let entries = fs::read_dir(&place).into_iter().flatten().flatten();
                places.extend(entries.map(|entry| entry.path()));
            }
            Ok(about) => bytes = bytes.saturating_add(about.len()),
            Err(_) => {}
        }
    }
    bytes
}

/// A directory that is removed on drop, unless it was moved to its final path.
struct DraftDir(PathBuf);

impl Drop for DraftDir {
    fn drop(&mut self) {
        // Any leftovers are removed at the next start.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// An unpacked upload that is not stored yet. Dropping it removes its files.
pub struct StagedUpload {
    draft: DraftDir,
    unpacked: UnpackedFiles,
}

impl StagedUpload {
    /// Returns the hash of the files and their names.
    pub fn digest(&self) -> Digest {
        self.unpacked.digest()
    }

    pub const fn bytes(&self) -> u64 {
        self.unpacked.bytes
    }

    pub fn path(&self) -> &Path {
        &self.draft.0
    }
}

/// The files and directories unpacked from an archive.
#[derive(Default)]
struct UnpackedFiles {
    files: BTreeMap<PathBuf, Digest>,
    folders: BTreeSet<PathBuf>,
    bytes: u64,
}

impl UnpackedFiles {
    /// Unpacks the visible files of an archive into a new directory.
    fn from_archive(source: &mut (impl Read + Seek), root: &Path) -> Result<Self, StoreError> {
        let limits = ArchiveLimits {
            bytes_max: ARCHIVE_BYTES_MAX,
            file_bytes_max: FILE_BYTES_MAX,
        };
        let mut archive = ArchiveReader::new(source, limits);
        let mut entries = archive.list()?;
        entries.retain(|entry| !entry.is_hidden() || entry.is_ignore_file());
        if let Some(entry) = entries.iter().find(|entry| entry.is_repeated()) {
            return Err(invalid_name(&entry.name, "appears twice"));
        }
        let mut unpacked = Self::default();
        archive.extract(&entries, |names, content| {
            let Some((first, others)) = names.split_first() else {
                return Ok(());
            };
            unpacked.write_file(first, content, root)?;
            // Copy the file for its other names, because not every file system has hard links.
            others.iter().try_for_each(|name| {
                let mut original =
                    File::open(root.join(first)).map_err(|error| entry_error(first, &error))?;
                unpacked.write_file(name, &mut original, root)
            })
        })?;
        Ok(unpacked)
    }

    fn write_file(&mut self, name: &Path, content: &mut dyn Read, root: &Path) -> Result<(), StoreError> {
        let folder = name.parent().unwrap_or(Path::new(""));
        if !self.folders.contains(folder) {
            let made = directory::private_dir_builder()
                .recursive(true)
                .create(root.join(folder));
            made.map_err(|error| entry_error(folder, &error))?;
            self.folders.extend(folder.ancestors().map(Path::to_owned));
        }
        let made = directory::private_file_options()
            .create_new(true)
            .open(root.join(name));
        let mut file = made.map_err(|error| entry_error(name, &error))?;
        let mut hasher = blake3::Hasher::new();
        let mut window = [0; 16 * 1024];
        while let read @ 1.. = content.read(&mut window).map_err(invalid)? {
            hasher.update(&window[..read]);
            let written = file.write_all(&window[..read]);
            written.map_err(|error| entry_error(name, &error))?;
        }
        self.bytes += hasher.count();
        let digest = Digest::from_bytes(*hasher.finalize().as_bytes());
        self.files.insert(name.to_owned(), digest);
        Ok(())
    }

    /// Returns the hash of the files and their names.
    fn digest(&self) -> Digest {
        let parts = self
            .files
            .iter()
            .flat_map(|(name, content)| [name.as_os_str().as_encoded_bytes(), content.as_bytes().as_slice()]);
        Digest::of_parts(parts)
    }

    /// Returns the paths of all unpacked files and directories under `root`.
    fn paths(&self, root: &Path) -> Vec<PathBuf> {
        let names = self.files.keys().chain(&self.folders);
        names.map(|name| root.join(name)).collect()
    }
}

/// Whether a directory's name is a digest, as an upload's is.
fn is_upload(folder: &Path) -> bool {
    folder.file_name().and_then(UploadFolder::parse_digest).is_some()
}

/// Syncs files and directories, several in parallel.
fn sync(paths: &[PathBuf]) -> Result<(), StoreError> {
    let share = paths.len().div_ceil(SYNC_THREADS).max(1);
    let no_thread = |error: io::Error| stopped_error(error.to_string());
    thread::scope(|scope| {
        let mut threads = Vec::with_capacity(SYNC_THREADS);
        for part in paths.chunks(share) {
            let thread = thread::Builder::new().name("anthill-upload-sync".to_owned());
            let syncing = move || part.iter().try_for_each(|path| directory::sync(path));
            threads.push(thread.spawn_scoped(scope, syncing).map_err(no_thread)?);
        }
        threads.into_iter().try_for_each(|thread| {
            let panicked = || stopped_error("a sync thread panicked".to_owned());
            thread.join().unwrap_or_else(|_| Err(panicked()))
        })
    })
}

/// Converts an I/O error from unpacking an archive entry. The whole directory comes from one archive, so a
/// name conflict means that the archive is invalid.
fn entry_error(name: &Path, error: &io::Error) -> StoreError {
    match error.kind() {
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory | io::ErrorKind::IsADirectory => {
            invalid_name(name, "appears twice")
        }
        io::ErrorKind::InvalidFilename | io::ErrorKind::InvalidInput => {
            invalid_name(name, "is not a valid file name")
        }
        _ => io_failure(name, error),
    }
}

#[cfg(test)]
mod tests;
