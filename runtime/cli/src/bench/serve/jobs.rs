//! The same jobs, by turns with a daemon and with an embedded node.

use std::path::Path;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use serde::Serialize;

use super::{Host, Pair, ServeOptions};
use crate::bench::agents::jobs as agent_jobs;
use crate::bench::turns::{Taken, Turn, all_at_once, by_turns};
use crate::bench::{Middle, Spread, noop_job};

/// Who does the same jobs.
const HOSTS: [Host; 2] = [Host::Daemon, Host::Embedded];

/// The aim: the least share of the embedded rate.
const AIM_RATIO: f64 = 0.8;

/// The aim: the most further microseconds of processor time for a task.
const AIM_TASK_US: f64 = 5.0;

/// The aim: the most further milliseconds of processor time for a run.
const AIM_RUN_MS: f64 = 0.3;

/// One job of many no-op tasks.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ServedTasks {
    /// Tasks of the job.
    pub n: usize,
    /// Workers at once.
    pub parallel: usize,
    /// Tasks a second with a daemon, from the submission of the job to the news of its end.
    pub tasks_per_second: Spread,
    /// The same with an embedded node.
    pub embedded_tasks_per_second: Spread,
    /// The daemon's rate as a share of the embedded one, turn by turn.
    pub ratio_to_embedded: Middle,
    /// The aim.
    pub ratio_to_embedded_min: f64,
    /// Microseconds of processor time for a task above those of the embedded node, turn by turn.
    pub cpu_us_above_embedded: Middle,
    /// The aim.
    pub cpu_us_above_embedded_max: f64,
}

/// Many jobs at once, of one agent each: five answers of a model, each of which calls a tool.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ServedAgents {
    /// Agents at once.
    pub agents: usize,
    /// Milliseconds from submission to the news of the end, the middle of all runs of a repetition.
    pub run_ms_p50: Spread,
    /// The same with an embedded node.
    pub embedded_run_ms_p50: Spread,
    /// How much longer the middle run takes with the daemon, turn by turn. Where the processor is busy, each waits for the others.
    pub run_ms_above_embedded: Middle,
    /// Milliseconds of processor time for a run above those of the embedded node, turn by turn.
    pub cpu_ms_above_embedded: Middle,
    /// The aim.
    pub cpu_ms_above_embedded_max: f64,
    /// Milliseconds of processor time that the caller takes for a run, beside those.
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

/// Measures agents at once.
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

/// Has a host carry out jobs at once, which are made for the folder of its documents.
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
