//! A node's knowledge base as a pure state machine: recall, learning from outcomes, and reports.
//!
//! It holds the replica, one writer per tenant, and volatile state: cached beliefs, the search index and the trials in
//! flight. Operations take the current time and return the facts that they wrote, which the caller persists and replicates.
//! The actor, the command line and the experiments therefore run the same code. The logic is not in the actor, because it
//! could then be tested only through mailboxes.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{ModelName, ScopePath, SignalId};
use anthill_contracts::job::choice::{TrackRecord, chosen_signal_id};
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport};
use anthill_contracts::knowledge::signal::{
    Arm, BundleClass, EDIT_SOURCE, FactOrigin, GuardMode, IMPORT_SOURCE, Receipt, SignalState,
};
use anthill_contracts::ports::clock::Timestamp;

use crate::base::choose::{NOVEL_RUNS, RecallDecision, SignalChoice, SignalChooser};
use crate::base::counters::PendingCounters;
use crate::base::fact_store::{FactStore, indexed_signal};
use crate::base::learn::Learner;
use crate::base::report::ReportBuilder;
use crate::base::snapshot::SnapshotCache;
use crate::base::trials::Trials;
use crate::base::views::ViewCache;
use crate::beliefs::lifecycle;
use crate::beliefs::reporters::ReporterScreen;
use crate::choice::guard::GuardBook;
use crate::choice::outage::Outage;
use crate::choice::retrieval::{DocumentId, Vector};
use crate::choice::sanitize;
use crate::facts::exchange::FactExchange;
use crate::facts::fact::{Fact, ScopeId, TombstoneReason};
use crate::facts::replica::{Delta, Proof, Replica, VersionVector};
use crate::facts::writer::seq_at_start;

mod benefit;
mod choose;
mod conventions;
mod corrections;
mod counters;
mod curate;
mod erasure;
mod eviction;
mod external;
mod fact_store;
mod guards;
mod learn;
mod maintenance;
mod recurrence;
mod report;
mod retraction;
mod route;
mod shipped;
mod snapshot;
mod track_records;
mod trials;
mod verdicts;
mod views;

pub use self::erasure::{ErasedSignals, ErasureFilter, TaskErasureMarkers};
pub use crate::facts::exchange::MergeReport;
pub use crate::facts::lineage::Revocation;
pub use anthill_contracts::knowledge::report::{
    ConsideredSignal, ExposureRow, Interval, KnowledgeBaseStats, KnowledgeCounters, ModelRow, QueryAnswer,
    RelatedSignal, SelectionDecision, SignalHistory, SignalRow, TenantView,
};
pub use curate::DuplicateGroup;
pub use external::{ExternalRecall, LessonOrigin};
pub use fact_store::{BuiltinSignal, KnowledgeInit, RevocationResult};
pub use learn::{Contribution, ContributionResult, LearningResult, SignalRejection};
pub use maintenance::{MaintenanceScan, ScanFindings, TickReport};
pub use report::ExplainQuery;
pub use retraction::Retraction;
pub use shipped::{SHIPPED_RUNS_MAX, ShippedMeasurement};
pub use snapshot::KnowledgeSnapshot;
pub use verdicts::{VERDICT_SOURCE, revised_run};
pub use views::VIEW_TTL_MS;

/// The knowledge base of one node.
pub struct KnowledgeBase {
    store: FactStore,
    views: ViewCache,
    snapshots: SnapshotCache,
    trials: Trials,
    reporters: ReporterScreen,
    /// The lessons that were selected since the last tick and are due for renewal, as (tenant, lesson).
    pending_renewals: BTreeSet<(u128, SignalId)>,
    /// The time of the last scan for notes that need renewal.
    renewed_at: u64,
    counts: KnowledgeCounters,
    counters: PendingCounters,
    /// The last tenant that a tick maintained. The next tick continues after it.
    last_maintained_tenant: Option<u128>,
}

