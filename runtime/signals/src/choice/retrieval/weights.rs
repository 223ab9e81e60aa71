//! TF-IDF weights for a task's terms, and their similarity to a document.

use super::visible::VisibleCorpus;
use super::words;

/// Maximum number of postings that the first pass visits for a task.
const VISITS_MAX: usize = 100_000;

/// IDF smoothing: the number of pseudo-documents without the term. Otherwise the words of a kind's only lesson would
/// all look common.
const SMOOTHING: f32 = 50.0;

/// The weighted terms of a task that occur in the corpora.
pub(super) struct WeightedTerms {
    /// The weights, sorted by term. Words and 4-grams are each normalized to unit length.
    weights: Vec<(u32, f32)>,
    /// The rarest terms, which the first pass uses.
    pub(super) rarest: Vec<(u32, f32)>,
    /// The number of words in the task.
    pub(super) word_count: usize,
}

impl WeightedTerms {
    pub(super) fn new(terms: &[u32], corpora: &[VisibleCorpus<'_>]) -> Self {
        let documents = corpora.iter().map(VisibleCorpus::len).sum::<usize>() as f32 + SMOOTHING;
        let mut weights = Vec::new();
        let mut by_frequency = Vec::new();
        // A text has about four 4-grams per word, but the first pass normalizes words and 4-grams by the same
        // document length. These factors compensate for that.
        for (terms, factor) in words::split_words_and_grams(terms).into_iter().zip([1.1, 0.55]) {
            let weigh = |run: &[u32]| {
                let frequency: usize = corpora
                    .iter()
                    .map(|corpus| corpus.document_frequency(run[0]))
                    .sum();
                (
                    frequency,
                    run[0],
                    (run.len() as f32).sqrt() * (documents / (frequency as f32 + 0.5)).ln(),
                )
            };
            let weighed: Vec<_> = terms.chunk_by(u32::eq).map(weigh).collect();
            let length = weighed
                .iter()
                .map(|(_, _, weight)| weight * weight)
                .sum::<f32>()
                .sqrt();
            for (frequency, term, weight) in weighed.into_iter().filter(|(frequency, ..)| *frequency > 0) {
                weights.push((term, weight / length));
                by_frequency.push((frequency, term, factor * weight / length));
            }
        }
        by_frequency.sort_unstable_by_key(|(frequency, term, _)| (*frequency, *term));
        let mut visits = 0;
        let rarest = by_frequency.into_iter().take_while(|(frequency, ..)| {
            visits += frequency;
            visits - frequency < VISITS_MAX
        });
        Self {
            weights,
            rarest: rarest.map(|(_, term, weight)| (term, weight)).collect(),
            word_count: words::split_words_and_grams(terms)[0].len(),
        }
    }

    pub(super) fn similarity(&self, document: &[u32]) -> f32 {
        let mut next = 0;
        let mut sum = 0.0;
        for terms in words::split_words_and_grams(document) {
            for run in terms.chunk_by(u32::eq) {
                while self.weights.get(next).is_some_and(|(term, _)| *term < run[0]) {
                    next += 1;
                }
                if let Some((_, weight)) = self.weights.get(next).filter(|(term, _)| *term == run[0]) {
                    sum += weight * (run.len() as f32 / terms.len() as f32).sqrt();
                }
            }
        }
        sum / 2.0
    }
}
