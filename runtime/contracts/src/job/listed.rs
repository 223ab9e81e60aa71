//! Documents as the job listed them: reading one, and telling which are not what they were.
//!
//! The functions block on the disk, as the port below them does.

use std::collections::BTreeSet;
use std::fmt;

use crate::codes;
use crate::fault::AgentFailure;
use crate::job::coverage::Coverage;
use crate::job::document::{DocumentSlice, Passage};
use crate::job::task::ReasonCode;
use crate::ports::sources::{SourceError, Sources};

/// Reads a document as it was listed. One that has changed since is the trouble of its task alone.
pub fn read(sources: &dyn Sources, slice: &DocumentSlice) -> Result<Vec<Passage>, AgentFailure> {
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
        SourceError::Changed { .. } => changed_input(error),
        error if is_change(&error) => {
            changed_input(format!("`{path}` has changed since it was listed: {error}"))
        }
        error => AgentFailure::from(&error),
    })
}

/// Refuses to go on with a document that is not what it was when the job listed it.
pub fn demand_unchanged(sources: &dyn Sources, slice: Option<&DocumentSlice>) -> Result<(), AgentFailure> {
    let Some(slice) = slice else { return Ok(()) };
    let nothing_of_it = DocumentSlice {
        start: 0,
        end: 0,
        ..slice.clone()
    };
    if is_unchanged(sources, &nothing_of_it)? {
        return Ok(());
    }
    Err(changed_input(format!(
        "`{}` has changed since the job listed it",
        slice.path
    )))
}

/// Which of these documents are not what they were when the job listed them, those left out that are set aside already.
pub fn changed(
    sources: &dyn Sources,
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

/// Why a task cannot go on that rests on a document which is not what it was.
pub fn changed_input(detail: impl fmt::Display) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::InputChanged,
        detail: format!("{}: {detail}", codes::INPUT_CHANGED.id),
        concerns_job: false,
    }
}

/// Whether a document has the content that it had. Reading none of it compares the content and nothing else.
fn is_unchanged(sources: &dyn Sources, slice: &DocumentSlice) -> Result<bool, AgentFailure> {
    match sources.read(slice) {
        Ok(_) => Ok(true),
        Err(error) if is_change(&error) => Ok(false),
        Err(error) => Err(AgentFailure::from(&error)),
    }
}

/// Whether this is what a document says that was there when the job listed it: it is gone, the right was taken to
/// read it away, or something else stands in its place.
const fn is_change(error: &SourceError) -> bool {
    matches!(
        error,
        SourceError::Changed { .. }
            | SourceError::Missing { .. }
            | SourceError::Unreadable { .. }
            | SourceError::Outside { .. }
    )
}
