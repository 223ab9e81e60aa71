//! Identifies the files that a data directory's jobs have generated, so that no job reads them as input.
//!
//! A folder that was created for results is excluded entirely. If results were written next to a user's documents, only
//! those files are excluded, and only while they are unchanged. File names are not enough, because a user's document
//! may be called `brief.md`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::extracted_text;
use anthill_contracts::job::spec::InputSpec;
use anthill_documents::GeneratedPaths;
use anthill_store::UploadFolder;
use record::OutputFolderRecord;

use crate::results;

pub mod record;

/// Returns the paths that a job with these inputs must not read: the data directory and everything that its jobs have
/// generated.
pub fn excluded_paths(data_dir: &Path, inputs: &[InputSpec]) -> Result<GeneratedPaths, UserError> {
    let mut own = GeneratedPaths::default();
    let data_dir = resolve_links(data_dir);
    own.add_folder(resolve_links(&results::output_root()));
    own.add_upload_dir(UploadFolder::root_in(&data_dir));
    let folders = record::read(&data_dir).map_err(|error| unreadable_record_error(&data_dir, &error))?;
    let inputs: Vec<PathBuf> = inputs.iter().map(|input| resolve_links(&input.path)).collect();
    for folder in folders {
        // A folder that is excluded entirely need not be scanned, unless an input is inside it.
        let is_input = inputs.iter().any(|input| input.starts_with(&folder.path));
        let is_below = inputs.iter().any(|input| folder.path.starts_with(input));
        if is_input || (is_below && !folder.is_whole) {
            for path in unchanged_files(&folder) {
                own.add_file(resolve_links(&path));
                own.add_file(path);
            }
        }
        if folder.is_whole {
            own.add_folder(folder.path);
        }
    }
    own.add_data_dir(data_dir);
    Ok(own)
}

/// Returns the configuration file that a job was last run with, relative to the current directory if possible. Returns
/// `None` if there was none or it no longer exists.
pub fn job_config_path(job_id: JobId, data_dir: &Path) -> Option<PathBuf> {
    let folders = record::read(&resolve_links(data_dir)).ok()?;
    let mut configs = folders.iter().flat_map(|folder| &folder.configs);
    let (_, config) = configs.find(|(job, _)| *job == job_id)?;
    config.is_file().then(|| relative_to_current_dir(config))
}

/// Adds exclusion globs for the data directory and its generated files to `inputs`. This is for code that sees only the
/// input specs, such as the upload to a remote daemon.
pub fn exclude_from_inputs(data_dir: &Path, mut inputs: Vec<InputSpec>) -> Result<Vec<InputSpec>, UserError> {
    let data_dir = resolve_links(data_dir);
    let folders = record::read(&data_dir).map_err(|error| unreadable_record_error(&data_dir, &error))?;
    let mut own = vec![resolve_links(&results::output_root())];
    for folder in folders {
        own.extend(unchanged_files(&folder));
        if folder.is_whole {
            own.push(folder.path);
        }
    }
    own.push(data_dir.clone());
    for input in &mut inputs {
        let base = resolve_links(&input.path);
        if base.starts_with(&data_dir) {
            input.exclude.push("*".to_owned());
        }
        let below = own.iter().filter_map(|path| path.strip_prefix(&base).ok());
        let below = below.filter(|path| !path.as_os_str().is_empty());
        input.exclude.extend(below.map(literal_glob));
    }
    Ok(inputs)
}

/// Returns a glob that matches exactly this path, relative to an input.
fn literal_glob(path: &Path) -> String {
    let mut glob = String::new();
    for letter in path.to_string_lossy().chars() {
        if r"\*?[]{} ".contains(letter) {
            glob.push('\\');
        }
        glob.push(letter);
    }
    format!("/{glob}")
}

/// Returns the generated files in `folder` that are unchanged since they were written.
pub fn unchanged_files(folder: &OutputFolderRecord) -> impl Iterator<Item = PathBuf> {
    let older = results::LEGACY_NAMES.iter().copied().map(str::to_owned);
    let names: BTreeSet<String> = folder.names.iter().cloned().chain(older).collect();
    let paths = names.into_iter().map(|name| folder.path.join(name));
    let results = paths.filter(|path| {
        let content = record::content_digest(path).ok().flatten();
        content.is_some_and(|content| folder.contents.iter().any(|known| known.0 == content))
    });
    results.chain(exported_texts(&folder.path))
}

/// Returns the unchanged extracted texts in an output folder. Their names end with the hash of their content.
fn exported_texts(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder.join(extracted_text::FOLDER))
        .into_iter()
        .flatten();
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    paths.filter(|path| {
        // The folder may belong to a user, so read only files that are named like an extracted text.
        let name = path.to_string_lossy();
        let hash = name.strip_suffix(".txt").and_then(|stem| stem.rsplit_once('.'));
        let has_hash = hash.is_some_and(|(_, hash)| hash.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let content = has_hash
            .then(|| record::content_digest(path).ok().flatten())
            .flatten();
        content.is_some_and(|content| name.ends_with(&extracted_text::file_suffix(content)))
    })
}

/// Makes `path` absolute and resolves the symbolic links in the part of it that exists.
pub fn resolve_links(path: &Path) -> PathBuf {
    let full = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let there = full.ancestors().find_map(|above| {
        let real = above.canonicalize().ok()?;
        let rest = full.strip_prefix(above).ok()?;
        Some(real.join(rest))
    });
    there.unwrap_or(full)
}

/// Returns `path` relative to the current directory if it is inside it, and unchanged otherwise.
pub fn relative_to_current_dir(path: &Path) -> PathBuf {
    let below = path.strip_prefix(resolve_links(Path::new("."))).unwrap_or(path);
    if below.as_os_str().is_empty() {
        PathBuf::from(".")
    } else {
        below.to_owned()
    }
}

/// Returns the error for an unreadable record of output folders.
pub fn unreadable_record_error(data_dir: &Path, error: &io::Error) -> UserError {
    let message = format!("cannot read the data directory `{}`: {error}", data_dir.display());
    UserError::new(&codes::DATA_NOT_WRITABLE, message)
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    exclude_from_inputs as left_out, excluded_paths as known, job_config_path as config_of,
    relative_to_current_dir as from_here, resolve_links as real, unchanged_files as written,
    unreadable_record_error as unreadable,
};
