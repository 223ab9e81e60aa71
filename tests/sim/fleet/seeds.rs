//! Runs many fleet histories, and checks that they find each planted bug.

use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_kit::extent::extent;

use super::{Bug, Fleet, Report, Site};
use crate::oracle::Breach;
use crate::seeds::{COVERING, explore, fail, guard, wanted};

/// Number of fleets unless `SIM_SEEDS` is set: usually, and in full.
const SEEDS: (u64, u64) = (100, 3_000);

/// A bug must be found within this number of histories.
const BUG_SEEDS: u64 = 2_000;

fn run(seed: u64, bug: Option<Bug>) -> Result<Report, Breach> {
    guard(|| Fleet::new(seed, bug).run())
}

/// What many histories amount to: their sums, and the longest time until a fleet has agreed.
#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    sums: Report,
    settled_ms_max: u64,
}

impl Totals {
    fn take(&mut self, report: &Report) {
        let sums = &mut self.sums;
        self.seeds += 1;
        self.settled_ms_max = self.settled_ms_max.max(report.settled_ms);
        sums.events += report.events;
        sums.virtual_ms += report.virtual_ms;
        sums.settled_ms += report.settled_ms;
        sums.runs += report.runs;
        sums.refused_batches += report.refused_batches;
        sums.crashes += report.crashes;
        for (sum, more) in sums.sites.iter_mut().zip(report.sites) {
            *sum += more;
        }
        sums.lost_messages += report.lost_messages;
        sums.refused += report.refused;
    }

    fn add(&mut self, other: &Self) {
        let seeds = self.seeds + other.seeds;
        let longest = self.settled_ms_max.max(other.settled_ms_max);
        self.take(&other.sums);
        self.seeds = seeds;
        self.settled_ms_max = longest;
    }

    fn print(&self, took: Duration) {
        let Self { seeds, sums, .. } = self;
        let rate = *seeds as f64 / took.as_secs_f64().max(0.001);
        eprintln!(
            "{seeds} seeds of fleets from {} on in {took:.1?} ({rate:.0}/s), {} events",
            wanted().from,
            sums.events
        );
        eprintln!(
            "virtual time {} h; agreed after {} ms on average, and {} at most",
            sums.virtual_ms / 3_600_000,
            sums.settled_ms / (*seeds).max(1),
            self.settled_ms_max
        );
        eprintln!(
            "{} runs, {} batches refused by full disks, {} messages lost, {} facts refused",
            sums.runs, sums.refused_batches, sums.lost_messages, sums.refused
        );
        let sites = Site::ALL.map(|site| format!("{site:?} {}", sums.sites[site as usize]));
        eprintln!("{} crashes, of these at {}", sums.crashes, sites.join(", "));
    }
}

#[test]
fn many_fleets() {
    if let Some(seed) = wanted().only {
        let report = run(seed, None).unwrap_or_else(|breach| fail("many_fleets", seed, &breach));
        eprintln!("{report:#?}");
        return;
    }
    let clock = SystemClock::new();
    let shares = explore(
        "many_fleets",
        extent(SEEDS.0, SEEDS.1),
        |seed, totals: &mut Totals| {
            totals.take(&run(seed, None)?);
            Ok(())
        },
    );
    let mut totals = Totals::default();
    for share in &shares {
        totals.add(share);
    }
    totals.print(clock.mono());
    let Report {
        runs,
        refused_batches,
        lost_messages,
        refused,
        sites,
        ..
    } = totals.sums;
    let effective = [runs, refused_batches, lost_messages, refused];
    assert!(
        effective.iter().all(|count| *count > 0),
        "void: a kind of fault never had an effect"
    );
    for site in Site::ALL {
        let is_hit = totals.seeds < COVERING || sites[site as usize] > 0;
        assert!(is_hit, "void: nothing crashed at {site:?}");
    }
}

#[test]
fn same_seed_same_fleet() {
    for seed in 0..20 {
        let reports = [(); 2].map(|()| run(seed, None));
        assert_eq!(reports[0], reports[1], "seed={seed} has two histories");
    }
}

/// The first history that finds a bug.
fn finds(bug: Bug) {
    let clock = SystemClock::new();
    let found = (0..BUG_SEEDS).find_map(|seed| Some((seed, run(seed, Some(bug)).err()?)));
    let Some((seed, breach)) = found else {
        panic!("{bug:?} is not found within {BUG_SEEDS} seeds");
    };
    let seeds = seed + 1;
    let time = clock.mono();
    eprintln!("{bug:?}: found after {seeds} seeds in {time:.1?}: {breach}");
}

#[test]
fn finds_merges_that_bypass_the_knowledge_base() {
    finds(Bug::BypassesBase);
}

#[test]
fn finds_versions_persisted_before_their_facts() {
    finds(Bug::CountsEarly);
}

#[test]
fn finds_facts_sent_before_they_are_durable() {
    finds(Bug::TellsEarly);
}

#[test]
fn finds_unsynced_facts_sent_when_replication_starts() {
    finds(Bug::ForgetsEarlier);
}

#[test]
fn finds_facts_forged_by_a_relay() {
    finds(Bug::BelievesRelays);
}

#[test]
fn finds_a_forgotten_tombstone() {
    finds(Bug::ForgetsTombs);
}

#[test]
fn finds_an_unbounded_queue() {
    finds(Bug::QueuesEverything);
}

#[test]
fn finds_tenant_filtering_by_senders_only() {
    finds(Bug::TrustsSenders);
}

#[test]
fn finds_unverified_tenant_claims() {
    finds(Bug::BelievesClaims);
}
