//! Routing a run: what is known of each model of its list, and which one it is made with.
//!
//! The choice of a model is a signal at the top of the run's scope, so that kinds of tasks lean on each other as far as
//! they are alike. It says nothing to a reader, takes no tokens and no slot, and is never withheld: a run without any
//! model is none, and what a run without the choice would do is seen in the control arm, which takes the usual model.
//! A model that does worse than others is no harm as long as it is good enough, so its choice is not quarantined for
//! that; only a revocation, or harm, takes it out of use.
//!
//! Where checks have refused the work of a model, the run of the next one is routed among the models that are left, and by
//! what is expected of them: new models are tried where tasks begin.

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

/// Where choices of models come from, for people.
const SOURCE: &str = "routing";

/// Tasks that are drawn to see how often each model would be taken.
const DRAWS: u32 = 400;

/// What a run that is routed is made with.
pub(super) struct Routed {
    pub(super) exposure: Exposure,
    pub(super) model: ModelName,
    pub(super) weighed: Vec<ConsideredModel>,
    pub(super) ask: RecallRequest,
}

/// The choice of a model for tasks of a scope.
fn choice(model: &ModelName, scope: &ScopePath) -> (SignalId, ScopePath) {
    let top = scope.lineage().last().unwrap_or_else(|| scope.clone());
    let id = dedup::signal_id(&top, Polarity::Do, &route::body(model));
    (id, top)
}

/// Returns the signals that stand for the models of a request.
pub(super) fn choices(ask: &RecallRequest) -> impl Iterator<Item = SignalId> {
    ask.models
        .iter()
        .map(|option| choice(&option.model, &ask.scope).0)
}

/// What is known of models to one tenant's node, and which one it takes.
pub(super) struct Router<'a> {
    held: &'a Holdings,
    view: &'a BeliefCache,
    now: u64,
}

impl<'a> Router<'a> {
    pub(super) const fn new(held: &'a Holdings, view: &'a BeliefCache, now: u64) -> Self {
        Self { held, view, now }
    }

    /// Chooses the model of a run; `None` where there is nothing to choose, or every choice is out of use.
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

    /// What is known of models in a scope, in their order, and how often each would be taken.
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

    /// What is known and asked of the kind of task of a run.
    fn kind(&self, ask: &RecallRequest) -> TaskKind {
        let mut scopes: Vec<ScopeId> = ask.scope.lineage().map(|path| ScopeId::of(&path)).collect();
        scopes.reverse();
        let losses = scopes.into_iter().map(|scope| self.losses(ask, scope));
        // Where answers are known, they find what the checks have missed. Else the checks are all that is there to say
        // that work is bad, until runs show that it can come to little and pass them.
        let granted = f64::from(u8::from(ask.judge != EvidenceClass::Test));
        TaskKind {
            baseline: self.yield_of(&ask.scope),
            quality_min: ask.quality_min.share(),
            caught: route::caught(losses, granted),
        }
    }

    /// What was lost in a scope by runs with any model of the list.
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

    /// Tokens of a run that follows a signal, over all kinds of tasks of its scope.
    pub(super) fn tokens_of(&self, signal: &Signal) -> Option<route::Tokens> {
        let reader = self.reader(signal.bundle);
        let measured = route::is_measured(&signal.body);
        let tokens = || route::tokens(&reader.of(&self.held.replica), signal.id, &signal.scope);
        measured.then(tokens).flatten()
    }

    /// What a scope yields without any choice; where nothing was ever seen of it, what the nearest above it yields.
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

/// Writes down the choices that a run's list of models makes, where they are new; answers the facts to be kept and
/// passed on.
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

/// The models of which a scope knows something, by name.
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

/// Writes down what a run has spent, and whether its work was refused, for each signal of it that decides that.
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

/// What the draws of a run are made from.
pub(super) fn lot(ask: &RecallRequest) -> Lot {
    Lot::of(&ask.seed, ask.cut.as_ref().map(|cut| &cut.digest))
}

/// A mean in millionths.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the value is clamped to what fits"
)]
pub(super) fn micro(mean: f64) -> i32 {
    (mean.clamp(-1.0, 1.0) * 1e6).round() as i32
}

/// The run as one with this model asks.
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
