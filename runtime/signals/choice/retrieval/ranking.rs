//! Ranks lessons by their similarity to a task, on a scale from 0 to 1 that allows a threshold.
//!
//! Keyword similarity is the mean of two cosines, over word stems and over character 4-grams. Only the task's terms are weighted
//! by inverse document frequency (as in the SMART scheme `lnc.ltc`). With embeddings, their cosine counts as much again. A first
//! pass estimates the similarity from the task's rarest terms, and the best documents are then scored exactly.

use std::collections::{BTreeMap, BinaryHeap};

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::Signal;

use super::asked::beginning;
use super::corpus::{Corpus, Document};
use super::{ACTIONS_MAX, DocumentId, Hidden, Index, Query, Vector, words};

/// Most lessons that a query returns.
pub const CANDIDATES_MAX: usize = 32;

/// Most candidates from one source on one node, and from one node. Matching words are cheap, so a writer could fill all ranks.
const PER_WRITER_MAX: usize = CANDIDATES_MAX / 2;
const PER_NODE_MAX: usize = CANDIDATES_MAX * 3 / 4;

/// Most documents of one lesson that are scored exactly, and most lessons that are returned although they are out of use.
const PER_LESSON_MAX: usize = 4;
const UNUSABLE_MAX: usize = 4;

/// Most postings that the first pass visits for a task, and for the duplicates of a lesson.
const VISITS_MAX: usize = 100_000;
const DUPLICATE_VISITS_MAX: usize = 2_000;

/// Most embeddings of a corpus that the first pass compares exactly. Their sketches choose them.
const EXACT_VECTORS_MAX: usize = 2048;

/// Imagined documents without a term. Otherwise the words of a kind's only lesson would all look common.
const SMOOTHING: f32 = 50.0;

/// A task with more words has a lower threshold for its best few lessons, since a short rule can match only a part of it.
const SHORT_TASK_WORDS: f64 = 16.0;
const PARTIAL_MATCHES_MAX: usize = 2;

/// The number of best matches that can corroborate another, and their weight together.
const WITNESSES: usize = 8;
const CORROBORATION: f64 = 1.5;

/// A corpus, and the sorted slots of the documents that do not exist for the query. They count for no statistic either.
struct VisibleCorpus<'a> {
    corpus: &'a Corpus,
    absent: Vec<u32>,
}

/// A task's terms that occur in a corpus.
struct WeightedTerms {
    /// Sorted by term, and scaled so that the words and the 4-grams each have length 1.
    weights: Vec<(u32, f32)>,
    /// The rarest of them, which the first pass uses.
    rarest: Vec<(u32, f32)>,
}

impl Index {
    /// Returns the signals that fit a task, with their relevance: the actions with 1, then the lessons, best first. Lessons that
    /// are not `is_usable` take no place from the others.
    pub fn candidates(
        &self,
        query: &Query<'_>,
        hidden: &Hidden,
        is_usable: &dyn Fn(SignalId) -> bool,
    ) -> Vec<(SignalId, f64)> {
        let terms = words::terms(beginning(query.text), &[]);
        let is_triggered =
            |wanted: &[u32]| wanted.is_empty() || wanted.iter().any(|word| words::contains(&terms, *word));
        let actions = query
            .scope
            .lineage()
            .filter_map(|scope| self.actions.get(&scope))
            .flatten();
        let actions = actions.filter(|(id, entry)| {
            !hidden.signals.contains(id) && query.admits(entry) && is_triggered(&entry.signal.trigger.terms)
        });
        let mut found: Vec<_> = actions.map(|(id, _)| (*id, 1.0)).take(ACTIONS_MAX).collect();
        if query.reads_text {
            found.extend(self.matches(query, &terms, hidden, is_usable));
        }
        found
    }

    /// Returns the lessons of a lesson's scope that share most of its rare terms.
    pub fn neighbours(&self, lesson: &Signal) -> Vec<&Signal> {
        let Some(partitions) = self.lessons.get(&lesson.scope) else {
            return Vec::new();
        };
        let own = partitions.of(lesson);
        let Some(own) = own.and_then(|corpus| corpus.get(DocumentId::of_lesson(lesson.id))) else {
            return Vec::new();
        };
        let corpora = partitions.open_to(lesson.author.tenant).into_iter();
        corpora.flat_map(|corpus| neighbours(corpus, own)).collect()
    }

