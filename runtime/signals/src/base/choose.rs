//! Selection of the signals that a run is shown.
//!
//! All sampling is seeded by the task and the knowledge, so a choice is reproducible, and a job that is rerun on equal
//! knowledge makes the same choices. An action is shown if a sample from its posterior is above zero (Thompson
//! sampling), and a few slots explore rarely tried actions. [`lessons`] fill the remaining capacity. A few selected
//! signals are withheld to measure their effect, and the control group is shown nothing.
//!
//! The strategies that a bundle lists are alternatives, not optional advice: each run outside the control
//! group uses the one with the largest sample (see [`strategy`]). So a strategy needs no positive gain, is
//! not judged by its results on other kinds of tasks, gets no exploration slot and is never withheld. On
//! recorded outcomes of real models, treating strategies as advice missed twice as many successes as choosing
//! a strategy by the kind of task alone.

use std::cell::LazyCell;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::recall::RecallRequest;
use anthill_contracts::knowledge::report::{ConsideredSignal, SelectionDecision};
use anthill_contracts::knowledge::signal::{
    Arm, BundleClass, EXAMPLE_PREFIX, Exposure, FactOrigin, GUARD_SCHEMA, Polarity, SelectionReason, Signal,
    SignalBody, SignalState,
};

use super::fact_store::FactStore;
use super::recurrence;
use super::route::{ModelRouter, RoutedModel, sampling_seed, to_millionths};
use super::trials::Trials;
use crate::beliefs::lifecycle::{self, StateReason};
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::choice::draw::{self, PosteriorReshaping, SamplingSeed, hash_uniform};
use crate::choice::retrieval::{self, Vector};
use crate::choice::{sanitize, strategy};
use crate::facts::fact::ScopeId;
use crate::facts::fixed;
use lessons::LessonSelector;

mod lessons;

/// A signal with fewer runs than this counts as novel.
pub(super) const NOVEL_RUNS: f64 = 8.0;

/// The expected number of tasks per plan node that try a novel signal.
const TRIES_PER_NODE: f64 = 2.0;

/// Minimum trust (Q16.16) in a signal's author for the signal to get an exploration slot.
const AUTHOR_TRUST_MIN: i64 = fixed::ONE / 2;

/// A signal is explored only if its mean gain plus this many standard deviations is positive.
const EXPLORATION_Z: f64 = 1.28;

/// The signals and the model chosen for a run.
pub(super) struct RecallDecision {
    pub(super) bundle: BundleClass,
    pub(super) exposures: Vec<Exposure>,
    pub(super) choice: SignalChoice,
    pub(super) routed: Option<RoutedModel>,
}

/// The candidate signals of a recall, and which of them were selected. `considered` and `signals` are parallel lists.
/// `selected` holds indexes into them, in the order in which the signals are shown.
pub(super) struct SignalChoice {
    pub(super) arm: Arm,
    pub(super) considered: Vec<ConsideredSignal>,
    pub(super) selected: Vec<usize>,
    pub(super) signals: Vec<Arc<Signal>>,
    /// The selected candidates that got an exploration slot.
    novel: BTreeSet<usize>,
    /// The selected strategies. They are moved to the front of the selection once it is complete.
    strategies: Vec<usize>,
    lessons: Vec<SelectedSignal>,
}

/// A selected candidate, with the values that the receipt records for it.
#[derive(Clone, Copy)]
struct SelectedSignal {
    index: usize,
    reason: SelectionReason,
    propensity: f64,
    credit: Option<f64>,
}

/// The remaining capacity of a prompt.
struct PromptCapacity {
    tokens: u32,
    slots: u32,
}

impl PromptCapacity {
    fn fits(&self, tokens: u16) -> bool {
        self.slots > 0 && u32::from(tokens) <= self.tokens
    }

    fn consume(&mut self, tokens: u16) {
        self.tokens = self.tokens.saturating_sub(tokens.into());
        self.slots = self.slots.saturating_sub(1);
    }
}

