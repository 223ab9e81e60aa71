//! The images and PDFs that the cells of a table's row name.

use std::path::Path;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::attachment::{FILE_BYTES_MAX, is_attachment_path};
use anthill_contracts::ports::sources::InputSources;
use serde_json::Value;

/// A text in a cell that names an image or a PDF.
pub(crate) struct RowFile {
    pub(crate) name: String,
    /// The file's path in the job's inputs, if it is there.
    pub(crate) path: Option<String>,
}

/// Returns the texts in a value, at any depth.
pub(crate) fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text.trim()],
        Value::Array(values) => values.iter().flat_map(texts).collect(),
        Value::Object(values) => values.values().flat_map(texts).collect(),
        _ => Vec::new(),
    }
}

/// Returns the files that a row names. A cell may list several, on separate lines or between semicolons. This blocks.
pub(crate) fn row_files(row: &Value, sources: &dyn InputSources) -> Vec<RowFile> {
    let find = |name: &str| {
        let within = sources
            .directory()
            .and_then(|directory| Path::new(name).strip_prefix(directory).ok());
        let path = within.and_then(Path::to_str).unwrap_or(name).replace('\\', "/");
        if !is_attachment_path(name) {
            return sources.is_visual(&path).then_some(path);
        }
        sources
            .resolve(&path)
            .ok()
            .filter(|path| sources.file_bytes(path, 1).is_ok())
    };
    let mut files: Vec<RowFile> = Vec::new();
    for cell in texts(row) {
        let is_list = cell.contains(['\n', ';']) && find(cell).is_none();
        for name in cell
            .split(|letter| is_list && matches!(letter, '\n' | ';'))
            .map(str::trim)
        {
            let path = find(name);
            let is_name = path.is_some() || is_attachment_path(name.split('?').next().unwrap_or(name));
            if is_name && files.iter().all(|file| file.name != name) {
                files.push(RowFile {
                    name: name.to_owned(),
                    path,
                });
            }
        }
    }
    files
}

/// Extends a row's memo key with the content of the files that the row names. This blocks.
pub fn key_with_files(key: Digest, row: &Value, sources: &dyn InputSources) -> Option<Digest> {
    let mut parts = key.to_string();
    for path in row_files(row, sources).into_iter().filter_map(|file| file.path) {
        let bytes = sources.file_bytes(&path, FILE_BYTES_MAX as u64 + 1).ok()?;
        parts += &Digest::of(&bytes).to_string();
    }
    Some(Digest::of(parts.as_bytes()))
}
