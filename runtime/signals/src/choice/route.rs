//! Routing: which model a run is made with, by what is known of its success and of its cost.
//!
//! A choice of a model is a signal like any other, so it is credited, merged and audited by the same functions. What
//! is its own is the decision, for the best model is seldom wanted: of those that are good enough the one begins with
//! which a success costs the least, counting what follows where its work is refused (see [`ladder`]). Success is drawn
//! from the posterior (Thompson 1933), so a model of which little is known gets its chance, and a cheap one the
//! sooner.
//!
//! Good enough must be what the checks accept; what they refuse goes to the next model and harms no job. So it is
//! learned as well how much of bad work the checks catch: from the runs that they have refused, among all that came to
//! little.
//!
//! Cost is kept as tokens, which are facts; prices are each node's own. The tokens of runs stand in cells at ids derived
//! from the signal's ([`SignalId::measure`]): they fade, merge and travel as other evidence does, and no reading of
//! signals takes them for one. Rejected: two more sums in each cell, which every signal would pay for in memory, and
//! costs in dollars, which nodes with other prices could not use.

use anthill_contracts::id::{ModelName, ScopePath, SignalId};
use anthill_contracts::knowledge::recall::Spent;
use anthill_contracts::knowledge::signal::{BundleClass, SignalBody};
use anthill_contracts::ports::model::{MODEL_CHOICE_SCHEMA, PLAN_SHAPE_SCHEMA, Price};
use serde::{Deserialize, Serialize};

pub use anthill_contracts::knowledge::report::Tokens;

use crate::beliefs::posterior::Posterior;
use crate::beliefs::view::Reading;
use crate::choice::draw::{self, Lot};
use crate::choice::ladder::{self, Tier};
use crate::facts::fact::{CellKey, Fact, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::facts::writer::Writer;

/// What is measured of runs: tokens sent to models, and tokens written by them.
const TOKENS: [&str; 2] = ["tokens-in", "tokens-out"];

/// What is measured of runs whose work checks have refused in all rounds: that they were.
const REFUSED: &str = "refused";

/// Most tokens of one run that are told apart; they are counted in shares of this.
const TOKENS_MAX: u64 = 1 << 20;

/// What a run is taken to need before anything is known of any model.
const TOKENS_UNKNOWN: [f64; 2] = [4_000.0, 500.0];

/// Runs that the tokens of other models, or of the scope above, are worth.
const LEANING: f64 = 2.0;

/// Share of runs in which a cheaper model is tried that was not chosen, so that one that has become better is noticed.
pub const PROBE_SHARE: f64 = 0.02;

/// Least success that a cost is divided by.
const SUCCESS_MIN: f64 = 0.01;

/// The arguments of a choice.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Choice {
    model: ModelName,
}

/// What the choice of a model says.
pub fn body(model: &ModelName) -> SignalBody {
    let args = serde_json::json!({"model": model});
    SignalBody::Action {
        schema: MODEL_CHOICE_SCHEMA.to_owned(),
        args: args.to_string(),
    }
}

/// The model that this is the choice of; `None` for anything else.
pub fn model_of(body: &SignalBody) -> Option<ModelName> {
    match body {
        SignalBody::Action { schema, args } if schema == MODEL_CHOICE_SCHEMA => {
            serde_json::from_str(args).ok().map(|choice: Choice| choice.model)
        }
        _ => None,
    }
}

/// Whether this is the choice of a model.
pub fn is_choice(body: &SignalBody) -> bool {
    matches!(body, SignalBody::Action { schema, .. } if schema == MODEL_CHOICE_SCHEMA)
}

/// Whether the tokens of runs that follow this are measured: where it decides what a run costs.
pub fn is_measured(body: &SignalBody) -> bool {
    matches!(body, SignalBody::Action { schema, .. } if schema == MODEL_CHOICE_SCHEMA || schema == PLAN_SHAPE_SCHEMA)
}

/// One run whose tokens are known.
#[derive(Debug, Clone, Copy)]
pub struct Measured {
    /// The signal that it followed.
    pub signal: SignalId,
    /// With what it was made.
    pub bundle: BundleClass,
    /// What it has spent.
    pub spent: Spent,
    /// Whether checks have refused its work in all rounds.
    pub refused: bool,
    /// When, in milliseconds since 1970.
    pub now: u64,
}

