//! Ranks lessons by their similarity to a task, on an absolute scale from 0 to 1 that allows a threshold.
//!
//! Keyword similarity is the mean of two cosines, over word stems and over character 4-grams. Only the task's terms are
//! weighted by inverse document frequency (as in the SMART scheme `lnc.ltc`). If embeddings are available, their cosine
//! has equal weight. A first pass estimates the similarity from the task's rarest terms, and the best documents are
//! then scored exactly.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::Signal;

use super::corpus::{Corpus, IndexedDocument};
use super::feedback::{self, FeedbackLookup};
use super::query::truncate_query;
use super::template::{EXAMPLES_MAX, EXAMPLES_MIN, TaskTemplate};
use super::visible::{VisibleCorpus, cosine, vector};
use super::weights::WeightedTerms;
use super::{ACTIONS_MAX, DocumentId, SearchQuery, SignalIndex, SnapshotMask, Vector, words};
use crate::choice::{email, sanitize};

/// Maximum number of lessons that a query returns.
pub const CANDIDATES_MAX: usize = 32;

/// Maximum number of candidates per writer (a source on a node), and per node. Keyword stuffing is cheap, so one writer
/// could otherwise fill every rank.
const PER_WRITER_MAX: usize = CANDIDATES_MAX / 2;
const PER_NODE_MAX: usize = CANDIDATES_MAX * 3 / 4;

/// Maximum number of documents per lesson that are scored exactly. `UNUSABLE_MAX` limits the documents of lessons that are
/// out of use.
const PER_LESSON_MAX: usize = 4;
const UNUSABLE_MAX: usize = 4;

/// Maximum number of postings visited in the search for a lesson's duplicates.
const DUPLICATE_VISITS_MAX: usize = 2_000;

/// For a task with more words than this, the relevance threshold is lowered for the best few lessons, since a
/// short lesson can match only part of a long task.
const SHORT_TASK_WORDS: f64 = 16.0;
const PARTIAL_MATCHES_MAX: usize = 2;

/// Maximum number of lessons per writer that are returned although they match only a task's template.
const TEMPLATE_MATCHES_MAX: usize = 2;

/// The relevance of a template-only match, which is just enough to get credit for the outcome.
const WEAK_RELEVANCE: f64 = 0.14;

/// If the tasks that share a template have at most this many distinct answers or lessons, they may all be one recurring
/// task. Its answer may have changed, or may once have been wrong.
const RECURRING_ANSWERS_MAX: usize = 2;

/// The number of top matches that can corroborate another match. `CORROBORATION` is their total weight.
const CORROBORATING_MATCHES: usize = 8;
const CORROBORATION: f64 = 1.5;

/// The state of one search for lessons.
struct LessonSearch<'a> {
    index: &'a SignalIndex,
    corpora: Vec<VisibleCorpus<'a>>,
    hidden: &'a SnapshotMask,
    is_usable: &'a dyn Fn(SignalId) -> bool,
}

impl SignalIndex {
    /// Returns the signals that apply to a task, with their relevance: the actions with 1, then the lessons, best
    /// first. Lessons that fail `is_usable` do not count toward the candidate limit of the first pass.
    pub fn candidates(
        &self,
        query: &SearchQuery<'_>,
        hidden: &SnapshotMask,
        is_usable: &dyn Fn(SignalId) -> bool,
    ) -> Vec<(SignalId, f64)> {
        self.candidates_with_feedback(query, hidden, is_usable, &|_| Vec::new())
    }

