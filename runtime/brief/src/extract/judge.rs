//! The built-in review of claims: each must share its terms with its quotations.

use anthill_contracts::ports::model::OpinionAnswer;

use super::words::{Language, truncate_bytes};
use crate::brief::Finding;

/// Minimum share of a claim's terms that must appear in its quotations.
const SHARED_MIN: f64 = 0.5;
const REASONS_MAX: usize = 8;
const SHOWN_BYTES_MAX: usize = 120;

/// Accepts the claims if each is supported by its quotations.
pub(super) fn review_claims(claims: &[Finding]) -> OpinionAnswer {
    let texts: Vec<&str> = claims.iter().map(|claim| claim.text.as_str()).collect();
    let language = Language::detect(&texts.join("\n"));
    let mut reasons: Vec<String> = claims
        .iter()
        .filter(|claim| !is_supported(claim, language))
        .map(rejection_reason)
        .collect();
    let accept = reasons.is_empty();
    reasons.truncate(REASONS_MAX);
    OpinionAnswer { accept, reasons }
}

fn is_supported(claim: &Finding, language: &Language) -> bool {
    let terms = language.terms(&claim.text);
    let quoted: Vec<String> = claim
        .quotes
        .iter()
        .flat_map(|quote| language.terms(&quote.quote))
        .collect();
    let shared = terms.iter().filter(|term| quoted.contains(term)).count();
    // The claim for a table row or a line of code includes its header or heading, which may be longer than the
    // quotation.
    let is_labelled = quoted.iter().all(|term| terms.contains(term));
    shared > 0 && (is_labelled || shared as f64 >= SHARED_MIN * terms.len() as f64)
}

fn rejection_reason(claim: &Finding) -> String {
    let shown = truncate_bytes(&claim.text, SHOWN_BYTES_MAX);
    match claim.quotes.len() {
        0 => format!("no quotation supports \"{shown}\""),
        _ => format!("no quotation says what \"{shown}\" says"),
    }
}

#[cfg(test)]
mod tests;
