//! Names and contents of the files that hold a job's result.
//!
//! The result file is named after the job: `NAME.json` for an object or array, and `NAME.md` for anything else. A brief
//! is written as `brief.md` and `brief.json`. A workspace adds `NAME.patch`. `result.json` records the result's
//! provenance.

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

/// The name of the file that records a result's provenance.
pub const REPORT: &str = "result.json";

/// The parent directory of the output folders of jobs that specify none.
pub const OUTPUT_ROOT: &str = "anthill-out";

/// The names of all files that older versions wrote.
pub(crate) const LEGACY_NAMES: [&str; 4] = ["brief.md", "brief.json", REPORT, "result.txt"];

/// The names of a brief's files.
pub const BRIEF_NAMES: [&str; 2] = ["brief.md", "brief.json"];

/// Maximum number of files that one job writes: two for the result or its items, a workspace patch, and `result.json`.
pub const FILES_MAX: usize = 4;

/// The name and content of a result file.
pub type ResultFile = (String, Vec<u8>);

/// The name of the brief contract, which is also the prefix of its composers' names.
const BRIEF: &str = "brief";

/// Returns the possible names of a job's result files, given its bundle.
pub fn possible_names(spec: &JobSpec, bundle: &Bundle) -> Vec<String> {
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
    let others = [true, false].map(|is_data| result_name(job_name, is_data));
    let names = briefs.copied().chain([REPORT]).map(str::to_owned);
    let patch = spec.workspace.iter().map(|_| patch_name(job_name));
    names
        .chain(others)
        .chain(patch)
        .chain([items_name(job_name)])
        .collect()
}

/// Returns the name of the file for a job's rows. A sample gets its own name, so that it does not overwrite the full
/// table.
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

/// Returns the file name for a result that is not a brief.
fn result_name(job_name: &str, is_data: bool) -> String {
    let ending = if is_data { "json" } else { "md" };
    match format!("{job_name}.{ending}") {
        // This name is reserved for the report.
        name if name == REPORT => "output.json".to_owned(),
        name => name,
    }
}

/// Returns the output folder for a job that specifies none. It is named `job_name` if `number` is 1, and `job_name-number`
/// otherwise.
pub fn default_folder(job_name: &str, number: usize) -> PathBuf {
    let name = match number {
        1 => job_name.to_owned(),
        _ => format!("{job_name}-{number}"),
    };
    Path::new(OUTPUT_ROOT).join(name)
}

/// Returns the parent directory of the default output folders.
pub fn output_root() -> PathBuf {
    PathBuf::from(OUTPUT_ROOT)
}

/// Whether `folder` already contains exactly these files. It may not if the process was killed after the job's last
/// frame but before the files were written.
pub fn is_written(folder: &Path, files: &[ResultFile]) -> bool {
    let is_there = |(name, bytes): &ResultFile| {
        let path = folder.join(name);
        let length = fs::metadata(&path).map_or(0, |metadata| metadata.len());
        length == bytes.len() as u64 && fs::read(&path).is_ok_and(|there| there == *bytes)
    };
    files.iter().all(is_there)
}

/// Returns the brief in `folder` if its files have not been edited since they were written.
pub fn unchanged_brief(folder: &Path) -> Option<Brief> {
    let json = fs::read(folder.join(BRIEF_NAMES[1])).ok()?;
    let brief: Brief = serde_json::from_slice(&json).ok()?;
    let files = brief_files(&brief).ok()?;
    is_written(folder, &files).then_some(brief)
}

/// Returns the files for a result. A brief becomes Markdown and JSON; anything else is written as is.
pub fn result_files(job_name: &str, body: &[u8]) -> Result<Vec<ResultFile>, UserError> {
    if let Ok(brief) = serde_json::from_slice::<Brief>(body) {
        return brief_files(&brief);
    }
    // Plain text such as a number is also valid JSON, but must not get the `.json` name.
    let begins_data = matches!(body.trim_ascii_start().first(), Some(b'{' | b'['));
    let is_data = begins_data && serde_json::from_slice::<IgnoredAny>(body).is_ok();
    Ok(vec![(result_name(job_name, is_data), body.to_vec())])
}

/// Returns the files of a brief: Markdown for people and JSON for programs.
pub fn brief_files(brief: &Brief) -> Result<Vec<ResultFile>, UserError> {
    let mut json = serde_json::to_vec_pretty(brief).map_err(|error| UserError::new(&codes::DEFECT, error))?;
    json.push(b'\n');
    Ok(vec![
        (BRIEF_NAMES[0].to_owned(), render_markdown(brief).into_bytes()),
        (BRIEF_NAMES[1].to_owned(), json),
    ])
}