    /// Like [`Self::candidates`], but reranks by relevance feedback.
    pub fn candidates_with_feedback(
        &self,
        query: &SearchQuery<'_>,
        hidden: &SnapshotMask,
        is_usable: &dyn Fn(SignalId) -> bool,
        lookup: FeedbackLookup<'_>,
    ) -> Vec<(SignalId, f64)> {
        let terms = words::terms(truncate_query(&email::strip_envelope(query.text)), &[]);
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
            found.extend(self.matches(query, &terms, hidden, is_usable, lookup));
        }
        found
    }

    /// Returns the lessons in the same scope that share the most rare terms with `lesson`.
    pub fn neighbours(&self, lesson: &Signal) -> Vec<&Signal> {
        let Some(partitions) = self.lessons.get(&lesson.scope) else {
            return Vec::new();
        };
        let own = partitions.corpus(lesson);
        let Some(own) = own.and_then(|corpus| corpus.get(DocumentId::for_lesson(lesson.id))) else {
            return Vec::new();
        };
        let corpora = partitions
            .potentially_visible_to(lesson.author.tenant)
            .into_iter();
        corpora.flat_map(|corpus| neighbours(corpus, own)).collect()
    }

    fn matches(
        &self,
        query: &SearchQuery<'_>,
        terms: &[u32],
        hidden: &SnapshotMask,
        is_usable: &dyn Fn(SignalId) -> bool,
        lookup: FeedbackLookup<'_>,
    ) -> Vec<(SignalId, f64)> {
        let corpora = query.scope.lineage().filter_map(|scope| self.lessons.get(&scope));
        let corpora: Vec<_> = corpora
            .flat_map(|partitions| partitions.visible(query))
            .map(|corpus| VisibleCorpus {
                corpus,
                hidden_slots: corpus.hidden_slots(query, hidden),
            })
            .collect();
        let search = LessonSearch {
            index: self,
            corpora,
            hidden,
            is_usable,
        };
        let (weighted, closest) = search.first_pass(query, terms, 0);
        let mut found = search.score(query, &weighted, &closest, None);
        let examples = search.sample_documents(query);
        let mut usable = closest;
        usable.retain(|document| document.task.is_none() || is_usable(document.id.lesson));
        let task = LazyCell::new(|| sanitize::task_excerpt(query.without_tags()));
        let mut matches = if let Some(template) = TaskTemplate::find(&task, terms, &examples, &usable) {
            let own = search.matches_outside_template(query, &template, &examples);
            search.with_weak_matches(own, &found, &template, &usable)
        } else {
            if query.vector.is_none() {
                feedback::rerank(&mut found, query, &search.corpora, lookup);
            }
            boost_corroborated(&found, hidden)
        };
        for document in usable {
            if document
                .task
                .as_ref()
                .is_some_and(|(_, taught)| **taught == **task)
            {
                matches.retain(|(lesson, _)| *lesson != document.id.lesson);
                matches.insert(0, (document.id.lesson, 1.0));
            }
        }
        matches.truncate(CANDIDATES_MAX);
        matches
    }
}

impl<'a> LessonSearch<'a> {
    /// Returns a task's weighted terms, and the documents that are worth scoring exactly.
    fn first_pass(
        &self,
        query: &SearchQuery<'_>,
        terms: &[u32],
        template_terms: usize,
    ) -> (WeightedTerms, Vec<&'a IndexedDocument>) {
        let weighted = WeightedTerms::new(terms, &self.corpora);
        let lengths = [template_terms, terms.len()];
        let estimates = self
            .corpora
            .iter()
            .flat_map(|visible| visible.estimate_similarities(&weighted.rarest, lengths, query, self.hidden));
        let closest = top_documents(estimates.collect(), query, self.is_usable);
        (weighted, closest)
    }

