//! Runs a fixed range of seeds on two threads, and aggregates the results.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_kit::extent::extent;

use crate::coverage::{Met, Occasion};
use crate::faults::{Damage, Site};
use crate::oracle::Breach;
use crate::run::{End, Kind, Report, Setup, Sim};

/// Number of histories unless `SIM_SEEDS` is set: usually, and in full.
const SEEDS: (u64, u64) = (1_000, 20_000);

/// From this many seeds on, every crash site must have been hit.
pub(crate) const COVERING: u64 = 2_000;

const THREADS: u64 = 2;

/// Runs one history; a panic of a machine is a violation like any other.
pub(crate) fn run(setup: Setup) -> Result<Report, Breach> {
    guard(|| Sim::new(setup).run())
}

/// Has a panic of a history be a violation like any other.
pub(crate) fn guard<R>(history: impl FnOnce() -> Result<R, Breach>) -> Result<R, Breach> {
    let caught = catch_unwind(AssertUnwindSafe(history));
    caught.unwrap_or_else(|_| Err(Breach::new("a machine panicked", "its message is above")))
}

/// What many histories amount to.
#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    ends: BTreeMap<String, u64>,
    cancelled: u64,
    succeeded: u64,
    events: u64,
    events_max: u64,
    virtual_ms: u64,
    leads: u64,
    calls: (u64, u64, u64),
    receipts: (u64, u64),
    compared: u64,
    damage: Damage,
    met: Met,
}

impl Totals {
    fn take(&mut self, report: &Report) {
        self.seeds += 1;
        *self.ends.entry(format!("{:?}", report.end)).or_default() += 1;
        self.cancelled += u64::from(report.end == End::Cancelled);
        self.succeeded += u64::from(report.end == End::Succeeded);
        self.events += report.events;
        self.events_max = self.events_max.max(report.events);
        self.virtual_ms += report.virtual_ms;
        self.leads += u64::from(report.leads);
        self.compared += report.compared;
        self.calls.0 += report.calls.0;
        self.calls.1 += report.calls.1;
        self.calls.2 += report.calls.2 as u64;
        self.receipts.0 += report.receipts.0 as u64;
        self.receipts.1 += report.receipts.1 as u64;
        self.damage.add(&report.damage);
        self.met.add(&report.met);
    }

    fn add(&mut self, other: &Self) {
        self.seeds += other.seeds;
        for (end, count) in &other.ends {
            *self.ends.entry(end.clone()).or_default() += count;
        }
        self.cancelled += other.cancelled;
        self.succeeded += other.succeeded;
        self.events += other.events;
        self.events_max = self.events_max.max(other.events_max);
        self.virtual_ms += other.virtual_ms;
        self.leads += other.leads;
        self.compared += other.compared;
        self.calls = (
            self.calls.0 + other.calls.0,
            self.calls.1 + other.calls.1,
            self.calls.2 + other.calls.2,
        );
        self.receipts.0 += other.receipts.0;
        self.receipts.1 += other.receipts.1;
        self.damage.add(&other.damage);
        self.met.add(&other.met);
    }

    fn print(&self, took: Duration) {
        let rate = self.seeds as f64 / took.as_secs_f64().max(0.001);
        eprintln!(
            "{} seeds in {took:.1?} ({rate:.0}/s), {} leads",
            self.seeds, self.leads
        );
        eprintln!(
            "{} events, at most {} in one history",
            self.events, self.events_max
        );
        eprintln!(
            "virtual time {} h, {} folds compared",
            self.virtual_ms / 3_600_000,
            self.compared
        );
        eprintln!(
            "receipts {}, of these credited {}",
            self.receipts.0, self.receipts.1
        );
        eprintln!(
            "tool calls {}, of these repeated {}, distinct {}",
            self.calls.0, self.calls.1, self.calls.2
        );
        eprintln!("ends {:?}", self.ends);
        let damage = &self.damage;
        eprintln!(
            "effective faults: store died with unsynced writes {}, of these between two frames of a lead {}, \
             node with an append under way {}, agent with a \
             reservation {}, appends fenced {}, late wake-ups {}, takeovers {}",
            damage.store_with_unsynced,
            damage.store_between_frames,
            damage.node_with_append,
            damage.agent_with_grant,
            damage.fenced,
            damage.late_wakeups,
            damage.takeovers
        );
        for site in Site::ALL {
            let [before, after] = damage.sites[site as usize];
            eprintln!("crashes at {site:?}: {before} before, {after} after");
        }
        for occasion in Occasion::ALL {
            eprintln!("met {occasion:?}: {}", self.met.times(occasion));
        }
    }

    /// A run that hit nothing, or in which most jobs never came to an end of their own, proves nothing.
    fn is_worth_something(&self) {
        assert!(
            (self.seeds - self.cancelled) * 10 >= self.seeds * 8,
            "void: too many jobs were cancelled"
        );
        assert!(
            self.succeeded * 2 >= self.seeds,
            "void: fewer than half of the jobs succeeded"
        );
        if self.seeds < COVERING {
            return;
        }
        for site in Site::ALL {
            let [before, after] = self.damage.sites[site as usize];
            assert!(
                before > 0 && after > 0,
                "void: nothing crashed before and after {site:?}"
            );
        }
        for occasion in Occasion::ALL {
            assert!(
                self.met.times(occasion) > 0,
                "void: no history has met {occasion:?}"
            );
        }
        let damage = &self.damage;
        let effective = [
            damage.store_with_unsynced,
            damage.store_between_frames,
            damage.node_with_append,
            damage.agent_with_grant,
            damage.fenced,
            damage.late_wakeups,
            damage.takeovers,
            self.calls.1,
            self.receipts.1,
            self.receipts.0 - self.receipts.1,
            self.compared,
        ];
        assert!(
            effective.iter().all(|count| *count > 0),
            "void: a kind of fault never had an effect"
        );
    }
}

