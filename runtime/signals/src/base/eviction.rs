//! Eviction of the least useful learned lessons from a full scope tree.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::Signal;

use super::fact_store::FactStore;
use crate::beliefs::pins;
use crate::facts::fact::{Fact, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::notes;

/// A batch evicts one in this many lessons. Evictions are batched because ranking the lessons scans the whole
/// scope tree.
const BATCH_DIVISOR: usize = 500;

impl FactStore {
    /// Frees capacity for one more lesson of a tenant in a scope tree. Lessons that a person added or pinned are
    /// retained, even beyond the limit.
    pub(super) fn reserve_lesson_slot(&mut self, tenant: u128, tree: ScopeId, now: u64) -> Vec<Fact> {
        if let Some(room @ 1..) = self.free_lesson_slots.get_mut(&(tenant, tree)) {
            *room -= 1;
            return Vec::new();
        }
        let replica = &self.replica;
        let own = replica.signals_in_tree(tree).filter_map(|signal| {
            replica
                .claims(signal.id)
                .find(|claim| claim.author.tenant == tenant)
        });
        let lessons: Vec<_> = own
            .filter(|signal| signal.body.text().is_some() && !replica.is_signal_revoked(signal.id))
            .collect();
        let Some(excess) = lessons.len().checked_sub(self.params.lessons_max) else {
            self.free_lesson_slots
                .insert((tenant, tree), self.params.lessons_max - lessons.len() - 1);
            return Vec::new();
        };
        let learned = lessons
            .into_iter()
            .filter(|lesson| lesson.born_in.is_some() && !pins::is_pinned(replica, tenant, lesson.id));
        let mut ranked: Vec<_> = learned
            .map(|lesson| (self.usefulness(lesson, tenant, now), lesson.created, lesson.id))
            .collect();
        ranked.sort_unstable();
        let spare = self.params.lessons_max / BATCH_DIVISOR;
        self.free_lesson_slots.insert((tenant, tree), spare);
        ranked
            .into_iter()
            .take(excess + spare + 1)
            .filter_map(|(.., id)| self.evict(id, tenant, now))
            .collect()
    }

    /// Removes a signal for a tenant, on all its nodes.
    pub(super) fn evict(&mut self, id: SignalId, tenant: u128, now: u64) -> Option<Fact> {
        let at = self
            .replica
            .claims(id)
            .map(|claim| claim.created.0)
            .fold(now, u64::max);
        let fact = self.write_note(tenant, notes::new_for_lesson(notes::EVICTION, id, vec![1]), at);
        self.reindex(id);
        fact
    }

    /// Returns a lesson's successes minus a quarter of its runs, in Q16.16, so that an unused lesson ranks above a
    /// failing one.
    fn usefulness(&self, lesson: &Signal, tenant: u128, now: u64) -> i64 {
        if !self.is_in_use(lesson.id, tenant) {
            return i64::MIN;
        }
        let keys = self.replica.keys_for_signal(lesson.id);
        let cells = keys
            .iter()
            .flat_map(|key| self.replica.cells(key))
            .filter(|(origin, _)| origin.tenant == tenant);
        let sums = cells.map(|(_, cell)| cell.slow_at(now, &self.params));
        let evidence: i64 = sums.map(|sums| i64::from(sums.y) - i64::from(sums.n) / 4).sum();
        // Penalize unchecked lessons, so that an agent without a checker cannot displace the lessons of
        // others.
        evidence - fixed::ONE * i64::from(notes::is_unchecked(&self.replica, lesson.id, tenant))
    }
}