/// Writes down what a run of these scopes has spent, and whether its work was refused; answers the facts that are new.
pub fn measure(
    replica: &mut Replica,
    writer: &mut Writer,
    scopes: &[ScopeId],
    measured: &Measured,
) -> Vec<Fact> {
    let share = |tokens: u64| fixed::from_f64(tokens.min(TOKENS_MAX) as f64 / TOKENS_MAX as f64);
    let counts = [measured.spent.tokens_in, measured.spent.tokens_out].map(share);
    let refused = measured.refused.then_some((REFUSED, fixed::ONE));
    let mut facts = Vec::with_capacity(scopes.len() * TOKENS.len());
    for scope in scopes {
        for (what, share) in TOKENS.into_iter().zip(counts).chain(refused) {
            let key = CellKey {
                signal: measured.signal.measure(what),
                scope: *scope,
                bundle: measured.bundle,
            };
            facts.push(writer.cell(replica, key, measured.now, |cell| {
                cell.slow = cell.slow.with(share, 0);
                cell.total = cell.total.saturating_add(1);
            }));
        }
    }
    facts
}

/// Tokens of a run that follows this signal in a scope, leaning on the scopes above; `None` where no run is known.
pub fn tokens(reading: &Reading<'_>, signal: SignalId, scope: &ScopePath) -> Option<Tokens> {
    let mut scopes: Vec<ScopeId> = scope.lineage().map(|path| ScopeId::of(&path)).collect();
    scopes.reverse();
    let mut known: Option<Tokens> = None;
    for scope in scopes {
        let evidence = TOKENS.map(|what| reading.slow(signal.measure(what), scope));
        let runs = evidence[0].n;
        if runs <= 0.0 {
            continue;
        }
        let (worth, above) = known.map_or((0.0, [0.0; 2]), |above| {
            (above.runs.min(LEANING), [above.input, above.output])
        });
        let mut counts = above;
        for (count, evidence) in counts.iter_mut().zip(&evidence) {
            let sum = evidence.y * TOKENS_MAX as f64;
            *count = (sum + worth * *count) / (evidence.n + worth).max(f64::MIN_POSITIVE);
        }
        known = Some(Tokens::of(counts, runs));
    }
    known
}

/// Runs that came to little, as far as they are known of one model in one scope.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Losses {
    /// What they lack of full success, summed.
    pub lost: f64,
    /// How many of them the checks have refused.
    pub refused: f64,
}

/// What was lost in one scope by runs that follow this signal.
pub fn losses(reading: &Reading<'_>, signal: SignalId, scope: ScopeId) -> Losses {
    let runs = reading.slow(signal, scope);
    let refused = reading.slow(signal.measure(REFUSED), scope).n;
    Losses {
        // Whatever was refused is lost, however the outcomes were counted.
        lost: (runs.n - runs.y).max(refused),
        refused,
    }
}

/// How much of what is lost the checks catch, 0 to 1: by what was lost in a scope with any model of the list, leaning
/// on the scopes above, which come first, and there on what is taken for granted before anything is known.
pub fn caught(losses: impl IntoIterator<Item = Losses>, granted: f64) -> f64 {
    losses.into_iter().fold(granted, |above, here| {
        (here.refused + LEANING * above) / (here.lost + LEANING)
    })
}

/// A model that a run may be made with, and what is known of it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Candidate {
    /// The signal that is its choice.
    pub signal: SignalId,
    /// What it is expected to add to what the scope yields.
    pub posterior: Posterior,
    /// Tokens of a run with it, where there was one.
    pub tokens: Option<Tokens>,
    /// What it costs; one without a price counts as free.
    pub price: Option<Price>,
    /// Whether it may not be taken: its work on the task was refused, or that of a larger one.
    pub refused: bool,
}

/// A kind of task, as far as the choice of a model depends on it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TaskKind {
    /// What it yields without any choice.
    pub baseline: f64,
    /// The share of success that is enough of work that the checks accept.
    pub quality_min: f64,
    /// How much of bad work the checks refuse, 0 to 1.
    pub caught: f64,
}

/// What was drawn and expected of one candidate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Prospect {
    /// The drawn success; mostly between 0 and 1.
    pub success: f64,
    /// What a run is expected to cost, in millionths of a US dollar.
    pub cost: f64,
}

/// How a run is decided.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The place of the candidate that is taken.
    pub taken: usize,
    /// Whether it is tried although another one was better, to see whether it has become good.
    pub is_probe: bool,
    /// What was drawn and expected of each, in their order.
    pub prospects: Vec<Prospect>,
}

