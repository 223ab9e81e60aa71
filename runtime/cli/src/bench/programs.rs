//! `bench programs`: one job whose tasks each run a text filter (`cat`). The two baselines spawn the filter
//! without a job: directly, and in a task's sandbox.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::program::{ProcessEvent, Program, ProgramFiles, ProgramInput, Programs as _};
use anthill_programs::ProgramHost;
use futures::{TryStreamExt as _, stream};
use serde::Serialize;

use super::process::cpu_seconds;
use super::{BenchOptions, BenchRig, SampleSpread, write_tree};
use crate::bundles;

/// The cost of running a role's program.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ProgramsCost {
    pub bench: &'static str,
    /// Number of programs per job.
    pub n: usize,
    pub repetitions: usize,
    /// Number of concurrent programs.
    pub parallel: usize,
    /// Measured from the job's submission to its durable end.
    pub starts_per_second: SampleSpread,
    /// The rate when the program is spawned directly, with the same input and concurrency.
    pub bare_per_second: SampleSpread,
    /// The ratio of `starts_per_second` to `bare_per_second`, per repetition.
    pub ratio_to_bare: SampleSpread,
    /// The rate when the runtime spawns and sandboxes the program without a job, at the same concurrency.
    pub confined_per_second: SampleSpread,
    /// The ratio of `confined_per_second` to `bare_per_second`, per repetition.
    pub confined_to_bare: SampleSpread,
    /// The runtime's own CPU time per program.
    pub cpu_us_per_program: SampleSpread,
}

struct ProgramsSample {
    took: Duration,
    bare: Duration,
    confined: Duration,
    cpu: f64,
}

/// A bundle with one role, which echoes its input.
const FILES: [(&str, &str); 2] = [
    ("bundle.toml", "name = \"bench\"\n"),
    (
        "roles/filter.md",
        "---\nname: filter\nanthill:\n  input: item\n  output: text\n  run: {program: [cat], speaks: text}\n---\n",
    ),
];

/// Runs `bench programs`.
pub async fn programs(options: &BenchOptions) -> Result<ProgramsCost, UserError> {
    let rig = BenchRig::start(&options.dir, "programs").await?;
    let spec = job_spec(&rig, options)?;
    let host = Arc::new(bundles::program_host(&rig.dir.join("confined")));
    let mut measured = Vec::new();
    // The first repetition is a warm-up.
    for _ in 0..=options.repetitions {
        measured.push(run_repetition(&rig, &spec, &host, options).await?);
    }
    measured.remove(0);
    // Dropping the host stops the watchdog of its programs.
    drop(host);
    rig.stop().await?;
    let n = options.n as f64;
    let spread =
        |figure: &dyn Fn(&ProgramsSample) -> f64| SampleSpread::of(measured.iter().map(figure).collect());
    Ok(ProgramsCost {
        bench: "programs",
        n: options.n,
        repetitions: measured.len(),
        parallel: options.parallel,
        starts_per_second: spread(&|repetition| n / repetition.took.as_secs_f64()),
        bare_per_second: spread(&|repetition| n / repetition.bare.as_secs_f64()),
        ratio_to_bare: spread(&|repetition| repetition.bare.as_secs_f64() / repetition.took.as_secs_f64()),
        confined_per_second: spread(&|repetition| n / repetition.confined.as_secs_f64()),
        confined_to_bare: spread(&|repetition| {
            repetition.bare.as_secs_f64() / repetition.confined.as_secs_f64()
        }),
        cpu_us_per_program: spread(&|repetition| repetition.cpu * 1e6 / n),
    })
}

