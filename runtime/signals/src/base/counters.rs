//! Counters used only in reports: how often each lesson was shown, and the cost of checked work.
//!
//! They accumulate in memory, so that a run writes no fact for them. A crash loses the counts since the last
//! [`KnowledgeBase::flush_counters`].

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::Arm;
use anthill_contracts::knowledge::usage::{KindCost, WorkCost};

use super::KnowledgeBase;
use crate::facts::fact::{ExtensionFact, Fact, ScopeId};
use crate::facts::replica::{Replica, notes};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const COST_DAYS: u64 = 30;

/// The cost of the treatment group and of the control group.
type GroupCosts = [WorkCost; 2];

/// The counts that have not been flushed to facts yet, by tenant.
#[derive(Default)]
pub(super) struct PendingCounters {
    pub(super) impressions: BTreeMap<(u128, SignalId), u64>,
    costs: BTreeMap<(u128, ScopeId), GroupCosts>,
}

impl KnowledgeBase {
    /// Counts the cost of a checked task.
    pub fn count_cost(&mut self, tenant: u128, scope: &ScopePath, arm: Arm, cost: WorkCost) {
        let costs = self.counters.costs.entry((tenant, ScopeId::from_path(scope)));
        costs.or_default()[usize::from(arm == Arm::Control)].add(cost);
    }

    /// Adds the pending counts to this node's notes, and returns the facts to store.
    pub fn flush_counters(&mut self, now: u64) -> Vec<Fact> {
        let PendingCounters { impressions, costs } = std::mem::take(&mut self.counters);
        let held = &mut self.store;
        let mut facts = Vec::new();
        for ((tenant, lesson), count) in impressions {
            let mut note = notes::new_for_lesson(notes::IMPRESSIONS, lesson, Vec::new());
            let earlier = held.replica.extension(note.id(), held.origin(tenant));
            note.content = count
                .saturating_add(earlier.map_or(0, read_count))
                .to_be_bytes()
                .to_vec();
            if held.replica.signal(lesson).is_some() {
                facts.extend(held.write_note(tenant, note, now));
            }
        }
        for ((tenant, scope), added) in costs {
            let mut note = notes::new_keyed(notes::COSTS, scope.0.to_be_bytes().to_vec(), Vec::new());
            let earlier = held.replica.extension(note.id(), held.origin(tenant));
            let mut days = earlier.map_or_default(|note| read_days(note, now));
            add_costs(days.entry(now / DAY_MS).or_default(), added);
            note.content = rmp_serde::to_vec(&days).unwrap_or_default();
            facts.extend(held.write_note(tenant, note, now));
        }
        facts
    }

    /// Returns the cost of each task kind over all tenants in this base, the most costly first.
    pub fn costs(&self, now: u64) -> Vec<KindCost> {
        let replica = &self.store.replica;
        let mut by_kind = BTreeMap::<&ScopePath, GroupCosts>::new();
        for (origin, note) in replica.extensions(notes::COSTS) {
            let scope = note
                .key
                .first_chunk()
                .map(|key| ScopeId(u64::from_be_bytes(*key)));
            let kind = scope.and_then(|scope| replica.scope_path(scope));
            if let Some(kind) = kind.filter(|_| !replica.is_revoked(origin)) {
                for costs in read_days(note, now).into_values() {
                    add_costs(by_kind.entry(kind).or_default(), costs);
                }
            }
        }
        let kinds = by_kind.into_iter();
        let mut kinds: Vec<_> = kinds
            .map(|(kind, costs)| KindCost::new(kind.clone(), costs))
            .collect();
        kinds.sort_by_key(|kind| Reverse(kind.treated.tokens));
        kinds
    }
}

/// Returns the number of runs that were shown a lesson, on all nodes that count them.
pub(super) fn impression_count(replica: &Replica, lesson: SignalId) -> u64 {
    let notes = replica.extensions_about(lesson, notes::IMPRESSIONS);
    notes
        .map(|(_, note)| read_count(note))
        .fold(0, u64::saturating_add)
}

fn read_count(note: &ExtensionFact) -> u64 {
    note.content
        .first_chunk()
        .map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn read_days(note: &ExtensionFact, now: u64) -> BTreeMap<u64, GroupCosts> {
    let mut days: BTreeMap<u64, GroupCosts> = rmp_serde::from_slice(&note.content).unwrap_or_default();
    days.split_off(&(now / DAY_MS + 1).saturating_sub(COST_DAYS))
}

fn add_costs(sums: &mut GroupCosts, costs: GroupCosts) {
    for (sum, cost) in sums.iter_mut().zip(costs) {
        sum.add(cost);
    }
}
