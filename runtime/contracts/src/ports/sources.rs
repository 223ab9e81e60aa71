//! The port through which a job reads its input documents, and no other files.
//!
//! The methods block on disk I/O. Actors must call them on the blocking pool, never in a handler.

use std::path::Path;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::codes::{self, Code};
use crate::digest::{Blob, Digest};
use crate::fault::{AgentFailure, UserError};
use crate::job::document::{
    DocumentKind, DocumentSlice, Encoding, Passage, SkipReason, SkippedFile, SourceRange,
};
use crate::job::extracted_text::Provenance;
use crate::job::image_files::{IMAGES_REMEDY, is_image_path};
use crate::job::table::{self, BatchBuilder, TableHeader, TableRequest};
use crate::job::table_source::{LoadedTable, RowFilter};
use crate::job::task::ReasonCode;
use crate::job::workspace::WorkspaceSpec;

/// Maximum length of a quotation's source range, in bytes. If markup makes a match longer than this, the search
/// continues with the next match.
pub const QUOTE_RANGE_BYTES_MAX: u64 = 8 * 1024;

const NAMED_FILES_MAX: usize = 3;

/// The inputs of one job. For a PDF, Office or email file, all bytes and offsets refer to its extracted text.
pub trait InputSources: Send + Sync {
    /// Lists all documents, sorted by path, and all skipped files with the reason for each.
    fn list(&self) -> Result<DocumentListing, SourceError>;

    /// Like [`Self::list`], but may stop early once `is_enough` returns `true` for the listing so far. Extracting the
    /// text of every document can take minutes.
    fn list_until(
        &self,
        is_enough: &dyn Fn(&DocumentListing) -> bool,
    ) -> Result<DocumentListing, SourceError> {
        let _ = is_enough;
        self.list()
    }

    /// Returns the readable text of a slice. Fails if the file's content no longer matches the slice.
    fn read(&self, slice: &DocumentSlice) -> Result<Vec<Passage>, SourceError>;

    /// Returns up to `bytes_max` raw bytes of a file, from offset `start`. Must reject a path outside the inputs.
    fn bytes(&self, path: &str, start: u64, bytes_max: u64) -> Result<Vec<u8>, SourceError>;

    /// Finds a quotation in a document, either exactly or in an equivalent form (Unicode composition, line
    /// endings, typographic characters, markup). Returns its range, at most `QUOTE_RANGE_BYTES_MAX` long, and
    /// the file's own text in that range.
    fn locate(&self, path: &str, quote: &str) -> Result<Option<LocatedQuote>, SourceError>;

    /// Returns the provenance of a range in a document: its page, slide or cells, its table header, and the
    /// extracted text that it refers to.
    fn provenance(&self, path: &str, range: SourceRange) -> Result<Provenance, SourceError> {
        let _ = (path, range);
        Ok(Provenance::default())
    }

    /// Resolves a variant spelling of a path (Unicode normalization, case, `./`, quotes) to a document's path, if
    /// exactly one document matches. Otherwise returns `path` unchanged.
    fn resolve(&self, path: &str) -> Result<String, SourceError> {
        Ok(path.to_owned())
    }

    /// Whether a document is an image or has scanned pages, so that a model must be shown its file.
    fn is_visual(&self, _path: &str) -> bool {
        false
    }

    /// Returns the start of a file, even if the document is read from its extracted text.
    fn file_bytes(&self, path: &str, bytes_max: u64) -> Result<Vec<u8>, SourceError> {
        self.bytes(path, 0, bytes_max)
    }

    /// Returns the path of the document of the job's input with this index, if that input is a single file.
    fn file_input(&self, _index: usize) -> Option<String> {
        None
    }

    /// Returns the local path of the input directory, if the job has exactly one.
    fn directory(&self) -> Option<&Path> {
        None
    }

    /// Whether the input directory was uploaded, in which case the ignore rules and tracked files of an
    /// enclosing Git repository do not apply.
    fn is_upload(&self) -> bool {
        false
    }

    /// Whether a path in the input directory matches the `include` and `exclude` filters and is not the output of a job.
    fn selects(&self, _path: &str, _is_directory: bool) -> bool {
        false
    }

    /// Copies the job's single input directory for a workspace.
    fn snapshot(&self, workspace: &WorkspaceSpec) -> Result<Vec<Blob>, SourceError> {
        let _ = workspace;
        Err(SourceError::Outside {
            path: "the workspace".to_owned(),
        })
    }

    /// Reads the job's single input as a table.
    fn table(&self, request: &TableRequest) -> Result<(TableHeader, BatchBuilder), UserError> {
        let _ = request;
        Err(table::invalid_table("these inputs have no table"))
    }

    /// Reads the job's single input as a table, without the rows that `filter` lists.
    fn load_table(&self, request: &TableRequest, filter: &RowFilter) -> Result<LoadedTable, UserError> {
        if *filter != RowFilter::default() {
            return Err(table::invalid_table("these inputs cannot skip rows"));
        }
        self.table(request).map(|(header, batches)| LoadedTable {
            header,
            batches,
            ..LoadedTable::default()
        })
    }
}

/// A shared handle to the inputs of a job.
pub type SourcesRef = Arc<dyn InputSources>;

/// The files found in a job's inputs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Listing")]
pub struct DocumentListing {
    /// Documents, sorted by path.
    pub documents: Vec<Document>,
    /// Skipped files, sorted by path.
    pub skipped: Vec<SkippedFile>,
}

