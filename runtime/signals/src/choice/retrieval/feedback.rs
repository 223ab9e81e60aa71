//! Relevance feedback for lessons that are code or examples, which can be found only through their tasks.
//!
//! When a task succeeds with such a lesson, each word that it shares with the lesson's own task counts as a hit. A
//! word's weight is its rarity times its hit rate, so names and numbers lose weight, and "largest" or "how many" gain
//! it. Prose uses the plain keyword ranking, which is more robust against wrong feedback.

use std::collections::BTreeMap;

use anthill_contracts::knowledge::signal::Signal;

use super::corpus::IndexedDocument;
use super::visible::VisibleCorpus;
use super::{DocumentId, SearchQuery, SignalIndex, words};

/// The weight of the feedback similarity in its geometric mean with the keyword relevance.
const FEEDBACK_WEIGHT: f64 = 0.8;

/// The prior for a word's hit rate: this many hits in `PRIOR_SUCCESSES` successes.
const PRIOR_HITS: f64 = 0.3;
const PRIOR_SUCCESSES: f64 = 2.0;

/// Maximum number of other tasks of the same kind whose feedback is read.
const SAMPLE_TASKS: usize = 256;

/// IDF smoothing: the number of pseudo-documents without the word, as in the keyword search.
const SMOOTHING: f64 = 50.0;

/// Looks up the feedback for a stored task: its number of successes, followed by the hit count of each of its
/// words. The result may be empty.
pub type FeedbackLookup<'a> = &'a dyn Fn(DocumentId) -> Vec<u32>;

impl SignalIndex {
    /// Finds the lesson's stored task that is closest to the successful `task`. Returns its ID, and the counts to add to its
    /// feedback (see [`FeedbackLookup`]).
    pub fn feedback_counts(
        &self,
        lesson: &Signal,
        tenant: u128,
        task: &str,
    ) -> Option<(DocumentId, Vec<u32>)> {
        let documents = self.corpus(lesson)?.lesson_documents(lesson.id);
        let is_own =
            |document: &&IndexedDocument| document.task.as_ref().is_some_and(|task| task.0 == tenant);
        let mut trained = documents
            .filter(|document| !document.task_words.is_empty())
            .filter(is_own)
            .peekable();
        trained.peek()?;
        let asked = words::short_task_words(task);
        let counted = trained.filter(|_| !asked.is_empty()).map(|document| {
            let kept = document
                .task_words
                .iter()
                .map(|word| u32::from(asked.contains(word)));
            (document.id, [1].into_iter().chain(kept).collect::<Vec<_>>())
        });
        counted.max_by_key(|(_, kept)| kept.iter().sum::<u32>())
    }
}

/// Rescores the matches that have `task_words`, using their own feedback and that of a sample of other tasks. Then sorts all
/// matches again.
pub(super) fn rerank(
    matches: &mut [(&IndexedDocument, f64)],
    query: &SearchQuery<'_>,
    corpora: &[VisibleCorpus<'_>],
    kept_words: FeedbackLookup<'_>,
) {
    let trained = matches.iter().map(|(document, _)| *document);
    let trained: Vec<&IndexedDocument> = trained
        .filter(|document| !document.task_words.is_empty())
        .collect();
    if trained.is_empty() {
        return;
    }
    let asked = words::short_task_words(query.without_tags());
    if asked.is_empty() {
        return;
    }
    let mut counts: BTreeMap<u32, [f64; 2]> = asked.iter().map(|word| (*word, [0.0; 2])).collect();
    let others = corpora
        .iter()
        .flat_map(|corpus| corpus.tasks(query))
        .take(SAMPLE_TASKS);
    let others = others.filter(|other| {
        !other.task_words.is_empty() && trained.iter().all(|document| document.id != other.id)
    });
    for (document, is_match) in trained
        .iter()
        .map(|document| (*document, true))
        .chain(others.map(|other| (other, false)))
    {
        let kept = kept_words(document.id);
        let count = |position: usize| f64::from(kept.get(position).copied().unwrap_or(0));
        for (position, word) in (1..).zip(&document.task_words) {
            if is_match || counts.contains_key(word) {
                let [kept, successes] = counts.entry(*word).or_default();
                *kept += count(position).min(count(0));
                *successes += count(0);
            }
        }
    }
    let documents = corpora.iter().map(VisibleCorpus::len).sum::<usize>() as f64;
    let weigh = |(word, [kept, successes]): (u32, [f64; 2])| {
        // Stop words are not indexed, so assume their document frequency.
        let frequency = if words::is_stop_word(word) {
            documents / 4.0
        } else {
            corpora
                .iter()
                .map(|corpus| corpus.document_frequency(word))
                .sum::<usize>() as f64
        };
        let rarity = ((documents + SMOOTHING) / (frequency + 0.5)).ln();
        (word, rarity * (kept + PRIOR_HITS) / (successes + PRIOR_SUCCESSES))
    };
    let weights: BTreeMap<u32, f64> = counts.into_iter().map(weigh).collect();
    let whole = |words: &[u32]| words.iter().map(|word| weights[word]).sum::<f64>();
    for (document, relevance) in matches
        .iter_mut()
        .filter(|(document, _)| !document.task_words.is_empty())
    {
        let shared = document.task_words.iter().filter(|word| asked.contains(word));
        let similarity = shared.map(|word| weights[word]).sum::<f64>()
            / (whole(&asked) * whole(&document.task_words)).sqrt();
        *relevance = relevance.powf(1.0 - FEEDBACK_WEIGHT) * similarity.min(1.0).powf(FEEDBACK_WEIGHT);
    }
    matches.sort_by(|a, b| b.1.total_cmp(&a.1).then(a.0.id.cmp(&b.0.id)));
}
