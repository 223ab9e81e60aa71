//! Reports for people: signal lists, histories and statistics, as plain data.
//!
//! Reports compute their own beliefs from the facts and change nothing, so they can also be made alongside a running node.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ReceiptId, ScopePath, SignalId, TaskId, TenantId};
use anthill_contracts::job::spec::Quality;
use anthill_contracts::knowledge::recall::{ModelOption, RecallRequest};
use anthill_contracts::knowledge::report::{
    ExposureRow, Interval, KnowledgeBaseStats, KnowledgeCounters, ModelRow, RelatedSignal, SignalHistory,
    SignalRow, TenantView,
};
use anthill_contracts::knowledge::signal::{
    BundleClass, EvidenceClass, FactOrigin, Signal, SignalBody, SignalState,
};
use anthill_contracts::ports::model::MODEL_CHOICE_SCHEMA;

use super::counters;
use super::fact_store::FactStore;
use super::route::ModelRouter;
use crate::beliefs::comparison::{self, GroupSample, Stratum};
use crate::beliefs::contrast::{Contrast, LessonRole};
use crate::beliefs::view::BeliefCache;
use crate::beliefs::{audit, lifecycle, pins};
use crate::choice::retrieval::Vector;
use crate::facts::fact::{CellKey, EvidenceCell, ScopeId};
use crate::facts::replica::{EntryKey, notes};
use crate::facts::{fixed, lineage};

/// A query that explains which signals would be selected for a hypothetical task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainQuery {
    pub tenant: TenantId,
    /// The kind of task.
    pub scope: ScopePath,
    /// The task's text.
    pub text: String,
    /// The embedding of the text, if any.
    pub vector: Option<Vector>,
    /// The task's attributes, against which triggers are matched.
    pub state: BTreeMap<String, String>,
    /// The bundle class that the run would use.
    pub bundle: BundleClass,
    /// The seed for sampling. Each value simulates a different run.
    pub run: u64,
    /// The models between which the run would be routed.
    pub models: Vec<ModelOption>,
    /// Minimum success rate that a model must reach before the router considers its cost.
    pub quality_min: Quality,
    /// The class of evidence that would score the work.
    pub judge: EvidenceClass,
}

/// Decayed evidence, summed over origins in floating point.
#[derive(Debug, Clone, Copy, Default)]
struct EvidenceTotals {
    n: f64,
    y: f64,
    adv: f64,
    withheld_n: f64,
    withheld_y: f64,
    total: u64,
    harm: u32,
}

impl EvidenceTotals {
    /// Returns the gain relative to a comparison group of `runs` runs whose scores sum to `score`. Returns `None` if either
    /// group has no runs.
    fn gain_over(&self, runs: f64, score: f64) -> Option<Interval> {
        let treated = GroupSample {
            runs: self.n,
            score: self.y,
        };
        let control = GroupSample { runs, score };
        comparison::difference(&[Stratum { treated, control }]).filter(|_| self.n.min(runs) >= 0.5)
    }

    fn add(&mut self, cell: &EvidenceCell) {
        self.n += fixed::to_f64(i64::from(cell.slow.n));
        self.y += fixed::to_f64(i64::from(cell.slow.y));
        self.adv += fixed::to_f64(cell.slow.adv);
        self.withheld_n += fixed::to_f64(i64::from(cell.held_n));
        self.withheld_y += fixed::to_f64(i64::from(cell.held_y));
        self.total += u64::from(cell.total);
        self.harm += u32::from(cell.harm);
    }
}

/// Builds reports from one tenant's beliefs at one point in time.
pub(super) struct ReportBuilder<'a> {
    store: &'a FactStore,
    counts: KnowledgeCounters,
    view: BeliefCache,
    now: u64,
}

impl<'a> ReportBuilder<'a> {
    /// Computes fresh beliefs for `tenant`.
    pub(super) fn new(store: &'a FactStore, counts: KnowledgeCounters, tenant: u128, now: u64) -> Self {
        Self {
            store,
            counts,
            view: store.compute_beliefs(tenant, now),
            now,
        }
    }

