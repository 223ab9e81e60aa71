//! Search indexes, one per scope tree, so that a recall's cost depends only on the signals of its own tree.
//!
//! A tree's index is built from the replica on first use, and updated incrementally from then on.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{FactOrigin, Signal};

use super::FactStore;
use crate::choice::retrieval::{DocumentId, SearchQuery, SignalIndex, SnapshotMask, Vector};
use crate::choice::{route, sanitize};
use crate::facts::dedup::near::is_near_duplicate;
use crate::facts::fact::{Alias, ExtensionFact, Fact, ScopeId};
use crate::facts::replica::notes;
use crate::facts::replica::{PreviousValue, Replica, UndoSubject};

/// The indexes of the scope trees that have been used.
#[derive(Default)]
pub(super) struct SearchIndexes {
    indexes: BTreeMap<ScopeId, SignalIndex>,
    /// The indexed documents without an embedding, or `None` until they are first requested.
    unembedded: Option<BTreeSet<DocumentId>>,
    /// The number of embeddings set so far.
    pub(super) embedding_count: u64,
}

impl SearchIndexes {
    /// Returns a copy that can only answer queries of this scope.
    pub(super) fn copy_for_reports(&self, scope: Option<&ScopePath>) -> Self {
        let tree = scope.map(ScopeId::for_tree);
        let index = tree.and_then(|tree| Some((tree, self.indexes.get(&tree)?.clone())));
        Self {
            indexes: index.into_iter().collect(),
            ..Self::default()
        }
    }
}

impl FactStore {
    /// Builds the index of a scope's tree unless it exists.
    pub(in crate::base) fn index_tree(&mut self, scope: &ScopePath) {
        let tree = ScopeId::for_tree(scope);
        if self.search.indexes.contains_key(&tree) {
            return;
        }
        let mut index = SignalIndex::new(&self.params);
        for signal in self
            .replica
            .signals_in_tree(tree)
            .filter(|signal| self.is_searchable(signal))
        {
            insert(&mut index, &self.replica, signal);
        }
        // Do not store empty indexes: callers can name any number of scopes that have no signals.
        if !index.is_empty() {
            self.search.indexes.insert(tree, index);
        }
    }

    /// Returns the signals that match a task, with their relevance, as of the replica version that is currently being read.
    /// The task's scope tree must be indexed.
    pub(in crate::base) fn candidates(&self, query: &SearchQuery<'_>, tenant: u128) -> Vec<(SignalId, f64)> {
        let tree = ScopeId::for_tree(query.scope);
        let (mut signals, vectors) = self.replica.history().additions(tree);
        let was_visible = |id: SignalId| {
            let mut claims = self.replica.claims(id);
            claims.any(|claim| query.audience.may_see(claim.author, claim.share))
        };
        let Some(mut index) = self.search.indexes.get(&tree).map(Cow::Borrowed) else {
            return Vec::new();
        };
        // Rarely, the index holds a later claim of a signal than the selected version does. Restore the
        // earlier one in a copy.
        for signal in signals.iter().filter_map(|id| self.replica.signal(*id)) {
            if index.has_different_filters(signal) {
                index
                    .to_mut()
                    .insert(signal, self.replica.other_tenant_claims(signal));
            }
        }
        signals.retain(|id| !was_visible(*id));
        let kept_words = |document| {
            let notes = self.replica.extensions_by_id(feedback_note(document).id());
            let own =
                notes.filter(|(origin, _)| origin.tenant == tenant && !self.replica.is_revoked(*origin));
            own.fold(Vec::new(), |sums, (_, note)| add_counts(sums, note))
        };
        let is_usable = |id| !self.is_withdrawn(id, tenant);
        index.candidates_with_feedback(query, &SnapshotMask { signals, vectors }, &is_usable, &kept_words)
    }

    /// Records relevance feedback for the keyword search: `task` succeeded with `lesson`.
    pub(in crate::base) fn train_search(
        &mut self,
        lesson: SignalId,
        tenant: u128,
        task: &str,
        now: u64,
    ) -> Option<Fact> {
        let lesson = Arc::clone(self.replica.signal(lesson)?);
        self.index_tree(&lesson.scope);
        let index = self.search.indexes.get(&ScopeId::for_tree(&lesson.scope))?;
        let (document, added) = index.feedback_counts(&lesson, tenant, task)?;
        let mut note = feedback_note(document);
        let earlier = self.replica.extension(note.id(), self.origin(tenant));
        let sums = earlier.into_iter().fold(added, add_counts).into_iter();
        note.content = sums
            .flat_map(|sum| u16::try_from(sum).unwrap_or(u16::MAX).to_be_bytes())
            .collect();
        self.write_note(tenant, note, now)
    }

