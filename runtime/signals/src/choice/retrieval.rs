//! Retrieval of the signals that apply to a task.
//!
//! A signal applies if its scope is the task's or an ancestor of it, its trigger holds, and the task's tenant may see
//! it. An action needs nothing more. A lesson is also ranked by its similarity to the task: it is indexed as one
//! document, plus one for each task that taught it.

mod corpus;
mod feedback;
mod partitions;
mod query;
mod ranking;
mod template;
mod vectors;
mod visible;
mod weights;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{FactOrigin, Signal, SignalBody, Visibility};
use corpus::{Corpus, IndexedDocument};
use partitions::LessonPartitions;

use crate::params::Params;

pub use feedback::FeedbackLookup;
pub use query::{QUERY_BYTES_MAX, SearchQuery, SnapshotMask, TAGS_END};
pub use ranking::CANDIDATES_MAX;
pub use vectors::{DIMENSIONS_MAX, Vector};
pub use words::hash_word;

/// Maximum number of actions that a query returns. The most specific scopes come first.
pub const ACTIONS_MAX: usize = 512;

/// An indexed signal.
#[derive(Debug, Clone)]
struct IndexedSignal {
    signal: Arc<Signal>,
    /// The other tenants' origins that have claimed the signal, each with its visibility.
    other_claims: Box<[(FactOrigin, Visibility)]>,
}

/// The searchable signals of one scope tree.
#[derive(Debug, Clone)]
pub struct SignalIndex {
    relevance_min: f64,
    similarity_min: f64,
    actions: BTreeMap<ScopePath, BTreeMap<SignalId, IndexedSignal>>,
    lessons: BTreeMap<ScopePath, LessonPartitions>,
}

/// The ID of a searchable document, which is either a lesson's own text or a lesson paired with a task that taught it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DocumentId {
    pub lesson: SignalId,
    /// For a lesson's own text, the lesson's ID. For a task, a hash of the lesson, the tenant and the task.
    pub hash: SignalId,
}

impl DocumentId {
    /// Returns the ID of a lesson's own text.
    pub const fn for_lesson(lesson: SignalId) -> Self {
        Self { lesson, hash: lesson }
    }

    /// Returns the ID of a lesson with a tenant's task.
    pub fn for_task(lesson: SignalId, tenant: u128, task: &str) -> Self {
        let hash = SignalId::of_parts(&[lesson.as_bytes(), &tenant.to_le_bytes(), task.as_bytes()]);
        Self { lesson, hash }
    }
}

impl SignalIndex {
    pub const fn new(params: &Params) -> Self {
        Self {
            relevance_min: params.relevance_min,
            similarity_min: params.similarity_min,
            actions: BTreeMap::new(),
            lessons: BTreeMap::new(),
        }
    }

    /// Adds or updates a signal, retaining its tasks and embeddings. The signal is visible to a task if its
    /// author's claim or one of `other_claims` is.
    pub fn insert(&mut self, signal: &Arc<Signal>, other_claims: Box<[(FactOrigin, Visibility)]>) {
        if self.is_up_to_date(signal, &other_claims) {
            return;
        }
        let entry = IndexedSignal {
            signal: Arc::clone(signal),
            other_claims,
        };
        let scope = signal.scope.clone();
        match signal.body {
            SignalBody::Text { .. } => self.lessons.entry(scope).or_default().insert(entry),
            SignalBody::Action { .. } => {
                self.actions.entry(scope).or_default().insert(signal.id, entry);
            }
        }
    }

