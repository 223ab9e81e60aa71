//! Model routing: gathers the evidence for each model that a run lists, and chooses one.
//!
//! A model choice is a signal in the top-level scope of the run, so that kinds of tasks share evidence to the extent
//! that they are alike. It has no text, uses no tokens and no slot, and is never withheld, because every run needs a
//! model. The control group, which uses the default model, shows how runs do without routing. A model that does worse
//! than others is harmless as long as it is good enough, so its choice is not quarantined for that. Only revocation or
//! harm takes it out of use.
//!
//! After checks have rejected a model's work, the next run is routed among the remaining models by their expected
//! results. New models are explored only on a task's first run.

use std::collections::BTreeSet;

use anthill_contracts::id::{ModelName, ScopePath, SignalId};
use anthill_contracts::knowledge::recall::{ModelOption, RecallRequest, RunReport, Spent};
use anthill_contracts::knowledge::report::{Interval, ModelRow};
use anthill_contracts::knowledge::signal::{
    BundleClass, ConsideredModel, EvidenceClass, Exposure, Origin, Polarity, SelectionReason, Signal,
    Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::Price;

use super::holdings::Holdings;
use crate::beliefs::posterior::Posterior;
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::beliefs::{credit, lifecycle};
use crate::choice::draw::Lot;
use crate::choice::route::{self, Candidate, Decision, Losses, Measured, TaskKind};
use crate::facts::dedup;
use crate::facts::fact::{Fact, ScopeId, Target};

/// The source of model choices, as shown in reports.
const SOURCE: &str = "routing";

/// Number of simulated tasks from which each model's share is estimated.
const DRAWS: u32 = 400;

/// The model chosen for a run, with its exposure and the recall request adjusted to it.
pub(super) struct Routed {
    pub(super) exposure: Exposure,
    pub(super) model: ModelName,
    pub(super) weighed: Vec<ConsideredModel>,
    pub(super) ask: RecallRequest,
}

/// Returns the ID and the scope of the signal that chooses `model` for the tasks of `scope`.
fn choice(model: &ModelName, scope: &ScopePath) -> (SignalId, ScopePath) {
    let top = scope.lineage().last().unwrap_or_else(|| scope.clone());
    let id = dedup::signal_id(&top, Polarity::Do, &route::body(model));
    (id, top)
}

/// Returns the IDs of the signals that represent the models of a request.
pub(super) fn choices(ask: &RecallRequest) -> impl Iterator<Item = SignalId> {
    ask.models
        .iter()
        .map(|option| choice(&option.model, &ask.scope).0)
}

/// Chooses models from one tenant's view of the evidence.
pub(super) struct Router<'a> {
    held: &'a Holdings,
    view: &'a BeliefCache,
    now: u64,
}

impl<'a> Router<'a> {
    pub(super) const fn new(held: &'a Holdings, view: &'a BeliefCache, now: u64) -> Self {
        Self { held, view, now }
    }

    /// Chooses the model for a run. Returns `None` if there is nothing to choose, or every choice is out of use.
    pub(super) fn route(&self, ask: &RecallRequest, banned: &BTreeSet<SignalId>) -> Option<Routed> {
        let open: Vec<(&ModelOption, Candidate)> = ask
            .models
            .iter()
            .map(|option| (option, self.candidate(option, &ask.scope)))
            .filter(|(_, candidate)| !self.is_out_of_use(candidate.signal))
            .filter(|(_, candidate)| !banned.contains(&candidate.signal))
            .collect();
        let candidates: Vec<Candidate> = open.iter().map(|(_, candidate)| *candidate).collect();
        let decision = route::decide(lot(ask), &self.kind(ask), &candidates)?;
        let (option, candidate) = open.get(decision.taken)?;
        Some(Routed {
            exposure: exposure(option, candidate, &decision),
            model: option.model.clone(),
            weighed: weighed(&open, &decision),
            ask: with(ask, option),
        })
    }

    /// Returns the estimates for the request's models, in order, and how often each would be chosen.
    pub(super) fn models(&self, ask: &RecallRequest) -> Vec<ModelRow> {
        let kind = self.kind(ask);
        let candidates: Vec<Candidate> = ask
            .models
            .iter()
            .map(|option| self.candidate(option, &ask.scope))
            .collect();
        let mut taken = vec![0_u32; candidates.len()];
        for number in 0..DRAWS {
            let task = anthill_contracts::id::TaskId::derive(ask.job_id, "models", Some(number));
            if let Some(decision) = route::decide(task, &kind, &candidates) {
                taken[decision.taken] += 1;
            }
        }
        let rows = ask.models.iter().zip(&candidates).zip(taken);
        rows.map(|((option, candidate), taken)| {
            row(
                option,
                candidate,
                kind.baseline,
                f64::from(taken) / f64::from(DRAWS),
            )
        })
        .collect()
    }

