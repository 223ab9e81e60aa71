//! Verification of a quotation against the bytes of its source file.

use anthill_contracts::job::document::{Encoding, SourceRange};
use anthill_contracts::job::extracted_text::Provenance;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::sources::{InputSources, SourceError};
use anthill_text::encoding;
use serde_json::json;

use crate::compose::QUOTE_BYTES_MAX;

/// A quotation and the source range that it claims to come from.
pub(super) struct ClaimedQuote<'a> {
    pub(super) path: &'a str,
    pub(super) range: SourceRange,
    pub(super) quote: &'a str,
}

/// Returns a violation unless the source range matches the quotation in one of `encodings`.
pub(super) fn violation(
    claimed: &ClaimedQuote<'_>,
    encodings: &[Encoding],
    sources: &dyn InputSources,
) -> Option<(ReasonCode, String)> {
    let ClaimedQuote {
        path,
        range: SourceRange { start, end },
        quote,
    } = *claimed;
    if !is_inside_inputs(path) {
        return Some((
            ReasonCode::QuoteNotFound,
            format!("the path `{path}` leads outside the job's inputs"),
        ));
    }
    let Some(length) = end.checked_sub(start).filter(|length| *length > 0) else {
        return Some((
            ReasonCode::QuoteNotFound,
            format!("invalid range of `{path}`: bytes {start} to {end}"),
        ));
    };
    if length > QUOTE_BYTES_MAX {
        let detail =
            format!("the quotation from `{path}` has {length} bytes; at most {QUOTE_BYTES_MAX} are allowed");
        return Some((ReasonCode::TooLong, detail));
    }
    match sources.bytes(path, start, length) {
        Ok(bytes) => {
            let is_whole = bytes.len() as u64 == length;
            let stands = is_whole && encoding::decodes_to(&bytes, quote, encodings);
            (!stands).then(|| {
                let detail = format!("bytes {start} to {end} of `{path}` are not the quoted text");
                (ReasonCode::QuoteNotFound, detail)
            })
        }
        Err(error) => Some(source_violation(&error)),
    }
}

/// Returns a violation if a citation states a wrong page, header or extracted text. Omitted ones are not checked.
pub(super) fn provenance_violation(
    claimed: &ClaimedQuote<'_>,
    stated: &Provenance,
    sources: &dyn InputSources,
) -> Option<(ReasonCode, String)> {
    if *stated == Provenance::default() {
        return None;
    }
    let actual = match sources.provenance(claimed.path, claimed.range) {
        Ok(actual) => actual,
        Err(error) => return Some(source_violation(&error)),
    };
    let is_right = (stated.location.is_none() || stated.location == actual.location)
        && (stated.header.is_none() || stated.header == actual.header)
        && (stated.extracted.is_none() || stated.extracted == actual.extracted);
    (!is_right).then(|| {
        let detail = format!(
            "wrong `location`, `header` or `extracted`; expected {}",
            json!(actual)
        );
        (ReasonCode::ContractViolation, detail)
    })
}

fn source_violation(error: &SourceError) -> (ReasonCode, String) {
    let reason = match error {
        SourceError::Changed { .. } | SourceError::Unreadable { .. } => ReasonCode::InputChanged,
        SourceError::DescriptorsExhausted { .. } => ReasonCode::DescriptorsExhausted,
        _ => ReasonCode::QuoteNotFound,
    };
    (reason, error.to_string())
}

/// Returns whether a path stays inside the inputs: it is non-empty, relative and has no `..`. `InputSources`
/// rejects such escapes too, but the check must not depend on its implementation.
pub(super) fn is_inside_inputs(path: &str) -> bool {
    let steps_up = path.split(['/', '\\']).any(|part| part == "..");
    !path.is_empty() && !path.starts_with(['/', '\\']) && !path.contains('\0') && !steps_up
}
