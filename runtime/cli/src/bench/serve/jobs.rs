//! Runs the same jobs alternately on a daemon and on an embedded node.

use std::path::Path;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use serde::Serialize;

use super::{BenchHost, HostPair, ServeOptions};
use crate::bench::agents::job_specs as agent_jobs;
use crate::bench::interleave::{RoundTimings, RunTimings, measure_interleaved, time_concurrently};
use crate::bench::{MedianEstimate, SampleSpread, noop_job};

const HOSTS: [BenchHost; 2] = [BenchHost::Daemon, BenchHost::Embedded];

/// The minimum ratio of the daemon's rate to the embedded node's.
const TARGET_RATIO: f64 = 0.8;

/// The maximum extra CPU time per task.
const TARGET_TASK_US: f64 = 5.0;

/// The maximum extra CPU time per agent run.
const TARGET_RUN_MS: f64 = 0.3;

/// The results for one job of many no-op tasks.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ServedTasks {
    /// Number of tasks.
    pub n: usize,
    /// Number of concurrent workers.
    pub parallel: usize,
    /// The daemon's rate, from the job's submission to the notification of its end.
    pub tasks_per_second: SampleSpread,
    pub embedded_tasks_per_second: SampleSpread,
    /// The ratio of the daemon's rate to the embedded node's, per round.
    pub ratio_to_embedded: MedianEstimate,
    /// The lower limit that `ratio_to_embedded` should meet.
    pub ratio_to_embedded_min: f64,
    /// CPU time per task on the daemon minus that on the embedded node, for each round of interleaved measurements.
    pub cpu_us_above_embedded: MedianEstimate,
    /// The upper limit that `cpu_us_above_embedded` should meet.
    pub cpu_us_above_embedded_max: f64,
}

/// The results for many concurrent jobs with one agent each. An agent gets five model responses, each of which calls a
/// tool.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ServedAgents {
    /// Number of concurrent agents.
    pub agents: usize,
    /// The time from submitting a job until the caller learns that it has ended, as the median of each repetition.
    pub run_ms_p50: SampleSpread,
    pub embedded_run_ms_p50: SampleSpread,
    /// The median job duration on the daemon minus that on the embedded node, for each round of interleaved
    /// measurements. If the CPU is saturated, this includes waiting for other jobs.
    pub run_ms_above_embedded: MedianEstimate,
    /// CPU time per job on the daemon minus that on the embedded node, for each round of interleaved measurements.
    pub cpu_ms_above_embedded: MedianEstimate,
    /// The upper limit that `cpu_ms_above_embedded` should meet.
    pub cpu_ms_above_embedded_max: f64,
    /// The caller's CPU time per run, which `cpu_ms_above_embedded` excludes.
    pub caller_cpu_ms: MedianEstimate,
}

/// Measures a job of no-op tasks.
pub(super) async fn measure_tasks(pair: &HostPair, options: &ServeOptions) -> Result<ServedTasks, UserError> {
    let n = options.common.n;
    let parallel = options.common.parallel;
    let job = |_: &Path| noop_job(n, parallel).map(|job| vec![job]);
    let measuring = |host| measure(pair, host, &job);
    let turns = measure_interleaved(options.common.repetitions, HOSTS, measuring).await?;
    let tasks = n as f64;
    let spread = |figure: &dyn Fn(&RoundTimings) -> f64| SampleSpread::of(turns.iter().map(figure).collect());
    let middle =
        |figure: &dyn Fn(&RoundTimings) -> f64| MedianEstimate::of(turns.iter().map(figure).collect());
    Ok(ServedTasks {
        n,
        parallel,
        tasks_per_second: spread(&|[served, _]| tasks / served.wall),
        embedded_tasks_per_second: spread(&|[_, embedded]| tasks / embedded.wall),
        ratio_to_embedded: middle(&|[served, embedded]| embedded.wall / served.wall),
        ratio_to_embedded_min: TARGET_RATIO,
        cpu_us_above_embedded: middle(&|[served, embedded]| (served.cpu - embedded.cpu) * 1e6 / tasks),
        cpu_us_above_embedded_max: TARGET_TASK_US,
    })
}

/// Measures concurrent agents.
pub(super) async fn measure_agents(
    pair: &HostPair,
    options: &ServeOptions,
) -> Result<ServedAgents, UserError> {
    let jobs = |documents: &Path| agent_jobs(documents, options.agents);
    let measuring = |host| measure(pair, host, &jobs);
    let turns = measure_interleaved(options.common.repetitions, HOSTS, measuring).await?;
    let runs = options.agents as f64;
    let spread = |figure: &dyn Fn(&RoundTimings) -> f64| SampleSpread::of(turns.iter().map(figure).collect());
    let middle =
        |figure: &dyn Fn(&RoundTimings) -> f64| MedianEstimate::of(turns.iter().map(figure).collect());
    Ok(ServedAgents {
        agents: options.agents,
        run_ms_p50: spread(&|[served, _]| served.wall * 1e3),
        embedded_run_ms_p50: spread(&|[_, embedded]| embedded.wall * 1e3),
        run_ms_above_embedded: middle(&|[served, embedded]| (served.wall - embedded.wall) * 1e3),
        cpu_ms_above_embedded: middle(&|[served, embedded]| (served.cpu - embedded.cpu) * 1e3 / runs),
        cpu_ms_above_embedded_max: TARGET_RUN_MS,
        caller_cpu_ms: middle(&|[served, embedded]| (served.harness_cpu - embedded.harness_cpu) * 1e3 / runs),
    })
}

/// Measures concurrent jobs on `host`. `jobs` builds them from the path of the host's documents.
async fn measure(
    pair: &HostPair,
    host: BenchHost,
    jobs: &impl Fn(&Path) -> Result<Vec<JobSpec>, UserError>,
) -> Result<RunTimings, UserError> {
    let specs = jobs(&pair.documents_path(host))?;
    let before = pair.cpu_times();
    let before_around = pair.server.cpu_seconds().await;
    let runs = specs.into_iter().map(|spec| pair.run(host, spec));
    let wall = time_concurrently(&pair.embedded.clock, runs).await?;
    pair.wait_for_query_tables(host).await?;
    let harness_cpu = pair.server.cpu_seconds().await - before_around;
    Ok(RunTimings {
        cpu: pair.cpu_times().since(&before) - harness_cpu,
        harness_cpu,
        wall,
    })
}