    /// Lists the active signals, then all others. Each group is sorted by the lower bound of the gain, highest first.
    pub(super) fn list(&self) -> Vec<SignalRow> {
        let mut rows: Vec<SignalRow> = self
            .store
            .replica
            .signals()
            .map(|signal| self.signal_row(signal))
            .collect();
        rows.sort_by(|left, right| {
            (left.state != SignalState::Active)
                .cmp(&(right.state != SignalState::Active))
                .then_with(|| right.gain.low.total_cmp(&left.gain.low))
                .then_with(|| left.signal.cmp(&right.signal))
        });
        rows
    }

    /// Returns the history of a signal, or `None` if it is unknown.
    pub(super) fn signal_history(&self, id: SignalId) -> Option<SignalHistory> {
        let signal = self.store.replica.signal(id)?;

        let standing =
            lifecycle::compute_status(&self.store.replica, &self.view, id, self.now, &self.store.params);
        let relative = |signal: SignalId| RelatedSignal {
            signal,
            body: self
                .store
                .replica
                .signal(signal)
                .map(|signal| signal.body.clone()),
        };
        let keys = self.store.replica.keys_for_signal(id);
        Some(SignalHistory {
            row: self.signal_row(signal),
            reasons: standing.reasons.iter().map(ToString::to_string).collect(),
            measured: audit::uplift(&self.store.replica, id, self.now, &self.store.params, |origin| {
                self.view.weight(origin)
            })
            .map(interval),
            author: signal.author,
            born_in: signal.born_in,
            created: signal.created,
            parents: signal.parents.iter().copied().map(relative).collect(),
            children: self
                .store
                .replica
                .signals()
                .filter(|other| other.parents.contains(&id))
                .map(|other| relative(other.id))
                .collect(),
            aliases: lineage::aliases(&self.store.replica, id),
            exposures: keys.iter().map(|key| self.exposure_row(key)).collect(),
            tokens: ModelRouter::new(self.store, &self.view, self.now).expected_tokens(signal),
        })
    }

    /// Returns statistics of the knowledge base. Signal states that are missing from `known` are computed for this tenant.
    pub(super) fn stats(&self, known: &BTreeMap<SignalId, SignalState>) -> KnowledgeBaseStats {
        // Reads only the keys, because a node computes these statistics every few seconds and would otherwise copy
        // every fact.
        let entries = self.store.replica.entries().into_iter();
        let mut writers: Vec<FactOrigin> = entries.map(EntryKey::origin).collect();
        writers.retain(|origin| *origin != FactOrigin::BUILTIN);
        let mut stats = KnowledgeBaseStats {
            counts: self.counts,
            facts: writers.len() as u64,
            newer: self.store.replica.unknown_fact_count() as u64,
            ..KnowledgeBaseStats::default()
        };
        for state in SignalState::ALL {
            stats.signals.insert(state.as_str().to_owned(), 0);
        }
        for signal in self.store.replica.signals() {
            let seen = known.get(&signal.id).copied();
            let seen = seen.unwrap_or_else(|| self.state_of(signal));
            *stats.signals.entry(seen.as_str().to_owned()).or_default() += 1;
        }
        let mut credited = BTreeMap::<SignalId, u64>::new();
        for key in self
            .store
            .replica
            .signal_keys()
            .filter(|key| self.is_top_level(key.scope))
        {
            *credited.entry(key.signal).or_default() += self.totals(key).total;
        }
        let notes = self.store.replica.extensions(notes::IMPRESSIONS);
        for lesson in notes.filter_map(|(_, note)| note.about) {
            let count = credited.entry(lesson).or_default();
            *count = counters::impression_count(&self.store.replica, lesson).max(*count);
        }
        stats.exposures = credited.into_values().fold(0, u64::saturating_add);
        let gain = audit::gain(&self.store.replica, self.now, &self.store.params, |origin| {
            self.view.weight(origin)
        });
        stats.gain = gain.reported;
        stats.lift = gain.lift();
        stats.against_control = gain.reported;
        stats.against_withheld = gain.by_withheld.map(interval);
        stats.novelty = audit::novelty(&self.store.replica, self.now, &self.store.params);
        stats.lag_ms = self.lag_ms();
        self.count_runs_by_arm(&mut stats);
        stats.tenants = self.tenants(writers);
        stats
    }