    fn matches(
        &self,
        query: &Query<'_>,
        terms: &[u32],
        hidden: &Hidden,
        is_usable: &dyn Fn(SignalId) -> bool,
    ) -> Vec<(SignalId, f64)> {
        let corpora = query.scope.lineage().filter_map(|scope| self.lessons.get(&scope));
        let corpora: Vec<_> = corpora
            .flat_map(|partitions| partitions.visible(query))
            .map(|corpus| VisibleCorpus {
                corpus,
                absent: corpus.absent(query, hidden),
            })
            .collect();
        let weighted = WeightedTerms::new(terms, &corpora);
        let estimates = corpora
            .iter()
            .flat_map(|visible| visible.estimates(&weighted, query, hidden));
        let partial_min = (SHORT_TASK_WORDS / words::split(terms)[0].len() as f64)
            .sqrt()
            .min(1.0);
        let mut scored = Vec::new();
        for document in best(estimates.collect(), query, is_usable) {
            let keywords = if query.is_blank() {
                1.0
            } else {
                weighted.similarity(document)
            };
            let (relevance, threshold) = match cosine(document, query, hidden) {
                Some(cosine) => (f64::from(keywords.midpoint(cosine)), self.similarity_min / 2.0),
                None => (f64::from(keywords), self.relevance_min),
            };
            // A lesson that requires attributes of the task concerns it, whatever its words.
            let least = if document.is_conditional { threshold } else { 0.0 };
            scored.push((document, relevance.clamp(least, 1.0), threshold));
        }
        scored.sort_by(|a, b| b.1.total_cmp(&a.1).then(a.0.id.cmp(&b.0.id)));
        let mut found: Vec<(&Document, f64)> = Vec::new();
        for (document, relevance, threshold) in scored {
            let share = if found.len() < PARTIAL_MATCHES_MAX {
                partial_min
            } else {
                1.0
            };
            if relevance >= threshold * share
                && found
                    .iter()
                    .all(|(known, _)| known.id.lesson != document.id.lesson)
            {
                found.push((document, relevance));
            }
        }
        corroborated(&found, hidden)
    }
}

impl<'a> VisibleCorpus<'a> {
    fn len(&self) -> usize {
        self.corpus.len() - self.absent.len()
    }

    fn frequency(&self, term: u32) -> usize {
        let list = self.corpus.postings(term);
        let mut both = [list, &self.absent];
        both.sort_unstable_by_key(|slots| slots.len());
        let [short, long] = both;
        list.len()
            - short
                .iter()
                .filter(|slot| long.binary_search(slot).is_ok())
                .count()
    }

    /// Returns the documents that may match, each with an estimate of its similarity.
    fn estimates(
        &self,
        terms: &WeightedTerms,
        query: &Query<'_>,
        hidden: &Hidden,
    ) -> Vec<(f32, &'a Document)> {
        let corpus = self.corpus;
        let mut scores = vec![f32::from(query.is_blank()); corpus.scales.len()];
        for (term, weight) in &terms.rarest {
            for slot in corpus.postings(*term) {
                scores[*slot as usize] += weight;
            }
        }
        for (score, scale) in scores.iter_mut().zip(&corpus.scales) {
            *score *= scale;
        }
        for slot in &self.absent {
            scores[*slot as usize] = f32::NEG_INFINITY;
        }
        self.add_cosines(&mut scores, query, hidden);
        let least = (scores.iter().copied().fold(0.0, f32::max) / 4.0).min(0.1);
        for slot in &corpus.conditional {
            scores[*slot as usize] += least + f32::EPSILON;
        }
        let likely = scores
            .into_iter()
            .zip(&corpus.documents)
            .filter(|(score, _)| *score > least);
        likely
            .filter_map(|(score, document)| Some((score, document.as_ref()?)))
            .collect()
    }

    /// Adds the cosine of their embeddings to the scores of the promising documents. Without one, keywords count twice.
    fn add_cosines(&self, scores: &mut [f32], query: &Query<'_>, hidden: &Hidden) {
        let Some(estimator) = query.vector.map(Vector::estimator) else {
            return;
        };
        let sketches = self.corpus.sketches.iter().chain(std::iter::repeat(&None));
        let rough = scores.iter().zip(sketches);
        let rough: Vec<f32> = rough
            .map(|(score, sketch)| score + sketch.as_ref().map_or(*score, &estimator))
            .collect();
        let least = match rough.len().checked_sub(EXACT_VECTORS_MAX) {
            Some(place) => *rough.clone().select_nth_unstable_by(place, f32::total_cmp).1,
            None => f32::NEG_INFINITY,
        };
        for ((score, rough), document) in scores.iter_mut().zip(rough).zip(&self.corpus.documents) {
            if rough >= least
                && let Some(document) = document
            {
                *score += cosine(document, query, hidden).unwrap_or(*score);
            }
        }
    }
}

