//! Documents that callers have sent: each upload a folder below the data directory, apart for each tenant.
//!
//! Only regular files and directories are created from an [archive](crate::archive), with fixed modes. They stay in a draft
//! directory until all of them are durable, so a rejected archive leaves nothing behind, and the next start removes the draft
//! of a killed process.
//!
//! An upload is called by the hash of its files, so that the same documents have the same name, however they were packed.
//! Hidden files are left out: no job reads them, and they are where keys and repositories lie.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::colony::Upload;
use anthill_contracts::ports::store::StoreError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::directory_files::entries;
use crate::archive::{Archive, ArchiveLimits, invalid, invalid_name};
use crate::bundles::BundleFolder;
use crate::sqlite::directory;
use crate::sqlite::failure::{io_failure, stopped};

mod directory_files;

pub use directory_files::DirectoryFiles;

/// Most bytes of the files of an archive together.
const ARCHIVE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Most bytes of one file; a job reads none that is longer unless it says so.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Most archives that come in at once; each holds a file open, and in the end a thread.
const UPLOADS_MAX: usize = 16;

/// Of these, most of one tenant: its slow callers leave room for those of others.
const UPLOADS_OF_TENANT_MAX: usize = 4;

/// Files that are synced at once. Eight take a twelfth of the time that one after the other does, and more gain nothing.
const SYNCS: usize = 8;

/// The folder for what is not whole yet. No tenant can have this name.
const UNFINISHED: &str = ".unfinished";

/// A file that is made in an upload and removed again, so that the time of the folder tells when it was last used.
const MARK: &str = ".used";

/// The uploads of a data directory.
pub struct UploadFolder {
    root: PathBuf,
    /// Bundles that tenants have pushed: they count against the same bound.
    bundles: BundleFolder,
    unfinished: AtomicU64,
    room: Arc<Semaphore>,
    /// The share of each tenant that sends something now.
    shares: Mutex<BTreeMap<TenantId, Arc<Semaphore>>>,
    /// What is known of the sizes of each tenant's uploads and bundles.
    sizes: Mutex<BTreeMap<TenantId, Arc<Mutex<Sizes>>>>,
}

/// Held while an upload is found or removed, so that none goes that was just given to a job. Jobs open what they read by its
/// path, without the [`UploadFolder`] of the daemon; so it is one for the process.
static FINDING: Mutex<()> = Mutex::new(());

/// Bytes of uploads and bundles, by their places.
type Sizes = BTreeMap<PathBuf, u64>;

impl UploadFolder {
    /// How the path of every upload begins, as jobs name it.
    pub const NAME: &'static str = "upload";

    /// Where the uploads of a data directory lie.
    pub fn below(dir: &Path) -> PathBuf {
        dir.join("uploads")
    }

