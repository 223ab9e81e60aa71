//! Model routing: gathers the evidence for each model that a run lists, and chooses one.
//!
//! A model choice is a signal in the run's top-level scope, so that kinds of tasks share evidence to the
//! extent that they are alike. It has no text and takes no tokens or slot in the prompt. It is never
//! withheld, because every run needs a model. The control group uses the default model, and shows how runs do
//! without routing. A choice is not quarantined for doing worse than others, because its model may still be
//! good enough. Only revocation or harm takes it out of use.
//!
//! After checks have rejected a model's work, the next run is routed among the remaining models by their expected
//! results. New models are explored only on a task's first run.

use std::collections::BTreeSet;

use anthill_contracts::id::{ModelName, ScopePath, SignalId};
use anthill_contracts::knowledge::recall::{ModelOption, RecallRequest, RunReport, RunTokenUsage};
use anthill_contracts::knowledge::report::{Interval, ModelRow};
use anthill_contracts::knowledge::signal::{
    BundleClass, ConsideredModel, EvidenceClass, Exposure, FactOrigin, Polarity, SelectionReason, Signal,
    Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::Price;

use super::fact_store::FactStore;
use crate::beliefs::posterior::Posterior;
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::beliefs::{credit, lifecycle};
use crate::choice::draw::SamplingSeed;
use crate::choice::route::{self, ModelCandidate, ModelLosses, RoutingContext, RoutingDecision, RunUsage};
use crate::facts::dedup;
use crate::facts::fact::{Fact, ScopeId, TombstoneTarget};

/// The source of model choices, as shown in reports.
const SOURCE: &str = "routing";

/// Number of simulated tasks from which each model's share is estimated.
const SIMULATED_TASKS: u32 = 400;

/// The model chosen for a run. Includes the exposure of its routing signal, and the recall request adjusted to the model.
pub(super) struct RoutedModel {
    pub(super) exposure: Exposure,
    pub(super) model: ModelName,
    pub(super) considered: Vec<ConsideredModel>,
    pub(super) request: RecallRequest,
}

/// Returns the ID and the scope of the routing signal that represents `model` for the tasks of `scope`.
fn choice_signal(model: &ModelName, scope: &ScopePath) -> (SignalId, ScopePath) {
    let top = scope.lineage().last().unwrap_or_else(|| scope.clone());
    let id = dedup::signal_id(&top, Polarity::Do, &route::choice_body(model));
    (id, top)
}

/// Returns the IDs of the signals that represent the models of a request.
pub(super) fn choice_signals(ask: &RecallRequest) -> impl Iterator<Item = SignalId> {
    ask.models
        .iter()
        .map(|option| choice_signal(&option.model, &ask.scope).0)
}

/// Chooses models based on one tenant's beliefs.
pub(super) struct ModelRouter<'a> {
    store: &'a FactStore,
    view: &'a BeliefCache,
    now: u64,
}

impl<'a> ModelRouter<'a> {
    pub(super) const fn new(store: &'a FactStore, view: &'a BeliefCache, now: u64) -> Self {
        Self { store, view, now }
    }

    /// Chooses the model for a run. Returns `None` if there is nothing to choose, or every choice is out of use.
    pub(super) fn route(&self, ask: &RecallRequest, banned: &BTreeSet<SignalId>) -> Option<RoutedModel> {
        let open: Vec<(&ModelOption, ModelCandidate)> = ask
            .models
            .iter()
            .map(|option| (option, self.candidate(option, &ask.scope)))
            .filter(|(_, candidate)| !self.is_out_of_use(candidate.signal))
            .filter(|(_, candidate)| !banned.contains(&candidate.signal))
            .collect();
        let candidates: Vec<ModelCandidate> = open.iter().map(|(_, candidate)| *candidate).collect();
        let decision = route::decide(sampling_seed(ask), &self.routing_context(ask), &candidates)?;
        let (option, candidate) = open.get(decision.chosen)?;
        Some(RoutedModel {
            exposure: exposure(option, candidate, &decision),
            model: option.model.clone(),
            considered: considered_models(&open, &decision),
            request: request_for_model(ask, option),
        })
    }