impl SignalChoice {
    /// Whether two candidates are mutually exclusive.
    fn excludes(&self, one: usize, other: usize) -> bool {
        let schema = exclusive_schema(&self.signals[one]);
        schema.is_some() && schema == exclusive_schema(&self.signals[other])
    }

    /// Selects the strategy with the largest sample for each schema that the run's bundle lists.
    fn select_strategies(&mut self, ask: &RecallRequest) {
        let mut best: BTreeMap<&str, usize> = BTreeMap::new();
        for (place, signal) in self.signals.iter().enumerate() {
            let verdict = &mut self.considered[place].verdict;
            let may = matches!(verdict, SelectionDecision::NoRoom | SelectionDecision::BelowZero);
            let schema = exclusive_schema(signal).filter(|_| may && ask.lists(signal) == Some(true));
            let Some(schema) = schema else { continue };
            *verdict = SelectionDecision::OtherAction;
            let held = best.entry(schema).or_insert(place);
            if self.considered[place].draw > self.considered[*held].draw {
                *held = place;
            }
        }
        self.strategies = best.into_values().collect();
        for place in &self.strategies {
            self.considered[*place].verdict = SelectionDecision::Drawn;
        }
    }
}

/// Selects the signals for one tenant's run, without changing any state.
pub(super) struct SignalChooser<'a> {
    pub(super) store: &'a FactStore,
    /// The tenant's beliefs, or `None` if they have not been computed yet.
    pub(super) view: Option<&'a BeliefCache>,
    pub(super) trials: &'a Trials,
}

