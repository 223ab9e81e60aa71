//! Lets outcomes train the search for lessons that are code or examples, which only their tasks can find.
//!
//! When a task succeeds with such a lesson, the words that it shares with the lesson's own task count as kept. A word weighs its
//! rarity times the share of successes that kept it, so names and numbers fade, and "largest" or "how many" gain. Prose keeps the
//! keyword ranking, which is more robust against wrong feedback.

use std::collections::BTreeMap;

use anthill_contracts::knowledge::signal::Signal;

use super::corpus::Document;
use super::visible::VisibleCorpus;
use super::{DocumentId, Index, Query, words};

/// The part of a relevance, as an exponent, that the trained similarity decides.
const TRAINED_POWER: f64 = 0.8;

/// The prior of a word's share: this many kept in this many successes.
const PRIOR_KEPT: f64 = 0.3;
const PRIOR_SUCCESSES: f64 = 2.0;

/// Most further tasks of the kind whose successes are read.
const SAMPLE_TASKS: usize = 256;

/// Imagined documents without a word, as in the keyword search.
const SMOOTHING: f64 = 50.0;

/// Returns a stored task's number of successes, followed by the number that kept each of its words. It may be empty.
pub type KeptWords<'a> = &'a dyn Fn(DocumentId) -> Vec<u32>;

impl Index {
    /// Returns the stored task of a lesson that is closest to a task that has succeeded with it, and what that adds to its
    /// [`KeptWords`].
    pub fn kept_words(&self, lesson: &Signal, tenant: u128, task: &str) -> Option<(DocumentId, Vec<u32>)> {
        let documents = self.corpus(lesson)?.of_lesson(lesson.id);
        let is_own = |document: &&Document| document.task.as_ref().is_some_and(|task| task.0 == tenant);
        let mut trained = documents
            .filter(|document| !document.task_words.is_empty())
            .filter(is_own)
            .peekable();
        trained.peek()?;
        let asked = words::of_short_task(task);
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

/// Adjusts the relevance of the matches that are such tasks, by the successes of these and of a sample of others, and sorts the matches again.
pub(super) fn rerank(
    matches: &mut [(&Document, f64)],
    query: &Query<'_>,
    corpora: &[VisibleCorpus<'_>],
    kept_words: KeptWords<'_>,
) {
    let trained = matches.iter().map(|(document, _)| *document);
    let trained: Vec<&Document> = trained
        .filter(|document| !document.task_words.is_empty())
        .collect();
    if trained.is_empty() {
        return;
    }
    let asked = words::of_short_task(query.without_tags());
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
        // The index has no stop words.
        let frequency = if words::is_stop_word(word) {
            documents / 4.0
        } else {
            corpora.iter().map(|corpus| corpus.frequency(word)).sum::<usize>() as f64
        };
        let rarity = ((documents + SMOOTHING) / (frequency + 0.5)).ln();
        (word, rarity * (kept + PRIOR_KEPT) / (successes + PRIOR_SUCCESSES))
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
        *relevance = relevance.powf(1.0 - TRAINED_POWER) * similarity.min(1.0).powf(TRAINED_POWER);
    }
    matches.sort_by(|a, b| b.1.total_cmp(&a.1).then(a.0.id.cmp(&b.0.id)));
}
