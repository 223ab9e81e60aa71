//! The `search` tool, which ranks the passages of a job's inputs against a query with BM25.

use std::fmt::Write as _;

use anthill_contracts::job::document::Passage;
use anthill_contracts::ports::tool::ToolOutput;
use anthill_text::name;
use schemars::JsonSchema;
use serde::Deserialize;

use super::RunBuiltinTool;
use super::input_cache::InputView;
use super::output::{CappedToolOutput, PushOutcome};

/// Arguments of `search`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Search")]
pub(super) struct SearchPassages {
    /// Keywords to search for.
    #[schemars(length(min = 1, max = 400))]
    query: String,
    /// Maximum number of passages to return.
    #[serde(default = "limit_default")]
    #[schemars(range(min = 1, max = 20))]
    limit: usize,
}

const fn limit_default() -> usize {
    8
}

impl RunBuiltinTool for SearchPassages {
    const NAME: &'static str = "search";
    const DESCRIPTION: &'static str =
        "Searches the documents by keywords, and returns the best passages with their paths.";

    fn run(self, view: &InputView) -> Result<ToolOutput, String> {
        let index = view.index().map_err(|error| error.to_string())?;
        let hits = index.search(&self.query, self.limit);
        let mut output = CappedToolOutput::default();
        output.push(&index.summary(hits.len()));
        for (position, hit) in hits.into_iter().enumerate() {
            let passage = index
                .passage(view.sources(), hit)
                .map_err(|error| error.to_string())?;
            if output.push(&format_hit(position + 1, &passage)) == PushOutcome::Included {
                output.push_passage(passage);
            }
        }
        Ok(output.finish("ask for fewer passages, or read the file"))
    }
}

fn format_hit(number: usize, passage: &Passage) -> String {
    let mut text = format!(
        "[{number}] {}, bytes {} to {}",
        name::for_display(&passage.path),
        passage.start,
        passage.end
    );
    if let Some(heading) = &passage.heading {
        // Writing to a string cannot fail.
        let _ = write!(text, ", under \"{heading}\"");
    }
    text.push_str(":\n");
    if let Some(header) = &passage.structure.header {
        let _ = writeln!(text, "[table header: {header}]");
    }
    let _ = write!(text, "{}\n\n", passage.text);
    text
}

#[cfg(test)]
mod tests;
