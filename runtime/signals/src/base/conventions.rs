//! Maintains the shortlist of lessons that may be conventions, meaning that they apply to every task of their
//! kind.
//!
//! A recall cannot evaluate every lesson of a task kind that has many. A lesson is shortlisted if it was
//! shown to a task that it did not match and the task went well, if it matches many tasks of its kind, or if
//! several tasks taught it. It stays while its measured effect is among the best.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::SignalState;

use super::KnowledgeBase;
use super::fact_store::FactStore;
use crate::beliefs::contrast::{Contrast, LessonRole};
use crate::beliefs::lifecycle;
use crate::beliefs::view::BeliefCache;
use crate::facts::dedup;
use crate::facts::fact::{EvidenceSums, Fact, ScopeId};
use crate::facts::replica::notes;

/// Maximum number of lessons on one origin's shortlist for a scope.
pub(super) const SHORTLIST_MAX: usize = 8;

/// A lesson leaves the shortlist if its probability of helping is below this.
const HELP_PROBABILITY_MIN: f64 = 0.15;

/// Adds a lesson to the shortlist if it ranks high enough, and drops lessons that have failed. Returns the new
/// shortlist fact, if one was written.
pub(super) fn nominate(held: &mut FactStore, view: &BeliefCache, lesson: SignalId, now: u64) -> Option<Fact> {
    let scope = ScopeId::from_path(&held.replica.signal(lesson)?.scope);
    let stored = held
        .replica
        .extension(notes::new_shortlist(scope, &[]).id(), view.origin());
    let listed: Vec<SignalId> = stored
        .into_iter()
        .flat_map(|list| notes::decode_ids(&list.content))
        .collect();
    let reading = held.reader(view, now);
    let all = listed
        .iter()
        .copied()
        .chain((!listed.contains(&lesson)).then_some(lesson));
    let all = all.filter(|id| held.is_in_use(*id, view.origin().tenant));
    let promise = |id| {
        let contrast = Contrast::read_as_convention(&reading, id);
        if contrast.harms(&held.params) {
            return 0.0;
        }
        contrast
            .gain(&held.params)
            .probability_above(contrast.worthwhile_gain())
    };
    let mut ranked: Vec<_> = all.map(|id| (promise(id), id)).collect();
    ranked.retain(|(helps, _)| *helps >= HELP_PROBABILITY_MIN);
    ranked.sort_by(|a, b| b.0.total_cmp(&a.0).then((b.1 == lesson).cmp(&(a.1 == lesson))));
    let mut best: Vec<SignalId> = ranked.into_iter().take(SHORTLIST_MAX).map(|(_, id)| id).collect();
    best.sort_unstable();
    if best == listed && !stored.is_some_and(|list| held.needs_renewal(list.at, now)) {
        return None;
    }
    held.write_note(view.origin().tenant, notes::new_shortlist(scope, &best), now)
}

impl KnowledgeBase {
    /// Migrates the lessons that were active in knowledge format 3, and returns the facts to store. Runs once per
    /// tenant.
    ///
    /// That format showed an active lesson to every task of its scope, so the lesson's evidence is converted into evidence
    /// for it as a convention.
    pub fn upgrade_conventions(&mut self, now: u64) -> Vec<Fact> {
        let held = &mut self.store;
        let marker = notes::new_shortlist(ScopeId::UNMATCHED, &[]);
        let mut used = BTreeMap::<u128, BTreeSet<SignalId>>::new();
        for key in held.replica.signal_keys() {
            let is_old = || {
                held.replica
                    .signal(key.signal)
                    .is_some_and(|signal| dedup::has_legacy_id(signal))
            };
            for (origin, _) in held.replica.cells(key) {
                if origin.node == held.node
                    && held.replica.extension(marker.id(), origin).is_none()
                    && is_old()
                {
                    used.entry(origin.tenant).or_default().insert(key.signal);
                }
            }
        }
        let mut facts = Vec::new();
        for (tenant, lessons) in used {
            let view = held.compute_beliefs(tenant, now);
            for lesson in lessons {
                let status = lifecycle::compute_status(&held.replica, &view, lesson, now, &held.params);
                let key = LessonRole::Convention.key(lesson);
                if status.state != SignalState::Active || held.replica.cells(&key).next().is_some() {
                    continue;
                }
                let group =
                    |y: f64| EvidenceSums::NONE.with_weighted_run(status.posterior.runs.min(64.0), y, 0.0);
                let (writer, replica) = held.writer_for(tenant);
                facts.push(writer.update_cell(replica, key, now, |cell| {
                    cell.slow = group(1.0);
                    EvidenceSums {
                        n: cell.held_n,
                        y: cell.held_y,
                        ..
                    } = group(1.0 - status.posterior.mean);
                }));
                facts.extend(nominate(held, &view, lesson, now));
            }
            facts.extend(held.write_note(tenant, marker.clone(), now));
        }
        facts
    }
}
