//! Ranks the signals that the gate lets through: actions by their scopes, texts by two votes that are fused.
//!
//! Words that fit are cheap, so one node could fill every rank with texts that were made for that. Of each node the best few come
//! first, and the rest of what it has said behind those of all others. Rejected: to rank by trust, of which a new text has as much as
//! its node; by then it would have taken the place of what others have learned.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use anthill_contracts::id::SignalId;

use super::asked::{Asked, Hidden, Query};
use super::postings::full;
use super::{ACTIONS_MAX, CANDIDATES_MAX, Entry, Gate, Index, Vector};

/// Texts of one node that come before the rest of what it has said.
const FIRST_OF_NODE: usize = CANDIDATES_MAX / 4;

/// What a text scores, and its place.
type Scored = (f32, u32);

/// The largest scores of those that were noted, and some more.
#[derive(Default)]
struct Best {
    found: Vec<Scored>,
    least: f32,
}

impl Best {
    /// Notes a text, where it may be one of the best `max`.
    fn note(&mut self, scored: Scored, max: usize, order: impl Fn(&Scored, &Scored) -> Ordering) {
        if scored.0 < self.least {
            return;
        }
        self.found.push(scored);
        if self.found.len() == 4 * max {
            self.keep(max, order);
        }
    }

    /// Keeps only the best `max`. What is below them never comes back.
    fn keep(&mut self, max: usize, order: impl Fn(&Scored, &Scored) -> Ordering) {
        if self.found.len() > max {
            let (_, worst, _) = self.found.select_nth_unstable_by(max - 1, order);
            self.least = worst.0;
            self.found.truncate(max);
        }
    }
}

impl Index {
    /// The signals that fit a task, the most relevant first, with their relevance from 0 to 1: every action that fits
    /// with 1, and at most [`CANDIDATES_MAX`] texts, a quarter of them from one node where others have said enough.
    pub fn candidates(&self, query: &Query<'_>) -> Vec<(SignalId, f64)> {
        self.candidates_without(query, &Hidden::default())
    }

    /// Returns the candidates of an index that lacks the hidden parts.
    pub fn candidates_without(&self, query: &Query<'_>, hidden: &Hidden) -> Vec<(SignalId, f64)> {
        let absent = self.absent(query, hidden);
        let asked = Asked::of(self, query, &absent);
        let mut found = self.fitting_actions(query, &asked, hidden);
        if query.reads_text {
            found.extend(self.fitting_texts(query, &asked, &self.open(query, &absent), hidden));
        }
        found
    }

    /// Returns at most `max` texts that pass the gate, in a row from the place that `start`, from 0 to 1, selects.
    pub fn sample(&self, query: &Query<'_>, start: f64, max: usize) -> Vec<SignalId> {
        let open = self.open(query, &self.absent(query, &Hidden::default()));
        let before = start * open.len() as f64;
        let first = (0..open.len()).take_while(|nth| (*nth as f64) < before).count();
        let slots = open[first..].iter().chain(&open[..first]);
        slots
            .take(max)
            .map(|slot| self.gates[*slot as usize].id)
            .collect()
    }

    fn fitting_actions(&self, query: &Query<'_>, asked: &Asked<'_>, hidden: &Hidden) -> Vec<(SignalId, f64)> {
        let of_lineage = query.scope.lineage().filter_map(|scope| self.actions.get(&scope));
        let ids = of_lineage.flatten().filter(|id| !hidden.signals.contains(id));
        ids.filter_map(|id| self.entry(*id))
            .filter(|entry| query.admits(entry) && asked.has_any_of(&entry.terms))
            .map(|entry| (entry.signal.id, 1.0))
            .take(ACTIONS_MAX)
            .collect()
    }

    fn fitting_texts(
        &self,
        query: &Query<'_>,
        asked: &Asked<'_>,
        open: &[u32],
        hidden: &Hidden,
    ) -> Vec<(SignalId, f64)> {
        if asked.all.is_empty() && query.vector.is_none() {
            return self.admitted_texts(open);
        }
        let scopes: Vec<u32> = self.lineage(query).collect();
        let word_scores = asked.word_corpus.scores(&asked.words, &scopes);
        let gram_scores = asked.gram_corpus.scores(&asked.grams, &scopes);
        let first = self.ranked(&word_scores, open);
        let second = self.second_vote(&gram_scores, open, query.vector, hidden);
        let weight = self.tuning.second_weight;
        let mut fused: BTreeMap<u32, f32> = BTreeMap::new();
        for (weight, ranking) in [(1.0, &first), (weight, &second)] {
            for (rank, slot) in (1_u16..).zip(ranking) {
                *fused.entry(*slot).or_default() += weight / (self.tuning.rank_offset + f32::from(rank));
            }
        }
        let best = (1.0 + weight) / (self.tuning.rank_offset + 1.0);
        let gate = |slot: u32| &self.gates[slot as usize];
        let mut found: Vec<Scored> = fused
            .into_iter()
            .map(|(slot, score)| (score / best, slot))
            .collect();
        found.sort_unstable_by(|a, b| self.order(*a, *b));
        let gram_full = full(&asked.grams).max(f32::MIN_POSITIVE);
        let fits = |place: usize| {
            let Some(entry) = &self.entries[place] else {
                return false;
            };
            let grams = gram_scores.get(place).map_or(0.0, |score| score / gram_full);
            let nearness = query
                .vector
                .and_then(|vector| self.nearness(entry, vector, hidden))
                .unwrap_or(0.0);
            f64::from(grams.max(nearness)) >= self.relevance_min
                || asked.match_with(entry) >= self.relevance_min
        };
        in_turn(found, |(_, slot)| gate(*slot).author.node)
            .filter(|(_, slot)| fits(*slot as usize))
            .take(CANDIDATES_MAX)
            .map(|(score, slot)| (gate(slot).id, f64::from(score.min(1.0))))
            .collect()
    }