impl KnowledgeBase {
    /// Opens a knowledge base from its stored facts.
    pub fn open(init: KnowledgeInit) -> Self {
        Self::from_store(FactStore::open(init))
    }

    /// Returns a copy from which reports can be computed without blocking this base. It shares signals and
    /// indexes with this base, and can answer queries in `scope`.
    #[must_use]
    pub fn copy_for_reports(&mut self, scope: Option<&ScopePath>) -> Self {
        if let Some(scope) = scope {
            self.store.index_tree(scope);
        }
        Self::from_store(self.store.copy_for_reports(scope))
    }

    fn from_store(store: FactStore) -> Self {
        Self {
            store,
            views: ViewCache::default(),
            snapshots: SnapshotCache::default(),
            trials: Trials::default(),
            reporters: ReporterScreen::default(),
            pending_renewals: BTreeSet::new(),
            renewed_at: 0,
            counts: KnowledgeCounters::default(),
            counters: PendingCounters::default(),
            last_maintained_tenant: None,
        }
    }

    /// Advances the writers past every sequence number that this node may have used, even if its store has lost writes.
    /// Call this each time the node starts.
    pub fn start(&mut self, now: u64) {
        self.store.set_seq_floor(seq_at_start(now));
    }

    pub const fn replica(&self) -> &Replica {
        &self.store.replica
    }

    /// Returns the facts to persist, which are all except the built-in ones. Each origin's facts are in write order.
    pub fn facts(&self) -> Vec<Fact> {
        self.store.facts()
    }

    /// Returns the version vector, which must be persisted with the facts.
    pub fn versions(&self) -> VersionVector {
        self.store.versions()
    }

    /// Returns the numeric IDs of the tenants for which this node has written facts, in ascending order.
    pub fn tenant_numbers(&self) -> impl Iterator<Item = u128> {
        self.store.tenant_numbers()
    }

    /// Returns the event counts since the base was opened.
    pub const fn counts(&self) -> &KnowledgeCounters {
        &self.counts
    }

    /// Returns the facts that may be shared with a caller who acts for `tenant`.
    pub fn facts_shared_with(&self, tenant: u128) -> Vec<Fact> {
        self.store.facts_shared_with(tenant)
    }

    /// Removes every fact that a tenant may not read, so that no report can reveal one. Use this only on a base that is
    /// not persisted.
    pub fn restrict_to_tenant(&mut self, tenant: u128) {
        self.store.restrict_to_tenant(tenant);
        self.views.clear();
    }

    /// Returns the facts that were removed since the last call, and drops them from the search index.
    /// Removals are tracked only from the first call on.
    pub fn take_removed(&mut self) -> Vec<Fact> {
        let removed = self.store.replica.take_removed();
        let changed: BTreeSet<SignalId> = removed.iter().filter_map(indexed_signal).collect();
        for id in changed {
            self.store.reindex(id);
        }
        removed
    }

    /// Returns whether a tenant of this node may read a signal.
    pub fn is_readable(&self, signal: SignalId, tenant: u128) -> bool {
        let tenants = BTreeSet::from([tenant]);
        let reader = self.store.audience(&tenants);
        let mut claims = self.store.replica.claims(signal);
        claims.any(|claim| reader.serves(claim.author) || reader.may_see(claim.author, claim.share))
    }

    /// Merges facts that come without version spans, for example from a file. An import never marks an origin
    /// as having equivocated (written conflicting facts), because a file cannot prove who wrote a fact.
    pub fn import(&mut self, facts: Vec<Fact>, now: u64) -> MergeReport {
        let spans = Vec::new();
        let received = self.receive(Delta { spans, facts }, now);
        self.views.clear();
        received
    }

