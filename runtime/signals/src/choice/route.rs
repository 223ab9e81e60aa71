//! Model routing: chooses a run's model from the evidence of each model's success and cost.
//!
//! A model choice is a signal like any other, so the same functions credit, merge and audit it. Only the decision differs,
//! because the best model is rarely needed. Among the models that are good enough, a run starts with the one that minimizes
//! the cost per success, including escalation after a rejection (see [`escalation`]). Success is sampled from the posterior
//! (Thompson 1933), so little-known models are explored, and cheap ones sooner.
//!
//! Only the work that the checks accept has to be good enough, since rejected work goes to the next model and harms no
//! job. So the share of bad work that the checks catch is learned too, from the rejected runs among all failed ones.
//!
//! Cost is recorded in tokens, because prices are local to each node. Token counts are stored in cells whose
//! IDs derive from the signal's ([`SignalId::measure`]). They decay, merge and replicate like other evidence,
//! but are never read as signals. They are not fields of every cell, because that would cost memory for every
//! signal.

use anthill_contracts::id::{ModelName, ScopePath, SignalId};
use anthill_contracts::knowledge::recall::RunTokenUsage;
use anthill_contracts::knowledge::signal::{BundleClass, SignalBody};
use anthill_contracts::ports::model::{MODEL_CHOICE_SCHEMA, PLAN_SHAPE_SCHEMA, Price};
use serde::{Deserialize, Serialize};

pub use anthill_contracts::knowledge::report::ExpectedTokenUsage;

use crate::beliefs::posterior::Posterior;
use crate::beliefs::view::EvidenceReader;
use crate::choice::draw::{self, SamplingSeed};
use crate::choice::escalation::{self, ModelTier};
use crate::facts::fact::{CellKey, Fact, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::Replica;
use crate::facts::writer::FactWriter;

/// The names of the measurements of input and output tokens.
const TOKEN_MEASURES: [&str; 2] = ["tokens-in", "tokens-out"];

/// The name of the measurement that counts runs whose work the checks rejected in every round.
const REJECTED_MEASURE: &str = "refused";

/// Maximum token count of one run. Counts are stored as fractions of it.
const TOKENS_MAX: u64 = 1 << 20;

/// The assumed input and output tokens of a run while no model has been measured.
const DEFAULT_TOKENS: [f64; 2] = [4_000.0, 500.0];

/// The weight, in runs, of a prior from other models or from the parent scope.
const PRIOR_RUNS: f64 = 2.0;

/// The share of runs that probe a cheaper model than the chosen one, to detect that it has improved.
pub const PROBE_SHARE: f64 = 0.02;

/// The floor on the success rate by which a cost is divided.
const SUCCESS_MIN: f64 = 0.01;

/// The arguments of a model choice.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ModelChoiceArgs {
    model: ModelName,
}

/// Returns the body of the signal that chooses `model`.
pub fn choice_body(model: &ModelName) -> SignalBody {
    let args = serde_json::json!({"model": model});
    SignalBody::Action {
        schema: MODEL_CHOICE_SCHEMA.to_owned(),
        args: args.to_string(),
    }
}

/// Returns the model that a body chooses, or `None` if it is not a model choice.
pub fn chosen_model(body: &SignalBody) -> Option<ModelName> {
    match body {
        SignalBody::Action { schema, args } if schema == MODEL_CHOICE_SCHEMA => serde_json::from_str(args)
            .ok()
            .map(|choice: ModelChoiceArgs| choice.model),
        _ => None,
    }
}

/// Whether a body is a model choice.
pub fn is_choice(body: &SignalBody) -> bool {
    matches!(body, SignalBody::Action { schema, .. } if schema == MODEL_CHOICE_SCHEMA)
}

/// Whether token usage is measured for runs that follow this signal. True for the choices that determine a
/// run's cost: its model and its plan's shape.
pub fn is_measured(body: &SignalBody) -> bool {
    matches!(body, SignalBody::Action { schema, .. } if schema == MODEL_CHOICE_SCHEMA || schema == PLAN_SHAPE_SCHEMA)
}

/// The token usage of one run.
#[derive(Debug, Clone, Copy)]
pub struct RunUsage {
    /// The signal that the run followed.
    pub signal: SignalId,
    pub bundle: BundleClass,
    /// The tokens that the run used.
    pub spent: RunTokenUsage,
    /// Whether the checks rejected the run's work in every round.
    pub rejected: bool,
    /// The current Unix time, in milliseconds.
    pub now: u64,
}