    /// Replaces the (tenant, task) pairs through which a lesson is found. A task matches only its own tenant's queries.
    pub fn set_tasks<'a>(&mut self, lesson: &Signal, tasks: impl Iterator<Item = (u128, &'a str)>) {
        let (Some(corpus), Some(text)) = (self.corpus(lesson), lesson.body.text()) else {
            return;
        };
        // A lesson that quotes its task is already found by it, unless the rest of its text dilutes the match.
        let tasks = tasks.filter(|(_, task)| !text.contains(task) || corpus::dilutes_task(text, task));
        let mut wanted: BTreeMap<_, _> = tasks
            .map(|task| (DocumentId::for_task(lesson.id, task.0, task.1), task))
            .collect();
        let held = corpus
            .lesson_documents(lesson.id)
            .filter(|document| document.task.is_some());
        let stale: Vec<_> = held
            .map(|document| document.id)
            .filter(|id| wanted.remove(id).is_none())
            .collect();
        if stale.is_empty() && wanted.is_empty() {
            return;
        }
        let Some(corpus) = self.corpus_mut(lesson) else {
            return;
        };
        for id in stale {
            corpus.remove(id);
        }
        for (id, (tenant, task)) in wanted {
            corpus.add_task(id, tenant, task);
        }
    }

    /// Removes a signal with its tasks.
    pub fn remove(&mut self, id: SignalId) {
        self.actions.retain(|_, actions| {
            actions.remove(&id);
            !actions.is_empty()
        });
        self.lessons.retain(|_, partitions| {
            partitions.remove(id);
            !partitions.is_empty()
        });
    }

    /// Returns whether the index holds this same `Arc`, and `others` equals the indexed claims from other tenants.
    pub fn is_up_to_date(&self, signal: &Arc<Signal>, others: &[(FactOrigin, Visibility)]) -> bool {
        self.entry(signal)
            .is_some_and(|entry| Arc::ptr_eq(&entry.signal, signal) && *entry.other_claims == *others)
    }

    /// Returns whether a signal is indexed with a different trigger or audience.
    pub fn has_different_filters(&self, signal: &Signal) -> bool {
        self.entry(signal)
            .is_some_and(|IndexedSignal { signal: held, .. }| {
                (&held.trigger, held.share, held.author.tenant)
                    != (&signal.trigger, signal.share, signal.author.tenant)
            })
    }

    /// Returns whether a signal is indexed.
    pub fn contains(&self, signal: &Signal) -> bool {
        self.entry(signal).is_some()
    }

    pub fn is_empty(&self) -> bool {
        self.actions.is_empty() && self.lessons.is_empty()
    }

    /// Sets a document's embedding. Returns whether the document is indexed.
    pub fn set_vector(&mut self, lesson: &Signal, id: DocumentId, vector: Vector) -> bool {
        self.corpus_mut(lesson)
            .is_some_and(|corpus| corpus.set_vector(id, vector))
    }

    /// Returns the documents of a lesson that have no embedding.
    pub fn unembedded_documents(&self, lesson: &Signal) -> BTreeSet<DocumentId> {
        let documents = self
            .corpus(lesson)
            .into_iter()
            .flat_map(|corpus| corpus.lesson_documents(lesson.id));
        documents
            .filter(|document| document.vector.is_none())
            .map(|document| document.id)
            .collect()
    }

    /// Returns a document's text.
    pub fn text(&self, lesson: &Signal, id: DocumentId) -> Option<String> {
        self.corpus(lesson)?.get(id).map(IndexedDocument::text)
    }

    /// Returns the lessons of exactly this scope that pass the query's filters, whether or not they match its text. They are
    /// in ID order, starting at `start` and wrapping around.
    pub fn lessons_from<'a>(
        &'a self,
        scope: &ScopePath,
        start: SignalId,
        query: &'a SearchQuery<'a>,
    ) -> impl Iterator<Item = SignalId> + use<'a> {
        let lessons = self
            .lessons
            .get(scope)
            .into_iter()
            .flat_map(move |partitions| partitions.lessons_from(start, query));
        lessons
            .filter(|lesson| lesson.fits(query))
            .map(|lesson| lesson.id.lesson)
    }

    fn corpus(&self, lesson: &Signal) -> Option<&Corpus> {
        self.lessons.get(&lesson.scope)?.corpus(lesson)
    }

    fn corpus_mut(&mut self, lesson: &Signal) -> Option<&mut Corpus> {
        self.lessons.get_mut(&lesson.scope)?.corpus_mut(lesson)
    }

    fn entry(&self, signal: &Signal) -> Option<&IndexedSignal> {
        match signal.body {
            SignalBody::Text { .. } => {
                Some(&self.corpus(signal)?.get(DocumentId::for_lesson(signal.id))?.entry)
            }
            SignalBody::Action { .. } => self.actions.get(&signal.scope)?.get(&signal.id),
        }
    }
}

/// Whether `scope` is `outer` or one of its descendants.
pub(crate) fn is_within(scope: &ScopePath, outer: &ScopePath) -> bool {
    let rest = scope.as_str().strip_prefix(outer.as_str());
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests;
