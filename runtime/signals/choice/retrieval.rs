//! Finds the signals that fit a task: a gate, two rankings, and their fusion; in less than a millisecond.
//!
//! The gate lets a signal through whose scope is the task's or an ancestor of it, whose trigger fits, and which may be
//! seen where the task runs. Two rankings follow, BM25 over words and over runs of characters; where embeddings are at
//! hand, they take the second vote. Reciprocal ranks fuse them (Cormack, Clarke and Buettcher 2009), for ranks need no
//! common scale. Actions without words are matched by scope and trigger alone.
//!
//! The index is kept up to date signal by signal and never rebuilt. Rejected: latent semantic analysis and hashed dense
//! words, which pull the fusion down. Of a task's text nothing is kept. What is dead the caller takes out.

mod asked;
mod postings;
mod ranking;
mod tuning;
mod vectors;
mod words;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{Origin, Signal, SignalBody, Visibility};
use asked::{is_seen, requirements_hold};
use postings::{Postings, place_after};

use crate::params::Params;

pub use asked::{Hidden, QUERY_BYTES_MAX, Query};
pub use tuning::Tuning;
pub use vectors::{DIMENSIONS_MAX, Vector};
pub use words::term;

/// Most texts that a query is answered with.
pub const CANDIDATES_MAX: usize = 64;
/// Most actions that a query is answered with, those of the most special scopes first.
pub const ACTIONS_MAX: usize = 512;

/// What the gate asks of a text, small and in one row, for it is asked of every text at every query.
#[derive(Debug, Clone, Copy)]
struct Gate {
    id: SignalId,
    /// Number of its scope in [`Index::scopes`].
    scope: u32,
    author: Origin,
    share: Visibility,
    /// Whether others have said it as well.
    is_common: bool,
    requires: bool,
    /// Whether the place is taken by a text.
    is_text: bool,
}

impl Gate {
    const CLOSED: Self = Self {
        id: SignalId::from_bytes([0; 16]),
        scope: 0,
        author: Origin::BUILTIN,
        share: Visibility::Private,
        is_common: false,
        requires: true,
        is_text: false,
    };
}

/// One signal of the index.
#[derive(Debug, Clone)]
struct Entry {
    signal: Arc<Signal>,
    /// Who else has said it, and how far each of them shares it.
    others: Box<[(Origin, Visibility)]>,
    /// Its words and the terms of its trigger, sorted.
    terms: Box<[u32]>,
    vector: Option<Vector>,
}

/// The signals of a node by what they say.
#[derive(Debug, Clone)]
pub struct Index {
    tuning: Tuning,
    relevance_min: f64,
    similarity_min: f64,
    entries: Vec<Option<Entry>>,
    /// By place, as [`Index::entries`].
    gates: Vec<Gate>,
    /// Every scope that has ever been seen, by number.
    scopes: BTreeMap<ScopePath, u32>,
    /// The places of the texts, after the number of their scope.
    texts: BTreeSet<(u32, u32)>,
    /// Every author that has ever been seen, with each way in which it has shared.
    authors: BTreeSet<(Origin, Visibility)>,
    free: BTreeSet<u32>,
    places: HashMap<SignalId, u32>,
    actions: BTreeMap<ScopePath, BTreeSet<SignalId>>,
    words: Postings,
    grams: Postings,
}

impl Index {
    /// An empty index.
    pub fn new(params: &Params) -> Self {
        Self::tuned(params, Tuning::default())
    }

    /// An empty index that ranks in its own way.
    pub fn tuned(params: &Params, tuning: Tuning) -> Self {
        Self {
            tuning,
            relevance_min: params.relevance_min,
            similarity_min: params.similarity_min,
            entries: Vec::new(),
            gates: Vec::new(),
            scopes: BTreeMap::new(),
            texts: BTreeSet::new(),
            authors: BTreeSet::new(),
            free: BTreeSet::new(),
            places: HashMap::new(),
            actions: BTreeMap::new(),
            words: Postings::new(tuning.word_saturation()),
            grams: Postings::new(tuning.gram_saturation()),
        }
    }

    /// Ranks in another way from now on; nothing is indexed anew.
    pub fn retune(&mut self, tuning: Tuning) {
        self.words.saturate(tuning.word_saturation());
        self.grams.saturate(tuning.gram_saturation());
        self.tuning = tuning;
    }