/// Records a run's token usage in each of `scopes`, and whether its work was rejected. Returns the new facts.
pub fn record_usage(
    replica: &mut Replica,
    writer: &mut FactWriter,
    scopes: &[ScopeId],
    usage: &RunUsage,
) -> Vec<Fact> {
    let share = |tokens: u64| fixed::from_f64(tokens.min(TOKENS_MAX) as f64 / TOKENS_MAX as f64);
    let counts = [usage.spent.tokens_in, usage.spent.tokens_out].map(share);
    let rejected = usage.rejected.then_some((REJECTED_MEASURE, fixed::ONE));
    let mut facts = Vec::with_capacity(scopes.len() * TOKEN_MEASURES.len());
    for scope in scopes {
        for (what, share) in TOKEN_MEASURES.into_iter().zip(counts).chain(rejected) {
            let key = CellKey {
                signal: usage.signal.measure(what),
                scope: *scope,
                bundle: usage.bundle,
            };
            facts.push(writer.update_cell(replica, key, usage.now, |cell| {
                cell.slow = cell.slow.with_run(share, 0);
                cell.total = cell.total.saturating_add(1);
            }));
        }
    }
    facts
}

/// Returns the expected tokens of a run that follows a signal in a scope, shrunk toward the scope's ancestors. Returns
/// `None` if no run is known.
pub fn expected_tokens(
    reader: &EvidenceReader<'_>,
    signal: SignalId,
    scope: &ScopePath,
) -> Option<ExpectedTokenUsage> {
    let mut scopes: Vec<ScopeId> = scope.lineage().map(|path| ScopeId::from_path(&path)).collect();
    scopes.reverse();
    let mut known: Option<ExpectedTokenUsage> = None;
    for scope in scopes {
        let evidence = TOKEN_MEASURES.map(|what| reader.slow_evidence(signal.measure(what), scope));
        let runs = evidence[0].n;
        if runs <= 0.0 {
            continue;
        }
        let (worth, above) = known.map_or((0.0, [0.0; 2]), |above| {
            (above.runs.min(PRIOR_RUNS), [above.input, above.output])
        });
        let mut counts = above;
        for (count, evidence) in counts.iter_mut().zip(&evidence) {
            let sum = evidence.y * TOKENS_MAX as f64;
            *count = (sum + worth * *count) / (evidence.n + worth).max(f64::MIN_POSITIVE);
        }
        known = Some(ExpectedTokenUsage::of(counts, runs));
    }
    known
}

/// The failed runs of one model in one scope.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct ModelLosses {
    /// The total shortfall from full success.
    pub lost: f64,
    /// The number of runs that the checks rejected.
    pub rejected: f64,
}

/// Returns the losses of the runs that followed a signal in one scope.
pub fn losses(reader: &EvidenceReader<'_>, signal: SignalId, scope: ScopeId) -> ModelLosses {
    let runs = reader.slow_evidence(signal, scope);
    let rejected = reader.slow_evidence(signal.measure(REJECTED_MEASURE), scope).n;
    ModelLosses {
        // A rejected run is a loss, however its outcome was counted.
        lost: (runs.n - runs.y).max(rejected),
        rejected,
    }
}

/// Estimates the share of losses that the checks catch, from 0 to 1. `losses` has one total per scope, the top-level
/// scope first. Each scope's estimate is shrunk toward its parent's, and the first toward the prior `granted`.
pub fn catch_rate(losses: impl IntoIterator<Item = ModelLosses>, granted: f64) -> f64 {
    losses.into_iter().fold(granted, |above, here| {
        (here.rejected + PRIOR_RUNS * above) / (here.lost + PRIOR_RUNS)
    })
}

/// A model that a run may use, with its estimates.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ModelCandidate {
    /// The signal that chooses this model.
    pub signal: SignalId,
    /// The expected gain over the scope's baseline.
    pub posterior: Posterior,
    /// The expected tokens per run, if any run was measured.
    pub tokens: Option<ExpectedTokenUsage>,
    /// The model's price. A model without one counts as free.
    pub price: Option<Price>,
    /// Whether the model is excluded because checks have rejected its work, or a larger model's work, on this task.
    pub is_excluded: bool,
}

/// The properties of a kind of task that affect the choice of model.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RoutingContext {
    /// The expected success before any model's gain.
    pub baseline: f64,
    /// Minimum success rate of the work that the checks accept.
    pub quality_min: f64,
    /// The share of bad work that the checks reject, from 0 to 1.
    pub catch_rate: f64,
}

/// The sampled success and the expected cost of one candidate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ModelEstimate {
    /// The sampled success rate, normally between 0 and 1.
    pub success: f64,
    /// The expected cost of a run, in millionths of a US dollar.
    pub cost: f64,
}

/// The routing decision for a run.
#[derive(Debug, Clone, PartialEq)]
pub struct RoutingDecision {
    /// The index of the chosen candidate.
    pub chosen: usize,
    /// Whether this is a probe of a cheaper model, to see whether it has improved.
    pub is_probe: bool,
    /// The estimates for each candidate, in order.
    pub estimates: Vec<ModelEstimate>,
}

