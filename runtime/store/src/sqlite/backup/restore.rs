//! Replaces the contents of a data directory with a verified backup.
//!
//! The directory itself stays, because it may be a mount point. Its entries are moved to `replaced-TIME.partial`, which is
//! then renamed to `replaced-TIME`. Then the backup's entries are moved in. Throughout, a marker file contains that name and
//! prevents all other commands from opening the directory. After a crash, the next restore moves the entries of a partial
//! directory back, or continues if the move was complete.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::StoreError;

use super::archive::{BackupArchive, BackupManifest, invalid_backup};
use super::files::{self, file_error, if_present};
use super::layout::{self, REPLACED_PREFIX};
use super::scratch::ScratchDir;
use crate::sqlite::directory::{self, AllLocks, RESTORE_MARKER};
use crate::sqlite::integrity::check_integrity;

/// The suffix of a directory into which data is still being moved.
const PARTIAL_SUFFIX: &str = ".partial";

/// A verified backup in a temporary directory.
pub struct UnpackedBackup {
    manifest: BackupManifest,
    scratch: ScratchDir,
}

impl UnpackedBackup {
    /// Unpacks and verifies a backup, using a temporary directory in `parent`.
    pub fn open(file: &Path, parent: &Path) -> Result<Self, UserError> {
        Self::from_archive(BackupArchive::open(file)?, file, parent)
    }

    fn from_archive(mut archive: BackupArchive, file: &Path, parent: &Path) -> Result<Self, UserError> {
        let scratch = ScratchDir::new(parent).map_err(|error| file_error("write to", parent, &error))?;
        archive.unpack(&scratch.data_dir())?;
        check_integrity(&scratch.data_dir()).map_err(|error| match error {
            StoreError::Corrupt { detail } => {
                invalid_backup(file, &format!("contains damaged data: {detail}"))
            }
            error => error.into(),
        })?;
        let manifest = archive.manifest;
        Ok(Self { manifest, scratch })
    }

    pub const fn manifest(&self) -> &BackupManifest {
        &self.manifest
    }

    pub fn path(&self) -> PathBuf {
        self.scratch.data_dir()
    }
}

/// A prepared restore, which has locked the data directory but not yet replaced anything.
pub struct Restore {
    unpacked: UnpackedBackup,
    dir: PathBuf,
    locks: AllLocks,
}

impl Restore {
    /// Locks the data directory, creating it if needed, then unpacks and verifies the backup inside it.
    pub fn prepare(file: &Path, dir: &Path) -> Result<Self, UserError> {
        let archive = BackupArchive::open(file)?;
        directory::create(dir)?;
        let unwritable = |error: io::Error| file_error("write to", dir, &error);
        check_owner(dir).map_err(unwritable)??;
        let locks = AllLocks::acquire(dir)?;
        let unpacked = UnpackedBackup::from_archive(archive, file, dir)?;
        undo_partial(dir).map_err(unwritable)?;
        remove_empty_partials(dir).map_err(unwritable)?;
        Ok(Self {
            unpacked,
            dir: dir.to_owned(),
            locks,
        })
    }

    pub const fn unpacked(&self) -> &UnpackedBackup {
        &self.unpacked
    }

    /// Whether there is data to move aside.
    pub fn replaces_data(&self) -> bool {
        layout::has_data(&self.dir)
    }

    /// Moves the backup into place, and returns the directory with the replaced data, if there was any.
    pub fn commit(mut self, now: Timestamp) -> Result<Option<PathBuf>, UserError> {
        let dir = &self.dir;
        let staged = self.unpacked.path();
        let failed = |error: io::Error| file_error("restore into", dir, &error);
        let synced = files::walk(&staged, Path::new(""), |path, _| sync(&staged.join(path)));
        synced.map_err(failed)?;
        let aside = move_aside(dir, now).map_err(failed)?;
        move_entries(layout::saved_entries(), &staged, dir).map_err(failed)?;
        self.locks.record_databases()?;
        let finished = fs::remove_file(dir.join(RESTORE_MARKER)).and_then(|()| sync(dir));
        finished.map_err(failed)?;
        Ok(aside)
    }
}

/// Returns the directory with the data that a restore into `dir` would roll back, if there is any. After an interrupted
/// restore, this is the directory that the data was moved to.
pub fn current_data(dir: &Path) -> Option<PathBuf> {
    let current = read_marker(dir).ok()?.unwrap_or_else(|| dir.to_owned());
    layout::has_data(&current).then_some(current)
}

