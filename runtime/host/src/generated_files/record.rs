//! The file that records a data directory's output folders.
//!
//! Each entry is a tag letter followed by text and terminated by a NUL byte, which cannot occur in a path. A folder
//! starts with `w` (created for results) or `f` (already contained other files) and its absolute path. The entries that
//! follow describe it:
//!
//! - `r`: its path relative to the data directory
//! - `j`: a job that writes to it
//! - `g`: the configuration file of a job
//! - `c`: the content digest of a file written to it
//! - `n`: the name of such a file
//!
//! Older versions read the folders and skip the rest. A folder without `r` was recorded by such a version.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;

use crate::results;

/// The name of the record file in the data directory.
pub const NAME: &str = "outputs";

/// Maximum size of the record. The oldest folders are dropped first.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum number of jobs, and of job configurations, recorded per folder. The newest are retained.
const JOBS_MAX: usize = 512;

/// Maximum number of content digests recorded per folder. It is enough for the last four job results, because an interrupted
/// write may have left the files of an older result in place.
const CONTENTS_MAX: usize = 4 * results::FILES_MAX;

/// Maximum number of file names recorded per folder. The newest are retained.
const NAMES_MAX: usize = 16 * results::FILES_MAX;

/// A folder that jobs have written results to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputFolderRecord {
    /// Absolute and without symbolic links.
    pub path: PathBuf,
    /// Whether the folder was empty when the first job wrote to it.
    pub is_whole: bool,
    /// The jobs that write to the folder, each with the digest of its request.
    pub jobs: VecDeque<(JobId, Digest)>,
    /// The absolute path of each job's configuration file.
    pub configs: VecDeque<(JobId, PathBuf)>,
    /// The content digest of each written file, with the digest of its job's request. The request digest is
    /// `None` for results that older versions wrote.
    pub contents: VecDeque<(Digest, Option<Digest>)>,
    /// The names of the written files.
    pub names: VecDeque<String>,
}

impl OutputFolderRecord {
    pub const fn new(path: PathBuf, is_whole: bool) -> Self {
        Self {
            path,
            is_whole,
            jobs: VecDeque::new(),
            configs: VecDeque::new(),
            contents: VecDeque::new(),
            names: VecDeque::new(),
        }
    }

    /// Adds the digests of the folder's brief files, which older versions of anthill wrote without recording a digest. Does
    /// nothing if the brief has been edited.
    fn adopt_legacy_brief(&mut self) {
        if results::unchanged_brief(&self.path).is_none() {
            return;
        }
        let found = results::BRIEF_NAMES.map(|name| content_digest(&self.path.join(name)));
        let found = found.into_iter().filter_map(Result::ok).flatten();
        self.contents = found.map(|content| (content, None)).collect();
    }

    fn encode(&self, data_dir: &Path, bytes: &mut Vec<u8>) {
        let mut entry = |letter: u8, text: &[u8]| {
            bytes.push(letter);
            bytes.extend_from_slice(text);
            bytes.push(0);
        };
        let letter = if self.is_whole { b'w' } else { b'f' };
        entry(letter, self.path.as_os_str().as_bytes());
        entry(b'r', relative_path(data_dir, &self.path).as_os_str().as_bytes());
        for (job, question) in self.jobs.iter().rev().take(JOBS_MAX).rev() {
            entry(b'j', format!("{job} {question}").as_bytes());
        }
        for (job, config) in self.configs.iter().rev().take(JOBS_MAX).rev() {
            let job = format!("{job} ");
            entry(b'g', &[job.as_bytes(), config.as_os_str().as_bytes()].concat());
        }
        for (content, question) in self.contents.iter().rev().take(CONTENTS_MAX).rev() {
            let question = question.map_or_else(String::new, |question| question.to_string());
            entry(b'c', format!("{content} {question}").as_bytes());
        }
        for name in self.names.iter().rev().take(NAMES_MAX).rev() {
            entry(b'n', name.as_bytes());
        }
    }
}

