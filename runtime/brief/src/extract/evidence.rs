//! The data that the built-in reader adds to its claims, so that they can be ranked against other documents' claims.
//!
//! A reader sees one document, and its work is reused by later jobs over other sets of documents. It therefore reports
//! counts and matches, not final scores. Fractions are in thousandths.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// The claims from one document, with the data for ranking them. `T` is a model's response, or the findings built from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReaderReport<T> {
    #[serde(flatten)]
    pub(crate) body: T,
    /// Present only if the built-in model produced the claims.
    #[serde(
        rename = "ranking",
        default,
        deserialize_with = "if_valid",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) evidence: Option<RankingEvidence>,
}

/// Term statistics of one document, and the match of each claim.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct RankingEvidence {
    pub(super) passages: usize,
    /// The terms of each part of the question. A question without a subject has no parts, and its claims are
    /// not reranked.
    pub(super) parts: Vec<Vec<TermCount>>,
    /// One match for each claim.
    pub(super) matches: Vec<ClaimMatch>,
}

/// A term, its importance in the question, and the number of passages that contain it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TermCount(pub(super) String, pub(super) u32, pub(super) usize);

/// The match between a claim and one part of the question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClaimMatch {
    pub(super) part: usize,
    /// For each term of the part, the strength of its best match in the excerpt, in thousandths.
    pub(super) found: Vec<u32>,
    /// A score multiplier, in thousandths, for how much the claim looks like an answer.
    pub(super) form: u32,
    /// Whether a `ReadingStrategy` picked the claim. If so, this match is a copy of that of the document's best claim.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_indirect: bool,
}

impl RankingEvidence {
    /// Keeps the claims that satisfy a condition, and their matches.
    pub(crate) fn retain<T>(&mut self, claims: &mut Vec<T>, keep: impl Fn(&T) -> bool) {
        let mut kept = claims.iter().map(&keep);
        self.matches.retain(|_| kept.next() == Some(true));
        claims.retain(keep);
    }
}

/// Deserializes the evidence, and ignores an invalid field of the same name that a language model has made up.
fn if_valid<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<RankingEvidence>, D::Error> {
    Ok(serde_json::from_value(Value::deserialize(deserializer)?).ok())
}

impl ClaimMatch {
    /// Returns the weighted share of the `QuestionPart`'s terms that the claim matches, from 0 to 1.
    pub(super) fn coverage(&self, weights: &[f64]) -> f64 {
        let covered = self
            .found
            .iter()
            .zip(weights)
            .map(|(found, weight)| from_milli(*found).min(1.0) * weight);
        covered.sum::<f64>() / weights.iter().sum::<f64>().max(f64::MIN_POSITIVE)
    }
}

/// Returns a term's weight: its importance times its rarity. `with` is the number of passages that contain
/// the term, out of `passages`.
pub(super) fn term_weight(importance: u32, with: usize, passages: usize) -> f64 {
    // Added to the passage count. Otherwise, in a short text, the terms that never occur would outweigh all
    // others.
    const PASSAGES_MIN: f64 = 20.0;
    from_milli(importance) * (1.0 + (passages as f64 + PASSAGES_MIN) / (with as f64 + 1.0)).ln()
}

pub(super) fn from_milli(milli: u32) -> f64 {
    f64::from(milli) / 1000.0
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
pub(super) fn to_milli(fraction: f64) -> u32 {
    (fraction * 1000.0).round() as u32
}