/// What the environment asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted {
    /// One history alone, to be told of.
    pub(crate) only: Option<u64>,
    /// The first history, where several are played.
    pub(crate) from: u64,
    seeds: Option<u64>,
}

#[expect(
    clippy::disallowed_methods,
    reason = "this is the edge of the test binary, where its environment is read"
)]
pub(crate) fn wanted() -> Wanted {
    let number = |name: &str| -> Option<u64> {
        let text = std::env::var(name).ok()?;
        Some(
            text.parse()
                .unwrap_or_else(|_| panic!("{name} is no number: {text}")),
        )
    };
    Wanted {
        only: number("SIM_SEED"),
        from: number("SIM_FROM").unwrap_or(0),
        seeds: number("SIM_SEEDS"),
    }
}

/// One thread's share: every [`THREADS`]th seed of the range.
fn share<T: Default>(
    seeds: Range<u64>,
    stop: &AtomicBool,
    play: &impl Fn(u64, &mut T) -> Result<(), Breach>,
) -> Result<T, (u64, Breach)> {
    let mut totals = T::default();
    for seed in seeds.step_by(usize::try_from(THREADS).unwrap_or(1)) {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        if let Err(violation) = play(seed, &mut totals) {
            stop.store(true, Ordering::Relaxed);
            return Err((seed, violation));
        }
    }
    Ok(totals)
}

/// Plays `seeds` histories, or as many as `SIM_SEEDS` says, and returns what each thread has seen; `play` adds the
/// history of a seed to that. The first violation fails the test.
pub(crate) fn explore<T: Default + Send>(
    test: &str,
    seeds: u64,
    play: impl Fn(u64, &mut T) -> Result<(), Breach> + Sync,
) -> Vec<T> {
    let mut wanted = wanted();
    if let Some(seed) = wanted.only {
        wanted.from = seed;
        wanted.seeds = Some(1);
    }
    let stop = AtomicBool::new(false);
    let shares = std::thread::scope(|scope| {
        let start = |thread: u64| {
            let name = format!("sim-{thread}");
            let stop = &stop;
            let play = &play;
            let builder = std::thread::Builder::new().name(name);
            let work = move || {
                share(
                    wanted.from + thread..wanted.from + wanted.seeds.unwrap_or(seeds),
                    stop,
                    play,
                )
            };
            builder
                .spawn_scoped(scope, work)
                .expect("a thread can be started")
        };
        let running: Vec<_> = (0..THREADS).map(start).collect();
        running
            .into_iter()
            .map(|thread| thread.join().expect("a share does not panic"))
            .collect::<Vec<_>>()
    });
    let shares = shares.into_iter();
    shares
        .map(|share| share.unwrap_or_else(|(seed, violation)| fail(test, seed, &violation)))
        .collect()
}

/// Fails a test with the seed that shows why.
pub(crate) fn fail(test: &str, seed: u64, violation: &Breach) -> ! {
    panic!("seed={seed} {violation}\nreplay: SIM_SEED={seed} cargo test --test sim {test} -- --nocapture");
}

/// Seeds that found work shown on outdated ground, a planner left open at the job's end, and money kept by a failed task.
/// Most lie beyond the seeds of a usual run.
const FOUND_FAULTS: [u64; 5] = [10_801, 100_235, 100_477, 105_871, 109_234];

#[test]
fn regression_seeds() {
    for seed in FOUND_FAULTS {
        let setup = Setup {
            seed,
            kind: Kind::Early,
            ..Setup::default()
        };
        run(setup).unwrap_or_else(|violation| panic!("seed={seed} {violation}"));
    }
}

#[test]
fn many_seeds() {
    if let Some(seed) = wanted().only {
        let setup = Setup {
            seed,
            is_told: true,
            ..Setup::default()
        };
        let report = run(setup).unwrap_or_else(|violation| fail("many_seeds", seed, &violation));
        eprintln!("{report:#?}");
        return;
    }
    let clock = SystemClock::new();
    let shares = explore(
        "many_seeds",
        extent(SEEDS.0, SEEDS.1),
        |seed, totals: &mut Totals| {
            let setup = Setup {
                seed,
                ..Setup::default()
            };
            totals.take(&run(setup)?);
            Ok(())
        },
    );
    let mut totals = Totals::default();
    for share in &shares {
        totals.add(share);
    }
    totals.print(clock.mono());
    totals.is_worth_something();
}

/// In this history, a person invalidates work while the planner's call for a repair is in flight.
#[test]
fn an_abandoned_repair_releases_its_reservation() {
    let seed = 24_167;
    let setup = Setup {
        seed,
        ..Setup::default()
    };
    run(setup).unwrap_or_else(|violation| fail("many_seeds", seed, &violation));
}

#[test]
fn same_seed_same_trace() {
    let mut traces = BTreeMap::new();
    let seeds = extent(50, 200);
    for seed in 0..seeds {
        let setup = Setup {
            seed,
            ..Setup::default()
        };
        let first = run(setup).unwrap_or_else(|violation| fail("many_seeds", seed, &violation));
        let second = run(setup).unwrap_or_else(|violation| fail("many_seeds", seed, &violation));
        assert_eq!(first, second, "I23 determinism: seed={seed} has two histories");
        traces.insert(first.trace, seed);
    }
    assert_eq!(traces.len() as u64, seeds, "two seeds have one history");
}