    /// Returns a sample of the stored tasks of the query's kind. If there are few, samples the lessons instead, because a
    /// lesson may quote its task.
    fn sample_documents(&self, query: &SearchQuery<'_>) -> Vec<&'a IndexedDocument> {
        let tasks = self.corpora.iter().flat_map(|visible| visible.tasks(query));
        let mut examples: Vec<&IndexedDocument> = tasks.take(EXAMPLES_MAX).collect();
        if examples.len() < EXAMPLES_MIN {
            let lessons = self.corpora.iter().flat_map(VisibleCorpus::lessons);
            let lessons: Vec<&IndexedDocument> = lessons.take(EXAMPLES_MAX).collect();
            if lessons.len() > examples.len() {
                examples = lessons;
            }
        }
        examples
    }

    /// Returns the lessons that match a task's words outside its template.
    fn matches_outside_template(
        &self,
        query: &SearchQuery<'_>,
        template: &TaskTemplate,
        examples: &[&IndexedDocument],
    ) -> Vec<(SignalId, f64)> {
        if !template.own_text.contains(char::is_alphanumeric) {
            return Vec::new();
        }
        let embedded = examples
            .iter()
            .filter_map(|document| Some((*document, vector(document, self.hidden)?)));
        let direction = query.vector.and_then(|_| template.direction(embedded));
        let own_vector = direction
            .as_ref()
            .and_then(|direction| query.vector?.orthogonal_to(direction));
        let own = SearchQuery {
            text: &template.own_text,
            vector: own_vector.as_ref(),
            ..*query
        };
        let (weighted, closest) = self.first_pass(&own, &words::terms(own.text, &[]), template.term_count());
        let found = self.score(&own, &weighted, &closest, Some((template, direction.as_ref())));
        found
            .into_iter()
            .map(|(document, relevance)| (document.id.lesson, relevance))
            .collect()
    }

    /// Adds weak matches from `general` to `own`. `own` holds the matches for the task's text outside its template, and
    /// `general` those for the whole text. A lesson that states a correct answer is added only if the tasks that share the
    /// template have few distinct answers.
    fn with_weak_matches(
        &self,
        mut own: Vec<(SignalId, f64)>,
        general: &[(&IndexedDocument, f64)],
        template: &TaskTemplate,
        closest: &[&IndexedDocument],
    ) -> Vec<(SignalId, f64)> {
        let holders = template.containing_documents(closest);
        let teachings: BTreeSet<&str> = holders.iter().map(|document| document.answer_or_text()).collect();
        let may_recur = teachings.len() <= RECURRING_ANSWERS_MAX;
        let is_subject = template.dominates_task()
            && (may_recur || general.iter().all(|(document, _)| document.task.is_none()));
        if is_subject || (own.is_empty() && (may_recur || template.dominates_documents(&holders))) {
            return boost_corroborated(general, self.hidden);
        }
        let answers = holders.iter().filter_map(|document| document.answer());
        let answers: BTreeSet<String> = answers.map(str::to_lowercase).collect();
        let may_hold =
            |answer: &str| answers.len() <= RECURRING_ANSWERS_MAX && answers.contains(&answer.to_lowercase());
        let mut weak = BTreeMap::<_, usize>::new();
        for (document, relevance) in general {
            let lesson = document.id.lesson;
            if own.iter().any(|(known, _)| *known == lesson)
                || !document.answer().is_none_or(may_hold)
                || !(self.is_usable)(lesson)
            {
                continue;
            }
            if template.strip(document).is_none() {
                own.push((lesson, WEAK_RELEVANCE.max(relevance / 2.0)));
                continue;
            }
            let count = weak
                .entry((document.node, document.source, document.answer()))
                .or_default();
            *count += 1;
            own.extend((*count <= TEMPLATE_MATCHES_MAX).then_some((lesson, WEAK_RELEVANCE)));
        }
        own.sort_by(|a, b| b.1.total_cmp(&a.1));
        own
    }

    /// Returns the best document of each sufficiently relevant lesson, best first.
    fn score(
        &self,
        query: &SearchQuery<'_>,
        weighted: &WeightedTerms,
        documents: &[&'a IndexedDocument],
        template: Option<(&TaskTemplate, Option<&Vector>)>,
    ) -> Vec<(&'a IndexedDocument, f64)> {
        let partial_min = (SHORT_TASK_WORDS / weighted.word_count as f64).sqrt().min(1.0);
        let (template, direction) = template.unzip();
        let mut scored = Vec::new();
        for document in documents.iter().copied() {
            let keywords = if query.is_blank() {
                1.0
            } else {
                let own = template.and_then(|template| template.strip(document));
                weighted.similarity(own.as_deref().unwrap_or(&document.terms))
            };
            // The query's embedding is orthogonal to the template's direction, so the document's component along it
            // only dilutes the cosine.
            let shared = direction
                .flatten()
                .and_then(|direction| vector(document, self.hidden)?.cosine(direction));
            let own_part = shared.map_or(1.0, |shared| (1.0 - shared * shared).max(1e-4).sqrt());
            let (relevance, threshold) = match cosine(document, query, self.hidden) {
                Some(cosine) => (
                    f64::from(keywords.midpoint(cosine / own_part)),
                    self.index.similarity_min / 2.0,
                ),
                None => (f64::from(keywords), self.index.relevance_min),
            };
            // A lesson that requires attributes of the task is relevant regardless of its words.
            let least = if document.is_conditional { threshold } else { 0.0 };
            scored.push((document, relevance.clamp(least, 1.0), threshold));
        }
        // An example lesson ties with the document of the task that it quotes. Prefer the task's document,
        // because only it has feedback.
        let order = |document: &IndexedDocument| (document.task.is_none(), document.id);
        scored.sort_by(|a, b| b.1.total_cmp(&a.1).then_with(|| order(a.0).cmp(&order(b.0))));
        let mut found: Vec<(&IndexedDocument, f64)> = Vec::new();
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
        found
    }
}

fn neighbours<'a>(corpus: &'a Corpus, own: &IndexedDocument) -> impl Iterator<Item = &'a Signal> {
    let mut lists: Vec<&[u32]> = words::split_words_and_grams(&own.terms)[0]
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

/// Boosts the matches whose embeddings are close to the other top matches. A lesson based on wrong feedback is usually
/// isolated.
fn boost_corroborated(matches: &[(&IndexedDocument, f64)], hidden: &SnapshotMask) -> Vec<(SignalId, f64)> {
    let raise = |(document, relevance): &(&IndexedDocument, f64)| {
        let others = matches
            .iter()
            .take(CORROBORATING_MATCHES)
            .filter(|(other, _)| other.id != document.id);
        let support = others.filter_map(|(other, weight)| {
            let cosine = vector(document, hidden)?.cosine(vector(other, hidden)?)?;
            Some(weight * f64::from(cosine.max(0.0)).powi(3))
        });
        let support = (CORROBORATION * support.sum::<f64>() / CORROBORATING_MATCHES as f64).min(0.75);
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
fn top_documents<'a>(
    mut pool: Vec<(f32, &'a IndexedDocument)>,
    query: &SearchQuery<'_>,
    is_usable: &dyn Fn(SignalId) -> bool,
) -> Vec<&'a IndexedDocument> {
    let order = |a: &(f32, &IndexedDocument), b: &(f32, &IndexedDocument)| {
        a.0.total_cmp(&b.0).then_with(|| a.1.id.cmp(&b.1.id))
    };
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