    /// Opens the uploads of a data directory that this process holds, and removes what a killed one has left half
    /// unpacked.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        let root = Self::below(dir);
        directory::create(&root)?;
        directory::sync(dir)?;
        let unfinished = root.join(UNFINISHED);
        match fs::remove_dir_all(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(io_failure(&unfinished, &error));
            }
            _ => {}
        }
        Ok(Self {
            root,
            bundles: BundleFolder::new(dir),
            unfinished: AtomicU64::new(0),
            room: Arc::new(Semaphore::new(UPLOADS_MAX)),
            shares: Mutex::default(),
            sizes: Mutex::default(),
        })
    }

    /// Whether a path, with its links resolved, lies where the uploads of all tenants do.
    pub fn holds(&self, path: &Path) -> bool {
        self.root.canonicalize().is_ok_and(|root| path.starts_with(root))
    }

    /// Returns the current location of a missing path in a tenant's upload, after the data was moved or restored to `dir`.
    /// Blocks on the disk.
    pub fn relocated(dir: &Path, tenant: &TenantId, path: &Path) -> Option<PathBuf> {
        if path.exists() {
            return None;
        }
        let home = Self::below(dir).join(tenant.as_str());
        let uploads = path.ancestors().filter(|folder| is_upload(folder));
        uploads
            .filter_map(Path::parent)
            .filter(|former| former.ends_with(tenant.as_str()))
            .filter_map(|former| home.join(path.strip_prefix(former).ok()?).canonicalize().ok())
            .last()
    }

    /// Notes that a job is about to read these paths, of which some may lie in uploads of this data directory: they are used
    /// from now on. Blocks on the disk.
    pub fn mark<'a>(dir: &Path, paths: impl IntoIterator<Item = &'a Path>) {
        // A command may work where no document was ever sent.
        let Ok(root) = Self::below(dir).canonicalize() else {
            return;
        };
        for path in paths {
            let mut names = path.strip_prefix(&root).into_iter().flat_map(Path::components);
            if let (Some(tenant), Some(upload)) = (names.next(), names.next()) {
                touch(&root.join(tenant).join(upload));
            }
        }
    }

    /// Room for an archive of a tenant that is about to come in, until it is dropped; nothing where there is none.
    pub fn room(&self, tenant: &TenantId) -> Option<[OwnedSemaphorePermit; 2]> {
        let own = self.share_of(tenant).try_acquire_owned().ok()?;
        let common = Arc::clone(&self.room).try_acquire_owned().ok()?;
        Some([own, common])
    }

    fn share_of(&self, tenant: &TenantId) -> Arc<Semaphore> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        // A permit holds the share that it is of.
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        let share = shares.entry(tenant.clone());
        Arc::clone(share.or_insert_with(|| Arc::new(Semaphore::new(UPLOADS_OF_TENANT_MAX))))
    }

    /// A file for an archive on its way in. It has no name, so nothing is left of it wherever its sender stops.
    pub fn draft(&self) -> Result<File, StoreError> {
        let path = self.next_unfinished()?;
        let made = directory::private().create_new(true).open(&path);
        let file = made.map_err(|error| io_failure(&path, &error))?;
        fs::remove_file(&path).map_err(|error| io_failure(&path, &error))?;
        Ok(file)
    }

    /// Stores the files of an archive, and returns when all of them are durable. An archive that cannot be taken
    /// is [`StoreError::Invalid`], and one with which the tenant would keep more than `bytes_max` [`StoreError::TenantFull`].
    /// Blocks on the disk and on the archive.
    pub fn take(
        &self,
        tenant: &TenantId,
        archive: &mut (impl Read + Seek),
        bytes_max: Option<u64>,
    ) -> Result<Upload, StoreError> {
        self.install(tenant, &self.unpack(archive)?, bytes_max)
    }

    /// Unpacks the visible files of an archive, and the ignore rules that a workspace needs, into a draft. Blocks on the disk.
    pub fn unpack(&self, archive: &mut (impl Read + Seek)) -> Result<UploadDraft, StoreError> {
        let draft = Draft(self.next_unfinished()?);
        let unpacked = Unpacked::of(archive, &draft.0)?;
        if unpacked.files.is_empty() {
            return Err(invalid("it contains no file that a job can read"));
        }
        Ok(UploadDraft { draft, unpacked })
    }

    /// Returns the content of a file, or a tar archive of the files below a directory. Blocks on the disk.
    pub fn pack(&self, root: &Path) -> Result<File, StoreError> {
        let failed = |error: io::Error| io_failure(root, &error);
        if root.is_file() {
            return File::open(root).map_err(failed);
        }
        let mut archive = tar::Builder::new(io::BufWriter::new(self.draft()?));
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

    /// Makes a draft durable and moves it to its place, as [`Self::take`] does.
    pub fn install(
        &self,
        tenant: &TenantId,
        UploadDraft { draft, unpacked }: &UploadDraft,
        bytes_max: Option<u64>,
    ) -> Result<Upload, StoreError> {
        let digest = unpacked.digest();
        let place = self.place(tenant, digest);
        let home = self.root.join(tenant.as_str());
        directory::create(&home)?;
        if !touch(&place) {
            sync(&unpacked.paths(&draft.0))?;
            self.keep(tenant, &place, unpacked.bytes, bytes_max, || {
                match fs::rename(&draft.0, &place) {
                    // Another caller has sent the same documents in the meantime.
                    Err(_) if place.is_dir() => Ok(()),
                    moved => moved.map_err(|error| io_failure(&place, &error)),
                }
            })?;
        }
        directory::sync(&home)?;
        directory::sync(&self.root)?;
        Ok(Upload {
            path: format!("{}/{digest}", Self::NAME),
            files: unpacked.files.len() as u64,
            bytes: unpacked.bytes,
        })
    }

    /// Has something with this many bytes put in its place for a tenant. That is refused as [`StoreError::TenantFull`] where it is
    /// new, and the uploads and bundles of the tenant would have more than `bytes_max` with it. Blocks on the disk.
    fn keep(
        &self,
        tenant: &TenantId,
        place: &Path,
        bytes: u64,
        bytes_max: Option<u64>,
        put: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let sizes = self.sizes_of(tenant);
        // Held until it is in its place: of two that come at once, the second sees the first.
        let mut sizes = sizes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(bytes_max) = bytes_max
            && !place.exists()
        {
            let homes = [self.root.join(tenant.as_str()), self.bundles.home(tenant)];
            update(&mut sizes, &homes)?;
            let all = sizes.values();
            if all.fold(bytes, |sum, bytes| sum.saturating_add(*bytes)) > bytes_max {
                return Err(StoreError::TenantFull { bytes_max });
            }
        }
        put()
    }

    fn sizes_of(&self, tenant: &TenantId) -> Arc<Mutex<Sizes>> {
        let mut sizes = self.sizes.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(sizes.entry(tenant.clone()).or_default())
    }

    fn place(&self, tenant: &TenantId, digest: Digest) -> PathBuf {
        let name = blake3::Hash::from_bytes(*digest.as_bytes()).to_hex();
        self.root.join(tenant.as_str()).join(name.as_str())
    }

    /// A path that is free.
    fn next_unfinished(&self) -> Result<PathBuf, StoreError> {
        let folder = self.root.join(UNFINISHED);
        directory::create(&folder)?;
        let number = self.unfinished.fetch_add(1, Ordering::Relaxed);
        Ok(folder.join(number.to_string()))
    }
}

