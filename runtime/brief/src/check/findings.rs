//! Checks of the report that the `reader` role produces for a document (contract `findings`).

use std::collections::BTreeSet;

use anthill_contracts::job::document::Encoding;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::CheckVerdict;
use anthill_contracts::ports::sources::InputSources;
use anthill_text::word::comparison_key;

use super::quality::ScoringTarget;
use super::quotes::{self, ClaimedQuote};
use super::{ViolationCollector, scale_score};
use crate::brief::{Findings, Quote};
use crate::compose::missing_quote_message;

/// The requirements for a `Findings` report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FindingsRequirements<'a> {
    /// The document that was read; quotations from any other are rejected. `None` allows any document.
    pub path: Option<&'a str>,
    pub claims_max: u32,
    /// The content that the report should cover. If set, the score depends on this coverage as well as on verification.
    pub wanted: Option<&'a ScoringTarget>,
}

/// Checks a report against its sources. An empty report is valid, and means that the document does not answer the question.
pub fn check_findings(
    findings: &Findings,
    rule: FindingsRequirements<'_>,
    sources: &dyn InputSources,
) -> CheckVerdict {
    let mut violations = ViolationCollector::default();
    violations.check_limit("claims", findings.claims.len(), rule.claims_max);
    let mut seen = BTreeSet::new();
    let mut verified: Vec<String> = Vec::new();
    for (index, finding) in findings.claims.iter().enumerate() {
        let place = format!("claims[{index}]");
        violations.check_claim_text(&place, &finding.text);
        if !seen.insert(comparison_key(&finding.text)) {
            violations.add(
                ReasonCode::ContractViolation,
                format!("{place} duplicates an earlier claim"),
            );
        }
        if finding.quotes.is_empty() {
            violations.add(ReasonCode::ClaimUncited, format!("{place} has no quotation"));
        }
        let mut stands = !finding.quotes.is_empty();
        for (quote_index, quote) in finding.quotes.iter().enumerate() {
            let quote_place = format!("{place}.quotes[{quote_index}]");
            if let Some((reason, detail)) = quote_violation(quote, &quote_place, rule, sources) {
                violations.add(reason, detail);
                stands = false;
            }
        }
        if stands {
            let quoted = finding.quotes.iter().map(|quote| quote.quote.as_str());
            verified.push(quoted.collect::<Vec<_>>().join(" "));
        }
    }
    let verdict = violations.into_verdict(findings.claims.len(), verified.len());
    match rule.wanted {
        Some(wanted) => scale_score(verdict, wanted.score(&verified)),
        None => verdict,
    }
}

fn quote_violation(
    quote: &Quote,
    place: &str,
    rule: FindingsRequirements<'_>,
    sources: &dyn InputSources,
) -> Option<(ReasonCode, String)> {
    if let Some(path) = rule.path.filter(|path| *path != quote.path) {
        let detail = format!("{place} quotes `{}`, but the document is `{path}`", quote.path);
        return Some((ReasonCode::QuoteNotFound, detail));
    }
    let Some(stated) = quote.place else {
        return Some((ReasonCode::QuoteNotFound, missing_quote_message(place, quote)));
    };
    let claimed = ClaimedQuote {
        path: &quote.path,
        range: stated,
        quote: &quote.quote,
    };
    // A report does not state its file's encoding, so any is accepted. A brief does, and is checked against it.
    let (reason, detail) = quotes::violation(&claimed, Encoding::ALL, sources)?;
    Some((reason, format!("{place}: {detail}")))
}