    /// Counts the treated and control runs of all top-level scopes, and the regime changes. A scope's sums include its
    /// descendants.
    fn count_runs_by_arm(&self, stats: &mut KnowledgeBaseStats) {
        for scope in self.store.replica.scopes_with_evidence() {
            for (_, cell) in self.store.replica.scope_cells(scope) {
                let cell = cell.clone().decayed_to(self.now, &self.store.params);
                let votes = cell.votes.iter().map(|(_, regime)| u64::from(*regime));
                stats.regime_bumps += votes.sum::<u64>();
                if self.is_top_level(scope) {
                    stats.treated += fixed::to_f64(i64::from(cell.slow.n));
                    stats.control += fixed::to_f64(i64::from(cell.control_n));
                }
            }
        }
    }

    fn lag_ms(&self) -> Option<u64> {
        let cells = self
            .store
            .replica
            .keys()
            .flat_map(|key| self.store.replica.cells(key));
        let foreign = cells.filter(|(origin, _)| origin.node != self.store.node);
        let newest = foreign.map(|(_, cell)| cell.at).max()?;
        Some(self.now.saturating_sub(newest))
    }

    fn is_top_level(&self, scope: ScopeId) -> bool {
        self.store
            .replica
            .scope_path(scope)
            .is_none_or(|path| path.level() == 1)
    }

    /// Returns a summary of each tenant that has an origin in `writers`.
    fn tenants(&self, writers: Vec<FactOrigin>) -> Vec<TenantView> {
        let mut tenants: BTreeMap<u128, TenantView> = BTreeMap::new();
        for FactOrigin { tenant, .. } in writers.into_iter().collect::<BTreeSet<_>>() {
            let view = tenants.entry(tenant).or_insert(TenantView {
                tenant,
                origins: 0,
                signals: 0,
            });
            view.origins += 1;
        }
        for signal in self.store.replica.signals() {
            if let Some(view) = tenants.get_mut(&signal.author.tenant) {
                view.signals += 1;
            }
        }
        tenants.into_values().collect()
    }

    /// Returns the estimates for the models that a run may use.
    pub(super) fn models(&self, ask: &RecallRequest) -> Vec<ModelRow> {
        ModelRouter::new(self.store, &self.view, self.now).models(ask)
    }

    /// Returns the rows of these signals, in the same order.
    pub(super) fn rows(&self, signals: impl Iterator<Item = SignalId>) -> Vec<SignalRow> {
        let known = signals.filter_map(|signal| self.store.replica.signal(signal));
        known.map(|signal| self.signal_row(signal)).collect()
    }

    fn state_of(&self, signal: &Signal) -> SignalState {
        let replica = &self.store.replica;
        let params = &self.store.params;
        lifecycle::compute_status(replica, &self.view, signal.id, self.now, params).state
    }

    fn signal_row(&self, signal: &Signal) -> SignalRow {
        let home = ScopeId::from_path(&signal.scope);
        let mut seen = EvidenceTotals::default();
        let mut origins = BTreeSet::new();
        // Runs in descendant scopes are also counted in the signal's own scope.
        for key in self
            .store
            .replica
            .keys_for_signal(signal.id)
            .iter()
            .filter(|key| [home, ScopeId::UNMATCHED].contains(&key.scope))
        {
            let one = self.totals(key);
            seen.n += one.n;
            seen.adv += one.adv;
            seen.total += one.total;
            origins.extend(self.store.replica.cells(key).map(|(origin, _)| origin));
        }
        let status = lifecycle::compute_status(
            &self.store.replica,
            &self.view,
            signal.id,
            self.now,
            &self.store.params,
        );
        let (runs, gain) = match signal.body {
            SignalBody::Text { .. } => (
                status.posterior.runs,
                Interval::of(status.posterior.mean, status.posterior.sd),
            ),
            SignalBody::Action { .. } => (seen.n, self.gain(&seen)),
        };
        SignalRow {
            signal: signal.id,
            state: status.state,
            polarity: signal.polarity,
            scope: signal.scope.clone(),
            body: signal.body.clone(),
            runs,
            gain,
            origins: origins.len(),
            // The evidence total can exceed the impression count in data from releases that counted only
            // exposures with evidence.
            exposures: seen
                .total
                .max(counters::impression_count(&self.store.replica, signal.id)),
            share: signal.share,
            source: signal.source.clone(),
            shipped: self.store.all_shipped_evidence(signal.id).to_vec(),
            pinned: pins::is_pinned(&self.store.replica, self.view.origin().tenant, signal.id),
        }
    }