/// One document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Document {
    /// Slash-separated path relative to its input.
    pub path: String,
    /// Hash of the file's bytes, together with its extracted text if it has one.
    pub digest: Digest,
    /// Length in bytes of the file, or of its extracted text.
    pub bytes: u64,
    /// Character encoding.
    pub encoding: Encoding,
    /// Document format.
    pub kind: DocumentKind,
    /// Chunk boundaries in ascending order: the start offset of each chunk after the first.
    pub cuts: Vec<u64>,
    /// Hash of the extracted text, for a PDF, Office or mail file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extracted: Option<Digest>,
}

/// A quotation that was found in a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocatedQuote {
    /// The quotation's range in the document.
    pub place: SourceRange,
    /// The file's own text in that range.
    pub quote: String,
    /// The file's character encoding.
    pub encoding: Encoding,
}

/// A failure to read an input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The input folder or file does not exist.
    #[error("the input `{path}` does not exist")]
    Missing { path: String },
    /// The operating system returned an error.
    #[error("the input `{path}` cannot be read: {detail}")]
    Unreadable {
        path: String,
        /// The operating system's error message.
        detail: String,
    },
    /// The process may not open any more files.
    #[error("the input `{path}` cannot be opened: too many open files")]
    DescriptorsExhausted { path: String },
    /// The inputs contain no document.
    #[error(
        "no readable document in {inputs} ({skipped} files skipped, {own} of them output of anthill){causes}"
    )]
    NoDocuments {
        /// The input paths, formatted for display.
        inputs: String,
        /// The number of skipped files.
        skipped: usize,
        /// The number of skipped files that anthill generated itself.
        own: usize,
        /// The first skipped files with their reasons, formatted as the end of the message.
        causes: String,
    },
    /// The path leads outside the inputs.
    #[error("`{path}` is not below the job's inputs")]
    Outside { path: String },
    /// The file has changed since the job listed it.
    #[error("`{path}` has changed since the job listed it")]
    Changed { path: String },
    /// A glob pattern in the job's specification is invalid.
    #[error("the pattern `{pattern}` is not valid: {detail}")]
    Pattern {
        pattern: String,
        /// The parse error.
        detail: String,
    },
}

impl SourceError {
    /// Returns the error for inputs in which every file was skipped.
    pub fn no_documents<'a>(inputs: impl Iterator<Item = &'a Path>, skipped: &[SkippedFile]) -> Self {
        let inputs = inputs.map(|path| format!("`{}`", path.display()));
        let others = skipped.iter().filter(|file| file.reason != SkipReason::OwnOutput);
        let mut others: Vec<&SkippedFile> = others.collect();
        let own = skipped.len() - others.len();
        // List binary files last, because a skipped document matters more to the user than the images next to
        // it.
        others.sort_by_key(|file| file.reason == SkipReason::Binary);
        let named = others.iter().take(NAMED_FILES_MAX);
        let mut causes: Vec<String> = named
            .map(|file| {
                format!(
                    "`{}` ({})",
                    file.path.replace(char::is_control, "?"),
                    file.reason.description()
                )
            })
            .collect();
        if others.len() > NAMED_FILES_MAX {
            causes.push(format!("and {} more", others.len() - NAMED_FILES_MAX));
        }
        let is_visual = |file: &&SkippedFile| file.reason == SkipReason::Scanned || is_image_path(&file.path);
        let remedy = if others.iter().any(is_visual) {
            format!("; for images and scans, use PNG, JPEG or PDF and {IMAGES_REMEDY}")
        } else {
            String::new()
        };
        let colon = if causes.is_empty() { "" } else { ": " };
        Self::NoDocuments {
            inputs: inputs.collect::<Vec<_>>().join(", "),
            skipped: skipped.len(),
            own,
            causes: format!("{colon}{}{remedy}", causes.join(", ")),
        }
    }

    /// Returns the stable error code.
    pub const fn code(&self) -> &'static Code {
        match self {
            Self::Missing { .. } => &codes::INPUT_MISSING,
            Self::Unreadable { .. } => &codes::INPUT_UNREADABLE,
            Self::DescriptorsExhausted { .. } => &codes::DESCRIPTORS_EXHAUSTED,
            Self::NoDocuments { .. } => &codes::INPUT_EMPTY,
            Self::Outside { .. } => &codes::INPUT_OUTSIDE,
            Self::Changed { .. } => &codes::INPUT_CHANGED,
            Self::Pattern { .. } => &codes::SPEC_VALUE,
        }
    }
}

impl From<&SourceError> for AgentFailure {
    /// Converts an input error to the failure that is reported to the lead.
    fn from(error: &SourceError) -> Self {
        let reason = match error {
            SourceError::Changed { .. } | SourceError::Missing { .. } | SourceError::Unreadable { .. } => {
                ReasonCode::InputChanged
            }
            SourceError::DescriptorsExhausted { .. } => ReasonCode::DescriptorsExhausted,
            SourceError::Outside { .. } => ReasonCode::PolicyDenied,
            SourceError::NoDocuments { .. } | SourceError::Pattern { .. } => ReasonCode::ContractViolation,
        };
        Self {
            reason,
            detail: format!("{}: {error}", error.code().id),
            concerns_job: reason == ReasonCode::DescriptorsExhausted,
        }
    }
}

impl From<SourceError> for UserError {
    fn from(error: SourceError) -> Self {
        Self::new(error.code(), &error)
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    DocumentListing as Listing, InputSources as Sources, QUOTE_RANGE_BYTES_MAX as PLACE_BYTES_MAX,
};
