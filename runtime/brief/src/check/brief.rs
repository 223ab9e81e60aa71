//! Checks of a brief: its contract, its length limits, and every quotation against its source.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::job::document::SourceRange;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::CheckVerdict;
use anthill_contracts::ports::sources::InputSources;
use anthill_text::word::comparison_key;

use super::ViolationCollector;
use super::quotes::{self, ClaimedQuote};
use crate::brief::{Brief, Citation, Claim};
use crate::compose::{TITLE_CHARS_MAX, word_count};
use crate::limits::BriefLimits;

/// Checks a brief against the question, the output limits and its sources.
pub fn check_brief(
    brief: &Brief,
    question: &str,
    output: &BriefLimits,
    sources: &dyn InputSources,
) -> CheckVerdict {
    let mut check = BriefChecker {
        brief,
        violations: ViolationCollector::default(),
        citations: BTreeMap::new(),
    };
    if brief.question != question {
        check.violations.add(
            ReasonCode::ContractViolation,
            "the brief answers another question than the job's",
        );
    }
    check.check_citations(sources);
    let verified = check.check_claims();
    check.check_citation_order();
    check.check_lengths(output);
    check.check_unused();
    check.violations.into_verdict(claims(brief).count(), verified)
}

/// Iterates over the claims, each with its JSON path in the brief.
fn claims(brief: &Brief) -> impl Iterator<Item = (String, &Claim)> {
    brief
        .sections
        .iter()
        .enumerate()
        .flat_map(|(section_index, section)| {
            let claims = section.claims.iter().enumerate();
            claims.map(move |(index, claim)| (format!("sections[{section_index}].claims[{index}]"), claim))
        })
}

struct BriefChecker<'a> {
    brief: &'a Brief,
    violations: ViolationCollector,
    /// For each citation number, the document's path and whether the quotation was verified.
    citations: BTreeMap<u32, (&'a str, bool)>,
}

impl<'a> BriefChecker<'a> {
    /// Checks that citations are numbered from 1 without gaps, that no range repeats, and that every quotation matches
    /// its file.
    fn check_citations(&mut self, sources: &dyn InputSources) {
        let mut places = BTreeSet::new();
        for (index, citation) in self.brief.citations.iter().enumerate() {
            let Citation {
                n, path, start, end, ..
            } = citation;
            let place = format!("citation {n}");
            if usize::try_from(*n).ok() != Some(index + 1) {
                let detail = format!("{place} is out of order; expected {}", index + 1);
                self.violations.add(ReasonCode::ContractViolation, detail);
            }
            if !places.insert((path, start, end)) {
                self.violations.add(
                    ReasonCode::ContractViolation,
                    format!("{place} repeats an earlier one"),
                );
            }
            let stated = SourceRange {
                start: *start,
                end: *end,
            };
            let claimed = ClaimedQuote {
                path,
                range: stated,
                quote: &citation.quote,
            };
            let violation = quotes::violation(&claimed, &[citation.encoding], sources)
                .or_else(|| quotes::provenance_violation(&claimed, &citation.provenance, sources));
            let entry = (path.as_str(), violation.is_none());
            if self.citations.insert(*n, entry).is_some() {
                self.violations.add(
                    ReasonCode::ContractViolation,
                    format!("the number {n} is given twice"),
                );
            }
            if let Some((reason, detail)) = violation {
                self.violations.add(reason, format!("{place}: {detail}"));
            }
        }
    }

    /// Checks that every claim is non-empty, unique and backed by citations. Returns the number of verified claims.
    fn check_claims(&mut self) -> usize {
        let mut verified = 0;
        let mut seen = BTreeSet::new();
        for (place, claim) in claims(self.brief) {
            self.violations.check_claim_text(&place, &claim.text);
            if !seen.insert(comparison_key(&claim.text)) {
                self.violations.add(
                    ReasonCode::ContractViolation,
                    format!("{place} duplicates an earlier claim"),
                );
            }
            verified += usize::from(self.check_backing(&place, claim));
        }
        verified
    }

