//! The `list_files` and `read_file` tools, which list a job's documents and read their raw content.

use anthill_contracts::job::attachment::{FILE_BYTES_MAX, FILE_PREFIX, PLACEHOLDER, is_attachment_path};
use anthill_contracts::job::document::{DocumentKind, DocumentSlice, Encoding, Passage};
use anthill_contracts::ports::sources::Document;
use anthill_contracts::ports::tool::ToolOutput;
use anthill_text::{encoding, name};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::RunBuiltinTool;
use super::input_cache::InputView;
use super::output::{CappedToolOutput, PushOutcome};

/// Maximum number of bytes that one `read_file` call returns.
pub const READ_BYTES_MAX: u64 = 16 * 1024;

/// Arguments of `list_files`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListFiles {
    /// List only paths with this prefix.
    #[serde(default)]
    #[schemars(length(max = 4096))]
    prefix: String,
    /// List only paths that sort after this one, to continue a long list.
    #[serde(default)]
    #[schemars(length(max = 4096))]
    after: String,
}

impl RunBuiltinTool for ListFiles {
    const NAME: &'static str = "list_files";
    const DESCRIPTION: &'static str =
        "Lists the documents that you can read, with their type and size, and any files that cannot be read.";

    fn run(self, view: &InputView) -> Result<ToolOutput, String> {
        let listing = view.listing().map_err(|error| error.to_string())?;
        let wanted = |path: &str| path.starts_with(&self.prefix) && path > self.after.as_str();
        let mut output = CappedToolOutput::default();
        let mut last_shown = "";
        let mut found = 0;
        for document in listing.documents.iter().filter(|document| wanted(&document.path)) {
            found += 1;
            let path = name::for_display(&document.path);
            let line = if view.sources().is_visual(&document.path) {
                format!("{path} (image or scan)\n")
            } else {
                format!(
                    "{path} ({}, {} bytes)\n",
                    kind_label(document.kind),
                    document.bytes
                )
            };
            if output.push(&line) == PushOutcome::Included {
                last_shown = &document.path;
            }
        }
        if found == 0 {
            output.push("no document\n");
        }
        for skipped in listing.skipped.iter().filter(|skipped| wanted(&skipped.path)) {
            output.push(&format!(
                "not readable: {} ({})\n",
                name::for_display(&skipped.path),
                skipped.reason.description()
            ));
        }
        Ok(output.finish(&format!("continue with after=\"{last_shown}\", or give a prefix")))
    }
}

const fn kind_label(kind: DocumentKind) -> &'static str {
    match kind {
        DocumentKind::Markdown => "markdown",
        DocumentKind::Html => "html",
        DocumentKind::Source => "source",
        DocumentKind::Text => "text",
    }
}

/// Arguments of `read_file`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadFile {
    /// The document's path, as listed or found by another tool.
    #[schemars(length(min = 1, max = 4096))]
    path: String,
    /// First byte to read.
    #[serde(default)]
    start: u64,
    /// How many bytes to read; at most 16384 are returned.
    #[serde(default = "bytes_default")]
    #[schemars(range(min = 1))]
    bytes: u64,
}

const fn bytes_default() -> u64 {
    8 * 1024
}

impl RunBuiltinTool for ReadFile {
    const NAME: &'static str = "read_file";
    const DESCRIPTION: &'static str = "Reads a document, or a byte range of it, with its markup. Copy quotations exactly from this or `search`.";

    fn run(self, view: &InputView) -> Result<ToolOutput, String> {
        let document = view.document(&self.path)?;
        let path = name::for_display(&document.path);
        if self.start >= document.bytes.max(1) {
            return Err(format!(
                "`{path}` has only {} bytes; use a smaller `start`",
                document.bytes
            ));
        }
        let wanted = self.bytes.min(READ_BYTES_MAX);
        let bytes = view
            .sources()
            .bytes(&document.path, self.start, wanted)
            .map_err(|error| error.to_string())?;
        let shown = decode(&bytes, self.start, document.encoding)
            .ok_or_else(|| format!("`{path}` has changed since the job listed it"))?;
        let passages = passages(view, &document, &shown)?;
        Ok(self.format_output(&document, &shown, passages))
    }
}

