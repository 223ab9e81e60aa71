//! The record of output folders as a file.
//!
//! An entry is a letter and a text, and ends with a zero byte, which no path holds. A folder is `w` (made for results) or
//! `f` (there were other files in it) with its absolute path; the entries behind it say more of it: `r`, where it lies
//! seen from the data directory; `j`, a job that writes there; `g`, the configuration that a job was given; `c`, the
//! content of a file that was written there; `n`, the name of one. An older program reads the folders and passes over the
//! rest; a folder without `r` comes from such a program.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;

use crate::results;

/// The record's name within the data directory.
pub const NAME: &str = "outputs";

/// Most bytes of the record; the oldest folders are forgotten first.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Most jobs, and most configurations of jobs, that are remembered of one folder, the newest ones.
const JOBS_MAX: usize = 512;

/// Most contents that are remembered of one folder, the newest ones: those of its last four results, for a write that was
/// cut off may have left an older one.
const CONTENTS_MAX: usize = 4 * results::FILES_MAX;

/// Most names that are remembered of one folder, the newest ones.
const NAMES_MAX: usize = 16 * results::FILES_MAX;

/// One folder that jobs have written to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folder {
    /// Absolute and without symbolic links.
    pub path: PathBuf,
    /// Whether there was nothing in it when the first job wrote to it.
    pub is_whole: bool,
    /// Jobs that write there, each with what it asks.
    pub jobs: VecDeque<(JobId, Digest)>,
    /// The absolute paths of configurations that jobs were given.
    pub configs: VecDeque<(JobId, PathBuf)>,
    /// What was written there, each with what its job asks; that is not known of an older program's results.
    pub contents: VecDeque<(Digest, Option<Digest>)>,
    /// What the files were called.
    pub names: VecDeque<String>,
}

impl Folder {
    /// A folder in which nothing was written yet.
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

    /// Takes a brief of an older program, which kept no contents, for what it is, unless it was changed.
    fn adopt(&mut self) {
        if results::unchanged_brief(&self.path).is_none() {
            return;
        }
        let found = results::BRIEF_NAMES.map(|name| content(&self.path.join(name)));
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
        entry(b'r', seen_from(data_dir, &self.path).as_os_str().as_bytes());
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

/// The digest of a regular file that holds something; `None` where there is nothing to lose. A device or a pipe is no
/// place where anything is kept.
pub fn content(path: &Path) -> io::Result<Option<Digest>> {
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

/// The folders of a data directory, oldest first. One that moved together with the data directory is found where it is.
pub fn read(data_dir: &Path) -> io::Result<VecDeque<Folder>> {
    let file = match fs::File::open(data_dir.join(NAME)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(VecDeque::new()),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(BYTES_MAX as u64).read_to_end(&mut bytes)?;
    let mut folders: VecDeque<Folder> = VecDeque::new();
    let mut is_old = false;
    for entry in bytes.split(|byte| *byte == 0) {
        let Some((letter, text)) = entry.split_first() else {
            continue;
        };
        if let b'w' | b'f' = letter {
            if let Some(folder) = folders.back_mut().filter(|_| is_old) {
                folder.adopt();
            }
            folders.push_back(Folder::new(
                PathBuf::from(OsStr::from_bytes(text)),
                *letter == b'w',
            ));
            is_old = true;
        } else if let Some(folder) = folders.back_mut() {
            is_old &= *letter != b'r';
            more(folder, *letter, text, data_dir);
        }
    }
    if let Some(folder) = folders.back_mut().filter(|_| is_old) {
        folder.adopt();
    }
    folders.retain(|folder| folder.path.is_absolute());
    Ok(folders)
}

/// Takes in what an entry behind a folder says of it; what a newer program says is passed over.
fn more(folder: &mut Folder, letter: u8, text: &[u8], data_dir: &Path) {
    if letter == b'r' {
        if let Ok(moved) = data_dir.join(OsStr::from_bytes(text)).canonicalize() {
            folder.path = moved;
        }
        return;
    }
    if letter == b'g' {
        return folder.configs.extend(config(text));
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

/// A job and the path of its configuration, which may be no UTF-8.
fn config(text: &[u8]) -> Option<(JobId, PathBuf)> {
    let space = text.iter().position(|byte| *byte == b' ')?;
    let job = str::from_utf8(&text[..space]).ok()?.parse().ok()?;
    Some((job, PathBuf::from(OsStr::from_bytes(&text[space + 1..]))))
}

/// The record's bytes, without the oldest folders where they would be too many.
pub fn encode(folders: &VecDeque<Folder>, data_dir: &Path) -> Vec<u8> {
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

/// A path as it is named from a folder; both are absolute and without symbolic links.
pub fn seen_from(folder: &Path, path: &Path) -> PathBuf {
    let pairs = folder.components().zip(path.components());
    let shared = pairs.take_while(|(one, other)| one == other).count();
    let up = folder.components().skip(shared).map(|_| Component::ParentDir);
    up.chain(path.components().skip(shared)).collect()
}

#[cfg(test)]
mod tests;
