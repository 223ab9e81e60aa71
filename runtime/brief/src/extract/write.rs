//! The built-in writer, which arranges the findings into titled sections, best first and without duplicates.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::evidence::from_milli;
use super::similarity::SimilarityIndex;
use super::titles;
use crate::answer::{OutlineAnswer, OutlineClaim, OutlineSection};
use crate::brief::Finding;
use crate::compose::{truncate_words, word_count};

/// Maximum number of findings that are compared with each other.
const CANDIDATES_MAX: usize = 400;
/// Maximum number of findings that back one claim.
const BACKING_MAX: usize = 3;
/// Minimum relevance of a finding, as a share of the highest.
const RELEVANCE_SHARE_MIN: f64 = 0.3;

#[derive(Debug, Clone, Copy)]
pub(super) struct OutlineLimits {
    pub(super) sections: usize,
    pub(super) claims: usize,
    pub(super) words: usize,
}

/// The sufficiently relevant findings, best first, each with the number by which an outline cites it.
struct RankedFindings<'a> {
    findings: Vec<(u32, &'a Finding)>,
    similarity: SimilarityIndex,
}

/// Returns an outline. It has at least one claim if there is a finding and the limits allow any.
pub(super) fn build_outline(findings: &[Finding], limits: OutlineLimits) -> OutlineAnswer {
    let ranked = RankedFindings::new(findings);
    let mut words_left = limits.words;
    let mut chosen = Vec::new();
    for position in ranked.similarity.distinct() {
        let words = word_count(&ranked.finding(position).text);
        // The best claim is shortened rather than left out.
        if chosen.len() < limits.claims && (words <= words_left || chosen.is_empty()) {
            words_left = words_left.saturating_sub(words);
            chosen.push(position);
        }
    }
    let mut taken = BTreeSet::new();
    let titles_of = |number: usize, group: &[usize]| {
        let source = |position: &usize| first_quote_path(ranked.finding(*position));
        let is_mixed = group.iter().any(|position| source(position) != source(&group[0]));
        // The last section takes all remaining claims, whatever their topics.
        match number + 1 {
            1 if is_mixed && limits.sections == 1 => Vec::new(),
            count if is_mixed && count == limits.sections => vec!["Further findings".to_owned()],
            _ => ranked.title_candidates(group),
        }
    };
    let section = |(number, group): (usize, &Vec<usize>)| OutlineSection {
        title: titles::reserve_unique(&titles_of(number, group), &mut taken),
        claims: group
            .iter()
            .map(|position| ranked.claim(*position, limits.words))
            .collect(),
    };
    let groups = ranked.group_into_sections(&chosen, limits.sections);
    OutlineAnswer {
        sections: groups
            .iter()
            .take(limits.sections)
            .enumerate()
            .map(section)
            .collect(),
    }
}

/// Removes the last claim of an outline. Returns false if there is none.
pub(super) fn drop_last_claim(outline: &mut OutlineAnswer) -> bool {
    let Some(section) = outline.sections.last_mut() else {
        return false;
    };
    section.claims.pop();
    if section.claims.is_empty() {
        outline.sections.pop();
    }
    true
}

impl<'a> RankedFindings<'a> {
    fn new(findings: &'a [Finding]) -> Self {
        let mut findings: Vec<(u32, &Finding)> = (1..)
            .zip(findings)
            .filter(|(_, finding)| !finding.quotes.is_empty())
            .collect();
        findings.sort_by_key(|(_, finding)| Reverse(finding.relevance_milli));
        findings.truncate(CANDIDATES_MAX);
        let best = findings
            .first()
            .map_or(0.0, |(_, finding)| from_milli(finding.relevance_milli));
        findings.retain(|(_, finding)| from_milli(finding.relevance_milli) >= RELEVANCE_SHARE_MIN * best);
        let texts: Vec<&str> = findings
            .iter()
            .map(|(_, finding)| finding.text.as_str())
            .collect();
        Self {
            similarity: SimilarityIndex::new(&texts),
            findings,
        }
    }

    fn finding(&self, position: usize) -> &'a Finding {
        self.findings[position].1
    }

    /// Groups the claims into sections, keeping their order. Adjacent claims with the same document and
    /// heading share a section.
    fn group_into_sections(&self, chosen: &[usize], sections_max: usize) -> Vec<Vec<usize>> {
        let source = |position: usize| {
            (
                first_quote_path(self.finding(position)),
                &self.finding(position).heading,
            )
        };
        let mut groups: Vec<Vec<usize>> = Vec::new();
        for position in chosen.iter().copied() {
            let is_full = groups.len() >= sections_max;
            match groups.last_mut() {
                Some(last) if is_full || source(last[0]) == source(position) => last.push(position),
                _ => groups.push(vec![position]),
            }
        }
        groups
    }

    /// Returns the possible titles of a section: the headings of its claims, then the names of their documents.
    fn title_candidates(&self, group: &[usize]) -> Vec<String> {
        let findings = || group.iter().map(|position| self.finding(*position));
        let headings = findings().filter_map(|finding| titles::from_heading(finding.heading.as_deref()?));
        headings
            .chain(findings().map(|finding| titles::from_path(first_quote_path(finding))))
            .collect()
    }

    /// Builds the claim for the finding at `position`. It cites that finding and its duplicates in other documents.
    fn claim(&self, position: usize, words_max: usize) -> OutlineClaim {
        let own = self.finding(position);
        let others = (0..self.findings.len()).filter(|other| {
            first_quote_path(self.finding(*other)) != first_quote_path(own)
                && self.similarity.are_duplicates(position, *other)
        });
        let backing = std::iter::once(position).chain(others).take(BACKING_MAX);
        OutlineClaim {
            text: truncate_words(&own.text, words_max),
            findings: backing.map(|position| self.findings[position].0).collect(),
        }
    }
}

fn first_quote_path(finding: &Finding) -> &str {
    finding.quotes.first().map_or("", |quote| quote.path.as_str())
}

#[cfg(test)]
mod tests;