    fn candidate(&self, option: &ModelOption, scope: &ScopePath) -> Candidate {
        let reader = self.reader(option.bundle);
        let (signal, _) = choice(&option.model, scope);
        Candidate {
            signal,
            posterior: self.held.posterior(&reader, signal, scope),
            tokens: route::tokens(&reader.of(&self.held.replica), signal, scope),
            price: option.price,
            refused: option.refused,
        }
    }

    /// Returns the baseline, the required quality and the checks' catch rate for the run's kind of task.
    fn kind(&self, ask: &RecallRequest) -> TaskKind {
        let mut scopes: Vec<ScopeId> = ask.scope.lineage().map(|path| ScopeId::of(&path)).collect();
        scopes.reverse();
        let losses = scopes.into_iter().map(|scope| self.losses(ask, scope));
        // Tests with known answers find failures that the checks miss. Otherwise only the checks can flag bad work, so
        // they are assumed to catch all of it until runs show that bad work passes them.
        let granted = f64::from(u8::from(ask.judge != EvidenceClass::Test));
        TaskKind {
            baseline: self.yield_of(&ask.scope),
            quality_min: ask.quality_min.share(),
            caught: route::caught(losses, granted),
        }
    }

    /// Sums the losses of all listed models in a scope.
    fn losses(&self, ask: &RecallRequest, scope: ScopeId) -> Losses {
        ask.models.iter().fold(Losses::default(), |sum, option| {
            let reader = self.reader(option.bundle);
            let (signal, _) = choice(&option.model, &ask.scope);
            let own = route::losses(&reader.of(&self.held.replica), signal, scope);
            Losses {
                lost: sum.lost + own.lost,
                refused: sum.refused + own.refused,
            }
        })
    }

    const fn reader(&self, bundle: BundleClass) -> ReadContext<'_> {
        ReadContext {
            view: self.view,
            bundle,
            now: self.now,
            params: &self.held.params,
        }
    }

    /// Returns the expected tokens of a run that follows a signal, over all kinds of tasks in its scope.
    pub(super) fn tokens_of(&self, signal: &Signal) -> Option<route::Tokens> {
        let reader = self.reader(signal.bundle);
        let measured = route::is_measured(&signal.body);
        let tokens = || route::tokens(&reader.of(&self.held.replica), signal.id, &signal.scope);
        measured.then(tokens).flatten()
    }

    /// Returns the baseline score of a scope, or of its nearest known ancestor if the scope is unknown.
    pub(super) fn yield_of(&self, scope: &ScopePath) -> f64 {
        let scope = self.held.known_scope(scope);
        credit::baseline(&self.held.replica, scope, self.now, &self.held.params, |origin| {
            self.view.weight(origin)
        })
    }

    fn is_out_of_use(&self, signal: SignalId) -> bool {
        let state =
            || lifecycle::state(&self.held.replica, self.view, signal, self.now, &self.held.params).state;
        self.held.replica.signal(signal).is_some()
            && state() == anthill_contracts::knowledge::signal::SignalState::Quarantined
            || self.held.replica.is_dead(signal)
    }
}

/// Creates a routing signal for each model in the request that has none yet. Returns the facts to persist and
/// replicate.
pub(super) fn enlist(held: &mut Holdings, ask: &RecallRequest, now: u64) -> Vec<Fact> {
    let tenant = Origin::tenant_number(&ask.tenant);
    let mut facts = Vec::new();
    for option in &ask.models {
        let (id, scope) = choice(&option.model, &ask.scope);
        if held.has(tenant, id) || held.replica.tomb(Target::Signal(id)).is_some() {
            continue;
        }
        let signal = Signal {
            id,
            scope,
            polarity: Polarity::Do,
            body: route::body(&option.model),
            tokens: 0,
            trigger: Trigger::default(),
            parents: Vec::new(),
            author: held.origin(tenant),
            born_in: None,
            created: Timestamp(now),
            bundle: option.bundle,
            share: Visibility::Tenant,
            source: SOURCE.to_owned(),
        };
        let (writer, replica) = held.writer_for(tenant);
        facts.push(writer.claim(replica, signal));
    }
    facts
}

