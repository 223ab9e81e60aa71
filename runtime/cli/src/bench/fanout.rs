//! `bench fanout`: one job that fans out to `n` no-op tasks. Each result is durable before the job continues.

use std::collections::BTreeMap;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_supervisors::watch::JobUpdate;
use serde::Serialize;

use super::floor::Batches;
use super::process::{cpu_seconds, peak_bytes};
use super::{BenchOptions, BenchRig, SampleSpread, noop_job, quantile};

/// The cost of one task of a fan-out.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct FanoutCost {
    pub bench: &'static str,
    /// Number of tasks per job.
    pub n: usize,
    pub repetitions: usize,
    /// Number of concurrent workers.
    pub parallel: usize,
    /// Measured from the job's submission to its durable end.
    pub tasks_per_second: SampleSpread,
    /// Median time from a task's durable start to its durable end.
    pub task_ms_p50: f64,
    pub task_ms_p99: f64,
    /// Summed over all threads.
    pub cpu_us_per_task: SampleSpread,
    /// Journal bytes per task.
    pub bytes_per_task: f64,
    /// The process's peak resident memory, sampled at the end of a job.
    pub peak_bytes: f64,
    /// Number of journal appends, each with one sync.
    pub frames: usize,
    /// The disk's limit: the same bytes, written to a plain file and synced in the same batches.
    pub floor_tasks_per_second: SampleSpread,
    /// The ratio of the runtime's rate to the floor's, per repetition.
    pub ratio_to_floor: SampleSpread,
    /// A second baseline: the same bytes, written to a plain file that is synced once for every `parallel` tasks.
    pub round_floor_tasks_per_second: SampleSpread,
    /// The ratio of the runtime's rate to `round_floor_tasks_per_second`, per repetition. Above 1 if the runtime
    /// commits more than `parallel` tasks per sync.
    pub ratio_to_round_floor: SampleSpread,
}

struct FanoutSample {
    took: Duration,
    cpu: f64,
    floor: Duration,
    rounds: Duration,
    bytes: usize,
    frames: usize,
    peak: f64,
}

/// Runs `bench fanout`.
pub async fn fanout(options: &BenchOptions) -> Result<FanoutCost, UserError> {
    let rig = BenchRig::start(&options.dir, "fanout").await?;
    // Only the warm-up run is watched, because a watcher adds the cost of reading every frame back.
    let task_ms = measure_task_times(&rig, options).await?;
    let mut measured = Vec::new();
    for _ in 0..options.repetitions {
        measured.push(run_repetition(&rig, options).await?);
    }
    rig.stop().await?;
    Ok(report(options, &measured, task_ms))
}

async fn run_repetition(rig: &BenchRig, options: &BenchOptions) -> Result<FanoutSample, UserError> {
    let spec = noop_job(options.n, options.parallel)?;
    let started = rig.clock.mono();
    let cpu_before = cpu_seconds();
    let mut run = rig.node.submit(spec).await?;
    run.watch.end().await.problem.map_or(Ok(()), Err)?;
    let took = rig.clock.mono().saturating_sub(started);
    let cpu = cpu_seconds() - cpu_before;
    let peak = peak_bytes();
    // The job's lead appends frames sequentially, so each frame is its own batch.
    let batches = Batches::from_encoded(rig.encoded_journal(run.job_id).await?);
    let floor = batches.time_write(&rig.dir, &*rig.clock)?;
    let rounds = batches.split_evenly(options.n.div_ceil(options.parallel.max(1)));
    let rounds = rounds.time_write(&rig.dir, &*rig.clock)?;
    Ok(FanoutSample {
        took,
        cpu,
        floor,
        rounds,
        bytes: batches.total_bytes(),
        frames: batches.len(),
        peak,
    })
}

/// Runs the job once with a watcher, and returns each task's duration in milliseconds.
async fn measure_task_times(rig: &BenchRig, options: &BenchOptions) -> Result<Vec<f64>, UserError> {
    let mut run = rig.node.submit(noop_job(options.n, options.parallel)?).await?;
    let mut times = TaskTimes::default();
    while let Some(update) = run.watch.next().await? {
        match update {
            JobUpdate::Events(frame) => times.record(rig.clock.mono(), &frame),
            JobUpdate::Live { .. } | JobUpdate::Delayed { .. } => {}
            JobUpdate::Ended(end) => end.problem.map_or(Ok(()), Err)?,
        }
    }
    Ok(times.durations_ms)
}

/// Milliseconds from each task's durable start to its durable end, as a watcher sees them.
#[derive(Default)]
struct TaskTimes {
    started: BTreeMap<TaskId, Duration>,
    durations_ms: Vec<f64>,
}

impl TaskTimes {
    fn record(&mut self, at: Duration, frame: &Frame) {
        for event in &frame.events {
            match event {
                JobEvent::TaskStarted { task_id, .. } => drop(self.started.insert(*task_id, at)),
                JobEvent::TaskSucceeded { task_id, .. } => {
                    let since = self.started.remove(task_id).map(|start| at.saturating_sub(start));
                    self.durations_ms
                        .extend(since.map(|time| time.as_secs_f64() * 1e3));
                }
                _ => {}
            }
        }
    }
}

fn report(options: &BenchOptions, measured: &[FanoutSample], mut task_ms: Vec<f64>) -> FanoutCost {
    let n = options.n as f64;
    let spread = |figure: fn(&FanoutSample, f64) -> f64| {
        SampleSpread::of(measured.iter().map(|repetition| figure(repetition, n)).collect())
    };
    task_ms.sort_by(f64::total_cmp);
    FanoutCost {
        bench: "fanout",
        n: options.n,
        repetitions: measured.len(),
        parallel: options.parallel,
        tasks_per_second: spread(|repetition, n| n / repetition.took.as_secs_f64()),
        task_ms_p50: quantile(&task_ms, 0.5),
        task_ms_p99: quantile(&task_ms, 0.99),
        cpu_us_per_task: spread(|repetition, n| repetition.cpu * 1e6 / n),
        bytes_per_task: spread(|repetition, n| repetition.bytes as f64 / n).median,
        peak_bytes: spread(|repetition, _| repetition.peak).max,
        frames: measured
            .iter()
            .map(|repetition| repetition.frames)
            .max()
            .unwrap_or_default(),
        floor_tasks_per_second: spread(|repetition, n| n / repetition.floor.as_secs_f64()),
        ratio_to_floor: spread(|repetition, _| {
            repetition.floor.as_secs_f64() / repetition.took.as_secs_f64()
        }),
        round_floor_tasks_per_second: spread(|repetition, n| n / repetition.rounds.as_secs_f64()),
        ratio_to_round_floor: spread(|repetition, _| {
            repetition.rounds.as_secs_f64() / repetition.took.as_secs_f64()
        }),
    }
}
