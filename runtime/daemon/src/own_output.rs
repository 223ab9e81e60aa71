//! The files that jobs of a data directory have written, which no job reads as documents.
//!
//! A folder that was created for results is left out whole. Where results were written beside a person's documents, only
//! those files are left out, as long as they are unchanged. Names alone cannot decide: a document may be called `brief.md`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::extracted;
use anthill_contracts::job::spec::InputSpec;
use anthill_documents::OwnOutput;
use anthill_store::UploadFolder;
use record::Folder;

use crate::results;

pub mod record;

/// What no job may read of these inputs: the data directory and everything that its jobs have written.
pub fn known(data_dir: &Path, inputs: &[InputSpec]) -> Result<OwnOutput, UserError> {
    let mut own = OwnOutput::default();
    let data_dir = real(data_dir);
    own.add_folder(real(&results::default_folders()));
    own.add_received(UploadFolder::below(&data_dir));
    let folders = record::read(&data_dir).map_err(|error| unreadable(&data_dir, &error))?;
    let inputs: Vec<PathBuf> = inputs.iter().map(|input| real(&input.path)).collect();
    for folder in folders {
        // A folder that is left out whole needs no look into it, unless an input begins there.
        let is_input = inputs.iter().any(|input| input.starts_with(&folder.path));
        let is_below = inputs.iter().any(|input| folder.path.starts_with(input));
        if is_input || (is_below && !folder.is_whole) {
            for path in written(&folder) {
                own.add_file(real(&path));
                own.add_file(path);
            }
        }
        if folder.is_whole {
            own.add_folder(folder.path);
        }
    }
    own.add_data(data_dir);
    Ok(own)
}

/// The configuration that a job of this data directory was given last, as one would type it in the current folder;
/// nothing where there was none, or where it is gone.
pub fn config_of(job_id: JobId, data_dir: &Path) -> Option<PathBuf> {
    let folders = record::read(&real(data_dir)).ok()?;
    let mut configs = folders.iter().flat_map(|folder| &folder.configs);
    let (_, config) = configs.find(|(job, _)| *job == job_id)?;
    config.is_file().then(|| from_here(config))
}

/// These inputs with globs that leave out the data directory and what its jobs have written: for a part that goes by the
/// inputs alone, such as the one that sends them to a daemon elsewhere.
pub fn left_out(data_dir: &Path, mut inputs: Vec<InputSpec>) -> Result<Vec<InputSpec>, UserError> {
    let data_dir = real(data_dir);
    let folders = record::read(&data_dir).map_err(|error| unreadable(&data_dir, &error))?;
    let mut own = vec![real(&results::default_folders())];
    for folder in folders {
        own.extend(written(&folder));
        if folder.is_whole {
            own.push(folder.path);
        }
    }
    own.push(data_dir.clone());
    for input in &mut inputs {
        let base = real(&input.path);
        if base.starts_with(&data_dir) {
            input.exclude.push("*".to_owned());
        }
        let below = own.iter().filter_map(|path| path.strip_prefix(&base).ok());
        let below = below.filter(|path| !path.as_os_str().is_empty());
        input.exclude.extend(below.map(exactly));
    }
    Ok(inputs)
}

/// A glob that fits this path below an input, and nothing else.
fn exactly(path: &Path) -> String {
    let mut glob = String::new();
    for letter in path.to_string_lossy().chars() {
        if r"\*?[]{} ".contains(letter) {
            glob.push('\\');
        }
        glob.push(letter);
    }
    format!("/{glob}")
}

/// The files of a folder that are as they were written.
pub fn written(folder: &Folder) -> impl Iterator<Item = PathBuf> {
    let older = results::OLDER_NAMES.iter().copied().map(str::to_owned);
    let names: BTreeSet<String> = folder.names.iter().cloned().chain(older).collect();
    let paths = names.into_iter().map(|name| folder.path.join(name));
    let results = paths.filter(|path| {
        let content = record::content(path).ok().flatten();
        content.is_some_and(|content| folder.contents.iter().any(|known| known.0 == content))
    });
    results.chain(exported_texts(&folder.path))
}

/// The extracted texts in an output folder that are unchanged: their names end with the hash of their content.
fn exported_texts(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder.join(extracted::FOLDER)).into_iter().flatten();
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    paths.filter(|path| {
        // The folder may be a person's own, so only files that are named like a text are read.
        let name = path.to_string_lossy();
        let hash = name.strip_suffix(".txt").and_then(|stem| stem.rsplit_once('.'));
        let has_hash = hash.is_some_and(|(_, hash)| hash.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let content = has_hash.then(|| record::content(path).ok().flatten()).flatten();
        content.is_some_and(|content| name.ends_with(&extracted::file_suffix(content)))
    })
}

/// The path without symbolic links, as far as it exists.
pub fn real(path: &Path) -> PathBuf {
    let full = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let there = full.ancestors().find_map(|above| {
        let real = above.canonicalize().ok()?;
        let rest = full.strip_prefix(above).ok()?;
        Some(real.join(rest))
    });
    there.unwrap_or(full)
}

/// The path as one would type it in the current folder.
pub fn from_here(path: &Path) -> PathBuf {
    let below = path.strip_prefix(real(Path::new("."))).unwrap_or(path);
    if below.as_os_str().is_empty() {
        PathBuf::from(".")
    } else {
        below.to_owned()
    }
}

/// Returns the error for a record that cannot be read.
pub fn unreadable(data_dir: &Path, error: &io::Error) -> UserError {
    let message = format!("cannot read the data directory `{}`: {error}", data_dir.display());
    UserError::new(&codes::DATA_NOT_WRITABLE, message)
}
