//! Retraction of the evidence and lessons that this node learned from a set of runs.
//!
//! Evidence is a sum of decayed terms, and only its origin writes it. To retract runs, they are credited
//! again to an empty fact store, against their original baselines, and the result is subtracted. The reduced
//! sums replicate like any other update.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{JobId, SignalId};
use anthill_contracts::job::choice::chosen_signal_id;
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{EvidenceClass, FactOrigin};

use super::fact_store::{FactStore, KnowledgeInit};
use super::{KnowledgeBase, learn, route, track_records};
use crate::beliefs::{credit, writers};
use crate::facts::fact::{Fact, TombstoneReason};
use crate::facts::lineage::Revocation;

/// The evidence and lessons to retract. A retraction may cover millions of runs, so it is accumulated separately and then
/// applied with [`KnowledgeBase::unlearn`].
pub struct Retraction {
    evidence: FactStore,
    jobs: BTreeSet<JobId>,
    /// The lessons that the runs proposed or their bundle shipped, with their tenants.
    lessons: BTreeMap<SignalId, u128>,
    /// The lessons that other runs proposed.
    spared: BTreeSet<SignalId>,
}

impl Retraction {
    /// Adds a run that was credited against `baseline` and proposed `lessons`. Runs must be added in chronological
    /// order.
    pub fn add(&mut self, report: &RunReport, baseline: f64, lessons: &[SignalId]) {
        let held = &mut self.evidence;
        let receipt = &report.receipt;
        let at = report.at.0;
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        if let Some(option) = chosen_signal_id(receipt) {
            track_records::record_outcome(held, option, report, at);
        } else if let Some(outcome) = credit::most_reliable_outcome(&report.outcomes) {
            held.write_scope_paths(tenant, &receipt.scope);
            if let Some(run) = super::benefit::scored_run(receipt, &outcome, at) {
                super::benefit::add_run(held, &run);
            }
            let shown = learn::credited_signals(held, receipt);
            let (writer, replica) = held.writer_for(tenant);
            credit::credit_against_baseline(
                replica,
                writer,
                &learn::credited_run(receipt, &outcome, &shown, at),
                baseline,
            );
            if let Some(spent) = report
                .spent
                .filter(|_| outcome.class != EvidenceClass::SelfReport)
            {
                route::record_usage(held, report, spent, at);
            }
        }
        if !lessons.is_empty() {
            self.jobs.insert(receipt.job_id);
            self.lessons
                .extend(lessons.iter().map(|lesson| (*lesson, tenant)));
        }
    }

    /// Exempts lessons that another run also proposed.
    pub fn exempt(&mut self, lessons: &[SignalId]) {
        self.spared.extend(lessons);
    }
}

impl KnowledgeBase {
    /// Returns an empty retraction.
    pub fn new_retraction(&self) -> Retraction {
        let opening = KnowledgeInit {
            node: self.store.node,
            params: self.store.params.clone(),
            ..KnowledgeInit::default()
        };
        Retraction {
            evidence: FactStore::open(opening),
            jobs: BTreeSet::new(),
            lessons: BTreeMap::new(),
            spared: BTreeSet::new(),
        }
    }

    /// Subtracts the evidence of one run that was credited against `baseline`. It reads only the sums that the run changed.
    pub fn retract_run(&mut self, report: &RunReport, baseline: f64, now: u64) -> Vec<Fact> {
        let mut retraction = self.new_retraction();
        retraction.add(report, baseline, &[]);
        let receipt = &report.receipt;
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        self.reporters.forget(tenant, &receipt.scope, receipt.receipt_id);
        if let Some(outcome) = credit::most_reliable_outcome(&report.outcomes)
            .filter(|outcome| outcome.class != EvidenceClass::SelfReport)
        {
            let shown = learn::credited_signals(&self.store, receipt);
            let run = learn::credited_run(receipt, &outcome, &shown, report.at.0);
            let mut lessons = shown
                .iter()
                .filter(|shown| shown.is_shown && !shown.is_self_proposed)
                .filter_map(|shown| Some((shown.signal, shown.lesson?.credit)));
            // The writer of the top-ranked lesson was credited too. Only the live store has that lesson.
            if let Some((id, credit)) = lessons.find(|(_, credit)| *credit > 0.0)
                && let Some(lesson) = self.store.replica.signal(id)
            {
                let (writer, replica) = retraction.evidence.writer_for(tenant);
                for key in writers::evidence_keys(lesson) {
                    writer.update_cell(replica, key, run.now, |cell| {
                        cell.slow = cell.slow.with_weighted_run(credit, run.y, 0.0);
                    });
                }
            }
        }
        let sums = retraction.evidence.facts().into_iter();
        sums.filter_map(|sum| subtract(&mut self.store, sum, now))
            .collect()
    }

