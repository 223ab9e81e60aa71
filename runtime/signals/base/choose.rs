//! Choosing: what a run is shown.
//!
//! Everything random in it is drawn from what the task is and from what was known, so a choice can be made again and
//! argued about, and a job that is run again on equal knowledge is the same job. A signal is shown when a draw from its
//! posterior is above zero: an empty prompt beats a bad one. A few slots go to signals that hardly anybody has seen, a
//! few chosen signals are withheld to measure them, and a few runs are shown nothing at all.
//!
//! Ways of working that a bundle lists are no advice that a run could do without, but alternatives: each run works in one
//! of them, that of the largest draw (see [`way`]). So they are held neither to a gain above zero nor to what they do for
//! other kinds of tasks, no slot is kept to try them, and none is withheld; only the control arm goes without. Rejected: to
//! treat them as advice. On recorded outcomes of real models that lost twice as many successes as choosing by the kind of
//! task alone.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::external::DEFAULT_KIND;
use anthill_contracts::knowledge::recall::RecallRequest;
use anthill_contracts::knowledge::report::{Considered, Verdict};
use anthill_contracts::knowledge::signal::{
    Arm, BundleClass, Exposure, GUARD_SCHEMA, Origin, Polarity, SelectionReason, Signal, SignalBody,
    SignalState,
};

use super::holdings::Holdings;
use super::route::{Routed, Router, lot, micro};
use super::trials::Trials;
use crate::beliefs::lifecycle::{self, Reason};
use crate::beliefs::pins;
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::choice::draw::{self, Lot, Reach, chance};
use crate::choice::packing;
use crate::choice::retrieval::{self, CANDIDATES_MAX, Vector};
use crate::choice::way;
use crate::facts::fact::ScopeId;
use crate::facts::{fixed, lineage};

/// Runs below which a signal counts as little shown.
pub(super) const NOVEL_RUNS: f64 = 8.0;

/// Tasks of one plan node, on average, that try a signal of which little is known.
const TRIES_PER_NODE: f64 = 2.0;

/// Least trust, Q16.16, in the author of a signal that gets a slot without having earned it.
const AUTHOR_TRUST_MIN: i64 = fixed::ONE / 2;

/// Standard deviations above its mean up to which a signal is given the benefit of the doubt.
const BENEFIT_OF_DOUBT: f64 = 1.28;

/// Relevance of a lesson that is of the task's kind and shares no words with it.
const UNMATCHED_RELEVANCE: f64 = 0.5;

/// The draw of a pinned lesson, which is above any gain.
const PINNED_DRAW: f64 = 2.0;

/// What a run is shown, and with what it is made.
pub(super) struct Decided {
    pub(super) bundle: BundleClass,
    pub(super) exposures: Vec<Exposure>,
    pub(super) choice: Choice,
    pub(super) routed: Option<Routed>,
}

/// A choice: every candidate, and those that were taken, in the order in which they are shown.
pub(super) struct Choice {
    pub(super) arm: Arm,
    pub(super) considered: Vec<Considered>,
    pub(super) taken: Vec<usize>,
    signals: Vec<Arc<Signal>>,
    /// For each candidate, the representative of the signals that say the same.
    groups: Vec<SignalId>,
    /// Those of the taken that got a slot without having earned it.
    novel: BTreeSet<usize>,
    /// The ways in which the run works, until everything else is taken.
    ways: Vec<usize>,
}

impl Choice {
    /// Whether two candidates cannot both be shown.
    fn excludes(&self, one: usize, other: usize) -> bool {
        let schema = exclusive_schema(&self.signals[one]);
        (schema.is_some() && schema == exclusive_schema(&self.signals[other]))
            || self.groups[one] == self.groups[other]
    }

    /// Takes the ways in which the run works, one of each kind that its bundle lists: those of the largest draws.
    fn follow(&mut self, ask: &RecallRequest) {
        let mut best: BTreeMap<&str, usize> = BTreeMap::new();
        for (place, signal) in self.signals.iter().enumerate() {
            let verdict = &mut self.considered[place].verdict;
            let may = matches!(verdict, Verdict::NoRoom | Verdict::BelowZero);
            let schema = exclusive_schema(signal).filter(|_| may && ask.lists(signal) == Some(true));
            let Some(schema) = schema else { continue };
            *verdict = Verdict::OtherAction;
            let held = best.entry(schema).or_insert(place);
            if self.considered[place].draw > self.considered[*held].draw {
                *held = place;
            }
        }
        self.ways = best.into_values().collect();
        for place in &self.ways {
            self.considered[*place].verdict = Verdict::Drawn;
        }
    }
}