impl SignalChooser<'_> {
    /// Chooses the signals and the model for a run. The tenant's `BeliefCache` must have been computed.
    pub(super) fn decide(
        &self,
        asked: &RecallRequest,
        vector: Option<&Vector>,
        now: u64,
        banned: &BTreeSet<SignalId>,
    ) -> RecallDecision {
        let routed = self.route_model(asked, now, banned);
        let ask = routed.as_ref().map_or(asked, |routed| &routed.request);
        let choice = self.choose(ask, vector, now, banned);
        let exposures = choice
            .selected
            .iter()
            .map(|place| self.exposure(ask, &choice, *place));
        RecallDecision {
            bundle: ask.bundle,
            exposures: exposures.collect(),
            choice,
            routed,
        }
    }

    /// Assigns the run to the control or the treated group.
    fn assign_arm(&self, ask: &RecallRequest) -> Arm {
        let cells = self.store.replica.scope_cells(ScopeId::from_path(&ask.scope));
        let tenant = FactOrigin::tenant_number(&ask.tenant);
        let own = cells.filter(|(origin, _)| is_table_row(ask) && origin.tenant == tenant);
        let control_runs: u64 = own.map(|(_, cell)| u64::from(cell.control_n)).sum();
        let round = control_runs.to_le_bytes();
        let purpose = if control_runs == 0 {
            b"arm".as_slice()
        } else {
            &round
        };
        if hash_uniform(&[sampling_seed(ask).as_bytes(), purpose]) < self.store.params.control_share {
            Arm::Control
        } else {
            Arm::Treated
        }
    }

    /// Routes the run to a model. Returns `None` for the control group, which uses the default model as the baseline.
    fn route_model(&self, ask: &RecallRequest, now: u64, banned: &BTreeSet<SignalId>) -> Option<RoutedModel> {
        let view = self.view?;
        let is_treated = self.assign_arm(ask) == Arm::Treated;
        ModelRouter::new(self.store, view, now)
            .route(ask, banned)
            .filter(|_| is_treated)
    }

    /// Selects the signals for a run. The tenant's `BeliefCache` must have been computed.
    pub(super) fn choose(
        &self,
        ask: &RecallRequest,
        vector: Option<&Vector>,
        now: u64,
        banned: &BTreeSet<SignalId>,
    ) -> SignalChoice {
        let mut signals = Vec::new();
        let mut considered = Vec::new();
        let tenant = FactOrigin::tenant_number(&ask.tenant);
        let unseen = BeliefCache::empty(self.store.origin(tenant));
        let view = self.view.unwrap_or(&unseen);
        let reader = ReadContext {
            view,
            bundle: ask.bundle,
            now,
            params: &self.store.params,
        };
        let reading = reader.reader(&self.store.replica);
        let reach =
            LazyCell::new(|| PosteriorReshaping::for_scope(&reading, self.store.known_scope(&ask.scope)));
        let tenants = BTreeSet::from([tenant]);
        let query = self.search_query(ask, vector, &tenants);
        let mut matches = Vec::new();
        for (id, relevance) in self.candidates(ask, query, view) {
            // No run can follow a strategy that the bundle no longer lists.
            let signal = self.store.replica.signal(id);
            let Some(signal) = signal.filter(|signal| ask.lists(signal) != Some(false)) else {
                continue;
            };
            if signal.body.text().is_some() {
                matches.push((signal, relevance));
                continue;
            }
            let mut candidate = self.consider(ask, signal, &reader, *reach);
            if banned.contains(&id) {
                candidate.verdict = SelectionDecision::Quarantined;
            }
            considered.push(candidate);
            signals.push(Arc::clone(signal));
        }
        let mut choice = SignalChoice {
            arm: self.assign_arm(ask),
            considered,
            selected: Vec::new(),
            signals,
            novel: BTreeSet::new(),
            strategies: Vec::new(),
            lessons: Vec::new(),
        };
        if !ask.ways.is_empty() && self.remaining_capacity(ask, &choice).slots > 0 {
            self.sample_strategies(ask, &mut choice, &reader);
            choice.select_strategies(ask);
        }
        self.select_best(ask, &mut choice);
        self.explore_novel(ask, &mut choice, view);
        self.withhold(sampling_seed(ask), &mut choice);
        if ask.reads_text {
            let mut capacity = self.remaining_capacity(ask, &choice);
            for place in &choice.selected {
                capacity.consume(choice.considered[*place].tokens);
            }
            let selector = LessonSelector {
                store: self.store,
                reader: reading,
                query: &query,
                seed: sampling_seed(ask),
                banned,
                choice: &mut choice,
                capacity,
                discredited_writers: BTreeMap::new(),
                small_kind_lessons: Vec::new(),
                notes: Vec::new(),
                objections_left: None,
                is_row: is_table_row(ask),
            };
            selector.select(&matches, ask.receipt_id.is_external());
            let lessons = choice.lessons.iter().map(|lesson| lesson.index);
            choice.selected.extend(lessons);
        }
        let strategies = std::mem::take(&mut choice.strategies);
        choice.selected.splice(0..0, strategies);
        if choice.arm == Arm::Control {
            for place in std::mem::take(&mut choice.selected) {
                choice.considered[place].verdict = SelectionDecision::Control;
            }
        }
        choice
    }

    /// Returns the signals that match the task-specific text. Signals that match only the goal and instructions are added at
    /// half their relevance, unless they are lessons that give an answer. Objections are not added either if some objections
    /// have become standing notes, because they would distract from those notes.
    fn candidates(
        &self,
        ask: &RecallRequest,
        query: retrieval::SearchQuery<'_>,
        view: &BeliefCache,
    ) -> Vec<(SignalId, f64)> {
        let tenant = FactOrigin::tenant_number(&ask.tenant);
        let mut found = self.store.candidates(&query, tenant);
        if let Some(text) = ask.shared_text() {
            let known: BTreeSet<SignalId> = found.iter().map(|(id, _)| *id).collect();
            let general = self.store.candidates(
                &retrieval::SearchQuery {
                    text,
                    vector: None,
                    ..query
                },
                tenant,
            );
            let has_notes = LazyCell::new(|| {
                let notes = recurrence::standing_notes(self.store, view, &query);
                notes.iter().any(|note| lessons::is_objection(note))
            });
            let is_specific =
                |signal: &Signal| is_answer(signal) || (lessons::is_objection(signal) && *has_notes);
            let is_general = |id: &SignalId| {
                !known.contains(id)
                    && self
                        .store
                        .replica
                        .signal(*id)
                        .is_some_and(|signal| !is_specific(signal))
            };
            found.extend(
                general
                    .into_iter()
                    .filter(|(id, _)| is_general(id))
                    .map(|(id, relevance)| (id, relevance / 2.0)),
            );
        }
        found
    }

    fn search_query<'a>(
        &'a self,
        ask: &'a RecallRequest,
        vector: Option<&'a Vector>,
        tenants: &'a BTreeSet<u128>,
    ) -> retrieval::SearchQuery<'a> {
        retrieval::SearchQuery {
            scope: &ask.scope,
            text: ask.own_text(),
            vector,
            state: &ask.state,
            audience: self.store.audience(tenants),
            schemas: &ask.schemas,
            reads_text: ask.reads_text,
        }
    }

    /// Resamples the strategies that the bundle lists, using their success rates. Subtracts the scope's baseline from each
    /// sample, so that it is a gain like the samples of all other signals.
    fn sample_strategies(&self, ask: &RecallRequest, choice: &mut SignalChoice, reader: &ReadContext<'_>) {
        let reading = reader.reader(&self.store.replica);
        let default = ModelRouter::new(self.store, reader.view, reader.now).baseline(&ask.scope);
        for (signal, known) in choice.signals.iter().zip(&mut choice.considered) {
            if ask.lists(signal) == Some(true) {
                known.draw =
                    strategy::sample_success(&reading, sampling_seed(ask), signal.id, &ask.scope) - default;
            }
        }
    }

    /// Evaluates a candidate: its posterior, its sampled gain and its preliminary verdict.
    fn consider(
        &self,
        ask: &RecallRequest,
        signal: &Signal,
        reader: &ReadContext<'_>,
        reshaping: PosteriorReshaping,
    ) -> ConsideredSignal {
        let posterior = self.store.posterior(reader, signal.id, &ask.scope);
        let status = lifecycle::compute_status(
            &self.store.replica,
            reader.view,
            signal.id,
            reader.now,
            &self.store.params,
        );
        // A strategy that is worse across all kinds of tasks may still be the best for this kind.
        let is_worse = matches!(status.reasons.first(), Some(StateReason::Worsens(_)));
        let state = match status.state {
            SignalState::Quarantined if is_worse && ask.lists(signal) == Some(true) => SignalState::Probation,
            state => state,
        };
        let draw = draw::sample_normal(sampling_seed(ask), signal.id, &reshaping.reshaped(posterior));
        let mut considered = ConsideredSignal {
            signal: signal.id,
            relevance: 1.0,
            state,
            mean: posterior.mean,
            sd: posterior.sd,
            runs: posterior.runs,
            shipped: self
                .store
                .shipped_evidence(signal.id, &ask.scope)
                .map_or(0, |shipped| shipped.runs),
            draw,
            tokens: signal.tokens,
            verdict: SelectionDecision::NoRoom,
        };
        considered.verdict = self
            .exclusion_verdict(ask, signal, &considered)
            .unwrap_or(if draw > 0.0 {
                SelectionDecision::NoRoom
            } else {
                SelectionDecision::BelowZero
            });
        considered
    }

    /// Returns the verdict that rules a candidate out, if any.
    fn exclusion_verdict(
        &self,
        ask: &RecallRequest,
        signal: &Signal,
        known: &ConsideredSignal,
    ) -> Option<SelectionDecision> {
        match known.state {
            SignalState::Quarantined => return Some(SelectionDecision::Quarantined),
            SignalState::Retired => return Some(SelectionDecision::Retired),
            SignalState::Probation | SignalState::Active => {}
        }
        // Built-in signals and the strategies that a bundle lists have been reviewed by people. Other new
        // signals have not, so they are tried by one run at a time.
        let is_listed = ask.lists(signal) == Some(true);
        let is_new = known.state == SignalState::Probation
            && known.runs < NOVEL_RUNS
            && !is_listed
            && !self.store.builtin.contains(&signal.id);
        let own = self.store.origin(FactOrigin::tenant_number(&ask.tenant));
        (is_new
            && !lifecycle::may_start_trial(
                &self.store.replica,
                signal,
                own,
                self.concurrent_trials(signal.id, ask),
            ))
        .then_some(SelectionDecision::TriedElsewhere)
    }

    /// Returns how many other runs are assumed to be trying a new signal: 0 or 1. A recall from a snapshot must not depend
    /// on which runs are in flight. For such a recall, the result is therefore sampled so that about [`TRIES_PER_NODE`] of
    /// the plan node's tasks try the signal.
    fn concurrent_trials(&self, signal: SignalId, ask: &RecallRequest) -> usize {
        if ask.cut.is_none() {
            return usize::from(self.trials.is_tried_elsewhere(signal, ask.receipt_id));
        }
        let share = TRIES_PER_NODE / f64::from(ask.peers.max(1));
        usize::from(hash_uniform(&[sampling_seed(ask).as_bytes(), b"seat", signal.as_bytes()]) >= share)
    }

    /// Selects the candidates with the best samples while they fit, at most one per exclusive schema.
    fn select_best(&self, ask: &RecallRequest, choice: &mut SignalChoice) {
        let mut open: Vec<usize> = (0..choice.considered.len())
            .filter(|place| choice.considered[*place].verdict == SelectionDecision::NoRoom)
            .collect();
        open.sort_by(|left, right| cmp_by_sample(&choice.considered[*left], &choice.considered[*right]));
        let mut room = self.remaining_capacity(ask, choice);
        for place in open {
            let is_excluded = choice.selected.iter().any(|other| choice.excludes(*other, place));
            let known = &mut choice.considered[place];
            if is_excluded {
                known.verdict = SelectionDecision::OtherAction;
            } else if room.fits(known.tokens) {
                room.consume(known.tokens);
                known.verdict = SelectionDecision::Drawn;
                choice.selected.push(place);
            }
        }
    }

    /// Returns the prompt capacity that is left after the run's strategies.
    fn remaining_capacity(&self, ask: &RecallRequest, choice: &SignalChoice) -> PromptCapacity {
        let mut room = PromptCapacity {
            tokens: ask.tokens_max.min(self.store.params.tokens_max),
            slots: ask.slots_max.min(self.store.params.slots_max),
        };
        // The option chosen for an external agent is not part of its prompt, so it uses no capacity.
        for place in choice.strategies.iter().filter(|_| !ask.receipt_id.is_external()) {
            room.consume(choice.considered[*place].tokens);
        }
        room
    }

    /// Gives some slots to the eligible signals with the fewest runs.
    fn explore_novel(&self, ask: &RecallRequest, choice: &mut SignalChoice, view: &BeliefCache) {
        let room = self.remaining_capacity(ask, choice);
        if room.slots == 0 || choice.considered.is_empty() {
            return;
        }
        let lot = sampling_seed(ask);
        // A run with no selected signal still has one slot for exploration.
        for slot in 0..choice.selected.len().max(1) {
            let parts: [&[u8]; 3] = [lot.as_bytes(), b"slot", &(slot as u64).to_le_bytes()];
            if hash_uniform(&parts) >= self.store.params.probation_share {
                continue;
            }
            let others: Vec<usize> = (0..choice.selected.len())
                .filter(|other| *other != slot)
                .map(|other| choice.selected[other])
                .collect();
            let used: u32 = others
                .iter()
                .map(|place| u32::from(choice.considered[*place].tokens))
                .sum();
            let fits = |place: &usize| {
                let known = &choice.considered[*place];
                let may = matches!(
                    known.verdict,
                    SelectionDecision::NoRoom | SelectionDecision::BelowZero | SelectionDecision::OtherAction
                );
                let is_way = ask.lists(&choice.signals[*place]).is_some();
                may && !is_way
                    && used + u32::from(known.tokens) <= room.tokens
                    && known.mean + EXPLORATION_Z * known.sd > 0.0
                    && view.weight(choice.signals[*place].author) >= AUTHOR_TRUST_MIN
                    && !others.iter().any(|other| choice.excludes(*other, *place))
            };
            let least = (0..choice.considered.len())
                .filter(fits)
                .min_by(|left, right| Self::cmp_by_runs(ask, choice, *left, *right));
            let Some(novel) = least else { continue };
            choice.considered[novel].verdict = SelectionDecision::Probation;
            choice.novel.insert(novel);
            match choice.selected.get_mut(slot) {
                Some(taken) => {
                    let displaced = std::mem::replace(taken, novel);
                    choice.considered[displaced].verdict = SelectionDecision::NoRoom;
                }
                None => choice.selected.push(novel),
            }
        }
    }

    /// Orders by ascending run count. Ties are broken by the run's seed, so that runs do not all try the same signal.
    fn cmp_by_runs(ask: &RecallRequest, choice: &SignalChoice, left: usize, right: usize) -> Ordering {
        let lot = |place: usize| {
            let signal = choice.signals[place].id;
            hash_uniform(&[sampling_seed(ask).as_bytes(), b"lot", signal.as_bytes()])
        };
        let left_known = &choice.considered[left];
        let right_known = &choice.considered[right];
        left_known
            .runs
            .total_cmp(&right_known.runs)
            .then_with(|| lot(left).total_cmp(&lot(right)))
    }

    /// Withholds a random share of the selected signals, to measure their effect.
    fn withhold(&self, lot: SamplingSeed, choice: &mut SignalChoice) {
        for place in &choice.selected {
            let known = &mut choice.considered[*place];
            let parts: [&[u8]; 3] = [lot.as_bytes(), b"audit", known.signal.as_bytes()];
            if hash_uniform(&parts) < self.store.params.audit_share {
                known.verdict = SelectionDecision::Withheld;
            }
        }
    }

    fn exposure(&self, ask: &RecallRequest, choice: &SignalChoice, index: usize) -> Exposure {
        let known = &choice.considered[index];
        let signal = &choice.signals[index];
        let withheld = match ask.lists(signal) {
            Some(_) => 0.0,
            None => self.store.params.audit_share,
        };
        let action = SelectedSignal {
            index,
            propensity: 1.0 - withheld,
            credit: None,
            reason: if choice.novel.contains(&index) {
                SelectionReason::Probation
            } else {
                SelectionReason::Drawn
            },
        };
        let selection = choice
            .lessons
            .iter()
            .find(|lesson| lesson.index == index)
            .unwrap_or(&action);
        Exposure {
            signal: signal.id,
            propensity_milli: to_milli(selection.propensity),
            credit_milli: selection.credit.map(to_milli),
            kept: known.verdict != SelectionDecision::Withheld,
            chosen: selection.reason,
            tokens: signal.tokens,
            polarity: signal.polarity,
            body: signal.body.clone(),
            mean_micro: to_millionths(known.mean),
        }
    }
}