/// Chooses among `candidates`, which are ordered from small to large. A model qualifies if the sampled
/// success rate of its accepted work reaches `quality_min`. Picks the qualifying model with the lowest cost
/// per success, including escalation, or the most successful model if none qualifies. Ties go to the earlier
/// model. Returns `None` if all are excluded.
pub fn decide(
    lot: impl Into<SamplingSeed>,
    kind: &RoutingContext,
    candidates: &[ModelCandidate],
) -> Option<RoutingDecision> {
    let lot = lot.into();
    let default = mean_tokens(candidates);
    let costs = candidates
        .iter()
        .map(|candidate| shrink_tokens(candidate.tokens, default).cost(candidate.price));
    let estimates: Vec<ModelEstimate> = sample_successes(lot, kind.baseline, candidates)
        .into_iter()
        .zip(costs)
        .map(|(success, cost)| ModelEstimate { success, cost })
        .collect();
    let is_open = |place: &usize| !candidates[*place].is_excluded;
    let first = escalation_order(kind, &estimates).into_iter().find(is_open);
    let best = first.or_else(|| most_successful(&estimates, (0..estimates.len()).filter(is_open)))?;
    let probe = (0..estimates.len()).filter(is_open).find(|place| {
        let chance = draw::sample_uniform(*b"prob", lot, candidates[*place].signal);
        estimates[*place].cost < estimates[best].cost && chance < PROBE_SHARE
    });
    Some(RoutingDecision {
        chosen: probe.unwrap_or(best),
        is_probe: probe.is_some(),
        estimates,
    })
}

/// Samples each candidate's success rate.
///
/// After a rejection on this task, uses the posterior mean instead of a sample. The remaining models are many
/// and expensive, and the luckiest sample is a poor guide to the best one: on recorded outcomes of real
/// models, sampling in this case raised the cost per result by 5 %.
///
/// The list is ordered by size, so an untried model is interpolated between its neighbors. A fleet without evidence
/// thus tries the ends of the list, not all of it.
fn sample_successes(lot: SamplingSeed, baseline: f64, candidates: &[ModelCandidate]) -> Vec<f64> {
    let is_first = !candidates.iter().any(|candidate| candidate.is_excluded);
    let drawn = |candidate: &ModelCandidate| {
        let gain = if is_first {
            draw::sample_normal(lot, candidate.signal, &candidate.posterior)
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

/// Returns the indexes of the models to try, in the order that minimizes the cost per success. Only models whose accepted
/// work is good enough are considered.
fn escalation_order(kind: &RoutingContext, prospects: &[ModelEstimate]) -> Vec<usize> {
    let refused = |prospect: &ModelEstimate| kind.catch_rate * (1.0 - prospect.success.clamp(0.0, 1.0));
    let is_enough =
        |prospect: &ModelEstimate| prospect.success.max(0.0) >= kind.quality_min * (1.0 - refused(prospect));
    let enough: Vec<usize> = (0..prospects.len())
        .filter(|place| is_enough(&prospects[*place]))
        .collect();
    let tier = |place: &usize| {
        let prospect = &prospects[*place];
        ModelTier {
            success: prospect.success.max(SUCCESS_MIN),
            rejection_rate: refused(prospect),
            cost: prospect.cost,
        }
    };
    let tiers: Vec<ModelTier> = enough.iter().map(tier).collect();
    let order = escalation::cheapest_order(&tiers).into_iter();
    order.map(|place| enough[place]).collect()
}

/// Returns the index in `places` whose model has the highest success rate. The earliest one wins a tie.
fn most_successful(
    prospects: &[ModelEstimate],
    places: impl DoubleEndedIterator<Item = usize>,
) -> Option<usize> {
    // `max_by` returns the last of equal elements, so reverse the order.
    places.rev().max_by(|left, right| {
        let left = &prospects[*left];
        let right = &prospects[*right];
        left.success.total_cmp(&right.success)
    })
}

/// Returns the tokens to assume for an untried model: the mean of the measured ones.
fn mean_tokens(candidates: &[ModelCandidate]) -> [f64; 2] {
    let known: Vec<ExpectedTokenUsage> = candidates
        .iter()
        .filter_map(|candidate| candidate.tokens)
        .collect();
    if known.is_empty() {
        return DEFAULT_TOKENS;
    }
    let mean =
        |count: fn(&ExpectedTokenUsage) -> f64| known.iter().map(count).sum::<f64>() / known.len() as f64;
    [mean(|tokens| tokens.input), mean(|tokens| tokens.output)]
}

/// Returns a model's expected tokens: its measured ones, shrunk toward the mean of all models.
fn shrink_tokens(known: Option<ExpectedTokenUsage>, default: [f64; 2]) -> ExpectedTokenUsage {
    let Some(known) = known else {
        return ExpectedTokenUsage::of(default, 0.0);
    };
    let [input, output] = default;
    let lean = |own: f64, default: f64| (own * known.runs + default * PRIOR_RUNS) / (known.runs + PRIOR_RUNS);
    ExpectedTokenUsage::of([lean(known.input, input), lean(known.output, output)], known.runs)
}

#[cfg(test)]
mod tests;
