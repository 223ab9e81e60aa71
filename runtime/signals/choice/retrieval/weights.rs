//! Weighs a task's terms by their rarity, and compares documents with them.

use super::visible::VisibleCorpus;
use super::words;

/// Most postings that the first pass visits for a task.
const VISITS_MAX: usize = 100_000;

/// Imagined documents without a term. Otherwise the words of a kind's only lesson would all look common.
const SMOOTHING: f32 = 50.0;

/// A word in fewer documents may be the subject of the first few lessons of a kind.
const UNIVERSAL_FROM: usize = 16;

/// A task's terms that occur in a corpus.
pub(super) struct WeightedTerms {
    /// Sorted by term, and scaled so that the words and the 4-grams each have length 1.
    weights: Vec<(u32, f32)>,
    /// The rarest of them, which the first pass uses.
    pub(super) rarest: Vec<(u32, f32)>,
    /// The number of the task's words.
    pub(super) words: usize,
    /// The words that more than a third of the documents contain, each with their number.
    common: Vec<(u32, usize)>,
}

impl WeightedTerms {
    pub(super) fn new(terms: &[u32], corpora: &[VisibleCorpus<'_>]) -> Self {
        let count: usize = corpora.iter().map(VisibleCorpus::len).sum();
        let documents = count as f32 + SMOOTHING;
        let mut weights = Vec::new();
        let mut by_frequency = Vec::new();
        // A text has about four 4-grams for each word. These factors make up for the first pass's single document length.
        for (terms, factor) in words::split(terms).into_iter().zip([1.1, 0.55]) {
            let weigh = |run: &[u32]| {
                let frequency: usize = corpora.iter().map(|corpus| corpus.frequency(run[0])).sum();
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
        let [own_words, _] = words::split(terms);
        let common = by_frequency
            .iter()
            .filter(|(frequency, term, _)| 3 * frequency > count && own_words.last() >= Some(term))
            .map(|(frequency, term, _)| (*term, *frequency))
            .collect();
        by_frequency.sort_unstable_by_key(|(frequency, term, _)| (*frequency, *term));
        let mut visits = 0;
        let rarest = by_frequency.into_iter().take_while(|(frequency, ..)| {
            visits += frequency;
            visits - frequency < VISITS_MAX
        });
        Self {
            weights,
            rarest: rarest.map(|(_, term, weight)| (term, weight)).collect(),
            words: own_words.len(),
            common,
        }
    }

    /// Returns the words that almost all examples contain. The examples are the tasks, or the lessons if there are more of them.
    pub(super) fn universal_words(&self, corpora: &[VisibleCorpus<'_>]) -> Vec<u32> {
        if self.common.is_empty() {
            return Vec::new();
        }
        let documents: usize = corpora.iter().map(VisibleCorpus::len).sum();
        let tasks: usize = corpora.iter().map(VisibleCorpus::task_count).sum();
        let least = (tasks.max(documents - tasks) * 9 / 10).max(UNIVERSAL_FROM);
        let universal = self.common.iter().filter(|(_, frequency)| *frequency >= least);
        universal.map(|(word, _)| *word).collect()
    }

    pub(super) fn similarity(&self, document: &[u32]) -> f32 {
        let mut next = 0;
        let mut sum = 0.0;
        for terms in words::split(document) {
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
