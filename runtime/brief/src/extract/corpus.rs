//! Ranks the claims of all documents against each other, and drops claims that score far below the best.
//!
//! A term is weighted by its rarity in the whole corpus. Time is linear in the number of claims, apart from one sort.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::evidence::{RankingEvidence, ReaderReport, TermCount, from_milli, term_weight, to_milli};
use super::similarity::SimilarityIndex;
use crate::brief::Findings;

/// For each `QuestionPart`, this many distinct claims at the top of the ranking count as leading claims. They need only
/// `LEAD_SHARE` of the best score to be kept.
const LEAD_CLAIMS: usize = 3;
/// Minimum score of a leading claim, as a share of the best score.
const LEAD_SHARE: f64 = 0.45;
/// Minimum score of any further claim, as a share of the best score.
const FURTHER_SHARE: f64 = 0.9;
/// Minimum score, as a share of the best score, for a document's best claim if that claim fully covers its
/// `QuestionPart`. This is lower than `FURTHER_SHARE`, because each document may have its own answer, as in a set of
/// legal contracts.
const COMPLETE_SHARE: f64 = 0.75;
const COMPLETE_COVERAGE_MIN: f64 = 0.95;
/// Minimum share of the question's weighted terms that any claim must match.
const COVERAGE_MIN: f64 = 0.3;
/// Minimum coverage of the best claim if there are at least [`LARGE_CORPUS`] passages, since partial matches are then
/// common.
const LARGE_COVERAGE_MIN: f64 = 0.5;
const LARGE_CORPUS: usize = 500;
/// Score of a claim that was picked by a `ReadingStrategy`, as a share of the best score in its document.
const INDIRECT_SHARE: f64 = 0.5;
/// If the question has several parts, a claim's score is multiplied by this once for each better claim from the same
/// document. This favours several sources, because such a question is broad.
const SAME_DOCUMENT_FACTOR: f64 = 0.85;
/// Maximum number of top-ranked claims that are checked for duplicates to find the `LEAD_CLAIMS` distinct ones.
const COMPARED_MAX: usize = 64;

struct ScoredClaim<'a> {
    report: usize,
    claim: usize,
    text: &'a str,
    coverage: f64,
    score: f64,
    is_indirect: bool,
}

/// Returns the findings with their relevance in the corpus, without the irrelevant ones.
///
/// A report is returned unchanged if it comes from a language model, or if the question names no subject, as
/// in "summarize this".
pub(crate) fn rank(reports: Vec<ReaderReport<Findings>>) -> Vec<Findings> {
    let claims = reports.iter().map(|report| {
        let texts = report.body.claims.iter().map(|claim| claim.text.as_str());
        (report.evidence.as_ref(), texts.collect())
    });
    let relevance = relevance_by_claim(&claims.collect::<Vec<_>>());
    let ranked = reports.into_iter().enumerate().map(|(index, mut report)| {
        if report.evidence.is_some_and(|evidence| !evidence.parts.is_empty()) {
            let claims = report.body.claims.into_iter().enumerate();
            let kept = claims.filter_map(|(claim, mut finding)| {
                finding.relevance_milli = *relevance.get(&(index, claim))?;
                Some(finding)
            });
            report.body.claims = kept.collect();
        }
        report.body
    });
    ranked.collect()
}