impl ReadFile {
    fn format_output(
        &self,
        document: &Document,
        excerpt: &FileExcerpt,
        passages: Vec<Passage>,
    ) -> ToolOutput {
        let start = excerpt.start;
        let end = excerpt.end;
        let all = document.bytes;
        // If the range starts below a table's header, include the header.
        let header = passages.first().and_then(|first| first.structure.header.as_ref());
        let header = header.map_or_else(String::new, |header| format!("[table header: {header}]\n"));
        let mut text = format!(
            "{}, bytes {start} to {end} of {all}:\n{header}{}\n",
            name::for_display(&document.path),
            excerpt.text
        );
        if end < all {
            let rest = format!(
                "[cut: {} of {all} bytes shown; continue with start={end}]\n",
                end - start
            );
            text.push_str(&rest);
        }
        ToolOutput {
            ok: true,
            text,
            truncated: self.bytes > READ_BYTES_MAX && end < all,
            passages,
            is_unknown: false,
            hindrance: None,
            question: None,
            edit: None,
            has_edited: false,
            is_repeat: false,
            note: None,
        }
    }
}

/// Adds the file to the result of `read_file`, if it is an image or has scanned pages.
pub(super) fn with_image(
    view: &InputView,
    arguments: &Value,
    read: Result<ToolOutput, String>,
) -> Result<ToolOutput, String> {
    let given = arguments["path"].as_str().unwrap_or_default();
    let (path, has_text) = match view.document(given) {
        Ok(document) if view.sources().is_visual(&document.path) => {
            (document.path, document.bytes != PLACEHOLDER.len() as u64)
        }
        // A workspace lists only its text files.
        Err(_) if is_attachment_path(given) => (given.trim_start_matches("./").to_owned(), false),
        _ => return read,
    };
    if has_text && arguments["start"].as_u64().is_some_and(|start| start > 0) {
        return read;
    }
    let Ok(bytes) = view.sources().file_bytes(&path, FILE_BYTES_MAX as u64 + 1) else {
        return read;
    };
    let mut output = if has_text {
        read?
    } else {
        ToolOutput::success(format!("{}:", name::for_display(&path)))
    };
    output.text.extend(["\n", &data_url(&bytes)]);
    Ok(output)
}

/// Encodes a file for the agent to attach. The agent detects the format by the content.
pub(super) fn data_url(bytes: &[u8]) -> String {
    FILE_PREFIX.to_owned() + &BASE64_STANDARD.encode(bytes)
}

/// The text of a file range, narrowed to character boundaries.
#[derive(Debug, PartialEq, Eq)]
struct FileExcerpt {
    text: String,
    start: u64,
    end: u64,
}

fn decode(bytes: &[u8], start: u64, encoding: Encoding) -> Option<FileExcerpt> {
    if encoding != Encoding::Utf8 {
        return decode_non_utf8(bytes, start, encoding);
    }
    let is_tail = |byte: &u8| byte & 0xc0 == 0x80;
    let skipped = bytes.iter().take(3).take_while(|byte| is_tail(byte)).count();
    let whole = &bytes[skipped..];
    let text = match std::str::from_utf8(whole) {
        Ok(text) => text,
        // An incomplete character at the end is left for the next call.
        Err(error) if error.error_len().is_none() => {
            std::str::from_utf8(&whole[..error.valid_up_to()]).ok()?
        }
        Err(_) => return None,
    };
    let start = start + skipped as u64;
    Some(FileExcerpt {
        text: text.to_owned(),
        start,
        end: start + text.len() as u64,
    })
}

/// Maximum size of one character in any supported encoding.
pub(super) const CHARACTER_BYTES_MAX: usize = 4;

/// Decodes a range in an encoding that is not self-synchronizing. Drops as few bytes from each end as are
/// needed to get valid text. Nothing is dropped at the start if the offset came from an earlier call, because
/// such offsets are character boundaries.
fn decode_non_utf8(bytes: &[u8], start: u64, encoding: Encoding) -> Option<FileExcerpt> {
    let cuts =
        (0..CHARACTER_BYTES_MAX).flat_map(|head| (0..CHARACTER_BYTES_MAX).map(move |tail| (head, tail)));
    for (head, tail) in cuts {
        let whole = bytes.get(head..bytes.len().checked_sub(tail)?)?;
        if let Some(text) = encoding::decode(whole, encoding) {
            let start = start + head as u64;
            return Some(FileExcerpt {
                text,
                start,
                end: start + whole.len() as u64,
            });
        }
    }
    None
}

/// Returns the passages that are entirely within the range.
fn passages(view: &InputView, document: &Document, excerpt: &FileExcerpt) -> Result<Vec<Passage>, String> {
    let slice = DocumentSlice {
        path: document.path.clone(),
        digest: document.digest,
        start: excerpt.start,
        end: excerpt.end,
    };
    let mut passages = view.sources().read(&slice).map_err(|error| error.to_string())?;
    passages.retain(|passage| passage.end <= excerpt.end);
    Ok(passages)
}

#[cfg(test)]
mod tests;
