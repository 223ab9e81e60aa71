//! The invariants of a fleet: some hold at all times, and the rest once all faults have healed.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin};
use anthill_fleet::LinkClass;
use anthill_signals::facts::fact::{CellKey, Fact, ScopeId, TombstoneTarget};
use anthill_signals::facts::visibility::SHARED_RUNS_MIN;

use super::Fleet;
use super::node::{Process, number_of};
use super::scenario::TENANTS;
use super::workload::scope;
use crate::oracle::{Breach, ensure};

impl Fleet {
    /// Whether no node has what it may not have, and no honest one was convicted of a lie.
    pub(super) fn ensure_lawful(&self) -> Result<(), Breach> {
        for (place, node) in self.nodes.iter().enumerate() {
            let Some(process) = node.process.as_ref().filter(|_| !self.climate.is_liar(place)) else {
                continue;
            };
            let served: BTreeSet<u128> = node.tenants.iter().map(|name| number_of(name)).collect();
            for fact in process.base.replica().facts() {
                let is_others = match &fact {
                    Fact::Tomb { tomb, .. } => {
                        let is_conviction = matches!(tomb.target, TombstoneTarget::Origin(_));
                        ensure(!is_conviction, "F6 honesty", || format!("{tomb:?}"))?;
                        false
                    }
                    // They name signals, and say nothing of them.
                    Fact::Alias { .. } => false,
                    // A liar passes them on to any node, which cannot tell from a count whether its signal was shared. No signal
                    // comes with it, and in fleets without a liar it never comes.
                    Fact::Cell { cell, .. } if self.climate.has_liar && cell.slow.n >= SHARED_RUNS_MIN => {
                        false
                    }
                    _ => !served.contains(&fact.origin().tenant),
                };
                let is_private = self.promises.owner(&fact).is_some_and(|owner| owner != place);
                ensure(!is_others && !is_private, "F4 rights", || {
                    format!("node {place} has {fact:?}")
                })?;
            }
        }
        Ok(())
    }

    /// Whether the nodes agree with each other, and with what they have promised. Liars and revoked nodes do not count.
    pub(super) fn ensure_settled(&self) -> Result<(), Breach> {
        let mut agreeing: Vec<(usize, &Process)> = Vec::new();
        for (place, node) in self.nodes.iter().enumerate() {
            if self.climate.is_liar(place) || self.revoked == Some(place) {
                continue;
            }
            let process = node.process.as_ref();
            let process = process.ok_or_else(|| Breach::new("F1 agreement", format!("node {place} is down")));
            agreeing.push((place, process?));
        }
        for name in TENANTS {
            self.ensure_equal(name, &agreeing)?;
        }
        for (place, process) in agreeing {
            self.ensure_counted(place, process)?;
            self.ensure_erased(place, process)?;
            let link = self.revoked.and_then(|revoked| {
                let number = self.nodes[revoked].number;
                process.membership.link_to(number, LinkClass::Facts)
            });
            ensure(link.is_none(), "F7 revocation", || {
                format!("node {place} has a link to a revoked node")
            })?;
        }
        Ok(())
    }

    /// All nodes of a tenant hold the same facts of it, but those that may not leave their node.
    fn ensure_equal(&self, name: &str, agreeing: &[(usize, &Process)]) -> Result<(), Breach> {
        let number = number_of(name);
        let mut first: Option<(usize, Vec<Fact>)> = None;
        for (place, process) in agreeing {
            if !self.nodes[*place].tenants.contains(&name) {
                continue;
            }
            let facts = process.base.replica().facts();
            let facts =
                facts.filter(|fact| fact.origin().tenant == number && self.promises.owner(fact).is_none());
            let facts: Vec<Fact> = facts.collect();
            let Some((other, expected)) = &first else {
                first = Some((*place, facts));
                continue;
            };
            ensure(facts == *expected, "F1 agreement", || {
                let more = facts.iter().find(|fact| !expected.contains(fact));
                let less = expected.iter().find(|fact| !facts.contains(fact));
                format!("node {place} has {more:?} and lacks {less:?} of node {other}")
            })?;
        }
        Ok(())
    }

    /// Every run of a node counts once, and the signals are there that it has promised to keep.
    fn ensure_counted(&self, place: usize, process: &Process) -> Result<(), Breach> {
        let promises = &self.promises;
        let replica = process.base.replica();
        let mut runs = BTreeMap::new();
        for run in promises.runs.iter().filter(|run| run.place == place) {
            ensure(run.is_kept, "F2 count", || format!("{run:?} is not on record"))?;
            *runs.entry((run.tenant, run.signal)).or_insert(0_u32) += 1;
        }
        for ((tenant, signal), runs) in runs {
            let tenant = number_of(tenant);
            let node = self.nodes[place].number;
            let key = CellKey {
                signal,
                scope: ScopeId::from_path(&scope()),
                bundle: BundleClass::default(),
            };
            let held = replica.cell(&key, FactOrigin { tenant, node });
            let counted = held.map_or(0, |cell| cell.total);
            let is_right = counted == runs || promises.erasures.contains_key(&signal);
            ensure(is_right, "F2 count", || {
                format!("node {place} has counted {counted} of {runs} runs with {signal}")
            })?;
        }
        let kept = promises.advice.iter().filter(|(_, by)| **by == place);
        for (signal, _) in kept {
            let is_there = replica.signal(*signal).is_some() || promises.erasures.contains_key(signal);
            ensure(is_there, "F2 count", || {
                format!("node {place} has promised to keep {signal}")
            })?;
        }
        Ok(())
    }

    /// Of what was erased nothing is left, and nothing has come back.
    fn ensure_erased(&self, place: usize, process: &Process) -> Result<(), Breach> {
        let replica = process.base.replica();
        for (signal, erasure) in &self.promises.erasures {
            let is_meant = self.nodes[place].tenants.contains(&erasure.tenant);
            let by = erasure.by.filter(|by| self.revoked != Some(*by));
            if !is_meant || by.is_none_or(|by| self.climate.is_liar(by)) {
                continue;
            }
            let is_gone = replica.signal(*signal).is_none() && replica.keys_for_signal(*signal).is_empty();
            ensure(
                is_gone && replica.is_signal_revoked(*signal),
                "F3 erasure",
                || format!("node {place} still has {signal}"),
            )?;
        }
        Ok(())
    }
}
