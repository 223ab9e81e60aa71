//! The job's input documents as a port: what may be read, and nothing else.
//!
//! The methods block on the disk. Actors call them on the blocking pool, never in a handler.

use std::path::Path;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::codes::{self, Code};
use crate::digest::{Blob, Digest};
use crate::fault::{AgentFailure, UserError};
use crate::job::document::{DocumentKind, DocumentSlice, Encoding, Passage, Place, SkipReason, Skipped};
use crate::job::extracted::Provenance;
use crate::job::table::{self, Batches, TableHeader, TableRequest};
use crate::job::task::ReasonCode;
use crate::job::workspace::WorkspaceSpec;

/// Longest place of quoted words, in bytes: of words with more markup between them, another place is looked for.
pub const PLACE_BYTES_MAX: u64 = 8 * 1024;

/// Most skipped files that an error names.
const NAMED_FILES_MAX: usize = 3;

/// The inputs of one job. For a PDF, Office or mail file, all bytes and offsets are those of its extracted text.
pub trait Sources: Send + Sync {
    /// Lists every document, sorted by path, and every file that is no document, with the reason.
    fn list(&self) -> Result<Listing, SourceError>;

    /// Lists like [`Self::list`], but may stop early once `is_enough` holds for what was found so far. Extracting the text of
    /// every document can take minutes.
    fn list_until(&self, is_enough: &dyn Fn(&Listing) -> bool) -> Result<Listing, SourceError> {
        let _ = is_enough;
        self.list()
    }

    /// The readable text of a slice. Fails where the file's content is not what the slice says.
    fn read(&self, slice: &DocumentSlice) -> Result<Vec<Passage>, SourceError>;

    /// The raw bytes of a file, at most `bytes_max` from `start`, refused outside the inputs.
    fn bytes(&self, path: &str, start: u64, bytes_max: u64) -> Result<Vec<u8>, SourceError>;

    /// Where a document contains quoted words: exactly, or as the same words in another form (composed letters,
    /// line ends, typographic signs, markup). The answer holds the place, at most [`PLACE_BYTES_MAX`] long, and the file's
    /// own text there.
    fn locate(&self, path: &str, quote: &str) -> Result<Option<LocatedQuote>, SourceError>;

    /// Returns the page, slide or cells, the table header and the extracted text of a place in a document.
    fn provenance(&self, path: &str, place: Place) -> Result<Provenance, SourceError> {
        let _ = (path, place);
        Ok(Provenance::default())
    }

    /// The path of the document that is meant where it is named in another form (normal form, case, `./`,
    /// quoted), if there is exactly one; else the path as it is given.
    fn resolve(&self, path: &str) -> Result<String, SourceError> {
        Ok(path.to_owned())
    }

    /// Returns the only input directory on this machine.
    fn directory(&self) -> Option<&Path> {
        None
    }

    /// Whether that directory was uploaded, so that no repository around it applies.
    fn is_upload(&self) -> bool {
        false
    }

    /// Whether `include` and `exclude` select a path in that directory, and it is no output of a job.
    fn selects(&self, _path: &str, _is_directory: bool) -> bool {
        false
    }

    /// Copies the only input directory for a workspace.
    fn snapshot(&self, workspace: &WorkspaceSpec) -> Result<Vec<Blob>, SourceError> {
        let _ = workspace;
        Err(SourceError::Outside {
            path: "the workspace".to_owned(),
        })
    }

    /// Reads the only input as a table.
    fn table(&self, request: &TableRequest) -> Result<(TableHeader, Batches), UserError> {
        let _ = request;
        Err(table::invalid("these inputs have no table"))
    }
}

/// Shared inputs of a job.
pub type SourcesRef = Arc<dyn Sources>;

/// The files found in a job's inputs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Listing {
    /// Documents, sorted by path.
    pub documents: Vec<Document>,
    /// Skipped files, sorted by path.
    pub skipped: Vec<Skipped>,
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

/// Quoted words that were found in a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocatedQuote {
    /// Its place.
    pub place: Place,
    /// The file's own text there.
    pub quote: String,
    /// How the file's bytes become text.
    pub encoding: Encoding,
}

/// Failed to read an input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The input folder or file does not exist.
    #[error("the input `{path}` does not exist")]
    Missing {
        /// The path.
        path: String,
    },
    /// The operating system refused.
    #[error("the input `{path}` cannot be read: {detail}")]
    Unreadable {
        /// The path.
        path: String,
        /// What the operating system said.
        detail: String,
    },
    /// The process may not open any more files.
    #[error("the input `{path}` cannot be opened: too many open files")]
    DescriptorsExhausted {
        /// The path.
        path: String,
    },
    /// There is no document in the inputs.
    #[error(
        "no readable document in {inputs} ({skipped} files skipped, {own} of them output of anthill){causes}"
    )]
    NoDocuments {
        /// The inputs.
        inputs: String,
        /// How many files were skipped.
        skipped: usize,
        /// How many of these this program has written itself.
        own: usize,
        /// The first skipped files with their reasons, as the end of the message.
        causes: String,
    },
    /// The path leads outside the inputs.
    #[error("`{path}` is not below the job's inputs")]
    Outside {
        /// The path.
        path: String,
    },
    /// The content is not what it was when the job listed it.
    #[error("`{path}` has changed since the job listed it")]
    Changed {
        /// The path.
        path: String,
    },
    /// A glob of the spec does not parse.
    #[error("the pattern `{pattern}` is not valid: {detail}")]
    Pattern {
        /// The pattern.
        pattern: String,
        /// Why.
        detail: String,
    },
}

impl SourceError {
    /// Returns the error for inputs in which every file was skipped.
    pub fn no_documents<'a>(inputs: impl Iterator<Item = &'a Path>, skipped: &[Skipped]) -> Self {
        let inputs = inputs.map(|path| format!("`{}`", path.display()));
        let others = skipped.iter().filter(|file| file.reason != SkipReason::OwnOutput);
        let mut others: Vec<&Skipped> = others.collect();
        let own = skipped.len() - others.len();
        // A scanned contract matters more than the images beside it.
        others.sort_by_key(|file| file.reason == SkipReason::Binary);
        let named = others.iter().take(NAMED_FILES_MAX);
        let mut causes: Vec<String> = named
            .map(|file| {
                format!(
                    "`{}` ({})",
                    file.path.replace(char::is_control, "?"),
                    file.reason.words()
                )
            })
            .collect();
        if others.len() > NAMED_FILES_MAX {
            causes.push(format!("and {} more", others.len() - NAMED_FILES_MAX));
        }
        let colon = if causes.is_empty() { "" } else { ": " };
        Self::NoDocuments {
            inputs: inputs.collect::<Vec<_>>().join(", "),
            skipped: skipped.len(),
            own,
            causes: format!("{colon}{}", causes.join(", ")),
        }
    }

    /// The stable code.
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
    /// What the lead must know of an input that cannot be read.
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