    /// Returns the estimates for the request's models, in order, and how often each would be chosen.
    pub(super) fn models(&self, ask: &RecallRequest) -> Vec<ModelRow> {
        let kind = self.routing_context(ask);
        let candidates: Vec<ModelCandidate> = ask
            .models
            .iter()
            .map(|option| self.candidate(option, &ask.scope))
            .collect();
        let mut taken = vec![0_u32; candidates.len()];
        for number in 0..SIMULATED_TASKS {
            let task = anthill_contracts::id::TaskId::derive(ask.job_id, "models", Some(number));
            if let Some(decision) = route::decide(task, &kind, &candidates) {
                taken[decision.chosen] += 1;
            }
        }
        let rows = ask.models.iter().zip(&candidates).zip(taken);
        rows.map(|((option, candidate), taken)| {
            model_row(
                option,
                candidate,
                kind.baseline,
                f64::from(taken) / f64::from(SIMULATED_TASKS),
            )
        })
        .collect()
    }

    fn candidate(&self, option: &ModelOption, scope: &ScopePath) -> ModelCandidate {
        let reader = self.reader(option.bundle);
        let (signal, _) = choice_signal(&option.model, scope);
        ModelCandidate {
            signal,
            posterior: self.store.posterior(&reader, signal, scope),
            tokens: route::expected_tokens(&reader.reader(&self.store.replica), signal, scope),
            price: option.price,
            is_excluded: option.refused,
        }
    }

    /// Returns the baseline, the required quality and the checks' catch rate for the run's kind of task.
    fn routing_context(&self, ask: &RecallRequest) -> RoutingContext {
        let mut scopes: Vec<ScopeId> = ask
            .scope
            .lineage()
            .map(|path| ScopeId::from_path(&path))
            .collect();
        scopes.reverse();
        let losses = scopes.into_iter().map(|scope| self.losses(ask, scope));
        // Tests with known answers find failures that the checks miss. Otherwise only the checks can flag bad work, so
        // they are assumed to catch all of it until runs show that bad work passes them.
        let granted = f64::from(u8::from(ask.judge != EvidenceClass::Test));
        RoutingContext {
            baseline: self.baseline(&ask.scope),
            quality_min: ask.quality_min.share(),
            catch_rate: route::catch_rate(losses, granted),
        }
    }

    /// Sums the losses of all listed models in a scope.
    fn losses(&self, ask: &RecallRequest, scope: ScopeId) -> ModelLosses {
        ask.models.iter().fold(ModelLosses::default(), |sum, option| {
            let reader = self.reader(option.bundle);
            let (signal, _) = choice_signal(&option.model, &ask.scope);
            let own = route::losses(&reader.reader(&self.store.replica), signal, scope);
            ModelLosses {
                lost: sum.lost + own.lost,
                rejected: sum.rejected + own.rejected,
            }
        })
    }

    const fn reader(&self, bundle: BundleClass) -> ReadContext<'_> {
        ReadContext {
            view: self.view,
            bundle,
            now: self.now,
            params: &self.store.params,
        }
    }

    /// Returns the expected tokens of a run that follows a signal, over all kinds of tasks in its scope.
    pub(super) fn expected_tokens(&self, signal: &Signal) -> Option<route::ExpectedTokenUsage> {
        let reader = self.reader(signal.bundle);
        let measured = route::is_measured(&signal.body);
        let tokens = || route::expected_tokens(&reader.reader(&self.store.replica), signal.id, &signal.scope);
        measured.then(tokens).flatten()
    }

    /// Returns the baseline score of a scope, or of its nearest known ancestor if the scope is unknown.
    pub(super) fn baseline(&self, scope: &ScopePath) -> f64 {
        let scope = self.store.known_scope(scope);
        credit::baseline(
            &self.store.replica,
            scope,
            self.now,
            &self.store.params,
            |origin| self.view.weight(origin),
        )
    }

    fn is_out_of_use(&self, signal: SignalId) -> bool {
        let state = || {
            lifecycle::compute_status(
                &self.store.replica,
                self.view,
                signal,
                self.now,
                &self.store.params,
            )
            .state
        };
        self.store.replica.signal(signal).is_some()
            && state() == anthill_contracts::knowledge::signal::SignalState::Quarantined
            || self.store.replica.is_signal_revoked(signal)
    }
}

