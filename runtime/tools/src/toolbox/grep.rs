//! The `grep` tool, which finds the lines of the job's documents that match a regular expression.
//!
//! Unlike `search`, it reads files as they are stored, so it finds code and markup too. Files are read in blocks, and
//! the regex engine runs in linear time.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use anthill_contracts::ports::sources::{Document, InputSources};
use anthill_contracts::ports::tool::ToolOutput;
use anthill_text::encoding::DecodedText;
use anthill_text::name;
use regex::{Regex, RegexBuilder};
use schemars::JsonSchema;
use serde::Deserialize;

use super::input_cache::InputView;
use super::output::{CappedToolOutput, PushOutcome};
use super::{RunBuiltinTool, glob};

/// Maximum number of bytes that one call searches.
const GREP_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Number of bytes read at once. A longer line is searched in pieces.
const BLOCK_BYTES: u64 = 256 * 1024;

/// Maximum number of bytes shown of one line.
const LINE_BYTES_MAX: usize = 400;

/// Arguments of `grep`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Grep {
    /// A regular expression in ripgrep's syntax, matched against each line.
    #[schemars(length(min = 1, max = 1000))]
    pattern: String,
    /// The file or directory to search; empty for all documents.
    #[serde(default)]
    #[schemars(length(max = 4096))]
    path: String,
    /// Search only the files that match this glob, such as `*.py`.
    #[serde(default)]
    #[schemars(length(max = 400))]
    glob: String,
    /// Whether the search ignores case.
    #[serde(default)]
    ignore_case: bool,
    /// Number of lines to show before and after each match.
    #[serde(default)]
    #[schemars(range(max = 100))]
    context: usize,
    /// Maximum number of matching lines to return.
    #[serde(default = "limit_default")]
    #[schemars(range(min = 1, max = 1000))]
    limit: usize,
}

/// One line of a document, without its line ending.
struct GrepLine<'a> {
    number: u64,
    /// The file offset of the line's first byte.
    start: u64,
    text: &'a str,
}

/// The state and output of a `grep` call in progress.
struct GrepSearch<'a> {
    arguments: &'a Grep,
    regex: Regex,
    output: CappedToolOutput,
    count: usize,
}

const fn limit_default() -> usize {
    100
}

impl RunBuiltinTool for Grep {
    const NAME: &'static str = "grep";
    const DESCRIPTION: &'static str = "Finds the lines of the job's documents, including source code, that match a \
        regular expression. Returns `PATH:LINE: TEXT [byte N]`, where N is the `start` at which `read_file` reads \
        that line.";

    fn run(self, view: &InputView) -> Result<ToolOutput, String> {
        let listing = view.listing().map_err(|error| error.to_string())?;
        let documents = glob::select(&listing, &self.path, &self.glob)?;
        if documents.iter().map(|document| document.bytes).sum::<u64>() > GREP_BYTES_MAX {
            return Err(format!(
                "the selected documents exceed {GREP_BYTES_MAX} bytes; select fewer with `path` or `glob`"
            ));
        }
        let mut output = CappedToolOutput::default();
        let regex = self.compile(&mut output)?;
        let mut matches = GrepSearch {
            arguments: &self,
            regex,
            output,
            count: 0,
        };
        for document in &documents {
            if matches.search(view.sources(), document)?.is_break() {
                break;
            }
        }
        Ok(matches.finish(documents.len()))
    }
}

impl Grep {
    /// Compiles the pattern. An invalid regular expression, such as `total(`, is searched for literally.
    fn compile(&self, output: &mut CappedToolOutput) -> Result<Regex, String> {
        let build = |pattern: &str| {
            RegexBuilder::new(pattern)
                .case_insensitive(self.ignore_case)
                .build()
        };
        let regex = match build(&self.pattern) {
            Err(regex::Error::Syntax(error)) => {
                let cause = error
                    .lines()
                    .last()
                    .unwrap_or_default()
                    .trim_start_matches("error: ");
                output.push(&format!(
                    "[not a regular expression ({cause}); searched for the literal text]\n"
                ));
                build(&regex::escape(&self.pattern))
            }
            other => other,
        };
        regex.map_err(|error| format!("invalid `pattern`: {error}"))
    }
}

