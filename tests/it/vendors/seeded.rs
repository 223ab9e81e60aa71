//! Seeded runs with broken streams, timeouts and kills: the vendor's bill exceeds neither the recorded cost nor the
//! limit.
//!
//! A seed fixes the job and the sequence of replies and faults. The timing of concurrent requests and of kills varies.

use std::sync::Mutex;
use std::thread;

use anthill_kit::extent::extent;
use anthill_kit::vendor::{Api, Fault, Reply, Vendor};
use anthill_kit::wait::wait_for;
use fastrand::Rng;

use super::{Job, RESUME, RUN, reader};

const THREADS: usize = 4;
const TIMEOUTS: &str = "first_byte_timeout = \"120ms\"\nidle_timeout = \"120ms\"";

/// The outcome of one run. Costs are in millionths of a dollar.
#[derive(Debug)]
struct Run {
    kills: u64,
    /// Accepted tries whose delivery the vendor broke.
    failed_tries: u64,
    has_succeeded: bool,
    billed: u64,
    booked: u64,
    at_bound: u64,
}

/// A model that reads two logs. A third of its replies break, and those use up the whole output limit if they can.
fn vendor(rng: Rng) -> Vendor {
    let rng = Mutex::new(rng);
    Vendor::start(move |prompt| {
        let mut rng = rng.lock().expect("the script does not panic");
        let percent = if rng.u8(..4) == 0 { 0 } else { rng.usize(1..100) };
        let fault = match rng.u8(..15) {
            0 | 1 => Some(Fault::Cut(percent)),
            2 | 3 => Some(Fault::Drop(percent)),
            4 => Some(Fault::Silence(percent)),
            _ => None,
        };
        let reasoning_tokens = match fault {
            Some(_) => prompt.limit() - 100,
            None => rng.u64(..2_500),
        };
        Reply {
            reasoning_tokens,
            fault,
            ..reader(prompt, 2, 1)
        }
    })
}

fn run(seed: usize) -> Run {
    let mut rng = Rng::with_seed(seed as u64);
    let api = Api::ALL[seed % Api::ALL.len()];
    let (dollars, answer_tokens) = (rng.u64(1..=8), rng.u32(3_000..=8_000));
    let vendor = vendor(rng.fork()).with_long_context_above(rng.u64(1_000..5_000));
    let more = format!("[budget]\nusd = {dollars}.0\n[work]\nanswer_tokens_max = {answer_tokens}");
    let job = Job::map(vendor, api.model(), rng.usize(1..=3), &more)
        .with_logs(2, 5_000)
        .with_provider_keys(TIMEOUTS);
    job.role(
        "tools: [read_file]\nanthill: {input: item, output: text}",
        "Read the logs.",
    );

    let (mut running, mut kills) = (job.place.launch(RUN), 0);
    for _ in 0..rng.u8(..=2) {
        let kill_at = job.vendor.try_count() + rng.usize(1..=4);
        wait_for("a request or the end", || {
            (job.vendor.try_count() >= kill_at || running.has_ended()).then_some(())
        });
        if running.has_ended() {
            break;
        }
        kills += u64::from(running.kill().exit().is_none());
        running = job.place.launch(RESUME);
    }
    let finished = running.end();

    let shown = job.shown();
    let number = |pointer: &str| {
        shown
            .pointer(pointer)
            .and_then(serde_json::Value::as_u64)
            .expect("a number")
    };
    let run = Run {
        kills,
        failed_tries: job
            .vendor
            .tries()
            .iter()
            .filter(|paid| paid.fault.is_some())
            .count() as u64,
        has_succeeded: shown["status"] == "succeeded",
        billed: job.vendor.bill(),
        booked: number("/spent/usd_micro"),
        at_bound: number("/billing/at_bound/usd_micro"),
    };
    let context = format!(
        "seed {seed}, {api:?}, limit ${dollars}: {run:?}\n{}",
        finished.stderr()
    );
    assert!(
        run.has_succeeded || shown["status"] == "paused",
        "{context}\n{shown}"
    );
    assert!(
        run.billed <= run.booked,
        "the bill exceeds the booked cost: {context}"
    );
    assert!(
        run.booked <= dollars * 1_000_000,
        "the booked cost exceeds the limit: {context}"
    );
    assert!(
        run.booked <= run.billed + run.at_bound,
        "the counted cost exceeds the bill: {context}"
    );
    job.check_accepted();
    run
}

#[test]
fn bill_stays_within_the_recorded_cost_and_limit() {
    let seeds = extent(12, 1000);
    let runs: Vec<Run> = thread::scope(|scope| {
        let start =
            |first| scope.spawn(move || (first..seeds).step_by(THREADS).map(run).collect::<Vec<Run>>());
        let threads: Vec<_> = (0..THREADS).map(start).collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().expect("every seed passes"))
            .collect()
    });
    let sum = |of: fn(&Run) -> u64| runs.iter().map(of).sum::<u64>();
    let usd = |of: fn(&Run) -> u64| sum(of) as f64 / 1e6;
    let kills = sum(|run| run.kills);
    let failed_tries = sum(|run| run.failed_tries);
    let succeeded = sum(|run| run.has_succeeded.into());
    eprintln!(
        "{seeds} runs, billed ${:.2}, booked ${:.2}, of which ${:.2} at the bound; {kills} kills, {failed_tries} paid failed tries, \
         {succeeded} jobs succeeded",
        usd(|run| run.billed),
        usd(|run| run.booked),
        usd(|run| run.at_bound),
    );
    assert!(
        kills > 0 && failed_tries > 0 && succeeded > 0,
        "the seeds cover kills, faults and recovery"
    );
}