async fn run_repetition(
    rig: &BenchRig,
    spec: &JobSpec,
    host: &Arc<ProgramHost>,
    options: &BenchOptions,
) -> Result<ProgramsSample, UserError> {
    let started_at = rig.clock.mono();
    let cpu_before = cpu_seconds();
    let mut run = rig.node.submit(spec.clone()).await?;
    run.watch.end().await.problem.map_or(Ok(()), Err)?;
    let took = rig.clock.mono().saturating_sub(started_at);
    let cpu = cpu_seconds() - cpu_before;
    let n = options.n;
    let parallel = options.parallel.max(1);
    let started_at = rig.clock.mono();
    let started = tokio::task::spawn_blocking(move || start_bare(n, parallel)).await;
    started.map_err(|error| UserError::new(&codes::DEFECT, error))??;
    let bare = rig.clock.mono().saturating_sub(started_at);
    let started_at = rig.clock.mono();
    start_confined(host, n, parallel).await?;
    let confined = rig.clock.mono().saturating_sub(started_at);
    Ok(ProgramsSample {
        took,
        bare,
        confined,
        cpu,
    })
}

fn job_spec(rig: &BenchRig, options: &BenchOptions) -> Result<JobSpec, UserError> {
    let bundle = rig.dir.join("bundle");
    write_tree(&bundle, &FILES)?;
    let items: Vec<String> = (0..options.n).map(item).collect();
    let spec = serde_json::json!({
        "name": "bench",
        "goal": "give back what is read",
        "shape": "plan",
        "bundle": bundle,
        "work": { "workers_max": options.parallel },
        "plan": { "nodes": [
            { "id": "filter", "kind": "map", "role": "filter", "items": items },
            { "id": "joined", "kind": "join", "deps": ["filter"] },
        ]},
    });
    serde_json::from_value(spec).map_err(|error| UserError::new(&codes::DEFECT, error))
}

fn item(index: usize) -> String {
    format!("item {index}")
}

/// Spawns the filter `n` times, `parallel` at a time, with the same inputs as the job's tasks.
fn start_bare(n: usize, parallel: usize) -> Result<(), UserError> {
    let one = |index: usize| {
        let mut child = Command::new("cat")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(item(index).as_bytes())?;
        }
        child.wait_with_output().map(drop)
    };
    let outcomes: Vec<std::io::Result<()>> = std::thread::scope(|scope| {
        let share = |first: usize| (first..n).step_by(parallel).try_for_each(one);
        let threads: Vec<_> = (0..parallel)
            .map(|first| scope.spawn(move || share(first)))
            .collect();
        let joined = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        joined.map(|outcome| outcome.unwrap_or(Ok(()))).collect()
    });
    let started: std::io::Result<()> = outcomes.into_iter().collect();
    started.map_err(|error| UserError::new(&codes::DEFECT, format!("`cat` cannot be started: {error}")))
}

/// Like [`start_bare`], but spawns the filter as the runtime does for a task.
async fn start_confined(host: &Arc<ProgramHost>, n: usize, parallel: usize) -> Result<(), UserError> {
    let indices = stream::iter((0..n).map(Ok::<usize, UserError>));
    let started = indices.try_for_each_concurrent(parallel, |index| run_confined(Arc::clone(host), index));
    started.await
}

async fn run_confined(host: Arc<ProgramHost>, index: usize) -> Result<(), UserError> {
    let program = Program::new(vec!["cat".to_owned()]);
    let starting =
        tokio::task::spawn_blocking(move || host.start(&program, &ProgramFiles::default(), &Vec::new()));
    let started = starting
        .await
        .map_err(|error| UserError::new(&codes::DEFECT, error))?;
    let mut process = started.map_err(|failure| UserError::new(&codes::DEFECT, failure.detail))?;
    let mut told = ProgramInput {
        bytes: item(index).into_bytes(),
        is_last: true,
    };
    loop {
        match process.exchange(std::mem::take(&mut told)).await {
            ProcessEvent::Line(_) => {}
            ProcessEvent::Ended(exit) if exit.code == Some(0) => return Ok(()),
            ProcessEvent::Ended(exit) => return Err(UserError::new(&codes::DEFECT, exit.describe())),
            ProcessEvent::TooMuch(bytes) => {
                let detail = format!("`cat` wrote more than {bytes} bytes");
                return Err(UserError::new(&codes::DEFECT, detail));
            }
        }
    }
}
