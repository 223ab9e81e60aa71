//! Selects the reader for a file.

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::Extracted;

use crate::kind::Kind;
use crate::limits::Result;

pub(crate) fn extract(path: &str, bytes: &[u8]) -> Result<Extracted> {
    Err(Kind::of(path, bytes).map_or(SkipReason::Binary, |_| SkipReason::Damaged))
}
