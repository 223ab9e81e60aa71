//! Search structures, one set per scope tree, so that a task pays only for the signals of its own tree.
//!
//! A tree's index and its near-duplicate finder are built from the replica on first use, and maintained from then on.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{Signal, SignalBody};

use super::Holdings;
use crate::choice::retrieval::{Hidden, Index, Query, Vector};
use crate::choice::{hygiene, route};
use crate::facts::dedup::near::NearDuplicates;
use crate::facts::fact::{Alias, ScopeId};
use crate::facts::replica::{Earlier, Subject};

/// The search structures of the trees that have been used.
#[derive(Default)]
pub(super) struct Search {
    /// Shared with copies for reports; a change copies an index only while a report holds it.
    indexes: BTreeMap<ScopeId, Arc<Index>>,
    near: BTreeMap<ScopeId, NearDuplicates>,
    /// Indexed texts without an embedding; `None` until embeddings are asked for.
    unembedded: Option<BTreeSet<SignalId>>,
    /// The number of embeddings that were set.
    pub(super) embeddings: u64,
}

impl Search {
    /// Returns a copy that can only answer queries of this scope.
    pub(super) fn for_reading(&self, scope: Option<&ScopePath>) -> Self {
        let tree = scope.map(ScopeId::tree_of);
        let index = tree.and_then(|tree| Some((tree, Arc::clone(self.indexes.get(&tree)?))));
        Self {
            indexes: index.into_iter().collect(),
            ..Self::default()
        }
    }
}

impl Holdings {
    /// Builds the index of a scope's tree unless it exists.
    pub(in crate::base) fn index_tree(&mut self, scope: &ScopePath) {
        let tree = ScopeId::tree_of(scope);
        if self.search.indexes.contains_key(&tree) {
            return;
        }
        let mut index = Index::new(&self.params);
        let mut signals: Vec<_> = self.replica.tree(tree).collect();
        // In this order every posting is appended to its list.
        signals.sort_by_key(|signal| &signal.scope);
        for signal in signals.into_iter().filter(|signal| self.is_searchable(signal)) {
            index.insert(signal);
            index.set_others(signal.id, self.replica.other_tenants(signal));
        }
        // Callers can name any number of scopes without signals.
        if !index.is_empty() {
            self.search.indexes.insert(tree, Arc::new(index));
        }
    }

    /// Returns the signals that fit a task, in the version being read. The task's tree must be indexed.
    pub(in crate::base) fn candidates(&self, query: &Query<'_>) -> Vec<(SignalId, f64)> {
        let tree = ScopeId::tree_of(query.scope);
        let (mut signals, vectors) = self.replica.history().added_to(tree);
        let was_visible = |id: SignalId| {
            let mut claims = self.replica.claims(id);
            claims.any(|claim| query.audience.sees(claim.author, claim.share))
        };
        let Some(mut index) = self
            .search
            .indexes
            .get(&tree)
            .map(|index| Cow::Borrowed(&**index))
        else {
            return Vec::new();
        };
        // Rarely, a claim that arrived later has replaced the one that this version has.
        for signal in signals.iter().filter_map(|id| self.replica.signal(*id)) {
            if index.matches_differently(signal) {
                let index = index.to_mut();
                index.insert(signal);
                index.set_others(signal.id, self.replica.other_tenants(signal));
            }
        }
        signals.retain(|id| !was_visible(*id));
        index.candidates_without(query, &Hidden { signals, vectors })
    }

    /// Returns texts that a task could be shown whatever its words, as [`Index::sample`] does.
    pub(in crate::base) fn sample(&self, query: &Query<'_>, start: f64, max: usize) -> Vec<SignalId> {
        let index = self.search.indexes.get(&ScopeId::tree_of(query.scope));
        index.map_or_else(Vec::new, |index| index.sample(query, start, max))
    }

    /// Returns the hashed words of an indexed signal.
    pub(in crate::base) fn terms(&self, signal: &Signal) -> &[u32] {
        let index = self.search.indexes.get(&ScopeId::tree_of(&signal.scope));
        index.map_or(&[], |index| index.terms(signal.id))
    }

    /// Makes a signal searchable and returns its near duplicates; `None` if its text may not be shown to agents.
    ///
    /// Such a signal came from a node that does not check its contributions. The fact is kept and passed on, because versions
    /// differ in what they check, and replicas must not differ.
    pub(in crate::base) fn admit(&mut self, id: SignalId) -> Option<Vec<Alias>> {
        let signal = self.replica.signal(id).filter(|signal| !is_internal(signal));
        let Some(signal) = signal.cloned() else {
            return Some(Vec::new());
        };
        if !self.is_searchable(&signal) {
            // Another node may have claimed it earlier in acceptable words.
            self.unindex(id);
            return None;
        }
        let tree = ScopeId::tree_of(&signal.scope);
        if self.search.unembedded.is_some() {
            self.index_tree(&signal.scope);
        }
        if let Some(index) = self.search.indexes.get_mut(&tree) {
            let others = self.replica.other_tenants(&signal);
            if !index.holds_with(&signal, &others) {
                let index = Arc::make_mut(index);
                index.insert(&signal);
                index.set_others(id, others);
            }
            if let Some(unembedded) = self.search.unembedded.as_mut().filter(|_| index.lacks_vector(id)) {
                unembedded.insert(id);
            }
        }
        // Actions have no near duplicates.
        let near = self.search.near.get_mut(&tree);
        Some(near.map_or_else(Vec::new, |near| near.insert(&signal)))
    }