/// The best active lessons, by tenant and scope.
pub(super) type Proven = BTreeMap<(u128, ScopeId), Vec<SignalId>>;

/// Chooses for a run of one tenant, and changes nothing.
pub(super) struct Chooser<'a> {
    pub(super) held: &'a Holdings,
    /// What the tenant's node thinks of the facts; nothing where it has not looked yet.
    pub(super) view: Option<&'a BeliefCache>,
    pub(super) trials: &'a Trials,
    pub(super) proven: &'a Proven,
}

impl Chooser<'_> {
    /// Decides what a run is shown, and with which model it is made; changes nothing. The tenant's view must be there.
    pub(super) fn decide(
        &self,
        asked: &RecallRequest,
        vector: Option<&Vector>,
        now: u64,
        banned: &BTreeSet<SignalId>,
    ) -> Decided {
        let routed = self.routed(asked, now, banned);
        let ask = routed.as_ref().map_or(asked, |routed| &routed.ask);
        let choice = self.choose(ask, vector, now, banned);
        let exposures = choice.taken.iter().map(|place| self.expose(ask, &choice, *place));
        Decided {
            bundle: ask.bundle,
            exposures: exposures.collect(),
            choice,
            routed,
        }
    }

    /// The model of a run that is routed. The control arm takes the usual one, to compare with.
    fn routed(&self, ask: &RecallRequest, now: u64, banned: &BTreeSet<SignalId>) -> Option<Routed> {
        let view = self.view?;
        let is_treated = arm(lot(ask), self.held.params.control_share) == Arm::Treated;
        Router::new(self.held, view, now)
            .route(ask, banned)
            .filter(|_| is_treated)
    }

    /// Makes the choice and changes nothing. The tenant's view must be there.
    pub(super) fn choose(
        &self,
        ask: &RecallRequest,
        vector: Option<&Vector>,
        now: u64,
        banned: &BTreeSet<SignalId>,
    ) -> Choice {
        let mut signals = Vec::new();
        let mut considered = Vec::new();
        let tenant = Origin::tenant_number(&ask.tenant);
        let unseen = BeliefCache::blank(self.held.origin(tenant));
        let view = self.view.unwrap_or(&unseen);
        let reader = ReadContext {
            view,
            bundle: ask.bundle,
            now,
            params: &self.held.params,
        };
        let reach = Reach::of(&reader.of(&self.held.replica), self.held.known_scope(&ask.scope));
        for (id, relevance) in self.candidates(ask, vector) {
            // A way of working that the bundle lists no more can be followed by no run.
            let signal = self.held.replica.signal(id);
            let Some(signal) = signal.filter(|signal| ask.lists(signal) != Some(false)) else {
                continue;
            };
            considered.push(self.consider(ask, (signal, relevance), &reader, reach));
            if banned.contains(&id)
                && let Some(known) = considered.last_mut()
            {
                known.verdict = Verdict::Quarantined;
            }
            signals.push(Arc::clone(signal));
        }
        let mut choice = Choice {
            arm: arm(lot(ask), self.held.params.control_share),
            considered,
            taken: Vec::new(),
            groups: lineage::representatives(&self.held.replica, signals.iter().map(|signal| signal.id)),
            signals,
            novel: BTreeSet::new(),
            ways: Vec::new(),
        };
        if !ask.ways.is_empty() && self.room(ask, &choice).1 > 0 {
            self.draw_ways(ask, &mut choice, &reader);
            choice.follow(ask);
        }
        self.fill(ask, &mut choice);
        self.try_novel(ask, &mut choice, view);
        self.withhold(lot(ask), &mut choice);
        choice.taken.splice(0..0, std::mem::take(&mut choice.ways));
        if choice.arm == Arm::Control {
            for place in std::mem::take(&mut choice.taken) {
                choice.considered[place].verdict = Verdict::Control;
            }
        }
        choice
    }

    /// Draws the listed ways of working anew, by what each of them has come to; told as gains like all other draws.
    fn draw_ways(&self, ask: &RecallRequest, choice: &mut Choice, reader: &ReadContext<'_>) {
        let reading = reader.of(&self.held.replica);
        let usual = Router::new(self.held, reader.view, reader.now).yield_of(&ask.scope);
        for (signal, known) in choice.signals.iter().zip(&mut choice.considered) {
            if ask.lists(signal) == Some(true) {
                known.draw = way::success(&reading, lot(ask), signal.id, &ask.scope) - usual;
            }
        }
    }

    /// What is known of a candidate, and whether it may be taken.
    fn consider(
        &self,
        ask: &RecallRequest,
        (signal, relevance): (&Arc<Signal>, f64),
        reader: &ReadContext<'_>,
        reach: Reach,
    ) -> Considered {
        let posterior = self.held.posterior(reader, signal.id, &ask.scope);
        let status = lifecycle::state(
            &self.held.replica,
            reader.view,
            signal.id,
            reader.now,
            &self.held.params,
        );
        // What is worse than the others over all kinds of tasks may be the best way for this one.
        let is_worse = matches!(status.reasons.first(), Some(Reason::Worsens(_)));
        let state = match status.state {
            SignalState::Quarantined if is_worse && ask.lists(signal) == Some(true) => SignalState::Probation,
            state => state,
        };
        let draw = match status.reasons.first() {
            Some(Reason::Pinned) => PINNED_DRAW,
            _ => draw::normal(lot(ask), signal.id, &reach.reshaped(posterior)),
        };
        let mut considered = Considered {
            signal: signal.id,
            relevance,
            state,
            mean: posterior.mean,
            sd: posterior.sd,
            runs: posterior.runs,
            shipped: self
                .held
                .shipped(signal.id, &ask.scope)
                .map_or(0, |shipped| shipped.runs),
            draw,
            tokens: signal.tokens,
            verdict: Verdict::NoRoom,
        };
        considered.verdict = self.obstacle(ask, signal, &considered).unwrap_or(if draw > 0.0 {
            Verdict::NoRoom
        } else {
            Verdict::BelowZero
        });
        considered
    }

    /// Why a candidate may not be taken at all.
    fn obstacle(&self, ask: &RecallRequest, signal: &Signal, known: &Considered) -> Option<Verdict> {
        match known.state {
            SignalState::Quarantined => return Some(Verdict::Quarantined),
            SignalState::Retired => return Some(Verdict::Retired),
            SignalState::Probation | SignalState::Active => {}
        }
        // What came with the program has been read by people, and so have ways of working that a bundle lists; what
        // agents have found or a person has contributed is tried out one run at a time.
        let is_listed = ask.lists(signal) == Some(true);
        let is_new = known.state == SignalState::Probation
            && known.runs < NOVEL_RUNS
            && !is_listed
            && !self.held.builtin.contains(&signal.id);
        let own = self.held.origin(Origin::tenant_number(&ask.tenant));
        (is_new && !lifecycle::has_seat(&self.held.replica, signal, own, self.waiting(signal.id, ask)))
            .then_some(Verdict::TriedElsewhere)
    }

    /// How many runs are taken to have a new signal before them. Where the knowledge is read as it was, it does not
    /// show who is under way, and who is must change nothing: the lot lets about [`TRIES_PER_NODE`] of the tasks beside
    /// each other try it.
    fn waiting(&self, signal: SignalId, ask: &RecallRequest) -> usize {
        if ask.cut.is_none() {
            return usize::from(self.trials.is_taken(signal, ask.receipt_id));
        }
        let share = TRIES_PER_NODE / f64::from(ask.peers.max(1));
        usize::from(chance(&[lot(ask).as_bytes(), b"seat", signal.as_bytes()]) >= share)
    }

    /// Returns the signals that a run may be shown, with their relevance.
    fn candidates(&self, ask: &RecallRequest, vector: Option<&Vector>) -> Vec<(SignalId, f64)> {
        let tenant = Origin::tenant_number(&ask.tenant);
        let tenants = BTreeSet::from([tenant]);
        let query = retrieval::Query {
            scope: &ask.scope,
            text: &ask.text,
            vector,
            state: &ask.state,
            audience: self.held.audience(&tenants),
            schemas: &ask.schemas,
            reads_text: ask.reads_text,
        };
        let mut found = self.held.candidates(&query);
        let is_usable = |id: &SignalId| {
            let signal = self.held.replica.signal(*id);
            signal.is_some_and(|signal| query.fits(signal) && !self.held.terms(signal).is_empty())
                && self.held.has(tenant, *id)
        };
        let mut first = pins::all(&self.held.replica, tenant);
        // A convention such as a date format shares no word with the tasks that need it.
        if ask.receipt_id.is_external() && ask.scope.as_str() != DEFAULT_KIND {
            if found.len() < CANDIDATES_MAX {
                let start = chance(&[lot(ask).as_bytes(), b"sample"]);
                let mut others = self.held.sample(&query, start, CANDIDATES_MAX);
                others.retain(|id| found.iter().all(|(known, _)| known != id));
                others.truncate(CANDIDATES_MAX - found.len());
                found.extend(others.into_iter().map(|id| (id, UNMATCHED_RELEVANCE)));
            }
            // Where not all lessons can be candidates, the proven ones must be.
            if found.len() >= CANDIDATES_MAX {
                let scopes = ask.scope.lineage().map(|scope| (tenant, ScopeId::of(&scope)));
                first.extend(scopes.filter_map(|scope| self.proven.get(&scope)).flatten());
            }
        }
        first.retain(is_usable);
        found.retain(|(id, _)| !first.contains(id));
        found.extend(first.into_iter().map(|id| (id, 1.0)));
        found
    }

    /// Takes the best draws: of each kind of action one, of what says the same one, as many as fit.
    fn fill(&self, ask: &RecallRequest, choice: &mut Choice) {
        let mut open: Vec<usize> = (0..choice.considered.len())
            .filter(|place| choice.considered[*place].verdict == Verdict::NoRoom)
            .collect();
        open.sort_by(|left, right| by_score(&choice.considered[*left], &choice.considered[*right]));
        let mut schemas: BTreeMap<&str, usize> = BTreeMap::new();
        let mut said: BTreeMap<SignalId, usize> = BTreeMap::new();
        let mut wanted = Vec::new();
        for place in open {
            let signal = &choice.signals[place];
            if said.contains_key(&choice.groups[place]) {
                choice.considered[place].verdict = Verdict::SaidAlready;
                continue;
            }
            if let Some(schema) = exclusive_schema(signal) {
                if schemas.contains_key(schema) {
                    choice.considered[place].verdict = Verdict::OtherAction;
                    continue;
                }
                schemas.insert(schema, place);
            }
            said.insert(choice.groups[place], place);
            wanted.push(place);
        }
        let candidates: Vec<packing::Candidate<'_>> = wanted
            .iter()
            .map(|place| {
                let (known, signal) = (&choice.considered[*place], &choice.signals[*place]);
                packing::Candidate {
                    score: score(known),
                    tokens: u32::from(signal.tokens),
                    polarity: signal.polarity,
                    schema: exclusive_schema(signal),
                    terms: self.held.terms(signal),
                }
            })
            .collect();
        let (tokens_max, slots_max) = self.room(ask, choice);
        for chosen in packing::pack(&candidates, tokens_max, slots_max) {
            choice.considered[wanted[chosen]].verdict = Verdict::Drawn;
            choice.taken.push(wanted[chosen]);
        }
    }

    /// Tokens and slots of a run beside the ways in which it works.
    fn room(&self, ask: &RecallRequest, choice: &Choice) -> (u32, u32) {
        let ways = choice.ways.iter().map(|place| &choice.considered[*place]);
        // The option of an external agent is not part of its prompt.
        let ways = ways.filter(|_| !ask.receipt_id.is_external());
        let (tokens, slots) = ways.fold((0, 0), |(tokens, slots), way| {
            (tokens + u32::from(way.tokens), slots + 1)
        });
        let tokens_max = ask.tokens_max.min(self.held.params.tokens_max);
        let slots_max = ask.slots_max.min(self.held.params.slots_max);
        (tokens_max.saturating_sub(tokens), slots_max.saturating_sub(slots))
    }

    /// Gives some slots to the least-shown signals that may be taken.
    fn try_novel(&self, ask: &RecallRequest, choice: &mut Choice, view: &BeliefCache) {
        let (tokens_max, slots_max) = self.room(ask, choice);
        if slots_max == 0 {
            return;
        }
        let lot = lot(ask);
        // A run without any good signal still has a slot in which something new can be tried.
        for slot in 0..choice.taken.len().max(1) {
            let parts: [&[u8]; 3] = [lot.as_bytes(), b"slot", &(slot as u64).to_le_bytes()];
            let is_pinned = |place: &usize| choice.considered[*place].draw >= PINNED_DRAW;
            if chance(&parts) >= self.held.params.probation_share
                || choice.taken.get(slot).is_some_and(is_pinned)
            {
                continue;
            }
            let others: Vec<usize> = (0..choice.taken.len())
                .filter(|other| *other != slot)
                .map(|other| choice.taken[other])
                .collect();
            let used: u32 = others
                .iter()
                .map(|place| u32::from(choice.considered[*place].tokens))
                .sum();
            let fits = |place: &usize| {
                let known = &choice.considered[*place];
                let may = matches!(
                    known.verdict,
                    Verdict::NoRoom | Verdict::BelowZero | Verdict::OtherAction
                );
                let is_way = ask.lists(&choice.signals[*place]).is_some();
                may && !is_way
                    && used + u32::from(known.tokens) <= tokens_max
                    && known.mean + BENEFIT_OF_DOUBT * known.sd > 0.0
                    && view.weight(choice.signals[*place].author) >= AUTHOR_TRUST_MIN
                    && !others.iter().any(|other| choice.excludes(*other, *place))
            };
            let least = (0..choice.considered.len())
                .filter(fits)
                .min_by(|left, right| Self::by_runs(ask, choice, *left, *right));
            let Some(novel) = least else { continue };
            choice.considered[novel].verdict = Verdict::Probation;
            choice.novel.insert(novel);
            match choice.taken.get_mut(slot) {
                Some(taken) => {
                    let displaced = std::mem::replace(taken, novel);
                    choice.considered[displaced].verdict = Verdict::NoRoom;
                }
                None => choice.taken.push(novel),
            }
        }
    }

    /// Fewer runs first; among equals the receipt decides, so that not all runs try the same one.
    fn by_runs(ask: &RecallRequest, choice: &Choice, left: usize, right: usize) -> Ordering {
        let lot = |place: usize| {
            let signal = choice.signals[place].id;
            chance(&[lot(ask).as_bytes(), b"lot", signal.as_bytes()])
        };
        let (left_known, right_known) = (&choice.considered[left], &choice.considered[right]);
        left_known
            .runs
            .total_cmp(&right_known.runs)
            .then_with(|| lot(left).total_cmp(&lot(right)))
    }

    /// Withholds some of those taken.
    fn withhold(&self, lot: Lot, choice: &mut Choice) {
        for place in &choice.taken {
            let known = &mut choice.considered[*place];
            let parts: [&[u8]; 3] = [lot.as_bytes(), b"audit", known.signal.as_bytes()];
            if chance(&parts) < self.held.params.audit_share {
                known.verdict = Verdict::Withheld;
            }
        }
    }

    fn expose(&self, ask: &RecallRequest, choice: &Choice, place: usize) -> Exposure {
        let (known, signal) = (&choice.considered[place], &choice.signals[place]);
        let withheld = match ask.lists(signal) {
            Some(_) => 0.0,
            None => self.held.params.audit_share,
        };
        Exposure {
            signal: signal.id,
            propensity_milli: milli(1.0 - withheld),
            kept: known.verdict != Verdict::Withheld,
            chosen: if choice.novel.contains(&place) {
                SelectionReason::Probation
            } else {
                SelectionReason::Drawn
            },
            tokens: signal.tokens,
            polarity: signal.polarity,
            body: signal.body.clone(),
            mean_micro: micro(known.mean),
        }
    }
}

/// Whether the run is one of those that are shown nothing.
fn arm(lot: Lot, control_share: f64) -> Arm {
    if chance(&[lot.as_bytes(), b"arm"]) < control_share {
        Arm::Control
    } else {
        Arm::Treated
    }
}

/// The kind of action of which a run follows only one. Guards are prohibitions: any number holds at once.
fn exclusive_schema(signal: &Signal) -> Option<&str> {
    match &signal.body {
        SignalBody::Action { schema, .. } if schema != GUARD_SCHEMA && signal.polarity == Polarity::Do => {
            Some(schema)
        }
        _ => None,
    }
}

fn score(known: &Considered) -> f64 {
    known.relevance * known.draw
}

/// The larger score first; the smaller id among equals.
fn by_score(left: &Considered, right: &Considered) -> Ordering {
    score(right)
        .total_cmp(&score(left))
        .then_with(|| left.signal.cmp(&right.signal))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is clamped to what fits"
)]
fn milli(share: f64) -> u16 {
    (share.clamp(0.0, 1.0) * 1000.0).round() as u16
}
