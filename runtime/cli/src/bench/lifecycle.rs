//! `bench lifecycle`: many jobs with one no-op task each, from submission to durable end.

use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use futures::StreamExt as _;
use serde::Serialize;

use super::floor::Batches;
use super::process::cpu_seconds;
use super::{
    BenchOptions, BenchRig, SampleSpread, install_metrics_recorder, noop_job, quantile, scraped_value,
};

/// The cost of one job.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct LifecycleCost {
    pub bench: &'static str,
    /// Number of jobs per repetition.
    pub n: usize,
    pub repetitions: usize,
    /// Number of concurrent jobs.
    pub parallel: usize,
    pub jobs_per_second: SampleSpread,
    /// Median time from a job's submission to its durable end.
    pub job_ms_p50: f64,
    pub job_ms_p99: f64,
    /// Summed over all threads.
    pub cpu_us_per_job: SampleSpread,
    /// Journal bytes per job.
    pub bytes_per_job: f64,
    /// The mean size of a group commit, which is shared between jobs.
    pub appends_per_commit: f64,
    /// The disk's limit: the same bytes, written to a plain file and synced in batches of `appends_per_commit`.
    pub floor_jobs_per_second: SampleSpread,
    /// The ratio of the runtime's rate to the floor's, per repetition.
    pub ratio_to_floor: SampleSpread,
}

struct LifecycleSample {
    took: Duration,
    cpu: f64,
    floor: Duration,
    bytes: usize,
    job_ms: Vec<f64>,
}

/// Runs `bench lifecycle`.
pub async fn lifecycle(options: &BenchOptions) -> Result<LifecycleCost, UserError> {
    let counts = install_metrics_recorder();
    let rig = BenchRig::start(&options.dir, "lifecycle").await?;
    let mut measured = Vec::new();
    let mut per_commit = 1.0;
    for repetition in 0..=options.repetitions {
        let before = counts
            .as_ref()
            .map_or_default(|handle| commit_counts(&handle.render()));
        let (job_ids, mut outcome) = run_repetition(&rig, options).await?;
        let after = counts
            .as_ref()
            .map_or_default(|handle| commit_counts(&handle.render()));
        per_commit = ((after.1 - before.1) / (after.0 - before.0).max(1.0)).max(1.0);
        measure_floor(&rig, &job_ids, per_commit, &mut outcome).await?;
        // The first repetition is a warm-up.
        if repetition > 0 {
            measured.push(outcome);
        }
    }
    rig.stop().await?;
    Ok(report(options, &measured, per_commit))
}

/// Returns the number of commits so far and the total number of appends in them.
fn commit_counts(scrape: &str) -> (f64, f64) {
    let count = scraped_value(scrape, "anthill_store_batch_appends_count").unwrap_or_default();
    (
        count,
        scraped_value(scrape, "anthill_store_batch_appends_sum").unwrap_or_default(),
    )
}

async fn run_repetition(
    rig: &BenchRig,
    options: &BenchOptions,
) -> Result<(Vec<JobId>, LifecycleSample), UserError> {
    let spec = noop_job(1, 1)?;
    let started = rig.clock.mono();
    let cpu_before = cpu_seconds();
    let jobs = futures::stream::iter(0..options.n).map(|_| time_job(rig, spec.clone()));
    let ended: Vec<Result<(JobId, f64), UserError>> =
        jobs.buffer_unordered(options.parallel.max(1)).collect().await;
    let took = rig.clock.mono().saturating_sub(started);
    let cpu = cpu_seconds() - cpu_before;
    let (job_ids, job_ms) = ended
        .into_iter()
        .collect::<Result<Vec<_>, _>>()?
        .into_iter()
        .unzip();
    Ok((
        job_ids,
        LifecycleSample {
            took,
            cpu,
            floor: Duration::ZERO,
            bytes: 0,
            job_ms,
        },
    ))
}

async fn time_job(
    rig: &BenchRig,
    spec: anthill_contracts::job::spec::JobSpec,
) -> Result<(JobId, f64), UserError> {
    let started = rig.clock.mono();
    let mut run = rig.node.submit(spec).await?;
    let end = run.watch.end().await;
    end.problem.map_or(Ok(()), Err)?;
    let took = rig.clock.mono().saturating_sub(started);
    Ok((run.job_id, took.as_secs_f64() * 1e3))
}

/// Writes the same bytes to a plain file, in batches as large as the commits were.
async fn measure_floor(
    rig: &BenchRig,
    jobs: &[JobId],
    per_commit: f64,
    outcome: &mut LifecycleSample,
) -> Result<(), UserError> {
    let mut frames: Vec<Frame> = Vec::new();
    for job_id in jobs {
        frames.extend(rig.store().frames(*job_id, 1, 64).await?);
    }
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a small count"
    )]
    let batches = Batches::from_frames(&frames, per_commit.round() as usize)?;
    outcome.bytes = batches.total_bytes();
    outcome.floor = batches.time_write(&rig.dir, &*rig.clock)?;
    Ok(())
}

fn report(options: &BenchOptions, measured: &[LifecycleSample], per_commit: f64) -> LifecycleCost {
    let n = options.n as f64;
    let spread = |figure: fn(&LifecycleSample, f64) -> f64| {
        SampleSpread::of(measured.iter().map(|repetition| figure(repetition, n)).collect())
    };
    let mut job_ms: Vec<f64> = measured
        .iter()
        .flat_map(|repetition| repetition.job_ms.clone())
        .collect();
    job_ms.sort_by(f64::total_cmp);
    LifecycleCost {
        bench: "lifecycle",
        n: options.n,
        repetitions: measured.len(),
        parallel: options.parallel,
        jobs_per_second: spread(|repetition, n| n / repetition.took.as_secs_f64()),
        job_ms_p50: quantile(&job_ms, 0.5),
        job_ms_p99: quantile(&job_ms, 0.99),
        cpu_us_per_job: spread(|repetition, n| repetition.cpu * 1e6 / n),
        bytes_per_job: spread(|repetition, n| repetition.bytes as f64 / n).median,
        appends_per_commit: per_commit,
        floor_jobs_per_second: spread(|repetition, n| n / repetition.floor.as_secs_f64()),
        ratio_to_floor: spread(|repetition, _| {
            repetition.floor.as_secs_f64() / repetition.took.as_secs_f64()
        }),
    }
}