impl WeightedTerms {
    fn new(terms: &[u32], corpora: &[VisibleCorpus<'_>]) -> Self {
        let documents = corpora.iter().map(VisibleCorpus::len).sum::<usize>() as f32 + SMOOTHING;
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
        by_frequency.sort_unstable_by_key(|(frequency, term, _)| (*frequency, *term));
        let mut visits = 0;
        let rarest = by_frequency.into_iter().take_while(|(frequency, ..)| {
            visits += frequency;
            visits - frequency < VISITS_MAX
        });
        Self {
            weights,
            rarest: rarest.map(|(_, term, weight)| (term, weight)).collect(),
        }
    }

    fn similarity(&self, document: &Document) -> f32 {
        let mut next = 0;
        let mut sum = 0.0;
        for terms in words::split(&document.terms) {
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

fn neighbours<'a>(corpus: &'a Corpus, own: &Document) -> impl Iterator<Item = &'a Signal> {
    let mut lists: Vec<&[u32]> = words::split(&own.terms)[0]
        .iter()
        .map(|term| corpus.postings(*term))
        .collect();
    lists.sort_by_key(|list| list.len());
    let mut slots: Vec<u32> = lists
        .into_iter()
        .flatten()
        .copied()
        .take(DUPLICATE_VISITS_MAX)
        .collect();
    slots.sort_unstable();
    let mut best: BinaryHeap<_> = slots.chunk_by(u32::eq).map(|run| (run.len(), run[0])).collect();
    let documents = std::iter::from_fn(move || best.pop()).filter_map(|(_, slot)| corpus.at(slot));
    let others = documents.filter(|document| document.task.is_none() && document.id != own.id);
    others.take(8).map(|document| &*document.entry.signal)
}

/// Returns the cosine of the embeddings of a document and a task, if both have one of the same model.
fn cosine(document: &Document, query: &Query<'_>, hidden: &Hidden) -> Option<f32> {
    Some(vector(document, hidden)?.cosine(query.vector?)?.max(0.0))
}

fn vector<'a>(document: &'a Document, hidden: &Hidden) -> Option<&'a Vector> {
    document
        .vector
        .as_ref()
        .filter(|_| !hidden.vectors.contains(&document.id.hash))
}

/// Raises the relevance of matches whose meaning is close to that of the best others. A lesson from wrong feedback is mostly alone.
fn corroborated(matches: &[(&Document, f64)], hidden: &Hidden) -> Vec<(SignalId, f64)> {
    let raise = |(document, relevance): &(&Document, f64)| {
        let others = matches
            .iter()
            .take(WITNESSES)
            .filter(|(other, _)| other.id != document.id);
        let support = others.filter_map(|(other, weight)| {
            let cosine = vector(document, hidden)?.cosine(vector(other, hidden)?)?;
            Some(weight * f64::from(cosine.max(0.0)).powi(3))
        });
        let support = (CORROBORATION * support.sum::<f64>() / WITNESSES as f64).min(0.75);
        (
            document.id.lesson,
            relevance + support * relevance.min(1.0 - relevance),
        )
    };
    let mut raised: Vec<_> = matches.iter().map(raise).collect();
    raised.sort_by(|a, b| b.1.total_cmp(&a.1));
    raised
}

/// Returns the documents with the best estimates, within the limits for each lesson, writer and node.
fn best<'a>(
    mut pool: Vec<(f32, &'a Document)>,
    query: &Query<'_>,
    is_usable: &dyn Fn(SignalId) -> bool,
) -> Vec<&'a Document> {
    let order =
        |a: &(f32, &Document), b: &(f32, &Document)| a.0.total_cmp(&b.0).then_with(|| a.1.id.cmp(&b.1.id));
    let mut taken = Vec::new();
    let mut lessons = BTreeMap::<SignalId, usize>::new();
    let mut writers = BTreeMap::<(u64, Option<u32>), usize>::new();
    let mut unusable = 0;
    let mut batch = CANDIDATES_MAX;
    while !pool.is_empty() {
        let start = pool.len().saturating_sub(batch);
        pool.select_nth_unstable_by(start, order);
        let mut next = pool.split_off(start);
        next.sort_unstable_by(order);
        while let Some((_, document)) = next.pop() {
            let lesson = document.id.lesson;
            if let Some(count) = lessons.get_mut(&lesson) {
                *count += 1;
                taken.extend((*count <= PER_LESSON_MAX).then_some(document));
            } else if document.fits(query) && is_usable(lesson) {
                taken.push(document);
                lessons.insert(lesson, 1);
                if lessons.len() == CANDIDATES_MAX {
                    return taken;
                }
                for (source, most) in [(Some(document.source), PER_WRITER_MAX), (None, PER_NODE_MAX)] {
                    let count = writers.entry((document.node, source)).or_default();
                    *count += 1;
                    if *count == most {
                        for rest in [&mut next, &mut pool] {
                            rest.retain(|(_, other)| {
                                other.node != document.node
                                    || source.is_some_and(|source| other.source != source)
                            });
                        }
                    }
                }
            } else if document.fits(query) && unusable < UNUSABLE_MAX {
                unusable += 1;
                taken.push(document);
            }
        }
        batch *= 2;
    }
    taken
}