/// Returns whether a task is a table row. A row has no snapshot, so its seed depends only on its content. Each run that is
/// shown no lessons must therefore change the next sample. Otherwise a recurring row would never be shown a lesson.
fn is_table_row(ask: &RecallRequest) -> bool {
    ask.cut.is_none() && ask.shared_text().is_some()
}

/// Returns whether a lesson gives the answer to specific tasks, and so does not apply to dissimilar ones.
fn is_answer(signal: &Signal) -> bool {
    signal
        .body
        .text()
        .and_then(sanitize::parse_right_answer)
        .is_some()
        || is_example(signal)
}

fn is_example(signal: &Signal) -> bool {
    signal
        .body
        .text()
        .is_some_and(|text| text.starts_with(EXAMPLE_PREFIX))
}

/// Returns the schema of an action if a run can follow only one action of that schema. Guards are prohibitions, so any
/// number of them can apply at once.
fn exclusive_schema(signal: &Signal) -> Option<&str> {
    match &signal.body {
        SignalBody::Action { schema, .. } if schema != GUARD_SCHEMA && signal.polarity == Polarity::Do => {
            Some(schema)
        }
        _ => None,
    }
}

/// Orders by descending sample, then by ascending ID.
fn cmp_by_sample(left: &ConsideredSignal, right: &ConsideredSignal) -> Ordering {
    right
        .draw
        .total_cmp(&left.draw)
        .then_with(|| left.signal.cmp(&right.signal))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is clamped to what fits"
)]
fn to_milli(share: f64) -> u16 {
    (share.clamp(0.0, 1.0) * 1000.0).round() as u16
}