    /// Revokes signals and everything derived from them, on all of a tenant's nodes. They stay readable for auditing,
    /// unless [`TombstoneReason::Erasure`] also deletes their content.
    pub fn revoke(
        &mut self,
        what: &Revocation,
        reason: TombstoneReason,
        tenant: u128,
        now: u64,
    ) -> RevocationResult {
        let mut revoked = self.store.revoke(what, reason, tenant, now);
        revoked.facts.extend(self.erase_inherited_tasks(now));
        self.views.clear();
        revoked
    }

    /// Creates a routing signal for each model in the request that has none yet. Returns the facts to persist and
    /// replicate.
    pub fn register_models(&mut self, ask: &RecallRequest, now: u64) -> Vec<Fact> {
        route::register_models(&mut self.store, ask, now)
    }

    /// Returns the models that have a routing signal in a scope or its ancestors, sorted by name.
    pub fn known_models(&self, scope: &ScopePath) -> Vec<(ModelName, BundleClass)> {
        route::known_models(&self.store, scope)
    }

    /// Selects the signals to show to a run.
    pub fn recall(&mut self, ask: &RecallRequest, now: u64) -> Receipt {
        self.recall_with_vector(ask, None, now)
    }

    /// Like [`Self::recall`], but also ranks by `vector`, the embedding of the task's text, if one is given.
    pub fn recall_with_vector(
        &mut self,
        asked: &RecallRequest,
        vector: Option<&Vector>,
        now: u64,
    ) -> Receipt {
        let tenant = FactOrigin::tenant_number(&asked.tenant);
        self.views.refresh(&self.store, tenant, now);
        self.store.index_tree(&asked.scope);
        let decided = self.chooser(tenant).decide(asked, vector, now, &BTreeSet::new());
        self.issue_receipt(asked, decided, now)
    }

    /// Issues the receipt for a decision, which was made on the live knowledge or on the job's snapshot.
    fn issue_receipt(&mut self, asked: &RecallRequest, decision: RecallDecision, now: u64) -> Receipt {
        let RecallDecision {
            bundle,
            mut exposures,
            choice,
            routed,
        } = decision;
        self.count_recall(&choice);
        for place in &choice.selected {
            let known = &choice.considered[*place];
            let signal = &choice.signals[*place];
            if signal.body.text().is_none() {
                if known.verdict != SelectionDecision::Withheld && known.runs < NOVEL_RUNS {
                    self.trials.start(signal.id, asked.receipt_id, now);
                }
                continue;
            }
            let lesson = (FactOrigin::tenant_number(&asked.tenant), signal.id);
            if self.store.needs_renewal(signal.created.0, now) {
                self.pending_renewals.insert(lesson);
            }
            if known.verdict != SelectionDecision::Withheld {
                *self.counters.impressions.entry(lesson).or_default() += 1;
            }
        }
        let reads_text = asked.reads_text || asked.models.iter().any(|model| model.reads_text);
        let task =
            (reads_text && !asked.receipt_id.is_external()).then(|| sanitize::task_excerpt(asked.own_text()));
        let (model, weighed) = match routed {
            None => (None, Vec::new()),
            Some(routed) => {
                exposures.insert(0, routed.exposure);
                (Some(routed.model), routed.considered)
            }
        };
        Receipt {
            receipt_id: asked.receipt_id,
            job_id: asked.job_id,
            task_id: asked.task_id,
            tenant: asked.tenant.clone(),
            scope: asked.scope.clone(),
            bundle,
            arm: choice.arm,
            exposures,
            at: Timestamp(now),
            model,
            weighed,
            external: None,
            task,
        }
    }

    fn count_recall(&mut self, choice: &SignalChoice) {
        self.counts.recalls += 1;
        self.counts.control += u64::from(choice.arm == Arm::Control);
        for place in &choice.selected {
            let known = &choice.considered[*place];
            if known.verdict == SelectionDecision::Withheld {
                self.counts.withheld += 1;
                continue;
            }
            self.counts.shown += 1;
            self.counts.novel += u64::from(known.runs < NOVEL_RUNS);
        }
    }

