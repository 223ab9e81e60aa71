//! The backup file format: a tar archive whose first entry is a manifest. One line with the archive's BLAKE3 hash follows
//! it.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek as _, SeekFrom, Write as _};
use std::path::{Component, Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::StoreError;
use serde::{Deserialize, Serialize};
use tar::{Builder, EntryType, Header};

use super::files::{self, file_error};
use super::layout;
use crate::sqlite::directory;

/// The name of the first entry, and therefore the first bytes of the file.
const MANIFEST: &str = "anthill-backup.json";

/// The size of a tar header.
const BLOCK_BYTES: usize = 512;

/// Maximum size of a manifest.
const MANIFEST_BYTES_MAX: u64 = 64 * 1024;

/// The start of the last line.
const TRAILER: &str = "\nanthill-backup blake3 ";

/// The size of the last line, with the hash in hexadecimal.
const TRAILER_BYTES: u64 = TRAILER.len() as u64 + 65;

/// The first bytes of gzip, zstd, xz, bzip2 and zip files.
const COMPRESSION_MAGICS: [&[u8]; 5] = [
    b"\x1f\x8b",
    b"\x28\xb5\x2f\xfd",
    b"\xfd7zXZ",
    b"BZh",
    b"PK\x03\x04",
];

/// The description of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupManifest {
    /// The format of the backup file. Each database in it has a separate format version.
    pub format: u32,
    /// The version of anthill that wrote it.
    pub version: String,
    /// The start time of the backup, which contains everything acknowledged before then.
    pub created_at: Timestamp,
    /// The absolute path of the data directory.
    pub data_dir: String,
    pub jobs: u64,
    /// The number of jobs that can resume.
    pub unfinished_jobs: u64,
}

impl BackupManifest {
    /// The newest format that this version reads.
    pub const FORMAT: u32 = 1;
}

/// The only field that is common to all manifest formats.
#[derive(Deserialize)]
struct ManifestVersion {
    format: u32,
}

/// A backup file whose checksum has been verified.
pub(super) struct BackupArchive {
    pub(super) manifest: BackupManifest,
    path: PathBuf,
    file: File,
}

impl BackupArchive {
    /// Opens a file and verifies its checksum.
    pub(super) fn open(path: &Path) -> Result<Self, UserError> {
        let unreadable = |error: io::Error| invalid_backup(path, &format!("cannot be read: {error}"));
        if !fs::metadata(path).map_err(unreadable)?.is_file() {
            return Err(invalid_backup(path, "is not a regular file"));
        }
        let mut file = File::open(path).map_err(unreadable)?;
        let mut head = Vec::new();
        let mut start = (&file).take(MANIFEST_BYTES_MAX);
        start.read_to_end(&mut head).map_err(unreadable)?;
        if let Some(why) = why_not_a_backup(&head) {
            return Err(invalid_backup(path, why));
        }
        let json = head.get(BLOCK_BYTES..).unwrap_or_default();
        let json = json.split(|byte| *byte == 0).next().unwrap_or_default();
        let flaw = checksum_error(&mut file).map_err(unreadable)?;
        // A newer format may have a different trailer, so check the version before reporting a missing checksum.
        if flaw != Some(CHECKSUM_MISMATCH)
            && let Ok(ManifestVersion { format }) = serde_json::from_slice(json)
            && format > BackupManifest::FORMAT
        {
            let path = path.display();
            let known = BackupManifest::FORMAT;
            let detail =
                format!("`{path}` has backup format {format}, but this version supports up to {known}");
            return Err(StoreError::TooNew { detail }.into());
        }
        if let Some(why) = flaw {
            return Err(invalid_backup(path, why));
        }
        let manifest = serde_json::from_slice(json);
        Ok(Self {
            manifest: manifest
                .map_err(|error| invalid_backup(path, &format!("has an invalid manifest: {error}")))?,
            path: path.to_owned(),
            file,
        })
    }