/// Chooses among candidates, which come small to large: of those whose accepted work is drawn to reach `quality_min`
/// the one with which a success costs the least, with all that follows where work is refused; and where none is, the
/// best. The earlier one among equals. `None` where none may be taken.
pub fn decide(lot: impl Into<Lot>, kind: &TaskKind, candidates: &[Candidate]) -> Option<Decision> {
    let lot = lot.into();
    let usual = usual_tokens(candidates);
    let costs = candidates
        .iter()
        .map(|candidate| expected(candidate.tokens, usual).cost(candidate.price));
    let prospects: Vec<Prospect> = successes(lot, kind.baseline, candidates)
        .into_iter()
        .zip(costs)
        .map(|(success, cost)| Prospect { success, cost })
        .collect();
    let is_open = |place: &usize| !candidates[*place].refused;
    let first = cheapest(kind, &prospects).into_iter().find(is_open);
    let best = first.or_else(|| ablest(&prospects, (0..prospects.len()).filter(is_open)))?;
    let probe = (0..prospects.len()).filter(is_open).find(|place| {
        let chance = draw::uniform(*b"prob", lot, candidates[*place].signal);
        prospects[*place].cost < prospects[best].cost && chance < PROBE_SHARE
    });
    Some(Decision {
        taken: probe.unwrap_or(best),
        is_probe: probe.is_some(),
        prospects,
    })
}

/// The success that is drawn for each candidate; where work on the task was refused before, the expected one. The models that
/// follow are many and dear, and the luckiest draw among them says little of the best: on recorded outcomes of real models
/// a result cost 5 % more where they were drawn, too. A list goes from small to large, so a model that no run has tried is
/// taken to lie between those beside it: a fleet that knows nothing tries the ends of a list, and not all of it.
fn successes(lot: Lot, baseline: f64, candidates: &[Candidate]) -> Vec<f64> {
    let is_first = !candidates.iter().any(|candidate| candidate.refused);
    let drawn = |candidate: &Candidate| {
        let gain = if is_first {
            draw::normal(lot, candidate.signal, &candidate.posterior)
        } else {
            candidate.posterior.mean
        };
        baseline + gain
    };
    let mut successes: Vec<f64> = candidates.iter().map(drawn).collect();
    let last = successes.len().saturating_sub(1);
    for place in 1..last {
        if candidates[place].tokens.is_none() {
            let is_tried = |next: &usize| *next == last || candidates[*next].tokens.is_some();
            let next = (place + 1..=last).find(is_tried).unwrap_or(last);
            let below = successes[place - 1];
            let above = successes[next];
            successes[place] = below + (above - below) / (next - place + 1) as f64;
        }
    }
    successes
}

/// The places of those whose accepted work is good enough, in the order in which a success costs the least.
fn cheapest(kind: &TaskKind, prospects: &[Prospect]) -> Vec<usize> {
    let refused = |prospect: &Prospect| kind.caught * (1.0 - prospect.success.clamp(0.0, 1.0));
    let is_enough =
        |prospect: &Prospect| prospect.success.max(0.0) >= kind.quality_min * (1.0 - refused(prospect));
    let enough: Vec<usize> = (0..prospects.len())
        .filter(|place| is_enough(&prospects[*place]))
        .collect();
    let tier = |place: &usize| {
        let prospect = &prospects[*place];
        Tier {
            success: prospect.success.max(SUCCESS_MIN),
            refused: refused(prospect),
            cost: prospect.cost,
        }
    };
    let tiers: Vec<Tier> = enough.iter().map(tier).collect();
    let order = ladder::cheapest(&tiers).into_iter();
    order.map(|place| enough[place]).collect()
}

/// The place of the best of these prospects, and of the earliest among equals.
fn ablest(prospects: &[Prospect], places: impl DoubleEndedIterator<Item = usize>) -> Option<usize> {
    // The last one of equals is the largest to the iterator, so the order is turned around.
    places.rev().max_by(|left, right| {
        let left = &prospects[*left];
        let right = &prospects[*right];
        left.success.total_cmp(&right.success)
    })
}

/// Tokens of a run with a model that is not tried yet: the mean of those that are known.
fn usual_tokens(candidates: &[Candidate]) -> [f64; 2] {
    let known: Vec<Tokens> = candidates
        .iter()
        .filter_map(|candidate| candidate.tokens)
        .collect();
    if known.is_empty() {
        return TOKENS_UNKNOWN;
    }
    let mean = |count: fn(&Tokens) -> f64| known.iter().map(count).sum::<f64>() / known.len() as f64;
    [mean(|tokens| tokens.input), mean(|tokens| tokens.output)]
}

/// Tokens of a run: those known, leaning on the usual ones.
fn expected(known: Option<Tokens>, usual: [f64; 2]) -> Tokens {
    let Some(known) = known else {
        return Tokens::of(usual, 0.0);
    };
    let [input, output] = usual;
    let lean = |own: f64, usual: f64| (own * known.runs + usual * LEANING) / (known.runs + LEANING);
    Tokens::of([lean(known.input, input), lean(known.output, output)], known.runs)
}

#[cfg(test)]
mod tests;
