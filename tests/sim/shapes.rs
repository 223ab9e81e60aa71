//! Simulates jobs with widths, debates, subtasks, coordination and workers: the real lead, with agents and nodes that
//! crash.
//!
//! An answer depends only on its task, so each history is compared with a fault-free run of the same job.

use std::collections::BTreeSet;

use anthill_kit::extent::extent;
use anthill_supervisors::lead::machine::LeadMutants;

use crate::oracle::{Breach, ensure};
use crate::seeds::{explore, guard};
use world::World;

mod agents;
mod oracle;
mod scenario;
mod tree;
mod workers;
mod world;

/// Number of histories unless `SIM_SEEDS` is set: by default, and in full.
const SEEDS: (u64, u64) = (400, 20_000);

/// Situations that a run must reach.
const REQUIRED: [&str; 27] = [
    "calls in flight together",
    "a call waits for its own task",
    "FirstValid",
    "Check",
    "Majority",
    "Judge",
    "All",
    "Agents",
    "Collapsed",
    "compared",
    "crash lost a selection",
    "crash while a task waits",
    "cancelled during a call",
    "refused by a budget",
    "job out of budget",
    "subtask ended",
    "subtasks at once",
    "subtask cancelled",
    "lock expired",
    "wait timed out",
    "vote decided",
    "version delivered",
    "child succeeded",
    "child cancelled",
    "child out of budget",
    "child restarted",
    "entry appended",
];

/// Runs a history with its faults and without, and returns the situations that it has reached.
fn run(seed: u64, bugs: LeadMutants) -> Result<BTreeSet<String>, Breach> {
    let [calm, mut faulty] = [
        guard(|| World::new(seed, false, bugs).run())?,
        guard(|| World::new(seed, true, bugs).run())?,
    ];
    ensure(calm.results == faulty.results, oracle::SAME_SELECTION, || {
        format!(
            "{:?} without faults, {:?} with them",
            calm.results, faulty.results
        )
    })?;
    faulty.note_if(!calm.results.is_empty(), "compared");
    Ok(faulty.reached)
}

#[test]
fn many_shapes() {
    let shares = explore(
        "many_shapes",
        extent(SEEDS.0, SEEDS.1),
        |seed, reached: &mut (u64, BTreeSet<String>)| {
            reached.0 += 1;
            reached.1.extend(run(seed, LeadMutants::default())?);
            Ok(())
        },
    );
    let is_missed = |situation: &&str| !shares.iter().any(|(_, reached)| reached.contains(*situation));
    let missed: Vec<&str> = REQUIRED.into_iter().filter(is_missed).collect();
    let histories: u64 = shares.iter().map(|(histories, _)| histories).sum();
    assert!(
        missed.is_empty() || histories < SEEDS.0,
        "void: no history has reached {missed:?}"
    );
}

#[test]
fn finds_planted_bugs_of_shapes() {
    let mut keeps = LeadMutants::default();
    let mut shares = LeadMutants::default();
    keeps.keeps_cancelled_budget = true;
    shares.shares_locks = true;
    for (bugs, invariant) in [(keeps, oracle::RETURNED), (shares, oracle::ONE_HOLDER)] {
        let mut breaches = (0..SEEDS.0).filter_map(|seed| run(seed, bugs).err());
        assert!(
            breaches.any(|breach| breach.invariant == invariant),
            "`{invariant}` holds despite the bug"
        );
    }
}
