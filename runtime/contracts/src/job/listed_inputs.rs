//! Reads a job's input documents, and detects those modified since the job listed them.
//!
//! These functions block on disk I/O, like the underlying port.

use std::collections::BTreeSet;
use std::fmt;

use crate::codes;
use crate::fault::AgentFailure;
use crate::job::coverage::Coverage;
use crate::job::document::{DocumentSlice, Passage};
use crate::job::task::ReasonCode;
use crate::ports::sources::{InputSources, SourceError};

/// Reads a document slice as it was listed. If the document has changed since, the error fails only the task and not
/// the job.
pub fn read(sources: &dyn InputSources, slice: &DocumentSlice) -> Result<Vec<Passage>, AgentFailure> {
    let path = &slice.path;
    if slice.start == slice.end {
        let detail = format!(
            "{}: the input `{path}` could not be read when it was listed",
            codes::INPUT_UNREADABLE.id
        );
        return Err(AgentFailure {
            reason: ReasonCode::InputUnreadable,
            detail,
            concerns_job: false,
        });
    }
    sources.read(slice).map_err(|error| match error {
        SourceError::Changed { .. } => changed_input_failure(error),
        error if indicates_change(&error) => {
            changed_input_failure(format!("`{path}` has changed since it was listed: {error}"))
        }
        error => AgentFailure::from(&error),
    })
}

/// Returns an error if the document has changed since the job listed it.
pub fn ensure_unchanged(
    sources: &dyn InputSources,
    slice: Option<&DocumentSlice>,
) -> Result<(), AgentFailure> {
    let Some(slice) = slice else { return Ok(()) };
    let nothing_of_it = DocumentSlice {
        start: 0,
        end: 0,
        ..slice.clone()
    };
    if is_unchanged(sources, &nothing_of_it)? {
        return Ok(());
    }
    Err(changed_input_failure(format!(
        "`{}` has changed since the job listed it",
        slice.path
    )))
}

/// Returns the `paths` whose documents have changed since the job listed them, excluding any that `coverage` already
/// marks as changed.
pub fn changed_paths(
    sources: &dyn InputSources,
    coverage: &Coverage,
    paths: BTreeSet<String>,
) -> Result<Vec<String>, AgentFailure> {
    let mut changed = Vec::new();
    for path in paths {
        let Some(digest) = coverage
            .digest(&path)
            .filter(|_| !coverage.set_aside.contains(&path))
        else {
            continue;
        };
        let start = 0;
        let end = 0;
        let slice = DocumentSlice {
            path,
            digest,
            start,
            end,
        };
        if !is_unchanged(sources, &slice)? {
            changed.push(slice.path);
        }
    }
    Ok(changed)
}

/// Returns the failure for a task that depends on a changed document.
pub fn changed_input_failure(detail: impl fmt::Display) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::InputChanged,
        detail: format!("{}: {detail}", codes::INPUT_CHANGED.id),
        concerns_job: false,
    }
}

/// Whether a document's content is unchanged. Reads an empty slice, which verifies the digest without
/// returning any text.
fn is_unchanged(sources: &dyn InputSources, slice: &DocumentSlice) -> Result<bool, AgentFailure> {
    match sources.read(slice) {
        Ok(_) => Ok(true),
        Err(error) if indicates_change(&error) => Ok(false),
        Err(error) => Err(AgentFailure::from(&error)),
    }
}

/// Whether `error` means that a listed document has changed: it was modified, removed, made unreadable or replaced by
/// something else.
const fn indicates_change(error: &SourceError) -> bool {
    matches!(
        error,
        SourceError::Changed { .. }
            | SourceError::Missing { .. }
            | SourceError::Unreadable { .. }
            | SourceError::Outside { .. }
    )
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    changed_input_failure as changed_input, changed_paths as changed, ensure_unchanged as demand_unchanged,
};
