//! The `glob` tool, which lists the job's documents whose paths match a pattern.

use anthill_contracts::ports::sources::{Document, DocumentListing};
use anthill_contracts::ports::tool::ToolOutput;
use anthill_text::name;
use ignore::gitignore::GitignoreBuilder;
use schemars::JsonSchema;
use serde::Deserialize;

use super::RunBuiltinTool;
use super::input_cache::InputView;
use super::output::CappedToolOutput;

/// Arguments of `glob`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Glob {
    /// A pattern such as `*.py` or `src/**/*.{ts,tsx}`. Without a slash it matches at any depth.
    #[schemars(length(min = 1, max = 400))]
    pattern: String,
    /// The directory to look in; empty for all documents.
    #[serde(default)]
    #[schemars(length(max = 4096))]
    path: String,
}

impl RunBuiltinTool for Glob {
    const NAME: &'static str = "glob";
    const DESCRIPTION: &'static str = "Lists the paths of the job's documents that match a glob pattern.";

    fn run(self, view: &InputView) -> Result<ToolOutput, String> {
        let listing = view.listing().map_err(|error| error.to_string())?;
        let documents = select(&listing, &self.path, &self.pattern)?;
        let mut output = CappedToolOutput::default();
        let found = documents.len();
        let all = listing.documents.len();
        output.push(&format!("{found} of {all} documents match\n"));
        for document in documents {
            output.push(&format!("{}\n", name::for_display(&document.path)));
        }
        Ok(output.finish("use a narrower `pattern` or `path`"))
    }
}

/// Returns the documents at or below `path` that match `pattern`. An empty path or pattern selects all.
pub(super) fn select<'a>(
    listing: &'a DocumentListing,
    path: &str,
    pattern: &str,
) -> Result<Vec<&'a Document>, String> {
    let invalid = |error: ignore::Error| format!("invalid glob: {error}");
    let (excludes, pattern) = pattern
        .strip_prefix('!')
        .map_or((false, pattern), |rest| (true, rest));
    let mut builder = GitignoreBuilder::new(".");
    let line = pattern.strip_prefix('.').filter(|rest| rest.starts_with('/'));
    builder.add_line(None, line.unwrap_or(pattern)).map_err(invalid)?;
    let globs = builder.build().map_err(invalid)?;
    let matches = |path: &str| globs.matched_path_or_any_parents(path, false).is_ignore();

    let root = path.trim_start_matches("./").trim_matches('/');
    let documents = listing.documents.iter();
    let inside: Vec<(&Document, &str)> = documents
        .filter_map(|document| Some((document, relative_to(&document.path, root)?)))
        .collect();
    if inside.is_empty() && !listing.documents.is_empty() {
        return Err(format!(
            "no document is at or below `{}`; paths are relative to the job's inputs, so omit `path` to see them",
            name::for_display(path)
        ));
    }
    let selected = inside.into_iter().filter(|(document, relative)| {
        pattern.is_empty() || (matches(relative) || matches(&document.path)) != excludes
    });
    Ok(selected.map(|(document, _)| document).collect())
}

/// Returns `path` relative to `root`, or unchanged if it equals `root`. Returns `None` if it is outside
/// `root`.
fn relative_to<'a>(path: &'a str, root: &str) -> Option<&'a str> {
    if matches!(root, "" | ".") || path == root {
        return Some(path);
    }
    path.strip_prefix(root)?.strip_prefix('/')
}

#[cfg(test)]
mod tests;