    /// How near an embedding is to that of a task; nothing where the signal has none, or one of another model.
    fn nearness(&self, entry: &Entry, vector: &Vector, hidden: &Hidden) -> Option<f32> {
        let held = entry
            .vector
            .as_ref()
            .filter(|_| !hidden.vectors.contains(&entry.signal.id));
        held?.similarity(vector, self.similarity_min)
    }

    /// Every text that the gate lets through, for a task without words.
    fn admitted_texts(&self, open: &[u32]) -> Vec<(SignalId, f64)> {
        let mut found: Vec<&Gate> = open.iter().map(|slot| &self.gates[*slot as usize]).collect();
        found.sort_unstable_by_key(|gate| gate.id);
        in_turn(found, |gate| gate.author.node)
            .take(CANDIDATES_MAX)
            .map(|gate| (gate.id, 1.0))
            .collect()
    }

    /// Runs of characters rank what has no embedding; embeddings the rest. A text has a rank in one of the two only.
    fn second_vote(
        &self,
        gram_scores: &[f32],
        open: &[u32],
        vector: Option<&Vector>,
        hidden: &Hidden,
    ) -> Vec<u32> {
        let Some(vector) = vector else {
            return self.ranked(gram_scores, open);
        };
        let mut cosines = vec![0.0_f32; self.entries.len()];
        let mut without = gram_scores.to_vec();
        without.resize(self.entries.len(), 0.0);
        for place in open.iter().map(|slot| *slot as usize) {
            if let Some(nearness) = self.entries[place]
                .as_ref()
                .and_then(|entry| self.nearness(entry, vector, hidden))
            {
                cosines[place] = nearness;
                without[place] = 0.0;
            }
        }
        let (near, alike) = (self.ranked(&cosines, open), self.ranked(&without, open));
        let rounds = near.len().max(alike.len());
        (0..rounds)
            .flat_map(|rank| [near.get(rank), alike.get(rank)])
            .flatten()
            .copied()
            .collect()
    }

    /// The larger score first; equal scores by ID.
    fn order(&self, a: Scored, b: Scored) -> Ordering {
        let id = |slot: u32| self.gates[slot as usize].id;
        b.0.total_cmp(&a.0).then_with(|| id(a.1).cmp(&id(b.1)))
    }

    /// The open places with the largest scores, in order.
    fn ranked(&self, scores: &[f32], open: &[u32]) -> Vec<u32> {
        let depth = self.tuning.depth;
        let order = |a: &Scored, b: &Scored| self.order(*a, *b);
        let node = |slot: u32| self.gates[slot as usize].author.node;
        let (mut best, mut of_nodes) = (Best::default(), BTreeMap::<u64, Best>::new());
        for slot in open.iter().copied() {
            let score = scores[slot as usize];
            if score > 0.0 {
                best.note((score, slot), depth, order);
                let of_node = of_nodes.entry(node(slot)).or_default();
                of_node.note((score, slot), FIRST_OF_NODE, order);
            }
        }
        best.keep(depth, order);
        let mut ranked = best.found;
        for mut of_node in of_nodes.into_values() {
            of_node.keep(FIRST_OF_NODE, order);
            ranked.extend(of_node.found);
        }
        ranked.sort_unstable_by(order);
        ranked.dedup();
        let ranked = in_turn(ranked, |(_, slot)| node(*slot)).take(depth);
        ranked.map(|(_, slot)| slot).collect()
    }
}

/// What is ranked, with the first [`FIRST_OF_NODE`] of each node before the rest.
fn in_turn<T>(ranked: Vec<T>, node: impl Fn(&T) -> u64) -> impl Iterator<Item = T> {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    let (first, rest): (Vec<T>, Vec<T>) = ranked.into_iter().partition(|one| {
        let count = counts.entry(node(one)).or_default();
        *count += 1;
        *count <= FIRST_OF_NODE
    });
    first.into_iter().chain(rest)
}
