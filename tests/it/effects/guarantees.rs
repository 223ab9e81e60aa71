//! Random sequences of user actions on jobs, run against the real binary. They are checked only against the records of
//! a mock shop and a mock provider.
//!
//! `SIM_SEED=N` runs one sequence. The seed fixes the actions but not their timing.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use anthill_kit::extent::extent;
use anthill_kit::postgres::Postgres;

use self::sequence::Sequence;

mod composite_jobs;
mod mocks;
mod sequence;

/// Sequences that run at once. They mostly wait.
const THREADS: usize = 4;

fn run_sequences(seeds: u64, run: impl Fn(u64) -> Result<(), String> + Sync) {
    let only = anthill::config::environment().remove("SIM_SEED");
    let only = only.and_then(|seed| seed.to_str()?.parse::<u64>().ok());
    let next = AtomicU64::new(only.unwrap_or(0));
    let end = only.map_or(seeds, |seed| seed + 1);
    let failures = Mutex::new(Vec::new());
    let work = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < end
        {
            let outcome = run(seed);
            failures
                .lock()
                .expect("a lock")
                .extend(outcome.err().map(|story| format!("SIM_SEED={seed}: {story}")));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(work);
        }
    });
    let failures = failures.into_inner().expect("a lock");
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn the_guarantees_hold_on_a_single_daemon() {
    run_sequences(extent(4, 350), |seed| Sequence::start(seed, None).run());
}

#[test]
fn the_guarantees_hold_in_a_cluster() {
    let Some(postgres) = Postgres::start() else { return };
    run_sequences(extent(2, 150), |seed| {
        Sequence::start(seed, Some(&postgres.database())).run()
    });
}

#[test]
fn team_chat_and_table_guarantees_hold_on_one_daemon() {
    run_sequences(extent(2, 350), |seed| composite_jobs::run(seed, None));
}

#[test]
fn team_chat_and_table_guarantees_hold_in_a_cluster() {
    let Some(postgres) = Postgres::start() else { return };
    run_sequences(extent(1, 150), |seed| {
        composite_jobs::run(seed, Some(&postgres.database()))
    });
}