/// Returns the relevance of each claim to keep, keyed by report index and claim index. The best claim for
/// each part of the question gets 1000.
fn relevance_by_claim(reports: &[(Option<&RankingEvidence>, Vec<&str>)]) -> HashMap<(usize, usize), u32> {
    let corpus = Corpus::from_evidence(reports.iter().filter_map(|(evidence, _)| *evidence));
    let mut parts: BTreeMap<usize, Vec<ScoredClaim<'_>>> = BTreeMap::new();
    for (report, (evidence, texts)) in reports.iter().enumerate() {
        let Some(evidence) = evidence else { continue };
        let repetition = if evidence.parts.len() > 1 {
            SAME_DOCUMENT_FACTOR
        } else {
            1.0
        };
        let mut factors: BTreeMap<usize, f64> = BTreeMap::new();
        // A reader lists its claims best first, so `factor` is lowered only by better claims from the same
        // document.
        for (claim, (matched, text)) in evidence.matches.iter().zip(texts).enumerate() {
            let factor = factors.entry(matched.part).or_insert(1.0);
            let terms = evidence.parts.get(matched.part).into_iter().flatten();
            let coverage = matched.coverage(&terms.map(|term| corpus.weight(term)).collect::<Vec<_>>());
            parts.entry(matched.part).or_default().push(ScoredClaim {
                report,
                claim,
                text,
                coverage,
                score: coverage * from_milli(matched.form) * *factor,
                is_indirect: matched.is_indirect,
            });
            if !matched.is_indirect {
                *factor *= repetition;
            }
        }
    }
    let size = (corpus.passages as f64 / LARGE_CORPUS as f64).min(1.0);
    let best_coverage_min = COVERAGE_MIN + (LARGE_COVERAGE_MIN - COVERAGE_MIN) * size;
    let answered = parts
        .into_values()
        .filter(|claims| claims.iter().any(|claim| claim.coverage >= best_coverage_min));
    answered.flat_map(select).collect()
}

/// Selects the claims to keep for one part of the question.
fn select(mut claims: Vec<ScoredClaim<'_>>) -> Vec<((usize, usize), u32)> {
    claims.retain(|claim| claim.coverage >= COVERAGE_MIN);
    claims.sort_by(|one, other| other.score.total_cmp(&one.score));
    let (indirect, direct): (Vec<_>, Vec<_>) = claims.into_iter().partition(|claim| claim.is_indirect);
    let best = direct
        .first()
        .map_or(1.0, |claim| claim.score.max(f64::MIN_POSITIVE));
    let texts: Vec<&str> = direct.iter().take(COMPARED_MAX).map(|claim| claim.text).collect();
    let distinct = SimilarityIndex::new(&texts).distinct();
    let lead = distinct.get(LEAD_CLAIMS).copied().unwrap_or(texts.len());
    let mut seen = BTreeSet::new();
    let mut cited = BTreeSet::new();
    let mut kept = Vec::new();
    for (rank, claim) in direct.iter().enumerate() {
        let is_complete = seen.insert(claim.report) && claim.coverage >= COMPLETE_COVERAGE_MIN;
        let share_min = match (rank < lead, is_complete) {
            (true, _) => LEAD_SHARE,
            (false, true) => COMPLETE_SHARE,
            (false, false) => FURTHER_SHARE,
        };
        if claim.score >= share_min * best {
            cited.insert(claim.report);
            kept.push(((claim.report, claim.claim), to_milli(claim.score / best)));
        }
    }
    let indirect = indirect.iter().filter(|claim| cited.contains(&claim.report));
    kept.extend(indirect.map(|claim| {
        (
            (claim.report, claim.claim),
            to_milli(INDIRECT_SHARE * claim.score / best),
        )
    }));
    kept
}

/// Term statistics of all documents.
#[derive(Default)]
struct Corpus<'a> {
    passages: usize,
    /// For each term, the number of passages that contain it and the number of passages that were searched
    /// for it. The second number varies by term, because documents in different languages stem a word
    /// differently.
    terms: HashMap<&'a str, (usize, usize)>,
}

impl<'a> Corpus<'a> {
    fn from_evidence(documents: impl Iterator<Item = &'a RankingEvidence>) -> Self {
        let mut corpus = Self::default();
        for evidence in documents {
            corpus.passages = corpus.passages.saturating_add(evidence.passages);
            let counts = evidence.parts.iter().flatten();
            let counts: HashMap<&str, usize> = counts
                .map(|TermCount(term, _, with)| (term.as_str(), *with))
                .collect();
            for (term, count) in counts {
                let (with, searched) = corpus.terms.entry(term).or_default();
                *with = with.saturating_add(count);
                *searched = searched.saturating_add(evidence.passages);
            }
        }
        corpus
    }

    fn weight(&self, TermCount(term, importance, _): &TermCount) -> f64 {
        let (with, searched) = self.terms.get(term.as_str()).copied().unwrap_or_default();
        term_weight(*importance, with, searched)
    }
}

#[cfg(test)]
mod tests;
