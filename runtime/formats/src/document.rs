//! Selects the reader for a file.

use std::panic::{self, AssertUnwindSafe};

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::ExtractedText;

use crate::kind::DocumentFormat;
use crate::limits::{ByteBudget, Result, UNPACKED_BYTES_MAX, damaged};
use crate::{mail, office, pdf};

pub(crate) fn extract(path: &str, bytes: &[u8]) -> Result<ExtractedText> {
    let kind = DocumentFormat::detect(path, bytes).ok_or(SkipReason::Binary)?;
    read(kind, path, bytes, &mut ByteBudget::new(UNPACKED_BYTES_MAX))
}

/// Reads a document or an attachment. A panic fails only this file.
fn read(kind: DocumentFormat, path: &str, bytes: &[u8], budget: &mut ByteBudget) -> Result<ExtractedText> {
    let run = AssertUnwindSafe(|| match kind {
        DocumentFormat::Pdf => pdf::read(bytes, budget),
        DocumentFormat::Package => office::read_package(path, bytes, budget),
        DocumentFormat::Compound => office::read_compound(bytes),
        DocumentFormat::Mail => mail::read(bytes, budget, read),
        DocumentFormat::Unsupported => Err(SkipReason::OldFormat),
        DocumentFormat::Unknown => Err(SkipReason::Damaged),
    });
    panic::catch_unwind(run).map_err(damaged)?
}