/// Creates a routing signal for each model in the request that has none yet. Returns the facts to persist and
/// replicate.
pub(super) fn register_models(held: &mut FactStore, ask: &RecallRequest, now: u64) -> Vec<Fact> {
    let tenant = FactOrigin::tenant_number(&ask.tenant);
    let mut facts = Vec::new();
    for option in &ask.models {
        let (id, scope) = choice_signal(&option.model, &ask.scope);
        if held.has_signal(tenant, id) || held.replica.tombstone(TombstoneTarget::Signal(id)).is_some() {
            continue;
        }
        let signal = Signal {
            id,
            scope,
            polarity: Polarity::Do,
            body: route::choice_body(&option.model),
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
pub(super) fn known_models(held: &FactStore, scope: &ScopePath) -> Vec<(ModelName, BundleClass)> {
    let mut known: Vec<(ModelName, BundleClass)> = held
        .replica
        .actions()
        .filter(|signal| scope.lineage().any(|path| path == signal.scope))
        .filter_map(|signal| Some((route::chosen_model(&signal.body)?, signal.bundle)))
        .collect();
    known.sort();
    known.dedup_by(|left, right| left.0 == right.0);
    known
}

/// Records a run's token usage for each measured signal that the run followed. For the signal that chose the model, also
/// records whether the work was rejected.
pub(super) fn record_usage(
    held: &mut FactStore,
    run: &RunReport,
    spent: RunTokenUsage,
    now: u64,
) -> Vec<Fact> {
    let receipt = &run.receipt;
    let scopes: Vec<ScopeId> = receipt
        .scope
        .lineage()
        .map(|path| ScopeId::from_path(&path))
        .collect();
    let (writer, replica) = held.writer_for(FactOrigin::tenant_number(&receipt.tenant));
    let followed = receipt
        .exposures
        .iter()
        .filter(|exposure| exposure.kept && route::is_measured(&exposure.body));
    followed
        .flat_map(|exposure| {
            let measured = RunUsage {
                signal: exposure.signal,
                bundle: receipt.bundle,
                spent,
                rejected: run.refused && route::is_choice(&exposure.body),
                now,
            };
            route::record_usage(replica, writer, &scopes, &measured)
        })
        .collect()
}

/// Returns the seed for a run's samples, derived from its task and its snapshot.
pub(super) fn sampling_seed(ask: &RecallRequest) -> SamplingSeed {
    SamplingSeed::from_digests(&ask.seed, ask.cut.as_ref().map(|cut| &cut.digest))
}

/// Converts a mean to millionths.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the value is clamped to what fits"
)]
pub(super) fn to_millionths(mean: f64) -> i32 {
    (mean.clamp(-1.0, 1.0) * 1e6).round() as i32
}

/// Returns a copy of the request with this model's bundle class, attributes and schemas.
fn request_for_model(ask: &RecallRequest, option: &ModelOption) -> RecallRequest {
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

fn exposure(option: &ModelOption, candidate: &ModelCandidate, decision: &RoutingDecision) -> Exposure {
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
        body: route::choice_body(&option.model),
        credit_milli: None,
        mean_micro: to_millionths(candidate.posterior.mean),
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the values are clamped to what fits"
)]
fn considered_models(
    open: &[(&ModelOption, ModelCandidate)],
    decision: &RoutingDecision,
) -> Vec<ConsideredModel> {
    let prospects = open.iter().zip(&decision.estimates);
    prospects
        .filter(|((option, _), _)| !option.refused)
        .map(|((option, _), prospect)| ConsideredModel {
            model: option.model.clone(),
            success_micro: (prospect.success.clamp(-2.0, 2.0) * 1e6).round() as i32,
            cost_usd_micro: prospect.cost.clamp(0.0, 1e15).round() as u64,
        })
        .collect()
}

fn model_row(option: &ModelOption, candidate: &ModelCandidate, baseline: f64, share: f64) -> ModelRow {
    let Posterior { mean, sd, runs, .. } = candidate.posterior;
    let success = Interval::of(baseline + mean, sd);
    let usd = candidate
        .tokens
        .zip(option.price)
        .map(|(tokens, price): (route::ExpectedTokenUsage, Price)| tokens.cost(Some(price)) / 1e6);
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
