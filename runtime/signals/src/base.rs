//! A node's knowledge base as a pure state machine: recall, learning from outcomes, and reports.
//!
//! It holds the replica, one writer per tenant, and volatile state: cached views, the search index and the trials in
//! flight. Operations take the current time and return the facts that they wrote, which the caller persists and
//! replicates. The actor, the command line and the experiments therefore run the same code. The logic is not in the
//! actor, because it could then be tested only through mailboxes.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{ModelName, ScopePath, SignalId};
use anthill_contracts::job::choice::{TrackRecord, option_of};
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport};
use anthill_contracts::knowledge::signal::{
    Arm, BundleClass, EDIT_SOURCE, GuardMode, IMPORT_SOURCE, Origin, Receipt, SignalState,
};
use anthill_contracts::ports::clock::Timestamp;

use crate::base::choose::{Choice, Chooser, Decided, NOVEL_RUNS};
use crate::base::counters::Counters;
use crate::base::cut::Snapshots;
use crate::base::holdings::{Holdings, indexed_signal};
use crate::base::learn::Learner;
use crate::base::report::Reports;
use crate::base::trials::Trials;
use crate::base::views::Views;
use crate::beliefs::lifecycle;
use crate::beliefs::reporters::Reporters;
use crate::choice::guard::GuardBook;
use crate::choice::hygiene;
use crate::choice::outage::Outage;
use crate::choice::retrieval::{DocumentId, Vector};
use crate::facts::exchange::Exchange;
use crate::facts::fact::{Fact, ScopeId, Why};
use crate::facts::replica::{Delta, Proof, Replica, Versions};
use crate::facts::writer::count_at_start;

mod benefit;
mod choices;
mod choose;
mod conventions;
mod corrections;
mod counters;
mod curate;
mod cut;
mod erasure;
mod eviction;
mod external;
mod guards;
mod holdings;
mod learn;
mod recurrence;
mod report;
mod retraction;
mod route;
mod shipped;
mod trials;
mod upkeep;
mod verdicts;
mod views;

pub use self::erasure::{ErasedSignals, TaskErasures, Teachers};
pub use crate::facts::exchange::Received;
pub use crate::facts::lineage::Revocation;
pub use anthill_contracts::knowledge::report::{
    Considered, Counts, ExposureRow, Interval, Life, ModelRow, QueryAnswer, Relative, SignalRow, Stats,
    TenantView, Verdict,
};
pub use curate::Mergeable;
pub use cut::Snapshot;
pub use external::{ExternalRecall, LessonOrigin};
pub use holdings::{Builtin, Opening, Revoked};
pub use learn::{Concluded, Contributed, Contribution, Refusal};
pub use report::Query;
pub use retraction::Retraction;
pub use shipped::{SHIPPED_RUNS_MAX, Shipped};
pub use upkeep::{Findings, Survey, Ticked};
pub use verdicts::{VERDICT_SOURCE, revised_run};
pub use views::VIEW_MS;

/// The knowledge base of one node.
pub struct KnowledgeBase {
    held: Holdings,
    views: Views,
    snapshots: Snapshots,
    trials: Trials,
    reporters: Reporters,
    /// The lessons due for renewal that were selected since the last tick, as (tenant, lesson).
    aging: BTreeSet<(u128, SignalId)>,
    /// The time of the last scan for notes that need renewal.
    renewed_at: u64,
    counts: Counts,
    counters: Counters,
    /// The last tenant that a tick maintained. The next tick continues after it.
    looked_after: Option<u128>,
}

impl KnowledgeBase {
    /// Opens a knowledge base from its stored facts.
    pub fn open(opening: Opening) -> Self {
        Self::over(Holdings::open(opening))
    }

    /// Returns a copy from which reports can be computed elsewhere. It shares signals and indexes with this base, and
    /// can answer queries in `scope`.
    #[must_use]
    pub fn for_reading(&mut self, scope: Option<&ScopePath>) -> Self {
        if let Some(scope) = scope {
            self.held.index_tree(scope);
        }
        Self::over(self.held.for_reading(scope))
    }