    /// Learns from the outcome of a run. The caller must report each receipt only once.
    pub fn record_outcome(&mut self, conclusion: &RunReport, now: u64) -> LearningResult {
        if let Some(option) = chosen_signal_id(&conclusion.receipt) {
            let facts = track_records::record_outcome(&mut self.store, option, conclusion, now);
            return LearningResult {
                facts,
                ..LearningResult::default()
            };
        }
        self.end_trials(&conclusion.receipt);
        self.learner().record_outcome(conclusion, now)
    }

    /// Returns the track record of each of `options`, as a tenant sees it.
    pub fn track_records(
        &mut self,
        tenant: u128,
        scope: &ScopePath,
        options: &[SignalId],
        now: u64,
    ) -> Vec<TrackRecord> {
        self.views.refresh(&self.store, tenant, now);
        let record = |option: &SignalId| {
            Some(track_records::track_record(
                &self.store,
                self.views.get(tenant)?,
                *option,
                scope,
                now,
            ))
        };
        options
            .iter()
            .map(|option| record(option).unwrap_or_default())
            .collect()
    }

    /// Ends a run's trials of new signals, so that other runs can try them.
    pub fn end_trials(&mut self, receipt: &Receipt) {
        for exposure in &receipt.exposures {
            self.trials.end(exposure.signal, receipt.receipt_id);
        }
    }

    /// Adds a signal. An exact duplicate is merged with the known signal. A near duplicate is linked to it, and their
    /// evidence is pooled from then on.
    pub fn contribute(
        &mut self,
        contribution: &Contribution,
        now: u64,
    ) -> Result<ContributionResult, SignalRejection> {
        if [EDIT_SOURCE, IMPORT_SOURCE].contains(&&*contribution.proposal.source) {
            return self.import_lesson(contribution, now);
        }
        self.learner().contribute(contribution, now)
    }

    /// Whether a tenant's runs have reported outcomes in a scope.
    pub fn has_runs(&self, scope: &ScopePath, tenant: u128) -> bool {
        let mut cells = self.store.replica.scope_cells(ScopeId::from_path(scope));
        cells.any(|(origin, _)| origin.tenant == tenant)
    }

    /// Records that a tool does not respond on this node, so that all of the tenant's nodes avoid it for a while.
    pub fn record_outage(
        &mut self,
        outage: &Outage,
        tenant: u128,
        now: u64,
    ) -> Result<ContributionResult, SignalRejection> {
        self.learner().record_outage(outage, tenant, now)
    }

    /// Returns the guards in effect for a tenant, each in the strongest mode that its evidence and `mode_max` allow.
    pub fn guards(&self, tenant: u128, mode_max: GuardMode, now: u64) -> GuardBook {
        guards::build_book(&self.store, tenant, mode_max, now)
    }

    /// Returns up to `max` documents that have no embedding yet, with their texts, in ID order. The list starts after the ID
    /// `after`, so that a document that never gets an embedding does not block the others.
    pub fn unembedded_documents(
        &mut self,
        max: usize,
        after: Option<DocumentId>,
    ) -> Vec<(DocumentId, String)> {
        self.store.unembedded_documents(max, after)
    }

    /// Sets a document's embedding. Returns whether the document is indexed.
    pub fn set_vector(&mut self, document: DocumentId, vector: Vector) -> bool {
        self.store.set_vector(document, vector)
    }

    /// Lists the active signals, then all others. Each group is sorted by the lower bound of the gain, highest first.
    pub fn list(&self, tenant: u128, now: u64) -> Vec<SignalRow> {
        self.reports(tenant, now).list()
    }

    /// Returns the history of a signal, or `None` if it is unknown.
    pub fn signal_history(&self, id: SignalId, tenant: u128, now: u64) -> Option<SignalHistory> {
        self.reports(tenant, now).signal_history(id)
    }