/// Returns the models that have a routing signal in a scope or its ancestors, sorted by name.
pub(super) fn models_known(held: &Holdings, scope: &ScopePath) -> Vec<(ModelName, BundleClass)> {
    let mut known: Vec<(ModelName, BundleClass)> = held
        .replica
        .actions()
        .filter(|signal| scope.lineage().any(|path| path == signal.scope))
        .filter_map(|signal| Some((route::model_of(&signal.body)?, signal.bundle)))
        .collect();
    known.sort();
    known.dedup_by(|left, right| left.0 == right.0);
    known
}

/// Records a run's token usage for each measured signal that it followed and, for its model choice, whether the work
/// was rejected.
pub(super) fn measure(held: &mut Holdings, run: &RunReport, spent: Spent, now: u64) -> Vec<Fact> {
    let receipt = &run.receipt;
    let scopes: Vec<ScopeId> = receipt.scope.lineage().map(|path| ScopeId::of(&path)).collect();
    let (writer, replica) = held.writer_for(Origin::tenant_number(&receipt.tenant));
    let followed = receipt
        .exposures
        .iter()
        .filter(|exposure| exposure.kept && route::is_measured(&exposure.body));
    followed
        .flat_map(|exposure| {
            let measured = Measured {
                signal: exposure.signal,
                bundle: receipt.bundle,
                spent,
                refused: run.refused && route::is_choice(&exposure.body),
                now,
            };
            route::measure(replica, writer, &scopes, &measured)
        })
        .collect()
}

/// Returns the seed for a run's samples, derived from its task and its snapshot.
pub(super) fn lot(ask: &RecallRequest) -> Lot {
    Lot::of(&ask.seed, ask.cut.as_ref().map(|cut| &cut.digest))
}

/// Converts a mean to millionths.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the value is clamped to what fits"
)]
pub(super) fn micro(mean: f64) -> i32 {
    (mean.clamp(-1.0, 1.0) * 1e6).round() as i32
}

/// Returns the request as it would be with this model.
fn with(ask: &RecallRequest, option: &ModelOption) -> RecallRequest {
    let mut state = ask.state.clone();
    state.extend(option.state.clone());
    RecallRequest {
        bundle: option.bundle,
        state,
        schemas: option.schemas.clone(),
        reads_text: option.reads_text,
        ..ask.clone()
    }
}

fn exposure(option: &ModelOption, candidate: &Candidate, decision: &Decision) -> Exposure {
    Exposure {
        signal: candidate.signal,
        propensity_milli: 1000,
        kept: true,
        chosen: if decision.is_probe {
            SelectionReason::Probation
        } else {
            SelectionReason::Drawn
        },
        tokens: 0,
        polarity: Polarity::Do,
        body: route::body(&option.model),
        credit_milli: None,
        mean_micro: micro(candidate.posterior.mean),
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the values are clamped to what fits"
)]
fn weighed(open: &[(&ModelOption, Candidate)], decision: &Decision) -> Vec<ConsideredModel> {
    let prospects = open.iter().zip(&decision.prospects);
    prospects
        .filter(|((option, _), _)| !option.refused)
        .map(|((option, _), prospect)| ConsideredModel {
            model: option.model.clone(),
            success_micro: (prospect.success.clamp(-2.0, 2.0) * 1e6).round() as i32,
            cost_usd_micro: prospect.cost.clamp(0.0, 1e15).round() as u64,
        })
        .collect()
}

fn row(option: &ModelOption, candidate: &Candidate, baseline: f64, share: f64) -> ModelRow {
    let Posterior { mean, sd, runs, .. } = candidate.posterior;
    let success = Interval::of(baseline + mean, sd);
    let usd = candidate
        .tokens
        .zip(option.price)
        .map(|(tokens, price): (route::Tokens, Price)| tokens.cost(Some(price)) / 1e6);
    ModelRow {
        model: option.model.clone(),
        signal: candidate.signal,
        runs,
        success,
        tokens_in: candidate.tokens.map(|tokens| tokens.input),
        tokens_out: candidate.tokens.map(|tokens| tokens.output),
        usd_per_run: usd,
        usd_per_success: usd.map(|usd| usd / success.mean.clamp(0.01, 1.0)),
        share,
    }
}