    fn check_backing(&mut self, place: &str, claim: &Claim) -> bool {
        if claim.citations.is_empty() {
            self.violations
                .add(ReasonCode::ClaimUncited, format!("{place} has no citation"));
            return false;
        }
        let mut stands = true;
        let mut seen = BTreeSet::new();
        for number in &claim.citations {
            if !seen.insert(number) {
                self.violations.add(
                    ReasonCode::ContractViolation,
                    format!("{place} names citation {number} twice"),
                );
            }
            let known = self.citations.get(number);
            if known.is_none() {
                let detail = format!("{place} names citation {number}, which is not there");
                self.violations.add(ReasonCode::ClaimUncited, detail);
            }
            stands &= known.is_some_and(|(_, quoted)| *quoted);
        }
        stands
    }

    /// Checks that citations are numbered in order of first use, and that all are used.
    fn check_citation_order(&mut self) {
        let mut used = BTreeSet::new();
        let mut next = 1;
        for (place, claim) in claims(self.brief) {
            for number in &claim.citations {
                if used.insert(*number) {
                    if *number != next {
                        let detail = format!(
                            "{place} is the first to use citation {number}; its number should be {next}"
                        );
                        self.violations.add(ReasonCode::ContractViolation, detail);
                    }
                    next += 1;
                }
            }
        }
        let unused: Vec<u32> = self
            .citations
            .keys()
            .copied()
            .filter(|number| !used.contains(number))
            .collect();
        for number in unused {
            self.violations.add(
                ReasonCode::ContractViolation,
                format!("no claim uses citation {number}"),
            );
        }
    }

    fn check_lengths(&mut self, output: &BriefLimits) {
        self.violations
            .check_limit("sections", self.brief.sections.len(), output.sections_max);
        self.violations
            .check_limit("claims", claims(self.brief).count(), output.claims_max);
        let words = claims(self.brief).map(|(_, claim)| word_count(&claim.text)).sum();
        self.violations
            .check_limit("words over all claims", words, output.words_max);
        for (index, section) in self.brief.sections.iter().enumerate() {
            let title_chars = section.title.chars().count();
            if section.title.trim().is_empty() {
                self.violations.add(
                    ReasonCode::ContractViolation,
                    format!("sections[{index}] has no title"),
                );
            }
            if title_chars > TITLE_CHARS_MAX {
                let detail = format!(
                    "sections[{index}] has a title of {title_chars} characters; at most {TITLE_CHARS_MAX} are allowed"
                );
                self.violations.add(ReasonCode::TooLong, detail);
            }
            if section.claims.is_empty() {
                self.violations.add(
                    ReasonCode::ContractViolation,
                    format!("sections[{index}] has no claim"),
                );
            }
        }
        for (path, count) in self.claims_per_document() {
            self.violations.check_limit(
                &format!("claims that cite `{path}` first"),
                count,
                output.claims_per_document_max,
            );
        }
    }

    /// Returns the number of claims per document. A claim counts only for the document of its first citation.
    fn claims_per_document(&self) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        for (_, claim) in claims(self.brief) {
            let first = claim
                .citations
                .first()
                .and_then(|number| self.citations.get(number));
            if let Some((path, _)) = first {
                *counts.entry(*path).or_default() += 1;
            }
        }
        counts
    }

    /// Checks that no document in the unused list is cited or listed twice.
    fn check_unused(&mut self) {
        let cited: BTreeSet<&str> = self
            .brief
            .citations
            .iter()
            .map(|citation| citation.path.as_str())
            .collect();
        let mut listed = BTreeSet::new();
        for path in &self.brief.unused {
            if cited.contains(path.as_str()) {
                self.violations.add(
                    ReasonCode::ContractViolation,
                    format!("`{path}` is cited and listed as unused"),
                );
            }
            if !listed.insert(path) {
                self.violations.add(
                    ReasonCode::ContractViolation,
                    format!("`{path}` is listed as unused twice"),
                );
            }
        }
    }
}
