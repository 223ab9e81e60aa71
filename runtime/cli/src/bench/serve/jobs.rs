//! Runs the same jobs alternately on a daemon and on an embedded node.

use std::path::Path;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use serde::Serialize;

use super::{Host, Pair, ServeOptions};
use crate::bench::agents::jobs as agent_jobs;
use crate::bench::turns::{Taken, Turn, all_at_once, by_turns};
use crate::bench::{Middle, Spread, noop_job};

const HOSTS: [Host; 2] = [Host::Daemon, Host::Embedded];

/// The minimum ratio of the daemon's rate to the embedded node's.
const AIM_RATIO: f64 = 0.8;

/// The maximum extra CPU time per task.
const AIM_TASK_US: f64 = 5.0;

/// The maximum extra CPU time per agent run.
const AIM_RUN_MS: f64 = 0.3;

/// The results for one job of many no-op tasks.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ServedTasks {
    /// Number of tasks.
    pub n: usize,
    /// Number of concurrent workers.
    pub parallel: usize,
    /// The daemon's rate, from the job's submission to the notification of its end.
    pub tasks_per_second: Spread,
    pub embedded_tasks_per_second: Spread,
    /// The ratio of the daemon's rate to the embedded node's, per round.
    pub ratio_to_embedded: Middle,
    /// The target.
    pub ratio_to_embedded_min: f64,
    /// The daemon's extra CPU time per task, compared per round.
    pub cpu_us_above_embedded: Middle,
    /// The target.
    pub cpu_us_above_embedded_max: f64,
}

/// The results for many concurrent jobs with one agent each. An agent gets five model responses, each of which calls a
/// tool.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ServedAgents {
    /// Number of concurrent agents.
    pub agents: usize,
    /// The median time from submission to the notification of the end, over a repetition's runs.
    pub run_ms_p50: Spread,
    pub embedded_run_ms_p50: Spread,
    /// The daemon's extra time for the median run, compared per round. If the CPU is saturated, this includes waiting
    /// for other runs.
    pub run_ms_above_embedded: Middle,
    /// The daemon's extra CPU time per run, compared per round.
    pub cpu_ms_above_embedded: Middle,
    /// The target.
    pub cpu_ms_above_embedded_max: f64,
    /// The caller's CPU time per run, which `cpu_ms_above_embedded` excludes.
    pub caller_cpu_ms: Middle,
}

/// Measures a job of no-op tasks.
pub(super) async fn tasks(pair: &Pair, options: &ServeOptions) -> Result<ServedTasks, UserError> {
    let n = options.common.n;
    let parallel = options.common.parallel;
    let job = |_: &Path| noop_job(n, parallel).map(|job| vec![job]);
    let measuring = |host| measure(pair, host, &job);
    let turns = by_turns(options.common.repetitions, HOSTS, measuring).await?;
    let tasks = n as f64;
    let spread = |figure: &dyn Fn(&Turn) -> f64| Spread::of(turns.iter().map(figure).collect());
    let middle = |figure: &dyn Fn(&Turn) -> f64| Middle::of(turns.iter().map(figure).collect());
    Ok(ServedTasks {
        n,
        parallel,
        tasks_per_second: spread(&|[served, _]| tasks / served.wall),
        embedded_tasks_per_second: spread(&|[_, embedded]| tasks / embedded.wall),
        ratio_to_embedded: middle(&|[served, embedded]| embedded.wall / served.wall),
        ratio_to_embedded_min: AIM_RATIO,
        cpu_us_above_embedded: middle(&|[served, embedded]| (served.cpu - embedded.cpu) * 1e6 / tasks),
        cpu_us_above_embedded_max: AIM_TASK_US,
    })
}

/// Measures concurrent agents.
pub(super) async fn agents(pair: &Pair, options: &ServeOptions) -> Result<ServedAgents, UserError> {
    let jobs = |documents: &Path| agent_jobs(documents, options.agents);
    let measuring = |host| measure(pair, host, &jobs);
    let turns = by_turns(options.common.repetitions, HOSTS, measuring).await?;
    let runs = options.agents as f64;
    let spread = |figure: &dyn Fn(&Turn) -> f64| Spread::of(turns.iter().map(figure).collect());
    let middle = |figure: &dyn Fn(&Turn) -> f64| Middle::of(turns.iter().map(figure).collect());
    Ok(ServedAgents {
        agents: options.agents,
        run_ms_p50: spread(&|[served, _]| served.wall * 1e3),
        embedded_run_ms_p50: spread(&|[_, embedded]| embedded.wall * 1e3),
        run_ms_above_embedded: middle(&|[served, embedded]| (served.wall - embedded.wall) * 1e3),
        cpu_ms_above_embedded: middle(&|[served, embedded]| (served.cpu - embedded.cpu) * 1e3 / runs),
        cpu_ms_above_embedded_max: AIM_RUN_MS,
        caller_cpu_ms: middle(&|[served, embedded]| (served.cpu_around - embedded.cpu_around) * 1e3 / runs),
    })
}

/// Measures concurrent jobs on `host`. `jobs` builds them from the path of the host's documents.
async fn measure(
    pair: &Pair,
    host: Host,
    jobs: &impl Fn(&Path) -> Result<Vec<JobSpec>, UserError>,
) -> Result<Taken, UserError> {
    let specs = jobs(&pair.documents(host))?;
    let before = pair.cpu_times();
    let before_around = pair.server.cpu_seconds().await;
    let runs = specs.into_iter().map(|spec| pair.run(host, spec));
    let wall = all_at_once(&pair.embedded.clock, runs).await?;
    pair.settle(host).await?;
    let cpu_around = pair.server.cpu_seconds().await - before_around;
    Ok(Taken {
        cpu: pair.cpu_times().since(&before) - cpu_around,
        cpu_around,
        wall,
    })
}