    /// Returns the lessons of a scope that pass all of the query's filters, whether or not they match its text. They are in
    /// ID order, starting at `start` and wrapping around.
    pub(in crate::base) fn lessons_from<'a>(
        &'a self,
        scope: &'a ScopePath,
        start: SignalId,
        query: &'a SearchQuery<'a>,
    ) -> impl Iterator<Item = SignalId> {
        let index = self.search.indexes.get(&ScopeId::for_tree(scope));
        let lessons = index
            .into_iter()
            .flat_map(move |index| index.lessons_from(scope, start, query));
        lessons.filter(|id| {
            query
                .audience
                .tenants
                .iter()
                .all(|tenant| self.is_in_use(*id, *tenant))
        })
    }

    /// Returns a lesson if it passes all of the query's filters, whether or not it matches the query's text.
    pub(in crate::base) fn usable_lesson(
        &self,
        id: SignalId,
        query: &SearchQuery<'_>,
    ) -> Option<&Arc<Signal>> {
        let lesson = self
            .replica
            .signal(id)
            .filter(|signal| signal.body.text().is_some() && query.fits(signal))?;
        let is_indexed = self
            .search
            .indexes
            .get(&ScopeId::for_tree(&lesson.scope))?
            .contains(lesson);
        (is_indexed
            && query
                .audience
                .tenants
                .iter()
                .all(|tenant| self.has_signal(*tenant, id)))
        .then_some(lesson)
    }

    /// Prevents running jobs from finding a lesson through the task in `note`. Call this before the note enters the
    /// replica.
    pub(in crate::base) fn hide_from_snapshots(&mut self, note: &ExtensionFact, origin: FactOrigin) {
        let lesson = note.about.and_then(|id| self.replica.signal(id));
        let Some((lesson, (_, task))) = lesson.zip(notes::decode_task(note)) else {
            return;
        };
        if !notes::for_lesson(&self.replica, notes::TASK, lesson.id, origin.tenant)
            .filter_map(notes::decode_task)
            .any(|(_, known)| known == task)
        {
            let document = DocumentId::for_task(lesson.id, origin.tenant, task);
            let subject = UndoSubject::Signal(ScopeId::for_tree(&lesson.scope), document.hash, origin);
            self.replica.history_mut().record(subject, PreviousValue::Absent);
        }
    }

    /// Indexes a signal and returns its near duplicates, or `None` if its text must not be shown to agents.
    ///
    /// Such a signal came from a node that did not validate it. The fact is still stored and forwarded, because
    /// releases differ in what they validate, and replicas must converge.
    pub(in crate::base) fn admit(&mut self, id: SignalId) -> Option<Vec<Alias>> {
        self.reindex(id);
        let Some(signal) = self.replica.signal(id).filter(|signal| !is_internal(signal)) else {
            return Some(Vec::new());
        };
        let index = self
            .search
            .indexes
            .get(&ScopeId::for_tree(&signal.scope))
            .filter(|index| index.contains(signal))?;
        let near = index
            .neighbours(signal)
            .into_iter()
            .filter(|other| is_near_duplicate(signal, other));
        Some(
            near.map(|other| Alias {
                stands: id.min(other.id),
                follows: id.max(other.id),
            })
            .collect(),
        )
    }

    /// Updates the index after a signal's claims or tasks have changed.
    pub(in crate::base) fn reindex(&mut self, id: SignalId) {
        let Some(signal) = self
            .replica
            .signal(id)
            .filter(|signal| self.is_searchable(signal))
            .cloned()
        else {
            self.search.indexes.retain(|_, index| {
                index.remove(id);
                !index.is_empty()
            });
            return;
        };
        self.index_tree(&signal.scope);
        if let Some(index) = self.search.indexes.get_mut(&ScopeId::for_tree(&signal.scope)) {
            insert(index, &self.replica, &signal);
            if let Some(unembedded) = &mut self.search.unembedded {
                unembedded.extend(index.unembedded_documents(&signal));
            }
        }
    }

    /// Updates the indexes after claims of any signals were removed or revoked.
    pub(in crate::base) fn reindex_stale(&mut self) {
        let mut stale = Vec::new();
        for (tree, index) in &self.search.indexes {
            let is_stale = |signal: &&Arc<Signal>| {
                !index.is_up_to_date(signal, &self.replica.other_tenant_claims(signal))
            };
            stale.extend(
                self.replica
                    .signals_in_tree(*tree)
                    .filter(is_stale)
                    .map(|signal| signal.id),
            );
        }
        for id in stale {
            self.reindex(id);
        }
    }

    /// Returns up to `max` documents that have no embedding, with their texts, in ID order. They start after `after`,
    /// so that a document that never gets an embedding does not block the others.
    pub(in crate::base) fn unembedded_documents(
        &mut self,
        max: usize,
        after: Option<DocumentId>,
    ) -> Vec<(DocumentId, String)> {
        if self.search.unembedded.is_none() {
            self.search.unembedded = Some(BTreeSet::new());
            let lessons = self
                .replica
                .signals()
                .filter(|signal| signal.body.text().is_some());
            for id in lessons.map(|lesson| lesson.id).collect::<Vec<_>>() {
                self.reindex(id);
            }
        }
        let mut unembedded = self.search.unembedded.take().unwrap_or_default();
        let mut texts = Vec::new();
        let mut from = after.map_or(Unbounded, Excluded);
        while let Some(id) = unembedded
            .range((from, Unbounded))
            .next()
            .copied()
            .filter(|_| texts.len() < max)
        {
            let index = |lesson: &Signal| self.search.indexes.get(&ScopeId::for_tree(&lesson.scope));
            let lesson = self.replica.signal(id.lesson);
            match lesson.and_then(|lesson| index(lesson)?.text(lesson, id)) {
                Some(text) => texts.push((id, text)),
                None => drop(unembedded.remove(&id)),
            }
            from = Excluded(id);
        }
        self.search.unembedded = Some(unembedded);
        texts
    }

    /// Sets a document's embedding. Returns whether the document is searchable.
    pub(in crate::base) fn set_vector(&mut self, id: DocumentId, vector: Vector) -> bool {
        let Some(lesson) = self.replica.signal(id.lesson).cloned() else {
            return false;
        };
        self.index_tree(&lesson.scope);
        let tree = ScopeId::for_tree(&lesson.scope);
        if !self
            .search
            .indexes
            .get_mut(&tree)
            .is_some_and(|index| index.set_vector(&lesson, id, vector))
        {
            return false;
        }
        self.replica
            .history_mut()
            .record(UndoSubject::Embedding(tree, id.hash), PreviousValue::Absent);
        self.search.embedding_count += 1;
        if let Some(unembedded) = &mut self.search.unembedded {
            unembedded.remove(&id);
        }
        true
    }

    fn is_searchable(&self, signal: &Signal) -> bool {
        !is_internal(signal)
            && (self.builtin.contains(&signal.id) || sanitize::check_body(&signal.body).is_ok())
    }
}