    /// Extracts the data into an empty directory.
    pub(super) fn unpack(&mut self, dir: &Path) -> Result<(), UserError> {
        let broken = |error: io::Error| invalid_backup(&self.path, &format!("is damaged: {error}"));
        self.file.rewind().map_err(broken)?;
        let mut archive = tar::Archive::new(BufReader::new(&self.file));
        for entry in archive.entries().map_err(broken)?.skip(1) {
            let mut entry = entry.map_err(broken)?;
            let name = entry.path().map_err(broken)?.into_owned();
            let is_expected = layout::saved_entries().any(|saved| name.starts_with(saved))
                && name.components().all(|part| matches!(part, Component::Normal(_)));
            let path = dir.join(&name);
            let created = match entry.header().entry_type() {
                EntryType::Directory if is_expected => {
                    directory::private_dir_builder().recursive(true).create(&path)
                }
                EntryType::Regular if is_expected => files::create(&path, &mut entry),
                _ => {
                    let why = format!("has the unexpected entry `{}`", name.display());
                    return Err(invalid_backup(&self.path, &why));
                }
            };
            created.map_err(|error| file_error("write", &path, &error))?;
        }
        Ok(())
    }
}

/// Writes the archive of the directory `data` to an empty file, syncs it, and returns its size.
pub(super) fn write(mut file: &File, manifest: &BackupManifest, data: &Path) -> io::Result<u64> {
    let header = |kind: EntryType, bytes: u64| {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(if kind.is_dir() { 0o700 } else { 0o600 });
        header.set_size(bytes);
        header.set_mtime(manifest.created_at.0 / 1000);
        header
    };
    let mut builder = Builder::new(BufWriter::new(file));
    // The reader finds the end of the text by the zeros that pad its last block.
    let mut json = serde_json::to_vec_pretty(manifest)?;
    if json.len().is_multiple_of(BLOCK_BYTES) {
        json.push(b'\n');
    }
    builder.append_data(
        &mut header(EntryType::Regular, json.len() as u64),
        MANIFEST,
        &*json,
    )?;
    for name in layout::saved_entries() {
        files::walk(data, Path::new(name), |path, about| {
            if about.is_dir() {
                return builder.append_data(&mut header(EntryType::Directory, 0), path, io::empty());
            }
            let content = File::open(data.join(path))?;
            builder.append_data(&mut header(EntryType::Regular, about.len()), path, content)
        })?;
    }
    builder.into_inner()?.flush()?;
    append_checksum(file)?;
    file.sync_all()?;
    file.stream_position()
}

/// Appends the checksum of everything in a file.
pub(super) fn append_checksum(mut file: &File) -> io::Result<()> {
    file.rewind()?;
    let trailer = compute_trailer(file)?;
    file.write_all(trailer.as_bytes())
}

fn compute_trailer(content: impl Read) -> io::Result<String> {
    let hash = blake3::Hasher::new().update_reader(content)?.finalize();
    Ok(format!("{TRAILER}{hash}\n"))
}

const CHECKSUM_MISMATCH: &str = "is damaged: its checksum does not match its content";

fn checksum_error(file: &mut File) -> io::Result<Option<&'static str>> {
    let content_bytes = file.metadata()?.len().saturating_sub(TRAILER_BYTES);
    let mut trailer = Vec::new();
    file.seek(SeekFrom::Start(content_bytes))?;
    file.take(TRAILER_BYTES).read_to_end(&mut trailer)?;
    if !trailer.starts_with(TRAILER.as_bytes()) {
        return Ok(Some("is truncated or has a damaged end: its checksum is missing"));
    }
    file.rewind()?;
    let expected = compute_trailer(file.take(content_bytes))?;
    Ok((expected.as_bytes() != trailer).then_some(CHECKSUM_MISMATCH))
}

fn why_not_a_backup(head: &[u8]) -> Option<&'static str> {
    if head.is_empty() {
        Some("is empty")
    } else if COMPRESSION_MAGICS.iter().any(|magic| head.starts_with(magic)) {
        Some("is a compressed file, not an anthill backup; if it contains one, decompress it first")
    } else if head.starts_with(MANIFEST.as_bytes()) || MANIFEST.as_bytes().starts_with(head) {
        None
    } else {
        Some("is not an anthill backup")
    }
}

/// Builds the error for a file that cannot be restored. `why` continues a sentence that starts with the file's name.
pub(super) fn invalid_backup(path: &Path, why: &str) -> UserError {
    UserError::new(&codes::BACKUP_INVALID, format!("`{}` {why}", path.display()))
}
