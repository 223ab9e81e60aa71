//! `bench agents`: agents that call a model over HTTP and use tools, compared with a bare client that sends the same
//! requests.
//!
//! Each agent is a separate job with five model responses, each of which calls a tool, and every step is durable. The bare
//! client only resends an agent's requests and reads the responses. The model server runs in this process and adds the same
//! cost to both measurements, so their difference is the runtime's overhead.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_models::{ModelsConfig, ProviderConfig, ProviderKind};
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;

use super::chat::{ChatServer, LATENCY};
use super::process::cpu_seconds;
use super::{BenchOptions, BenchRig, SampleSpread, quantile, require_success};
use crate::boot::random;

/// The number of model calls that each agent makes, which is also its number of tool calls.
pub(super) const CALLS: usize = 5;

/// The overhead of agents over the requests that they send.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct AgentsCost {
    /// `agents`.
    pub bench: &'static str,
    /// Number of concurrent agents.
    pub n: usize,
    /// Counted repetitions.
    pub repetitions: usize,
    /// Model calls in one run; each response calls one tool.
    pub calls: usize,
    /// The server's latency per response, in milliseconds.
    pub latency_ms: u64,
    /// CPU time per run in milliseconds, over all threads including the server's.
    pub cpu_ms_per_run: SampleSpread,
    /// The bare client's CPU time per run.
    pub bare_cpu_ms_per_run: SampleSpread,
    /// The runtime's overhead: CPU time per run minus that of the bare client in the same repetition.
    pub cpu_ms_above_bare: SampleSpread,
    /// Milliseconds from a job's submission to its end, as the median of each repetition.
    pub ms_p50: SampleSpread,
    /// The bare client's median time.
    pub bare_ms_p50: SampleSpread,
    /// The ratio of the runtime's median time to the bare client's, per repetition.
    pub ratio_of_p50: SampleSpread,
}

/// The measurements of all runs of one repetition.
struct AgentsSample {
    cpu_ms: f64,
    ms_p50: f64,
}

/// Runs the bench.
pub async fn agents(options: &BenchOptions) -> Result<AgentsCost, UserError> {
    let server = ChatServer::start(CALLS).await?;
    let rig = BenchRig::with_models(
        &options.dir,
        "agents",
        1,
        models_config(&server, options.parallel),
    )
    .await?;
    let mut pairs = Vec::new();
    for repetition in 0..=options.repetitions {
        let ours = measure(&rig, options.n, || run_job(&rig)).await?;
        let bare = measure(&rig, options.n, || server.replay_requests()).await?;
        // The first repetition is a warm-up.
        if repetition > 0 {
            pairs.push((ours, bare));
        }
    }
    rig.stop().await?;
    Ok(report(options, &pairs))
}

/// Returns the model configuration for a server, allowing `at_once` concurrent requests.
pub(super) fn models_config(server: &ChatServer, at_once: usize) -> ModelsConfig {
    let mut provider = ProviderConfig::new(ProviderKind::Openai);
    provider.base_url = Some(server.base_url());
    provider.proxy = Some("none".to_owned());
    provider.concurrency_max = u32::try_from(at_once).unwrap_or(u32::MAX);
    ModelsConfig {
        providers: BTreeMap::from([("loopback".to_owned(), provider)]),
        ..ModelsConfig::default()
    }
}

/// Measures `n` concurrent calls of `run`.
async fn measure<F: Future<Output = Result<(), UserError>>>(
    rig: &BenchRig,
    n: usize,
    run: impl Fn() -> F,
) -> Result<AgentsSample, UserError> {
    let timed = |run: F| async {
        let started = rig.clock.mono();
        run.await?;
        Ok::<Duration, UserError>(rig.clock.mono().saturating_sub(started))
    };
    let cpu_before = cpu_seconds();
    let runs = futures::stream::iter(0..n).map(|_| timed(run()));
    let took: Vec<Duration> = runs.buffer_unordered(n.max(1)).try_collect().await?;
    let cpu_ms = (cpu_seconds() - cpu_before) * 1e3 / n as f64;
    let mut ms: Vec<f64> = took.iter().map(|took| took.as_secs_f64() * 1e3).collect();
    ms.sort_by(f64::total_cmp);
    Ok(AgentsSample {
        cpu_ms,
        ms_p50: quantile(&ms, 0.5),
    })
}

async fn run_job(rig: &BenchRig) -> Result<(), UserError> {
    let mut run = rig.node.submit(job_spec(&rig.dir)?).await?;
    require_success(run.watch.end().await)
}

/// Returns one job per agent, each over the documents in `dir`.
pub(super) fn job_specs(dir: &Path, agents: usize) -> Result<Vec<JobSpec>, UserError> {
    (0..agents).map(|_| job_spec(dir)).collect()
}

fn job_spec(dir: &Path) -> Result<JobSpec, UserError> {
    let spec = serde_json::json!({
        "name": "agents",
        // Make each goal unique, or later jobs would reuse the first one's work.
        "goal": format!("look around and say something ({:x})", random()),
        "shape": "single",
        "model": "loopback/m",
        "inputs": [{ "path": dir }],
    });
    serde_json::from_value(spec).map_err(|error| UserError::new(&codes::DEFECT, error))
}

fn report(options: &BenchOptions, pairs: &[(AgentsSample, AgentsSample)]) -> AgentsCost {
    let spread = |figure: fn(&(AgentsSample, AgentsSample)) -> f64| {
        SampleSpread::of(pairs.iter().map(figure).collect())
    };
    AgentsCost {
        bench: "agents",
        n: options.n,
        repetitions: pairs.len(),
        calls: CALLS,
        latency_ms: u64::try_from(LATENCY.as_millis()).unwrap_or(u64::MAX),
        cpu_ms_per_run: spread(|(ours, _)| ours.cpu_ms),
        bare_cpu_ms_per_run: spread(|(_, bare)| bare.cpu_ms),
        cpu_ms_above_bare: spread(|(ours, bare)| ours.cpu_ms - bare.cpu_ms),
        ms_p50: spread(|(ours, _)| ours.ms_p50),
        bare_ms_p50: spread(|(_, bare)| bare.ms_p50),
        ratio_of_p50: spread(|(ours, bare)| ours.ms_p50 / bare.ms_p50),
    }
}
