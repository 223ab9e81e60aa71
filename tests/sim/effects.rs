//! Simulates jobs that write: the real lead with its ledger, approvals and policy, against faulty agents, receivers and
//! people.
//!
//! The oracle compares the writes that receivers applied with the durable journal. One node runs the job. A crash loses
//! its agents and unsynced frames, but requests that it has already sent still arrive.

use anthill_kit::extent::extent;
use anthill_supervisors::lead::machine::LeadMutants;

use crate::oracle::Breach;
use crate::seeds::{explore, fail, guard, wanted};
use coverage::Occasions;
use world::{Report, Setup, World};

mod agents;
mod answers;
mod coverage;
mod oracle;
mod people;
mod policy;
mod receivers;
mod scenario;
mod shell;
mod world;

/// Number of histories unless `SIM_SEEDS` is set: by default, and in full.
const SEEDS: (u64, u64) = (300, 20_000);

/// A planted bug must be found within this number of histories.
const BUG_SEEDS: u64 = 1_000;

fn run(setup: Setup) -> Result<Report, Breach> {
    guard(|| World::new(setup).run())
}

fn run_seed(seed: u64) -> Result<Report, Breach> {
    run(Setup {
        seed,
        is_verbose: wanted().only.is_some(),
        ..Setup::default()
    })
}

#[test]
fn many_effects() {
    if let Some(seed) = wanted().only {
        let report = run_seed(seed).unwrap_or_else(|breach| fail("many_effects", seed, &breach));
        eprintln!("{report:#?}");
        return;
    }
    let seeds = extent(SEEDS.0, SEEDS.1);
    let shares = explore("many_effects", seeds, |seed, total: &mut Occasions| {
        total.add(&run_seed(seed)?.occasions);
        Ok(())
    });
    let mut total = Occasions::default();
    for share in &shares {
        total.add(share);
    }
    eprintln!("{total:#?}");
    total.assert_coverage(SEEDS.0);
}

#[test]
fn same_seed_same_effects() {
    for seed in 0..extent(10, 200) {
        assert_eq!(run_seed(seed), run_seed(seed), "seed={seed} has two histories");
    }
}

/// Asserts that a planted bug breaks this invariant at a receiver.
fn assert_found(bugs: LeadMutants, invariant: &str) {
    let mut breaches = (0..BUG_SEEDS).filter_map(|seed| {
        let setup = Setup {
            seed,
            bugs,
            only_consequences: true,
            is_verbose: false,
        };
        Some((seed, run(setup).err()?))
    });
    let Some((seed, breach)) = breaches.find(|(_, breach)| breach.invariant == invariant) else {
        panic!("`{invariant}` holds for {BUG_SEEDS} seeds despite the bug");
    };
    assert_eq!(
        run_seed(seed).err(),
        None,
        "seed={seed} fails without the bug, too"
    );
    eprintln!("found after {} seeds: {breach}", seed + 1);
}

#[test]
fn finds_a_send_before_its_preparation() {
    let bugs = LeadMutants {
        sends_before_prepare: true,
        ..LeadMutants::default()
    };
    assert_found(bugs, oracle::AT_MOST_ONCE);
}

#[test]
fn finds_a_new_key_on_retry() {
    let bugs = LeadMutants {
        new_key_on_retry: true,
        ..LeadMutants::default()
    };
    assert_found(bugs, oracle::AT_MOST_ONCE);
}

#[test]
fn finds_an_approval_that_is_not_bound_to_its_rule() {
    let bugs = LeadMutants {
        approval_not_bound: true,
        ..LeadMutants::default()
    };
    assert_found(bugs, oracle::APPROVED);
}