    fn over(held: Holdings) -> Self {
        Self {
            held,
            views: Views::default(),
            snapshots: Snapshots::default(),
            trials: Trials::default(),
            reporters: Reporters::default(),
            aging: BTreeSet::new(),
            renewed_at: 0,
            counts: Counts::default(),
            counters: Counters::default(),
            looked_after: None,
        }
    }

    /// Advances the writers past every sequence number that this node may have used, even if its store has lost writes.
    /// Call this each time the node starts.
    pub fn start(&mut self, now: u64) {
        self.held.write_beyond(count_at_start(now));
    }

    pub const fn replica(&self) -> &Replica {
        &self.held.replica
    }

    /// Returns the facts to persist: all but the built-in ones, each origin's in write order.
    pub fn facts(&self) -> Vec<Fact> {
        self.held.facts()
    }

    /// Returns the version vector, which must be persisted with the facts.
    pub fn versions(&self) -> Versions {
        self.held.versions()
    }

    /// Returns the numbers of the tenants for which this node has written facts, in ascending order.
    pub fn tenant_numbers(&self) -> impl Iterator<Item = u128> {
        self.held.tenant_numbers()
    }

    /// Returns the event counts since the base was opened.
    pub const fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Returns the facts that may be shared with a reader who acts for `tenant`.
    pub fn shared(&self, tenant: u128) -> Vec<Fact> {
        self.held.shared(tenant)
    }

    /// Removes every fact that a tenant may not read, so that no report can reveal one. Use this only on a base that is
    /// not persisted.
    pub fn restrict(&mut self, tenant: u128) {
        self.held.restrict(tenant);
        self.views.clear();
    }

    /// Returns the facts that were removed since the last call, and removes them from the search. The first call starts the tracking.
    pub fn take_removed(&mut self) -> Vec<Fact> {
        let removed = self.held.replica.take_removed();
        let changed: BTreeSet<SignalId> = removed.iter().filter_map(indexed_signal).collect();
        for id in changed {
            self.held.reindex(id);
        }
        removed
    }

    /// Returns whether a tenant of this node may read a signal.
    pub fn is_readable(&self, signal: SignalId, tenant: u128) -> bool {
        let tenants = BTreeSet::from([tenant]);
        let reader = self.held.audience(&tenants);
        let mut claims = self.held.replica.claims(signal);
        claims.any(|claim| reader.serves(claim.author) || reader.sees(claim.author, claim.share))
    }

    /// Merges facts that come without version spans, for example from a file. An import never convicts an origin of
    /// equivocation, because a file cannot prove who wrote a fact.
    pub fn import(&mut self, facts: Vec<Fact>, now: u64) -> Received {
        let spans = Vec::new();
        let received = self.receive(Delta { spans, facts }, now);
        self.views.clear();
        received
    }

    /// Revokes signals and everything derived from them, on all of a tenant's nodes. They stay readable for auditing,
    /// unless [`Why::Erasure`] also deletes their content.
    pub fn revoke(&mut self, what: &Revocation, why: Why, tenant: u128, now: u64) -> Revoked {
        let mut revoked = self.held.revoke(what, why, tenant, now);
        revoked.facts.extend(self.erase_inherited_tasks(now));
        self.views.clear();
        revoked
    }

    /// Creates a routing signal for each model in the request that has none yet. Returns the facts to persist and
    /// replicate.
    pub fn enlist(&mut self, ask: &RecallRequest, now: u64) -> Vec<Fact> {
        route::enlist(&mut self.held, ask, now)
    }

    /// Returns the models that have a routing signal in a scope or its ancestors, sorted by name.
    pub fn models_known(&self, scope: &ScopePath) -> Vec<(ModelName, BundleClass)> {
        route::models_known(&self.held, scope)
    }

    /// Selects the signals to show to a run.
    pub fn recall(&mut self, ask: &RecallRequest, now: u64) -> Receipt {
        self.recall_with(ask, None, now)
    }

    /// Like [`Self::recall`], but also ranks by `vector`, the embedding of the task's text, if one is given.
    pub fn recall_with(&mut self, asked: &RecallRequest, vector: Option<&Vector>, now: u64) -> Receipt {
        let tenant = Origin::tenant_number(&asked.tenant);
        self.views.refresh(&self.held, tenant, now);
        self.held.index_tree(&asked.scope);
        let decided = self.chooser(tenant).decide(asked, vector, now, &BTreeSet::new());
        self.issue(asked, decided, now)
    }

