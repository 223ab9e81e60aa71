//! Checks of a brief: its contract, its length limits, and every quotation against its source.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::job::document::Place;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::Verdict;
use anthill_contracts::ports::sources::Sources;
use anthill_text::word::compared;

use super::Flaws;
use super::quotes::{self, Claimed};
use crate::brief::{Brief, Citation, Claim};
use crate::compose::{TITLE_CHARS_MAX, word_count};
use crate::limits::Limits;

/// Checks a brief against the question, the output limits and its sources.
pub fn check_brief(brief: &Brief, question: &str, output: &Limits, sources: &dyn Sources) -> Verdict {
    let mut check = Check {
        brief,
        flaws: Flaws::default(),
        standing: BTreeMap::new(),
    };
    if brief.question != question {
        check.flaws.add(
            ReasonCode::ContractViolation,
            "the brief answers another question than the job's",
        );
    }
    check.citations(sources);
    let verified = check.claims();
    check.order_of_numbers();
    check.lengths(output);
    check.left_over();
    check.flaws.verdict(claims(brief).count(), verified)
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

struct Check<'a> {
    brief: &'a Brief,
    flaws: Flaws,
    /// For each citation number, the document's path and whether the quotation was verified.
    standing: BTreeMap<u32, (&'a str, bool)>,
}

impl<'a> Check<'a> {
    /// Checks that citations are numbered from 1 without gaps, that no range repeats, and that every quotation matches
    /// its file.
    fn citations(&mut self, sources: &dyn Sources) {
        let mut places = BTreeSet::new();
        for (index, citation) in self.brief.citations.iter().enumerate() {
            let Citation {
                n, path, start, end, ..
            } = citation;
            let place = format!("citation {n}");
            if usize::try_from(*n).ok() != Some(index + 1) {
                let detail = format!("{place} is out of order; expected {}", index + 1);
                self.flaws.add(ReasonCode::ContractViolation, detail);
            }
            if !places.insert((path, start, end)) {
                self.flaws.add(
                    ReasonCode::ContractViolation,
                    format!("{place} repeats an earlier one"),
                );
            }
            let stated = Place {
                start: *start,
                end: *end,
            };
            let claimed = Claimed {
                path,
                place: stated,
                quote: &citation.quote,
            };
            let flaw = quotes::flaw(&claimed, &[citation.encoding], sources)
                .or_else(|| quotes::provenance_flaw(&claimed, &citation.provenance, sources));
            let entry = (path.as_str(), flaw.is_none());
            if self.standing.insert(*n, entry).is_some() {
                self.flaws.add(
                    ReasonCode::ContractViolation,
                    format!("the number {n} is given twice"),
                );
            }
            if let Some((reason, detail)) = flaw {
                self.flaws.add(reason, format!("{place}: {detail}"));
            }
        }
    }

    /// Checks that every claim is non-empty, unique and backed by citations. Returns the number of verified claims.
    fn claims(&mut self) -> usize {
        let mut verified = 0;
        let mut seen = BTreeSet::new();
        for (place, claim) in claims(self.brief) {
            self.flaws.claim_text(&place, &claim.text);
            if !seen.insert(compared(&claim.text)) {
                self.flaws.add(
                    ReasonCode::ContractViolation,
                    format!("{place} duplicates an earlier claim"),
                );
            }
            verified += usize::from(self.is_backed(&place, claim));
        }
        verified
    }

    fn is_backed(&mut self, place: &str, claim: &Claim) -> bool {
        if claim.citations.is_empty() {
            self.flaws
                .add(ReasonCode::ClaimUncited, format!("{place} has no citation"));
            return false;
        }
        let mut stands = true;
        let mut seen = BTreeSet::new();
        for number in &claim.citations {
            if !seen.insert(number) {
                self.flaws.add(
                    ReasonCode::ContractViolation,
                    format!("{place} names citation {number} twice"),
                );
            }
            let known = self.standing.get(number);
            if known.is_none() {
                let detail = format!("{place} names citation {number}, which is not there");
                self.flaws.add(ReasonCode::ClaimUncited, detail);
            }
            stands &= known.is_some_and(|(_, quoted)| *quoted);
        }
        stands
    }

    /// Checks that citations are numbered in order of first use, and that all are used.
    fn order_of_numbers(&mut self) {
        let mut used = BTreeSet::new();
        let mut next = 1;
        for (place, claim) in claims(self.brief) {
            for number in &claim.citations {
                if used.insert(*number) {
                    if *number != next {
                        let detail = format!(
                            "{place} is the first to use citation {number}; its number should be {next}"
                        );
                        self.flaws.add(ReasonCode::ContractViolation, detail);
                    }
                    next += 1;
                }
            }
        }
        let unused: Vec<u32> = self
            .standing
            .keys()
            .copied()
            .filter(|number| !used.contains(number))
            .collect();
        for number in unused {
            self.flaws.add(
                ReasonCode::ContractViolation,
                format!("no claim uses citation {number}"),
            );
        }
    }

    fn lengths(&mut self, output: &Limits) {
        self.flaws
            .bound("sections", self.brief.sections.len(), output.sections_max);
        self.flaws
            .bound("claims", claims(self.brief).count(), output.claims_max);
        let words = claims(self.brief).map(|(_, claim)| word_count(&claim.text)).sum();
        self.flaws.bound("words over all claims", words, output.words_max);
        for (index, section) in self.brief.sections.iter().enumerate() {
            let title_chars = section.title.chars().count();
            if section.title.trim().is_empty() {
                self.flaws.add(
                    ReasonCode::ContractViolation,
                    format!("sections[{index}] has no title"),
                );
            }
            if title_chars > TITLE_CHARS_MAX {
                let detail = format!(
                    "sections[{index}] has a title of {title_chars} characters; at most {TITLE_CHARS_MAX} are allowed"
                );
                self.flaws.add(ReasonCode::TooLong, detail);
            }
            if section.claims.is_empty() {
                self.flaws.add(
                    ReasonCode::ContractViolation,
                    format!("sections[{index}] has no claim"),
                );
            }
        }
        for (path, count) in self.claims_per_document() {
            self.flaws.bound(
                &format!("claims that cite `{path}` first"),
                count,
                output.claims_per_document_max,
            );
        }
    }

    /// Counts each claim for the document that it cites first. Further citations do not count.
    fn claims_per_document(&self) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        for (_, claim) in claims(self.brief) {
            let first = claim
                .citations
                .first()
                .and_then(|number| self.standing.get(number));
            if let Some((path, _)) = first {
                *counts.entry(*path).or_default() += 1;
            }
        }
        counts
    }

    /// Checks that no document in the unused list is cited or listed twice.
    fn left_over(&mut self) {
        let cited: BTreeSet<&str> = self
            .brief
            .citations
            .iter()
            .map(|citation| citation.path.as_str())
            .collect();
        let mut listed = BTreeSet::new();
        for path in &self.brief.unused {
            if cited.contains(path.as_str()) {
                self.flaws.add(
                    ReasonCode::ContractViolation,
                    format!("`{path}` is cited and listed as unused"),
                );
            }
            if !listed.insert(path) {
                self.flaws.add(
                    ReasonCode::ContractViolation,
                    format!("`{path}` is listed as unused twice"),
                );
            }
        }
    }
}