/// Rejects a restore by root into another user's directory, because that user's daemon could not open the restored
/// files.
fn check_owner(dir: &Path) -> io::Result<Result<(), UserError>> {
    let owner = fs::metadata(dir)?.uid();
    let writer = tempfile::tempfile_in(dir)?.metadata()?.uid();
    if writer != 0 || owner == 0 {
        return Ok(Ok(()));
    }
    let message = format!(
        "`{}` belongs to user {owner}, who could not open files that root restores; run the restore as that user",
        dir.display()
    );
    Ok(Err(UserError::new(&codes::DATA_NOT_WRITABLE, message)))
}

/// Returns the directory named by the marker of an unfinished restore.
fn read_marker(dir: &Path) -> io::Result<Option<PathBuf>> {
    let Some(name) = if_present(fs::read_to_string(dir.join(RESTORE_MARKER)))? else {
        return Ok(None);
    };
    let is_valid = name.starts_with(REPLACED_PREFIX) && !name.contains('/');
    Ok(Some(dir.join(if is_valid { &name } else { REPLACED_PREFIX })))
}

fn partial_path(aside: &Path) -> PathBuf {
    let mut name = aside.as_os_str().to_owned();
    name.push(PARTIAL_SUFFIX);
    name.into()
}

/// Writes the restore marker and moves the existing data aside. Returns the directory that holds the original data, which an
/// earlier, interrupted restore may have moved.
pub(super) fn move_aside(dir: &Path, now: Timestamp) -> io::Result<Option<PathBuf>> {
    let name = format!("{REPLACED_PREFIX}{}", now.to_string().replace(['-', ':'], ""));
    let aside = dir.join(&name);
    if let Some(earlier) = read_marker(dir)? {
        // Any entries here were moved in by the interrupted restore, so they are not the original data.
        if layout::has_data(dir) {
            directory::private_dir_builder().create(&aside)?;
            move_entries(layout::replaced_entries(), dir, &aside)?;
        }
        return Ok(Some(earlier).filter(|earlier| earlier.is_dir()));
    }
    let has_data = layout::has_data(dir);
    if has_data {
        directory::private_dir_builder().create(partial_path(&aside))?;
        sync(dir)?;
    }
    let mut marker = tempfile::NamedTempFile::new_in(dir)?;
    io::Write::write_all(&mut marker, name.as_bytes())?;
    marker.as_file().sync_all()?;
    marker.persist(dir.join(RESTORE_MARKER))?;
    sync(dir)?;
    if !has_data {
        return Ok(None);
    }
    let moved = move_entries(layout::replaced_entries(), dir, &partial_path(&aside));
    if let Err(error) = moved.and_then(|()| fs::rename(partial_path(&aside), &aside)) {
        undo_partial(dir)?;
        return Err(error);
    }
    sync(dir).map(|()| Some(aside))
}

/// Moves data back if it was only partly moved aside.
fn undo_partial(dir: &Path) -> io::Result<()> {
    let Some(partial) = read_marker(dir)?
        .map(|aside| partial_path(&aside))
        .filter(|path| path.is_dir())
    else {
        return Ok(());
    };
    move_entries(layout::replaced_entries(), &partial, dir)?;
    fs::remove_file(dir.join(RESTORE_MARKER))?;
    sync(dir)?;
    fs::remove_dir(partial)
}

/// Removes the directories of restores that were interrupted before they moved anything.
fn remove_empty_partials(dir: &Path) -> io::Result<()> {
    for name in files::children(dir, Path::new(""))? {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with(REPLACED_PREFIX) && name.ends_with(PARTIAL_SUFFIX))
        {
            // This fails for a directory that is not empty, which must stay.
            let _ = fs::remove_dir(dir.join(name));
        }
    }
    Ok(())
}

/// Durably moves the named entries, skipping missing ones. Fails rather than overwrite an entry.
fn move_entries(names: impl Iterator<Item = impl AsRef<Path>>, from: &Path, to: &Path) -> io::Result<()> {
    for name in names {
        let source = from.join(&name);
        let target = to.join(&name);
        if if_present(fs::symlink_metadata(&source))?.is_none() {
            continue;
        }
        let moved = match if_present(fs::symlink_metadata(&target))? {
            Some(_) => Err(io::ErrorKind::AlreadyExists.into()),
            None => fs::rename(&source, &target),
        };
        let described = |error: io::Error| format!("cannot move `{}`: {error}", source.display());
        moved.map_err(|error| io::Error::new(error.kind(), described(error)))?;
    }
    sync(to)?;
    sync(from)
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