    /// Takes a signal in. One that is held already is replaced, for its author and share may have changed; its vector
    /// stays.
    pub fn insert(&mut self, signal: &Arc<Signal>) {
        let mut vector = None;
        if let Some(entry) = self.entry_mut(signal.id) {
            if entry.signal.scope == signal.scope && entry.signal.trigger == signal.trigger {
                entry.signal = Arc::clone(signal);
                self.set_gate(signal);
                return;
            }
            vector = entry.vector.take();
            self.remove(signal.id);
        }
        let free = self.free.pop_first();
        let Some(slot) = free.or_else(|| place_after(self.entries.len())) else {
            // Memory is long full before; what does not fit is not found.
            return;
        };
        if slot as usize == self.entries.len() {
            self.entries.push(None);
            self.gates.push(Gate::CLOSED);
        }
        let place = (self.number(&signal.scope), slot);
        let mut terms = signal.trigger.terms.clone();
        match &signal.body {
            SignalBody::Text { text } => {
                let indexed = Indexed::of(text, &signal.trigger.terms);
                terms.clone_from(&indexed.words);
                self.grams.insert(place, indexed.grams.len(), indexed.grams);
                self.words.insert(place, indexed.length, indexed.terms);
            }
            SignalBody::Action { .. } => {
                let of_scope = self.actions.entry(signal.scope.clone()).or_default();
                of_scope.insert(signal.id);
            }
        }
        terms.sort_unstable();
        terms.dedup();
        self.places.insert(signal.id, slot);
        self.entries[slot as usize] = Some(Entry {
            signal: Arc::clone(signal),
            others: Box::default(),
            terms: terms.into(),
            vector,
        });
        self.set_gate(signal);
    }

    /// Says who has said a signal beside its author, and how far each of them shares it. A task may be shown it that sees
    /// one of them.
    pub fn set_others(&mut self, id: SignalId, others: Box<[(Origin, Visibility)]>) {
        if let Some(entry) = self.entry_mut(id)
            && entry.others != others
        {
            entry.others = others;
            let signal = Arc::clone(&entry.signal);
            self.set_gate(&signal);
        }
    }

    fn number(&mut self, scope: &ScopePath) -> u32 {
        let next = u32::try_from(self.scopes.len()).unwrap_or(u32::MAX);
        match self.scopes.get(scope) {
            Some(number) => *number,
            None => *self.scopes.entry(scope.clone()).or_insert(next),
        }
    }

    fn set_gate(&mut self, signal: &Signal) {
        let scope = self.number(&signal.scope);
        let (slot, is_text) = (
            self.places[&signal.id],
            matches!(signal.body, SignalBody::Text { .. }),
        );
        self.texts.extend(is_text.then_some((scope, slot)));
        self.authors.insert((signal.author, signal.share));
        self.gates[slot as usize] = Gate {
            id: signal.id,
            scope,
            author: signal.author,
            share: signal.share,
            is_common: self
                .entry(signal.id)
                .is_some_and(|entry| !entry.others.is_empty()),
            requires: !signal.trigger.require.is_empty(),
            is_text,
        };
    }

    /// Returns, by place, the texts that do not exist for this query: hidden ones, and those that its audience may not see. They
    /// count for no statistic either. Empty if there are none.
    fn absent(&self, query: &Query<'_>, hidden: &Hidden) -> Vec<bool> {
        let sees = |(author, share): &(Origin, Visibility)| is_seen(*author, *share, query);
        if hidden.signals.is_empty() && self.authors.iter().all(sees) {
            return Vec::new();
        }
        let is_unseen = |(gate, entry): (&Gate, &Option<Entry>)| {
            gate.is_text
                && !is_seen(gate.author, gate.share, query)
                && !(gate.is_common && entry.as_ref().is_some_and(|entry| entry.is_seen(query)))
        };
        let mut absent: Vec<bool> = self.gates.iter().zip(&self.entries).map(is_unseen).collect();
        for place in hidden.signals.iter().filter_map(|id| self.places.get(id)) {
            absent[*place as usize] = self.gates[*place as usize].is_text;
        }
        if absent.contains(&true) {
            absent
        } else {
            Vec::new()
        }
    }

    /// Returns the numbers of the task's scope and of those above it.
    fn lineage(&self, query: &Query<'_>) -> impl Iterator<Item = u32> {
        query
            .scope
            .lineage()
            .filter_map(|scope| self.scopes.get(&scope).copied())
    }

    /// Returns the places of the texts that may be shown for this task, in order.
    fn open(&self, query: &Query<'_>, absent: &[bool]) -> Vec<u32> {
        let texts = self
            .lineage(query)
            .flat_map(|scope| self.texts.range((scope, 0)..=(scope, u32::MAX)));
        let is_open = |slot: &u32| {
            let place = *slot as usize;
            absent.get(place) != Some(&true)
                && (!self.gates[place].requires
                    || self.entries[place]
                        .as_ref()
                        .is_some_and(|entry| requirements_hold(&entry.signal, query.state)))
        };
        let mut open: Vec<u32> = texts.map(|(_, slot)| *slot).filter(is_open).collect();
        open.sort_unstable();
        open
    }