/// Lets the time without use of an upload begin anew, and answers whether it is there.
fn touch(place: &Path) -> bool {
    let _finding = FINDING.lock().unwrap_or_else(PoisonError::into_inner);
    let is_there = place.is_dir();
    if is_there {
        let mark = place.join(MARK);
        // Where it cannot be made, the upload counts as used when it was before.
        let _ = File::create(&mark).and_then(|_| fs::remove_file(&mark));
    }
    is_there
}

/// Brings the sizes of what a tenant keeps up to what lies in its folders, of which some may be missing. Nothing is measured
/// twice: neither an upload nor a bundle ever changes.
fn update(sizes: &mut Sizes, homes: &[PathBuf]) -> Result<(), StoreError> {
    let mut found = Sizes::new();
    for home in homes {
        for place in entries(home)? {
            let known = sizes.get(&place).copied();
            let bytes = known.unwrap_or_else(|| bytes_of(&place));
            found.insert(place, bytes);
        }
    }
    *sizes = found;
    Ok(())
}

/// Bytes of a file, or of all files below a folder. What is removed meanwhile has none.
fn bytes_of(place: &Path) -> u64 {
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

/// A folder that is removed again unless it was moved to its place.
struct Draft(PathBuf);

impl Drop for Draft {
    fn drop(&mut self) {
        // What stays is removed at the next start.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// An unpacked upload that is not stored yet. Dropping it removes its files.
pub struct UploadDraft {
    draft: Draft,
    unpacked: Unpacked,
}

impl UploadDraft {
    /// Returns the hash of its files with their names.
    pub fn digest(&self) -> Digest {
        self.unpacked.digest()
    }

    /// Returns the total size of its files.
    pub const fn bytes(&self) -> u64 {
        self.unpacked.bytes
    }

    /// Returns its directory.
    pub fn path(&self) -> &Path {
        &self.draft.0
    }
}

/// What was made of an archive.
#[derive(Default)]
struct Unpacked {
    files: BTreeMap<PathBuf, Digest>,
    folders: BTreeSet<PathBuf>,
    /// Bytes of the files that were made.
    bytes: u64,
}

impl Unpacked {
    /// Unpacks the visible files of an archive into a new directory.
    fn of(source: &mut (impl Read + Seek), root: &Path) -> Result<Self, StoreError> {
        let limits = ArchiveLimits {
            bytes_max: ARCHIVE_BYTES_MAX,
            file_bytes_max: FILE_BYTES_MAX,
        };
        let mut archive = Archive::new(source, limits);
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
            unpacked.make_file(first, content, root)?;
            // These are copies, because not every file system has hard links.
            others.iter().try_for_each(|name| {
                let mut original = File::open(root.join(first)).map_err(|error| failure(first, &error))?;
                unpacked.make_file(name, &mut original, root)
            })
        })?;
        Ok(unpacked)
    }

    fn make_file(&mut self, name: &Path, content: &mut dyn Read, root: &Path) -> Result<(), StoreError> {
        let folder = name.parent().unwrap_or(Path::new(""));
        if !self.folders.contains(folder) {
            let made = directory::private_folders()
                .recursive(true)
                .create(root.join(folder));
            made.map_err(|error| failure(folder, &error))?;
            self.folders.extend(folder.ancestors().map(Path::to_owned));
        }
        let made = directory::private().create_new(true).open(root.join(name));
        let mut file = made.map_err(|error| failure(name, &error))?;
        let mut hasher = blake3::Hasher::new();
        let mut window = [0; 16 * 1024];
        while let read @ 1.. = content.read(&mut window).map_err(invalid)? {
            hasher.update(&window[..read]);
            let written = file.write_all(&window[..read]);
            written.map_err(|error| failure(name, &error))?;
        }
        self.bytes += hasher.count();
        let digest = Digest::from_bytes(*hasher.finalize().as_bytes());
        self.files.insert(name.to_owned(), digest);
        Ok(())
    }

    /// The hash of the files with their names.
    fn digest(&self) -> Digest {
        let parts = self
            .files
            .iter()
            .flat_map(|(name, content)| [name.as_os_str().as_encoded_bytes(), content.as_bytes().as_slice()]);
        Digest::of_parts(parts)
    }

    /// Where everything lies that was made.
    fn paths(&self, root: &Path) -> Vec<PathBuf> {
        let names = self.files.keys().chain(&self.folders);
        names.map(|name| root.join(name)).collect()
    }
}

/// Whether a folder is called as uploads are.
fn is_upload(folder: &Path) -> bool {
    folder.file_name().and_then(UploadFolder::digest_of).is_some()
}

/// Makes files and folders durable, several at once.
fn sync(paths: &[PathBuf]) -> Result<(), StoreError> {
    let share = paths.len().div_ceil(SYNCS).max(1);
    let no_thread = |error: io::Error| stopped(error.to_string());
    thread::scope(|scope| {
        let mut threads = Vec::with_capacity(SYNCS);
        for part in paths.chunks(share) {
            let thread = thread::Builder::new().name("anthill-upload-sync".to_owned());
            let syncing = move || part.iter().try_for_each(|path| directory::sync(path));
            threads.push(thread.spawn_scoped(scope, syncing).map_err(no_thread)?);
        }
        threads.into_iter().try_for_each(|thread| {
            let panicked = || stopped("a sync thread panicked".to_owned());
            thread.join().unwrap_or_else(|_| Err(panicked()))
        })
    })
}

/// What the disk says of a name in an archive. All that lies in the folder comes from the same archive, so names that
/// exclude each other are its own mistake.
fn failure(name: &Path, error: &io::Error) -> StoreError {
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