/// Returns the digest of a non-empty regular file. Returns `None` if overwriting the path would lose no data, because the
/// file is missing, empty or not a regular file (such as a device or pipe).
pub fn content_digest(path: &Path) -> io::Result<Option<Digest>> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        about => match about? {
            about if about.is_file() && about.len() > 0 => {
                Ok(Some(Digest::of_reader(fs::File::open(path)?)?))
            }
            _ => Ok(None),
        },
    }
}

/// Reads the output folders of a data directory, oldest first. A folder that was moved together with the data directory
/// is returned at its new location.
pub fn read(data_dir: &Path) -> io::Result<VecDeque<OutputFolderRecord>> {
    let file = match fs::File::open(data_dir.join(NAME)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(VecDeque::new()),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(BYTES_MAX as u64).read_to_end(&mut bytes)?;
    let mut folders: VecDeque<OutputFolderRecord> = VecDeque::new();
    let mut is_old = false;
    for entry in bytes.split(|byte| *byte == 0) {
        let Some((letter, text)) = entry.split_first() else {
            continue;
        };
        if let b'w' | b'f' = letter {
            if let Some(folder) = folders.back_mut().filter(|_| is_old) {
                folder.adopt_legacy_brief();
            }
            folders.push_back(OutputFolderRecord::new(
                PathBuf::from(OsStr::from_bytes(text)),
                *letter == b'w',
            ));
            is_old = true;
        } else if let Some(folder) = folders.back_mut() {
            is_old &= *letter != b'r';
            apply_entry(folder, *letter, text, data_dir);
        }
    }
    if let Some(folder) = folders.back_mut().filter(|_| is_old) {
        folder.adopt_legacy_brief();
    }
    folders.retain(|folder| folder.path.is_absolute());
    Ok(folders)
}

/// Applies an entry to the folder that it follows. Unknown tags from newer versions are ignored.
fn apply_entry(folder: &mut OutputFolderRecord, letter: u8, text: &[u8], data_dir: &Path) {
    if letter == b'r' {
        if let Ok(moved) = data_dir.join(OsStr::from_bytes(text)).canonicalize() {
            folder.path = moved;
        }
        return;
    }
    if letter == b'g' {
        return folder.configs.extend(parse_config_entry(text));
    }
    if letter == b'n' {
        return folder.names.extend(str::from_utf8(text).map(str::to_owned));
    }
    let Some((first, second)) = str::from_utf8(text).ok().and_then(|text| text.split_once(' ')) else {
        return;
    };
    let question = second.parse().ok();
    match letter {
        b'j' => folder.jobs.extend(first.parse().ok().zip(question)),
        b'c' => folder
            .contents
            .extend(first.parse().ok().map(|content| (content, question))),
        _ => {}
    }
}

/// Parses a job ID and the path of its configuration file, which need not be UTF-8.
fn parse_config_entry(text: &[u8]) -> Option<(JobId, PathBuf)> {
    let space = text.iter().position(|byte| *byte == b' ')?;
    let job = str::from_utf8(&text[..space]).ok()?.parse().ok()?;
    Some((job, PathBuf::from(OsStr::from_bytes(&text[space + 1..]))))
}

/// Encodes the record, dropping the oldest folders if it would exceed the size limit.
pub fn encode(folders: &VecDeque<OutputFolderRecord>, data_dir: &Path) -> Vec<u8> {
    let mut parts: VecDeque<Vec<u8>> = VecDeque::new();
    let mut length = 0;
    for folder in folders.iter().rev() {
        let mut bytes = Vec::new();
        folder.encode(data_dir, &mut bytes);
        length += bytes.len();
        if length > BYTES_MAX {
            break;
        }
        parts.push_front(bytes);
    }
    parts.into_iter().flatten().collect()
}

/// Returns `path` relative to `folder`. Both must be absolute and free of symbolic links.
pub fn relative_path(folder: &Path, path: &Path) -> PathBuf {
    let pairs = folder.components().zip(path.components());
    let shared = pairs.take_while(|(one, other)| one == other).count();
    let up = folder.components().skip(shared).map(|_| Component::ParentDir);
    up.chain(path.components().skip(shared)).collect()
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{OutputFolderRecord as Folder, content_digest as content, relative_path as seen_from};

#[cfg(test)]
mod tests;