impl GrepSearch<'_> {
    /// Adds the matches in a document. Breaks once the limit is exceeded or the output is full.
    fn search(&mut self, sources: &dyn InputSources, document: &Document) -> Result<ControlFlow<()>, String> {
        let path = name::for_display(&document.path);
        let context = self.arguments.context;
        let mut before = VecDeque::new();
        let mut after = 0;
        for_each_line(sources, document, |line| {
            let GrepLine { number, start, text } = line;
            let shown = if let Some(found) = self.regex.find(text) {
                self.count += 1;
                if self.count > self.arguments.limit {
                    return ControlFlow::Break(());
                }
                after = context;
                let preceding: String = before.drain(..).collect();
                let text = excerpt(text, found.start());
                format!("{preceding}{path}:{number}: {text} [byte {start}]\n")
            } else if context == 0 {
                return ControlFlow::Continue(());
            } else {
                let shown = format!("{path}-{number}- {}\n", excerpt(text, 0));
                if after == 0 {
                    before.push_back(shown);
                    before.drain(..before.len().saturating_sub(context));
                    return ControlFlow::Continue(());
                }
                after -= 1;
                shown
            };
            match self.output.push(&shown) {
                PushOutcome::Included => ControlFlow::Continue(()),
                PushOutcome::Full => ControlFlow::Break(()),
            }
        })
    }

    fn finish(mut self, documents: usize) -> ToolOutput {
        let limit = self.arguments.limit;
        if self.count == 0 {
            self.output.push(&format!("no match in {documents} documents\n"));
        } else if self.count > limit {
            let note = format!("[more than {limit} lines match; raise `limit`, or narrow the search]\n");
            self.output.push(&note);
        }
        let mut output = self.output.finish("later matches are omitted; narrow the search");
        output.truncated |= self.count > limit;
        output
    }
}

/// Visits the lines of a document until the visitor breaks.
fn for_each_line(
    sources: &dyn InputSources,
    document: &Document,
    mut visit: impl FnMut(GrepLine<'_>) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, String> {
    let mut offset = 0;
    let mut number = 1;
    while offset < document.bytes {
        let block = read_block(sources, document, offset)?;
        let text = block.text();
        let is_last = offset + BLOCK_BYTES >= document.bytes;
        // An incomplete line is left for the next block.
        let end = text
            .rfind('\n')
            .filter(|_| !is_last)
            .map_or(text.len(), |at| at + 1);
        let mut at = 0;
        for piece in text[..end].split_inclusive('\n') {
            let line = GrepLine {
                number,
                start: offset + block.source_start(at) as u64,
                text: piece
                    .trim_end_matches(['\n', '\r'])
                    .trim_start_matches('\u{feff}'),
            };
            if visit(line).is_break() {
                return Ok(ControlFlow::Break(()));
            }
            at += piece.len();
            number += u64::from(piece.ends_with('\n'));
        }
        offset += block.source_end(end) as u64;
    }
    Ok(ControlFlow::Continue(()))
}

/// Reads a non-empty block, dropping an incomplete character at its end.
fn read_block(sources: &dyn InputSources, document: &Document, start: u64) -> Result<DecodedText, String> {
    let bytes = sources.bytes(&document.path, start, BLOCK_BYTES.min(document.bytes - start));
    let bytes = bytes.map_err(|error| error.to_string())?;
    let mut ends = (1..=bytes.len()).rev().take(super::files::CHARACTER_BYTES_MAX);
    let block = ends.find_map(|end| DecodedText::new(bytes[..end].to_vec(), document.encoding));
    block.ok_or_else(|| {
        format!(
            "`{}` has changed since the job listed it",
            name::for_display(&document.path)
        )
    })
}

/// Returns a line, or the part of a long one that surrounds an offset.
fn excerpt(line: &str, offset: usize) -> String {
    if line.len() <= LINE_BYTES_MAX {
        return line.to_owned();
    }
    let start = line.floor_char_boundary(offset.saturating_sub(LINE_BYTES_MAX / 4));
    let end = line.floor_char_boundary(start + LINE_BYTES_MAX);
    let head = if start > 0 { "…" } else { "" };
    let tail = if end < line.len() { "…" } else { "" };
    format!("{head}{}{tail}", &line[start..end])
}

#[cfg(test)]
mod tests;