    /// Takes a signal out; whether it was held.
    pub fn remove(&mut self, id: SignalId) -> bool {
        let Some(slot) = self.places.remove(&id) else {
            return false;
        };
        let entry = self.entries[slot as usize].take();
        let gate = std::mem::replace(&mut self.gates[slot as usize], Gate::CLOSED);
        self.texts.remove(&(gate.scope, slot));
        self.free.insert(slot);
        let signal = entry.expect("a place that an id points to is taken").signal;
        match &signal.body {
            SignalBody::Text { text } => {
                let indexed = Indexed::of(text, &signal.trigger.terms);
                self.grams.remove(slot, indexed.grams);
                self.words.remove(slot, indexed.terms);
            }
            SignalBody::Action { .. } => {
                if let Some(of_scope) = self.actions.get_mut(&signal.scope) {
                    of_scope.remove(&id);
                    if of_scope.is_empty() {
                        self.actions.remove(&signal.scope);
                    }
                }
            }
        }
        true
    }

    /// Whether a signal is held as it is said here.
    pub fn holds(&self, signal: &Arc<Signal>) -> bool {
        let entry = self.entry(signal.id);
        entry.is_some_and(|entry| Arc::ptr_eq(&entry.signal, signal))
    }

    /// Gives a signal its embedding; whether the signal is held.
    pub fn set_vector(&mut self, id: SignalId, vector: Vector) -> bool {
        let entry = self.entry_mut(id);
        entry.map(|entry| entry.vector = Some(vector)).is_some()
    }

    /// Returns whether a signal is held exactly like this, with these other claims.
    pub fn holds_with(&self, signal: &Arc<Signal>, others: &[(Origin, Visibility)]) -> bool {
        self.holds(signal)
            && self
                .entry(signal.id)
                .is_some_and(|entry| *entry.others == *others)
    }

    /// Returns whether a signal is held with another trigger or audience.
    pub fn matches_differently(&self, signal: &Signal) -> bool {
        self.entry(signal.id).is_some_and(|Entry { signal: held, .. }| {
            (&held.trigger, held.share, held.author.tenant)
                != (&signal.trigger, signal.share, signal.author.tenant)
        })
    }

    /// Returns whether a signal is held.
    pub fn contains(&self, id: SignalId) -> bool {
        self.places.contains_key(&id)
    }

    /// Returns whether a signal is a text without an embedding.
    pub fn lacks_vector(&self, id: SignalId) -> bool {
        let is_text = |entry: &Entry| matches!(entry.signal.body, SignalBody::Text { .. });
        self.entry(id)
            .is_some_and(|entry| entry.vector.is_none() && is_text(entry))
    }

    /// Returns the texts that have no embedding, in no order.
    pub fn without_vector(&self) -> impl Iterator<Item = SignalId> {
        self.places.keys().copied().filter(|id| self.lacks_vector(*id))
    }

    /// How many signals are held.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether none is.
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// The hashed words of a held signal, sorted; nothing for an action. By these two signals are compared when they are
    /// packed.
    pub fn terms(&self, id: SignalId) -> &[u32] {
        self.entry(id).map_or(&[], |entry| &entry.terms)
    }

    /// Tokens of every signal that is held, in no order.
    pub fn sizes(&self) -> impl Iterator<Item = (SignalId, u32)> {
        let signals = self.entries.iter().flatten().map(|entry| &entry.signal);
        signals.map(|signal| (signal.id, u32::from(signal.tokens)))
    }

    fn entry(&self, id: SignalId) -> Option<&Entry> {
        self.entries[*self.places.get(&id)? as usize].as_ref()
    }

    fn entry_mut(&mut self, id: SignalId) -> Option<&mut Entry> {
        self.entries[*self.places.get(&id)? as usize].as_mut()
    }
}

/// What of a text goes into the lists; the length is that of its words alone.
struct Indexed {
    length: usize,
    words: Vec<u32>,
    /// Words and pairs.
    terms: Vec<u32>,
    grams: Vec<u32>,
}

impl Indexed {
    fn of(text: &str, trigger: &[u32]) -> Self {
        let words = words::words(text);
        let mut terms = words.clone();
        terms.extend(words::pairs(&words));
        terms.extend(trigger);
        let length = words.len();
        let words = [&words, trigger].concat();
        Self {
            length,
            words,
            terms,
            grams: words::grams(text),
        }
    }
}

/// Whether a scope is another one or refines it.
pub(crate) fn is_within(scope: &ScopePath, outer: &ScopePath) -> bool {
    let rest = scope.as_str().strip_prefix(outer.as_str());
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests;
