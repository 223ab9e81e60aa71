//! The quality score of a valid report: how much of the wanted content its verified claims cover.
//!
//! If a document's answers are known in advance, the claims are searched for them and scored by the F-measure with beta
//! 2 (van Rijsbergen 1979), which favours recall over precision. Otherwise the score is the share of the question's
//! words that the quotations cover. Both use only text from the sources, never the agent's self-assessment. Readers are
//! compared by this score alone.

use std::collections::BTreeSet;

use anthill_contracts::job::spec::JobSpec;
use anthill_text::overlap::words;
use anthill_text::word::comparison_key;

/// Question words and other stop words, which carry no content.
const STOP_WORDS: [&str; 22] = [
    "and", "are", "can", "did", "does", "for", "from", "had", "has", "have", "how", "the", "this", "was",
    "were", "what", "when", "where", "which", "who", "why", "with",
];

/// The content that a report is scored against: the question's words and any known answers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScoringTarget {
    question_words: BTreeSet<String>,
    known_answers: Vec<String>,
}

impl ScoringTarget {
    /// Builds the target for a job's report on one document.
    pub fn new(spec: &JobSpec, path: Option<&str>) -> Self {
        let known = spec.expected_quotes(path).map(|quote| comparison_key(quote));
        let mut question_words = words(&spec.goal);
        question_words.retain(|word| !STOP_WORDS.contains(&word.as_str()));
        Self {
            question_words,
            known_answers: known.filter(|quote| !quote.is_empty()).collect(),
        }
    }

    /// Returns how much of the target the claims cover, from 0 to 1, or `None` if that cannot be measured. Each claim
    /// is given as the text of all its quotations.
    pub fn score(&self, claims: &[String]) -> Option<f64> {
        if self.known_answers.is_empty() {
            return self.question_coverage(claims);
        }
        let claims: Vec<String> = claims.iter().map(|claim| comparison_key(claim)).collect();
        let found = self
            .known_answers
            .iter()
            .filter(|known| claims.iter().any(|claim| claim.contains(*known)));
        let recall = found.count() as f64 / self.known_answers.len() as f64;
        let useful = claims
            .iter()
            .filter(|claim| self.known_answers.iter().any(|known| claim.contains(known)));
        let precision = useful.count() as f64 / claims.len().max(1) as f64;
        if recall <= 0.0 {
            return Some(0.0);
        }
        Some(5.0 * precision * recall / (4.0 * precision + recall))
    }

    /// Returns the share of the question's words that the claims contain.
    ///
    /// A report without claims gets no score, because no check can verify that its document contains no
    /// answer. If an empty report counted as correct, it would be the best possible result, and readers would
    /// learn to find nothing.
    fn question_coverage(&self, claims: &[String]) -> Option<f64> {
        if self.question_words.is_empty() || claims.is_empty() {
            return None;
        }
        let said: BTreeSet<String> = claims.iter().flat_map(|claim| words(claim)).collect();
        Some(self.question_words.intersection(&said).count() as f64 / self.question_words.len() as f64)
    }
}

#[cfg(test)]
mod tests;
