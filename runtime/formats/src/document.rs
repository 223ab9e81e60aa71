//! Selects the reader for a file.

use std::panic::{self, AssertUnwindSafe};

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::Extracted;

use crate::kind::Kind;
use crate::limits::{Budget, Result, UNPACKED_BYTES_MAX, damaged};
use crate::{mail, office, pdf};

pub(crate) fn extract(path: &str, bytes: &[u8]) -> Result<Extracted> {
    let kind = Kind::of(path, bytes).ok_or(SkipReason::Binary)?;
    read(kind, path, bytes, &mut Budget::new(UNPACKED_BYTES_MAX))
}

/// Reads a document or an attachment. A panic fails only this file.
fn read(kind: Kind, path: &str, bytes: &[u8], budget: &mut Budget) -> Result<Extracted> {
    let run = AssertUnwindSafe(|| match kind {
        Kind::Pdf => pdf::read(bytes, budget),
        Kind::Package => office::read_package(path, bytes, budget),
        Kind::Compound => office::read_compound(bytes),
        Kind::Mail => mail::read(bytes, budget, read),
        Kind::Unread => Err(SkipReason::OldFormat),
        Kind::Unknown => Err(SkipReason::Damaged),
    });
    panic::catch_unwind(run).map_err(damaged)?
}