    /// Returns statistics of the knowledge base, as a tenant sees it.
    pub fn stats(&self, tenant: u128, now: u64) -> KnowledgeBaseStats {
        self.reports(tenant, now).stats(&BTreeMap::new())
    }

    /// Like [`Self::stats`], but for the whole node. Signal states are per tenant, so this combines the states from the
    /// tenants that have used a signal on this node. A signal counts as quarantined if any of them has quarantined it.
    pub fn node_stats(&mut self, now: u64) -> KnowledgeBaseStats {
        let mut used = BTreeSet::new();
        for key in self.store.replica.signal_keys() {
            let origins = self.store.replica.cells(key).map(|(origin, _)| origin);
            let own = origins.filter(|origin| origin.node == self.store.node);
            used.extend(own.map(|origin| (origin.tenant, key.signal)));
        }
        let mut states = BTreeMap::new();
        for (tenant, signal) in used {
            // A stale view is good enough: rebuilding the views of all tenants would stall every run.
            if self.views.get(tenant).is_none() {
                self.views.rebuild(&self.store, tenant, now);
            }
            let Some(view) = self.views.get(tenant) else {
                continue;
            };
            let state =
                lifecycle::compute_status(&self.store.replica, view, signal, now, &self.store.params).state;
            let known = states.entry(signal).or_insert(state);
            *known = match (*known, state) {
                (SignalState::Retired, other) | (other, SignalState::Retired) => other,
                (one, other) => one.max(other),
            };
        }
        self.reports(0, now).stats(&states)
    }

    /// Explains what a recall would select now, and why.
    pub fn query(&mut self, query: &ExplainQuery, now: u64) -> QueryAnswer {
        let tenant = FactOrigin::tenant_number(&query.tenant);
        self.views.refresh(&self.store, tenant, now);
        let ask = report::recall_request(&self.store, query);
        self.store.index_tree(&ask.scope);
        let choice = self
            .chooser(tenant)
            .choose(&ask, query.vector.as_ref(), now, &BTreeSet::new());
        let reports = self.reports(tenant, now);
        let models = reports.models(&ask);
        let taken = reports.rows(
            choice
                .selected
                .iter()
                .map(|place| choice.considered[*place].signal),
        );
        let mut considered = choice.considered;
        considered.sort_by(|left, right| {
            (right.relevance * right.draw)
                .total_cmp(&(left.relevance * left.draw))
                .then_with(|| left.signal.cmp(&right.signal))
        });
        QueryAnswer {
            taken,
            considered,
            models,
        }
    }

    fn chooser(&self, tenant: u128) -> SignalChooser<'_> {
        SignalChooser {
            store: &self.store,
            view: self.views.get(tenant),
            trials: &self.trials,
        }
    }

    const fn learner(&mut self) -> Learner<'_> {
        Learner {
            store: &mut self.store,
            views: &mut self.views,
            counts: &mut self.counts,
        }
    }

    fn reports(&self, tenant: u128, now: u64) -> ReportBuilder<'_> {
        ReportBuilder::new(&self.store, self.counts, tenant, now)
    }
}

impl FactExchange for KnowledgeBase {
    fn replica(&self) -> &Replica {
        &self.store.replica
    }

    fn receive(&mut self, delta: Delta, now: u64) -> MergeReport {
        let received = self.store.receive(delta, now);
        self.views.apply_facts(&self.store, &received.new_facts, now);
        self.counts.poisoned += (received.rejected + received.invalid_signals) as u64;
        received
    }

    fn store_proof(&mut self, fact: &Fact, proof: Proof) -> bool {
        self.store.replica.store_proof(fact, proof)
    }

    fn revoke_equivocator(&mut self, origin: FactOrigin, tenant: u128, now: u64) -> Option<Fact> {
        self.store.tombstone_equivocator(origin, tenant, now)
    }
}

#[cfg(test)]
mod lesson_tests;
#[cfg(test)]
mod tests;
