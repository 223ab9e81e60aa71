//! Adds the page, slide or cell, the table header and the extracted text to the citations of a brief.

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::document::SourceRange;
use anthill_contracts::ports::sources::{InputSources, SourceError};

use crate::brief::Brief;

/// Returns the brief with the provenance of every citation.
pub fn with_provenance(mut brief: Brief, sources: &dyn InputSources) -> Result<Brief, AgentFailure> {
    for citation in &mut brief.citations {
        let start = citation.start;
        let end = citation.end;
        match sources.provenance(&citation.path, SourceRange { start, end }) {
            Ok(provenance) => citation.provenance = provenance,
            Err(error @ SourceError::DescriptorsExhausted { .. }) => return Err(AgentFailure::from(&error)),
            // The document has changed. The brief is written without the provenance, and its check reports the change.
            Err(_) => {}
        }
    }
    Ok(brief)
}