    /// Subtracts the evidence, and quarantines the lessons that came only from these runs or from `shipped`, along with
    /// their descendants. Returns the facts to store.
    pub fn unlearn(&mut self, retraction: &Retraction, shipped: &[(SignalId, u128)], now: u64) -> Vec<Fact> {
        let mut facts = Vec::new();
        for fact in retraction.evidence.facts() {
            facts.extend(subtract(&mut self.store, fact, now));
        }
        let is_theirs = |(lesson, tenant): &(SignalId, u128)| {
            let own = self.store.origin(*tenant);
            let mut claims = self.store.replica.claims(*lesson);
            claims.any(|claim| {
                claim.author == own
                    && claim
                        .born_in
                        .is_some_and(|job_id| retraction.jobs.contains(&job_id))
            })
        };
        let proposed = retraction
            .lessons
            .iter()
            .map(|(lesson, tenant)| (*lesson, *tenant))
            .filter(is_theirs);
        let mut by_tenant: BTreeMap<u128, Vec<SignalId>> = BTreeMap::new();
        for (lesson, tenant) in proposed.chain(shipped.iter().copied()) {
            // A tombstone would revoke the lesson for every tenant.
            let is_shared = self
                .store
                .replica
                .claims(lesson)
                .any(|claim| claim.author.tenant != tenant);
            if !is_shared && !retraction.spared.contains(&lesson) {
                by_tenant.entry(tenant).or_default().push(lesson);
            }
        }
        for (tenant, lessons) in by_tenant {
            facts.extend(
                self.store
                    .revoke(
                        &Revocation::Signals(lessons),
                        TombstoneReason::Quarantine,
                        tenant,
                        now,
                    )
                    .facts,
            );
        }
        self.views.clear();
        facts
    }
}

/// Subtracts the sums in `fact` from this node's corresponding entry, if that still exists.
pub(super) fn subtract(held: &mut FactStore, fact: Fact, now: u64) -> Option<Fact> {
    let (writer, replica) = held.writer_for(fact.origin().tenant);
    let less = |(runs, sum): (u32, u32), (fewer, part): (u32, u32)| {
        let left = runs.saturating_sub(fewer);
        (left, sum.saturating_sub(part).min(left))
    };
    match fact {
        Fact::Cell { origin, key, cell } => {
            replica.cell(&key, origin)?;
            let part = cell.decayed_to(now, replica.params());
            Some(writer.update_cell(replica, key, now, |cell| {
                (cell.slow, cell.fast) = (cell.slow.without(part.slow), cell.fast.without(part.fast));
                (cell.held_n, cell.held_y) = less((cell.held_n, cell.held_y), (part.held_n, part.held_y));
                (cell.total, cell.harm) = (
                    cell.total.saturating_sub(part.total),
                    cell.harm.saturating_sub(part.harm),
                );
            }))
        }
        Fact::ScopeCell { origin, scope, cell } => {
            replica.scope_cell(scope, origin)?;
            let part = cell.decayed_to(now, replica.params());
            Some(writer.update_scope_cell(replica, scope, now, |cell| {
                (cell.slow, cell.fast) = (cell.slow.without(part.slow), cell.fast.without(part.fast));
                (cell.control_n, cell.control_y) =
                    less((cell.control_n, cell.control_y), (part.control_n, part.control_y));
            }))
        }
        Fact::Other { origin, other, .. } => {
            super::benefit::subtract_replayed(held, origin.tenant, &other, now)
        }
        _ => None,
    }
}