    fn exposure_row(&self, key: &CellKey) -> ExposureRow {
        let seen = self.totals(key);
        let mut control_n = 0.0;
        let mut control_y = 0.0;
        for (_, cell) in self.store.replica.scope_cells(key.scope) {
            let cell = cell.clone().decayed_to(self.now, &self.store.params);
            control_n += fixed::to_f64(i64::from(cell.control_n));
            control_y += fixed::to_f64(i64::from(cell.control_y));
        }
        let path = self.store.replica.scope_path(key.scope);
        let compared = |role| {
            let gain = Contrast::read(&self.store.reader(&self.view, self.now), key.signal, role)
                .gain(&self.store.params);
            Interval::of(gain.mean, gain.sd)
        };
        let (scope, gain) = match key.scope {
            ScopeId::MATCHED => ("(test on matching tasks)".to_owned(), compared(LessonRole::Match)),
            ScopeId::UNMATCHED => (
                "(test on other tasks)".to_owned(),
                compared(LessonRole::Convention),
            ),
            scope => (
                path.map_or_else(|| scope.to_string(), ToString::to_string),
                self.gain(&seen),
            ),
        };
        ExposureRow {
            scope,
            bundle: key.bundle,
            origins: self.store.replica.cells(key).map(|(origin, _)| origin).collect(),
            exposures: seen.total,
            runs: seen.n,
            outcome: if seen.n > 0.0 { seen.y / seen.n } else { 0.0 },
            gain,
            withheld: seen.withheld_n,
            against_withheld: seen.gain_over(seen.withheld_n, seen.withheld_y),
            control: control_n,
            against_control: seen.gain_over(control_n, control_y),
            harm: seen.harm,
        }
    }

    fn totals(&self, key: &CellKey) -> EvidenceTotals {
        let mut seen = EvidenceTotals::default();
        for (_, cell) in self.store.replica.cells(key) {
            seen.add(&cell.decayed_to(self.now, &self.store.params));
        }
        seen
    }

    /// Returns the posterior gain for these sums under the prior, without weighting origins by trust.
    fn gain(&self, totals: &EvidenceTotals) -> Interval {
        let variance =
            1.0 / (1.0 / self.store.params.prior_sd.powi(2) + totals.n / self.store.params.noise_var);
        Interval::of(
            variance * totals.adv / self.store.params.noise_var,
            variance.sqrt(),
        )
    }
}

/// Converts a query into the recall request of a run.
pub(super) fn recall_request(held: &FactStore, query: &ExplainQuery) -> RecallRequest {
    let no_job = JobId::from_bytes([0; 16]);
    let task_id = TaskId::derive(no_job, "query", u32::try_from(query.run).ok());
    let schemas: BTreeSet<String> = held
        .replica
        .actions()
        .filter_map(|signal| match &signal.body {
            SignalBody::Action { schema, .. } if schema != MODEL_CHOICE_SCHEMA => Some(schema.clone()),
            SignalBody::Action { .. } | SignalBody::Text { .. } => None,
        })
        .collect();
    RecallRequest {
        receipt_id: ReceiptId::derive(task_id, "query"),
        job_id: no_job,
        task_id,
        seed: Digest::of_parts([b"query".as_slice(), &query.run.to_le_bytes()]),
        cut: None,
        peers: 1,
        tenant: query.tenant.clone(),
        scope: query.scope.clone(),
        bundle: query.bundle,
        text: query.text.clone(),
        state: query.state.clone(),
        schemas: schemas.into_iter().collect(),
        reads_text: true,
        ways: BTreeMap::new(),
        tokens_max: held.params.tokens_max,
        slots_max: held.params.slots_max,
        models: query.models.clone(),
        quality_min: query.quality_min,
        judge: query.judge,
    }
}

fn interval(estimate: audit::EffectEstimate) -> Interval {
    let (low, high) = estimate.interval();
    Interval {
        mean: estimate.value,
        low,
        high,
    }
}