fn feedback_note(document: DocumentId) -> ExtensionFact {
    ExtensionFact {
        key: document.hash.as_bytes().to_vec(),
        ..notes::new_for_lesson(notes::TERM_FEEDBACK, document.lesson, Vec::new())
    }
}

/// Adds the counts in a relevance feedback note to `sums`, element by element.
fn add_counts(mut sums: Vec<u32>, note: &ExtensionFact) -> Vec<u32> {
    let counts = note.content.as_chunks().0;
    sums.resize(sums.len().max(counts.len()), 0);
    for (sum, count) in sums.iter_mut().zip(counts) {
        *sum = sum.saturating_add(u16::from_be_bytes(*count).into());
    }
    sums
}

/// Returns whether a signal is a model choice or an outage, neither of which is searched for or shown to agents.
fn is_internal(signal: &Signal) -> bool {
    route::is_choice(&signal.body) || signal.body.is_outage()
}

/// Returns the signal whose index entry must be updated when this fact changes, if any.
pub(in crate::base) fn indexed_signal(fact: &Fact) -> Option<SignalId> {
    match fact {
        Fact::Signal { signal, .. } => Some(signal.id),
        Fact::Other { other, .. } if [notes::TASK, notes::EVICTION].contains(&other.kind) => other.about,
        _ => None,
    }
}

fn insert(index: &mut SignalIndex, replica: &Replica, signal: &Arc<Signal>) {
    index.insert(signal, replica.other_tenant_claims(signal));
    let links = replica.extensions_about(signal.id, notes::TASK);
    index.set_tasks(
        signal,
        links.filter_map(|(origin, note)| Some((origin.tenant, notes::decode_task(note)?.1))),
    );
}
