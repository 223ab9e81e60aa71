//! Text extracted from PDF, Office and email files: its storage as a job artifact, and how citations refer to it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::{Blob, Digest};
use crate::id::{ArtifactId, JobId, StepId, TaskId, ToolCallId};
use crate::job::artifact::{ArtifactVersion, ContentTrust};

/// The contract of an artifact that holds extracted text.
pub const CONTRACT: &str = "extracted_text";

/// The subdirectory of the output directory that holds exported texts.
pub const FOLDER: &str = "extracted";

/// Maximum length, in bytes, of the document name within an exported text's file name.
const STEM_BYTES_MAX: usize = 100;

/// Number of hexadecimal digits of the digest in an exported text's file name.
const HASH_DIGITS: usize = 12;

/// Details of where a quotation is in its document, which supplement its byte range.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Provenance {
    /// The part of the original, such as `page 3`, `pages 3-4`, `slide 2` or `Prices!B3:D3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The header of the quoted table row, with its cells separated by ` | `.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
    /// The text that the byte range refers to, if it was extracted from the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extracted: Option<TextRef>,
}

/// A reference to the extracted text of a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TextRef {
    /// Name of the job's artifact that holds the text.
    pub artifact: String,
    /// Digest of the text.
    pub digest: Digest,
    /// Path of the exported text, relative to the output folder.
    pub file: String,
}

impl TextRef {
    /// Creates a reference to the text with this digest, extracted from the document at `path`.
    pub fn new(path: &str, digest: Digest) -> Self {
        let name = path.rsplit('/').next().unwrap_or(path).trim_start_matches('.');
        let is_portable = |letter: char| letter.is_alphanumeric() || ".-_ ".contains(letter);
        let stem =
            name[..name.floor_char_boundary(STEM_BYTES_MAX)].replace(|letter| !is_portable(letter), "_");
        Self {
            artifact: artifact_name(path),
            digest,
            file: format!("{FOLDER}/{stem}{}", file_suffix(digest)),
        }
    }
}

/// The latest stored version of a document's text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredText {
    /// Version number, starting at 1.
    pub version: u32,
    /// Digest of the text.
    pub body: Digest,
}

/// Returns the suffix of an exported text's file name. It identifies the content, so an export never overwrites a
/// different file.
pub fn file_suffix(text: Digest) -> String {
    let hex = blake3::Hash::from_bytes(*text.as_bytes()).to_hex();
    format!(".{}.txt", &hex[..HASH_DIGITS])
}

/// Returns the name of the artifact that holds the text of the document at `path`.
pub fn artifact_name(path: &str) -> String {
    format!("{path}.txt")
}

/// Returns the id of the artifact that holds the text of the document at `path`.
pub fn artifact_id(job_id: JobId, path: &str) -> ArtifactId {
    ArtifactId::derive(owner(job_id), &artifact_name(path))
}

/// Returns the artifact version that stores `text` as the successor of `previous`.
pub fn next_version(job_id: JobId, path: &str, text: &Blob, previous: Option<StoredText>) -> ArtifactVersion {
    let owner = owner(job_id);
    let version = previous.map_or(1, |stored| stored.version + 1);
    ArtifactVersion {
        artifact_id: artifact_id(job_id, path),
        name: artifact_name(path),
        version,
        parent: previous.map(|stored| stored.body),
        body: text.digest(),
        bytes: text.bytes().len() as u64,
        owner,
        key: ToolCallId::derive(StepId::derive(owner, version), CONTRACT, path),
        contract: CONTRACT.to_owned(),
        model: "none".to_owned(),
        trust: ContentTrust::External,
        change: None,
    }
}

/// Returns the placeholder task id that owns extracted texts. No real task has this id, so an extracted text is never a
/// task's output and never on the blackboard.
fn owner(job_id: JobId) -> TaskId {
    TaskId::derive(job_id, "#inputs", None)
}

#[cfg(test)]
mod tests;