    /// Issues the receipt for a decision, which was made on the live knowledge or on the job's snapshot.
    fn issue(&mut self, asked: &RecallRequest, decided: Decided, now: u64) -> Receipt {
        let Decided {
            bundle,
            mut exposures,
            choice,
            routed,
        } = decided;
        self.count(&choice);
        for place in &choice.taken {
            let known = &choice.considered[*place];
            let signal = &choice.signals[*place];
            if signal.body.text().is_none() {
                if known.verdict != Verdict::Withheld && known.runs < NOVEL_RUNS {
                    self.trials.start(signal.id, asked.receipt_id, now);
                }
                continue;
            }
            let lesson = (Origin::tenant_number(&asked.tenant), signal.id);
            if self.held.needs_renewal(signal.created.0, now) {
                self.aging.insert(lesson);
            }
            if known.verdict != Verdict::Withheld {
                *self.counters.showings.entry(lesson).or_default() += 1;
            }
        }
        let reads_text = asked.reads_text || asked.models.iter().any(|model| model.reads_text);
        let task =
            (reads_text && !asked.receipt_id.is_external()).then(|| hygiene::task_excerpt(asked.own_text()));
        let (model, weighed) = match routed {
            None => (None, Vec::new()),
            Some(routed) => {
                exposures.insert(0, routed.exposure);
                (Some(routed.model), routed.weighed)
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

    fn count(&mut self, choice: &Choice) {
        self.counts.recalls += 1;
        self.counts.control += u64::from(choice.arm == Arm::Control);
        for place in &choice.taken {
            let known = &choice.considered[*place];
            if known.verdict == Verdict::Withheld {
                self.counts.withheld += 1;
                continue;
            }
            self.counts.shown += 1;
            self.counts.novel += u64::from(known.runs < NOVEL_RUNS);
        }
    }

    /// Learns from the outcome of a run. The caller must report each receipt only once.
    pub fn conclude(&mut self, conclusion: &RunReport, now: u64) -> Concluded {
        if let Some(option) = option_of(&conclusion.receipt) {
            let facts = choices::measure(&mut self.held, option, conclusion, now);
            return Concluded {
                facts,
                ..Concluded::default()
            };
        }
        self.end_trials(&conclusion.receipt);
        self.learner().conclude(conclusion, now)
    }

    /// Returns the track records of options, as a tenant sees them.
    pub fn track_records(
        &mut self,
        tenant: u128,
        scope: &ScopePath,
        options: &[SignalId],
        now: u64,
    ) -> Vec<TrackRecord> {
        self.views.refresh(&self.held, tenant, now);
        let record = |option: &SignalId| {
            Some(choices::record(
                &self.held,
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
    pub fn contribute(&mut self, contribution: &Contribution, now: u64) -> Result<Contributed, Refusal> {
        if [EDIT_SOURCE, IMPORT_SOURCE].contains(&&*contribution.proposal.source) {
            return self.import_lesson(contribution, now);
        }
        self.learner().contribute(contribution, now)
    }

    /// Whether a tenant's runs have reported outcomes in a scope.
    pub fn has_runs(&self, scope: &ScopePath, tenant: u128) -> bool {
        let mut cells = self.held.replica.scope_cells(ScopeId::of(scope));
        cells.any(|(origin, _)| origin.tenant == tenant)
    }

    /// Records that a tool does not respond on this node, so that all of the tenant's nodes avoid it for a while.
    pub fn note_outage(&mut self, outage: &Outage, tenant: u128, now: u64) -> Result<Contributed, Refusal> {
        self.learner().note_outage(outage, tenant, now)
    }

    /// Returns the guards in effect for a tenant, each in the strongest mode that its evidence and `mode_max` allow.
    pub fn guards(&self, tenant: u128, mode_max: GuardMode, now: u64) -> GuardBook {
        guards::book(&self.held, tenant, mode_max, now)
    }

    /// Returns up to `max` documents that have no embedding yet, with their texts, in ID order. They start after
    /// `after`, so that a document that never gets an embedding does not block the others.
    pub fn without_vector(&mut self, max: usize, after: Option<DocumentId>) -> Vec<(DocumentId, String)> {
        self.held.without_vector(max, after)
    }

    /// Sets a document's embedding. Returns whether the document is indexed.
    pub fn set_vector(&mut self, document: DocumentId, vector: Vector) -> bool {
        self.held.set_vector(document, vector)
    }

    /// Lists every signal: the active ones first, then by the lower bound of the gain, descending.
    pub fn list(&self, tenant: u128, now: u64) -> Vec<SignalRow> {
        self.reports(tenant, now).list()
    }

    /// Returns the history of a signal, or `None` if it is unknown.
    pub fn show(&self, id: SignalId, tenant: u128, now: u64) -> Option<Life> {
        self.reports(tenant, now).show(id)
    }

    /// Returns statistics of the knowledge base, as a tenant sees it.
    pub fn stats(&self, tenant: u128, now: u64) -> Stats {
        self.reports(tenant, now).stats(&BTreeMap::new())
    }

    /// Like [`Self::stats`], but for the whole node. Signal states are per tenant, so this combines the states of the
    /// tenants that have used a signal on this node. It counts as quarantined if any of them has quarantined it.
    pub fn node_stats(&mut self, now: u64) -> Stats {
        let mut used = BTreeSet::new();
        for key in self.held.replica.signal_keys() {
            let origins = self.held.replica.cells(key).map(|(origin, _)| origin);
            let own = origins.filter(|origin| origin.node == self.held.node);
            used.extend(own.map(|origin| (origin.tenant, key.signal)));
        }
        let mut states = BTreeMap::new();
        for (tenant, signal) in used {
            // A stale view is good enough: rebuilding the views of all tenants would stall every run.
            if self.views.get(tenant).is_none() {
                self.views.renew(&self.held, tenant, now);
            }
            let Some(view) = self.views.get(tenant) else {
                continue;
            };
            let state = lifecycle::state(&self.held.replica, view, signal, now, &self.held.params).state;
            let known = states.entry(signal).or_insert(state);
            *known = match (*known, state) {
                (SignalState::Retired, other) | (other, SignalState::Retired) => other,
                (one, other) => one.max(other),
            };
        }
        self.reports(0, now).stats(&states)
    }

    /// Explains what a recall would select now, and why.
    pub fn query(&mut self, query: &Query, now: u64) -> QueryAnswer {
        let tenant = Origin::tenant_number(&query.tenant);
        self.views.refresh(&self.held, tenant, now);
        let ask = report::ask_of(&self.held, query);
        self.held.index_tree(&ask.scope);
        let choice = self
            .chooser(tenant)
            .choose(&ask, query.vector.as_ref(), now, &BTreeSet::new());
        let reports = self.reports(tenant, now);
        let models = reports.models(&ask);
        let taken = reports.rows(choice.taken.iter().map(|place| choice.considered[*place].signal));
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

    fn chooser(&self, tenant: u128) -> Chooser<'_> {
        Chooser {
            held: &self.held,
            view: self.views.get(tenant),
            trials: &self.trials,
        }
    }

    const fn learner(&mut self) -> Learner<'_> {
        Learner {
            held: &mut self.held,
            views: &mut self.views,
            counts: &mut self.counts,
        }
    }

    fn reports(&self, tenant: u128, now: u64) -> Reports<'_> {
        Reports::new(&self.held, self.counts, tenant, now)
    }
}

impl Exchange for KnowledgeBase {
    fn replica(&self) -> &Replica {
        &self.held.replica
    }

    fn receive(&mut self, delta: Delta, now: u64) -> Received {
        let received = self.held.receive(delta, now);
        self.views.note(&self.held, &received.news, now);
        self.counts.poisoned += (received.refused + received.unfit) as u64;
        received
    }

    fn keep_proof(&mut self, fact: &Fact, proof: Proof) -> bool {
        self.held.replica.keep_proof(fact, proof)
    }

    fn convict(&mut self, origin: Origin, tenant: u128, now: u64) -> Option<Fact> {
        self.held.tombstone_equivocator(origin, tenant, now)
    }
}

#[cfg(test)]
mod lesson_tests;
#[cfg(test)]
mod tests;