    /// Builds the near-duplicate finder of a text's tree unless it exists. Call it before the text enters the replica.
    pub(in crate::base) fn prepare_for(&mut self, signal: &Signal) {
        let tree = ScopeId::tree_of(&signal.scope);
        if matches!(signal.body, SignalBody::Action { .. }) || self.search.near.contains_key(&tree) {
            return;
        }
        let mut near = NearDuplicates::default();
        for signal in self
            .replica
            .tree(tree)
            .filter(|signal| self.is_searchable(signal))
        {
            near.insert(signal);
        }
        self.search.near.insert(tree, near);
    }

    /// Removes a signal from all search structures.
    pub(in crate::base) fn unindex(&mut self, id: SignalId) {
        for index in self
            .search
            .indexes
            .values_mut()
            .filter(|index| index.contains(id))
        {
            Arc::make_mut(index).remove(id);
        }
        self.search.indexes.retain(|_, index| !index.is_empty());
        for near in self.search.near.values_mut() {
            near.remove(id);
        }
        if let Some(unembedded) = &mut self.search.unembedded {
            unembedded.remove(&id);
        }
    }

    /// Updates the index after a claim of a signal was removed.
    pub(in crate::base) fn reindex(&mut self, id: SignalId) {
        if self.replica.signal(id).is_some() {
            self.admit(id);
        } else {
            self.unindex(id);
        }
    }

    /// Updates the indexes after claims of any signals were removed or revoked.
    pub(in crate::base) fn readmit(&mut self) {
        let mut stale = Vec::new();
        for (tree, index) in &self.search.indexes {
            let is_stale =
                |signal: &&Arc<Signal>| !index.holds_with(signal, &self.replica.other_tenants(signal));
            stale.extend(self.replica.tree(*tree).filter(is_stale).map(|signal| signal.id));
        }
        for id in stale {
            self.admit(id);
        }
    }

    /// Returns at most `max` texts that have no embedding, by ID. They start after `after`, so that one that never gets an
    /// embedding does not hold up the others.
    pub(in crate::base) fn without_vector(
        &mut self,
        max: usize,
        after: Option<SignalId>,
    ) -> Vec<(SignalId, String)> {
        if self.search.unembedded.is_none() {
            let scopes: BTreeSet<ScopePath> = self
                .replica
                .signals()
                .map(|signal| signal.scope.clone())
                .collect();
            for scope in &scopes {
                self.index_tree(scope);
            }
            let texts = self
                .search
                .indexes
                .values()
                .flat_map(|index| index.without_vector());
            self.search.unembedded = Some(texts.collect());
        }
        let ids = self.search.unembedded.iter();
        let ids = ids.flat_map(|ids| ids.range((after.map_or(Unbounded, Excluded), Unbounded)));
        let texts = ids.filter_map(|id| match &self.replica.signal(*id)?.body {
            SignalBody::Text { text } => Some((*id, text.clone())),
            SignalBody::Action { .. } => None,
        });
        texts.take(max).collect()
    }

    /// Sets a signal's embedding. Returns whether the signal is searchable.
    pub(in crate::base) fn set_vector(&mut self, id: SignalId, vector: Vector) -> bool {
        let Some(scope) = self.replica.signal(id).map(|signal| signal.scope.clone()) else {
            return false;
        };
        self.index_tree(&scope);
        let tree = ScopeId::tree_of(&scope);
        let index = self.search.indexes.get_mut(&tree);
        if !index.is_some_and(|index| Arc::make_mut(index).set_vector(id, vector)) {
            return false;
        }
        self.replica
            .history_mut()
            .record(Subject::Embedding(tree, id), Earlier::Absent);
        self.search.embeddings += 1;
        if let Some(unembedded) = &mut self.search.unembedded {
            unembedded.remove(&id);
        }
        true
    }

    fn is_searchable(&self, signal: &Signal) -> bool {
        !is_internal(signal)
            && (self.builtin.contains(&signal.id) || hygiene::check_body(&signal.body).is_ok())
    }
}

/// Returns whether a signal is a model choice or an outage, neither of which is searched for or shown to agents.
fn is_internal(signal: &Signal) -> bool {
    route::is_choice(&signal.body) || signal.body.is_outage()
}
