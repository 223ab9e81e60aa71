//! `bench fanout`: one job whose plan fans out to `n` no-op tasks; each result is durable before the job goes on.

use std::collections::BTreeMap;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_supervisors::watch::JobUpdate;
use serde::Serialize;

use super::floor::Batches;
use super::process::{cpu_seconds, peak_bytes};
use super::{BenchOptions, Rig, Spread, noop_job, quantile};

/// What one task of a fan-out costs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Fanout {
    /// `fanout`.
    pub bench: &'static str,
    /// Tasks of one job.
    pub n: usize,
    /// Counted repetitions.
    pub repetitions: usize,
    /// Workers at once.
    pub parallel: usize,
    /// Tasks a second, from the submission of the job to its durable end.
    pub tasks_per_second: Spread,
    /// Milliseconds from a task's durable start to its durable end, half of the tasks.
    pub task_ms_p50: f64,
    /// The same, 99 of 100 tasks.
    pub task_ms_p99: f64,
    /// Microseconds of processor time for a task, all threads together.
    pub cpu_us_per_task: Spread,
    /// Bytes of journal for a task.
    pub bytes_per_task: f64,
    /// Most memory of the whole process so far, in bytes, at the end of a job.
    pub peak_bytes: f64,
    /// Appends, each with one sync.
    pub frames: usize,
    /// Tasks a second if the disk were all: the same bytes, synced in the same batches, to a plain file.
    pub floor_tasks_per_second: Spread,
    /// Our rate as a share of the floor's, pair by pair.
    pub ratio_to_floor: Spread,
    /// Tasks a second if each round of workers took one sync: the same bytes in `n / parallel` batches.
    pub round_floor_tasks_per_second: Spread,
    /// Our rate as a share of that one, pair by pair; above 1 where results of several rounds share a sync.
    pub ratio_to_round_floor: Spread,
}

struct Repetition {
    took: Duration,
    cpu: f64,
    floor: Duration,
    rounds: Duration,
    bytes: usize,
    frames: usize,
    peak: f64,
}

/// Runs the bench.
pub async fn fanout(options: &BenchOptions) -> Result<Fanout, UserError> {
    let rig = Rig::start(&options.dir, "fanout").await?;
    // The first run warms up, and is the one that is watched: a watcher reads every frame back, which costs.
    let task_ms = watched(&rig, options).await?;
    let mut measured = Vec::new();
    for _ in 0..options.repetitions {
        measured.push(once(&rig, options).await?);
    }
    rig.stop().await?;
    Ok(report(options, &measured, task_ms))
}

async fn once(rig: &Rig, options: &BenchOptions) -> Result<Repetition, UserError> {
    let spec = noop_job(options.n, options.parallel)?;
    let began = rig.clock.mono();
    let cpu_before = cpu_seconds();
    let mut run = rig.node.submit(spec).await?;
    run.watch.end().await.problem.map_or(Ok(()), Err)?;
    let took = rig.clock.mono().saturating_sub(began);
    let cpu = cpu_seconds() - cpu_before;
    let peak = peak_bytes();
    // A lead appends one frame after the other, so each frame is a batch of its own.
    let batches = Batches::single(rig.encoded(run.job_id).await?);
    let floor = batches.write(&rig.dir, &*rig.clock)?;
    let rounds = batches.evenly(options.n.div_ceil(options.parallel.max(1)));
    let rounds = rounds.write(&rig.dir, &*rig.clock)?;
    Ok(Repetition {
        took,
        cpu,
        floor,
        rounds,
        bytes: batches.bytes(),
        frames: batches.len(),
        peak,
    })
}

/// Runs the job once under a watcher; answers how long each task took.
async fn watched(rig: &Rig, options: &BenchOptions) -> Result<Vec<f64>, UserError> {
    let mut run = rig.node.submit(noop_job(options.n, options.parallel)?).await?;
    let mut times = TaskTimes::default();
    while let Some(update) = run.watch.next().await? {
        match update {
            JobUpdate::Events(frame) => times.take(rig.clock.mono(), &frame),
            JobUpdate::Live { .. } | JobUpdate::Delayed { .. } => {}
            JobUpdate::Ended(end) => end.problem.map_or(Ok(()), Err)?,
        }
    }
    Ok(times.ended)
}

/// Milliseconds from each task's durable start to its durable end, as a watcher sees them.
#[derive(Default)]
struct TaskTimes {
    started: BTreeMap<TaskId, Duration>,
    ended: Vec<f64>,
}

impl TaskTimes {
    fn take(&mut self, at: Duration, frame: &Frame) {
        for event in &frame.events {
            match event {
                JobEvent::TaskStarted { task_id, .. } => drop(self.started.insert(*task_id, at)),
                JobEvent::TaskSucceeded { task_id, .. } => {
                    let since = self.started.remove(task_id).map(|start| at.saturating_sub(start));
                    self.ended.extend(since.map(|time| time.as_secs_f64() * 1e3));
                }
                _ => {}
            }
        }
    }
}

fn report(options: &BenchOptions, measured: &[Repetition], mut task_ms: Vec<f64>) -> Fanout {
    let n = options.n as f64;
    let spread = |figure: fn(&Repetition, f64) -> f64| {
        Spread::of(measured.iter().map(|repetition| figure(repetition, n)).collect())
    };
    task_ms.sort_by(f64::total_cmp);
    Fanout {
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
