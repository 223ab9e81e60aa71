//! Runs many cluster histories, and checks that they find the planted bugs.

use anthill_kit::extent::extent;

use super::oracle::{KILLED, ONE_WRITER, WITHIN_BUDGET, WITHIN_LEASE};
use super::{Bug, Counts, World};
use crate::seeds::{explore, fail, guard, wanted};

/// Number of histories unless `SIM_SEEDS` is set: usually, and in full.
const SEEDS: (u64, u64) = (100, 20_000);

#[test]
fn many_clusters() {
    let play = |seed| guard(|| World::play(seed, None));
    if let Some(seed) = wanted().only {
        let counts = play(seed).unwrap_or_else(|breach| fail("many_clusters", seed, &breach));
        return eprintln!("{counts:#?}");
    }
    let histories = explore(
        "many_clusters",
        extent(SEEDS.0, SEEDS.1),
        |seed, all: &mut Vec<_>| {
            all.extend(play(seed)?);
            Ok(())
        },
    );
    let mut totals = Counts::new();
    for (what, count) in histories.into_iter().flatten() {
        *totals.entry(what).or_default() += count;
    }
    eprintln!("{totals:#?}");
    for what in [
        "calls over budget",
        "frames fenced",
        "frames read back",
        "jobs failed over",
        "kills acknowledged",
        "leases lost",
        "outages",
        "unknown commits",
        "writes in doubt",
    ] {
        assert!(totals.contains_key(what), "void: no history has any {what}");
    }
}

#[test]
fn planted_cluster_bugs_are_found() {
    for (bug, invariant) in [
        (Bug::NoFence, ONE_WRITER),
        (Bug::WallClockLease, WITHIN_LEASE),
        (Bug::ChunkSpentTwice, WITHIN_BUDGET),
        (Bug::KillAcknowledgedEarly, KILLED),
    ] {
        let breaks = |seed| World::play(seed, Some(bug)).is_err_and(|breach| breach.invariant == invariant);
        let seed = (0..500)
            .find(|seed| breaks(*seed))
            .unwrap_or_else(|| panic!("{bug:?} is not found"));
        eprintln!("{bug:?} is found by seed {seed}");
        let without = World::play(seed, None).unwrap_or_else(|breach| fail("many_clusters", seed, &breach));
        assert_eq!(
            World::play(seed, None).ok(),
            Some(without),
            "a seed has one history"
        );
    }
}
