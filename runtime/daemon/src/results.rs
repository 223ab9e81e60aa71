//! Names and contents of the files that hold a job's result.
//!
//! The result is a file with the job's name: `NAME.json` for an object or a list, `NAME.md` for anything else. A brief is
//! `brief.md` and `brief.json`. A workspace adds `NAME.patch`. `result.json` records where the result came from.

use std::fs;
use std::path::{Path, PathBuf};

use anthill_brief::brief::Brief;
use anthill_brief::compose::render_markdown;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::table::TableFormat;
use serde::de::IgnoredAny;

/// The name of the file.
pub const REPORT: &str = "result.json";

/// Where the folders of jobs lie that name none.
pub const DEFAULT_FOLDERS: &str = "anthill-out";

/// The names of all files that older programs wrote.
pub(crate) const OLDER_NAMES: [&str; 4] = ["brief.md", "brief.json", REPORT, "result.txt"];

/// The names of a brief's files.
pub const BRIEF_NAMES: [&str; 2] = ["brief.md", "brief.json"];

/// Most files of one result: two that hold it or its items, the patch of a workspace, and the report.
pub const FILES_MAX: usize = 4;

/// A file of a result: its name and what it holds.
pub type ResultFile = (String, Vec<u8>);

/// The contract of a brief, and the first part of the names of its composers.
const BRIEF: &str = "brief";

/// The names that the files of a job's result may have, by the bundle that works on it.
pub fn names(spec: &JobSpec, bundle: &Bundle) -> Vec<String> {
    if spec.rows.is_some() {
        return TableFormat::ALL
            .map(|format| table_name(spec, format))
            .into_iter()
            .chain([REPORT.to_owned()])
            .collect();
    }
    let job_name = &spec.name;
    let is_briefs = |name: Option<&str>| name.is_some_and(|name| name.split('/').next() == Some(BRIEF));
    let mut roles = bundle.roles.values();
    let makes_brief = roles.any(|role| role.output == BRIEF || is_briefs(role.compose.as_deref()));
    let briefs = BRIEF_NAMES.iter().filter(|_| makes_brief);
    let others = [true, false].map(|is_data| name(job_name, is_data));
    let names = briefs.copied().chain([REPORT]).map(str::to_owned);
    let patch = spec.workspace.iter().map(|_| patch_name(job_name));
    names
        .chain(others)
        .chain(patch)
        .chain([items_name(job_name)])
        .collect()
}

/// Returns the name of the file with a job's rows. A sample does not replace the whole table.
pub fn table_name(spec: &JobSpec, format: TableFormat) -> String {
    let sample = spec
        .rows
        .as_ref()
        .and_then(|rows| rows.sample)
        .map_or("", |_| ".sample");
    format!("{}{sample}.{}", spec.name, format.as_str())
}

/// Returns the name of the file that lists the items of a job's maps with their outputs.
pub fn items_name(job_name: &str) -> String {
    format!("{job_name}.items.json")
}

/// Returns the name of the file that holds the patch of a job's workspace.
pub fn patch_name(job_name: &str) -> String {
    format!("{job_name}.patch")
}

/// The name of the file that holds a result which is no brief.
fn name(job_name: &str, is_data: bool) -> String {
    let ending = if is_data { "json" } else { "md" };
    match format!("{job_name}.{ending}") {
        // That one is taken.
        name if name == REPORT => "output.json".to_owned(),
        name => name,
    }
}

/// The folder of a job that names none; those behind the first one carry their number.
pub fn default_folder(job_name: &str, number: usize) -> PathBuf {
    let name = match number {
        1 => job_name.to_owned(),
        _ => format!("{job_name}-{number}"),
    };
    Path::new(DEFAULT_FOLDERS).join(name)
}

/// The folder in which the folders of jobs lie that name none.
pub fn default_folders() -> PathBuf {
    PathBuf::from(DEFAULT_FOLDERS)
}

/// Whether the folder holds this result already, byte for byte. It does not where a process was killed between the
/// last frame of a job and its files.
pub fn holds(folder: &Path, files: &[ResultFile]) -> bool {
    let is_there = |(name, bytes): &ResultFile| {
        let path = folder.join(name);
        let length = fs::metadata(&path).map_or(0, |metadata| metadata.len());
        length == bytes.len() as u64 && fs::read(&path).is_ok_and(|there| there == *bytes)
    };
    files.iter().all(is_there)
}

/// The brief of a folder whose files are just as they are written here: they have not been changed since.
pub fn unchanged_brief(folder: &Path) -> Option<Brief> {
    let json = fs::read(folder.join(BRIEF_NAMES[1])).ok()?;
    let brief: Brief = serde_json::from_slice(&json).ok()?;
    let files = files_of_brief(&brief).ok()?;
    holds(folder, &files).then_some(brief)
}

/// The files that hold a result: a brief for people and for programs, anything else as it is.
pub fn files_of(job_name: &str, body: &[u8]) -> Result<Vec<ResultFile>, UserError> {
    if let Ok(brief) = serde_json::from_slice::<Brief>(body) {
        return files_of_brief(&brief);
    }
    // A text may be a number too, and must not change its name for it.
    let begins_data = matches!(body.trim_ascii_start().first(), Some(b'{' | b'['));
    let is_data = begins_data && serde_json::from_slice::<IgnoredAny>(body).is_ok();
    Ok(vec![(name(job_name, is_data), body.to_vec())])
}

/// Returns the files of a brief: Markdown for people and JSON for programs.
pub fn files_of_brief(brief: &Brief) -> Result<Vec<ResultFile>, UserError> {
    let mut json = serde_json::to_vec_pretty(brief).map_err(|error| UserError::new(&codes::DEFECT, error))?;
    json.push(b'\n');
    Ok(vec![
        (BRIEF_NAMES[0].to_owned(), render_markdown(brief).into_bytes()),
        (BRIEF_NAMES[1].to_owned(), json),
    ])
}
