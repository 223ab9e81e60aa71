//! `bench daemon`: small jobs on a real daemon, with and without many signals.
//!
//! Two daemons run as children of the benchmark, and one of them is given the signals over HTTP. They take
//! turns running the same jobs, one at a time, for a tenant with a budget. Each job recalls knowledge, calls
//! a model twice, runs a sandboxed tool of its bundle, and passes a check, whose result counts as evidence
//! for the recalled signals. The CPU time is the daemon's own, excluding the programs' processes and the
//! client.

use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::knowledge::report::SignalFilter;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::services::CallerServices;
use anthill_contracts::ports::store::JobFilter;
use futures::{StreamExt as _, TryStreamExt as _};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::Serialize;
use serde_json::json;
use tempfile::TempDir;

use super::chat::{BUNDLE_TOOL, ChatServer};
use super::child::{ChildDaemon, submit, wait_for_end};
use super::process::{CpuTimes, resident_bytes_of};
use super::{BenchOptions, SampleSpread, parse, require_success, write_tree};

mod mcp;
mod recall;
mod workspace;

pub use mcp::mcp;
pub use recall::recall;
pub use workspace::workspace;

/// The scope of the jobs' tasks.
const SCOPE: &str = "work/agent";

/// Concurrent requests that contribute signals.
const CONTRIBUTION_CONCURRENCY: usize = 32;

/// Number of distinct words in signals and goals.
const VOCABULARY_SIZE: f64 = 4096.0;

const MIB: f64 = 1024.0 * 1024.0;

/// Options of the benchmarks that start a daemon.
#[derive(Debug, Clone)]
pub struct DaemonOptions {
    /// The options that all benchmarks share. Their `n` is the number of jobs per repetition.
    pub common: BenchOptions,
    /// The program to run as a daemon.
    pub program: PathBuf,
    /// Number of signals.
    pub signals: usize,
    /// Whether the signals are in the jobs' scope rather than in unrelated ones.
    pub same_scope: bool,
}

/// The cost of jobs and reads on a daemon with many signals.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct DaemonCost {
    /// `daemon`.
    pub bench: &'static str,
    /// Jobs per repetition.
    pub n: usize,
    /// Counted repetitions.
    pub repetitions: usize,
    /// Signals contributed.
    pub signals: usize,
    /// Whether the signals are in the jobs' scope.
    pub same_scope: bool,
    /// The total number of signals shown to jobs that reported an outcome.
    pub exposures: u64,
    /// The daemon's CPU time per job, in milliseconds.
    pub cpu_ms_per_job: SampleSpread,
    /// The CPU time per job without signals.
    pub empty_cpu_ms_per_job: SampleSpread,
    /// The ratio of the CPU time with signals to that without, per repetition.
    pub ratio_to_empty: SampleSpread,
    /// The daemon's resident memory at the end.
    pub memory_mib: f64,
    /// The resident memory without signals.
    pub empty_memory_mib: f64,
    /// Signals contributed per second.
    pub signals_per_second: f64,
    /// Response time of `knowledge stats`.
    pub stats_ms: SampleSpread,
    /// Response time of `knowledge query`.
    pub query_ms: SampleSpread,
    /// Response time of the first page of `knowledge list`.
    pub list_ms: SampleSpread,
}

/// Runs the bench.
pub async fn daemon(options: &DaemonOptions) -> Result<DaemonCost, UserError> {
    let BenchOptions { n, repetitions, .. } = options.common;
    let server = ChatServer::start(2).await?;
    let folder = write_fixture(options, &server)?;
    let empty = KnowledgeBenchDaemon::start(&options.program, folder.path(), "empty").await?;
    let learned = KnowledgeBenchDaemon::start(&options.program, folder.path(), "learned").await?;
    let contributing_ms = elapsed_ms(learned.contribute(options)).await?;
    let mut turns = Vec::new();
    for repetition in 0..=repetitions {
        let jobs = (repetition * n..(repetition + 1) * n).map(goal);
        let [with, without] = [
            learned.measure_cpu_ms(jobs.clone()).await?,
            empty.measure_cpu_ms(jobs).await?,
        ];
        let knowledge = &learned.client.knowledge;
        let query = parse(json!({ "scope": SCOPE, "text": goal(repetition) }))?;
        turns.push([
            with,
            without,
            with / without,
            elapsed_ms(knowledge.stats()).await?,
            elapsed_ms(knowledge.query(query)).await?,
            elapsed_ms(knowledge.signals(SignalFilter::default())).await?,
        ]);
    }
    // The first repetition is a warm-up.
    let [
        cpu_ms_per_job,
        empty_cpu_ms_per_job,
        ratio_to_empty,
        stats_ms,
        query_ms,
        list_ms,
    ] = std::array::from_fn(|figure| SampleSpread::of(turns[1..].iter().map(|turn| turn[figure]).collect()));
    let cost = DaemonCost {
        bench: "daemon",
        n,
        repetitions,
        signals: options.signals,
        same_scope: options.same_scope,
        exposures: learned.client.knowledge.stats().await?.stats.exposures,
        cpu_ms_per_job,
        empty_cpu_ms_per_job,
        ratio_to_empty,
        memory_mib: resident_bytes_of(&learned.daemon.pid()) / MIB,
        empty_memory_mib: resident_bytes_of(&empty.daemon.pid()) / MIB,
        signals_per_second: options.signals as f64 * 1e3 / contributing_ms.max(1e-3),
        stats_ms,
        query_ms,
        list_ms,
    };
    learned.daemon.kill().await?;
    empty.daemon.kill().await?;
    Ok(cost)
}

/// A daemon under test, with a client that acts as a developer of one tenant.
struct KnowledgeBenchDaemon {
    daemon: ChildDaemon,
    client: CallerServices,
}

impl KnowledgeBenchDaemon {
    async fn start(program: &Path, folder: &Path, name: &str) -> Result<Self, UserError> {
        let daemon = ChildDaemon::start(program, &folder.join("anthill.json"), &folder.join(name)).await?;
        daemon.wait_ready().await?;
        let request = parse(
            json!({ "name": "bench", "role": "developer", "tenant": "bench", "evidence": "verifier" }),
        )?;
        let key = daemon.admin_client()?.keys.create(request).await?.key;
        let client = daemon.client_for(&key)?;
        Ok(Self { daemon, client })
    }

    async fn contribute(&self, options: &DaemonOptions) -> Result<(), UserError> {
        let contribute = |number: usize| async move {
            let contribution = parse(json!({
                "scope": signal_scope(number, options),
                "proposal": { "polarity": "do", "body": { "text": { "text": sentence(2 * number, 16) } } },
            }))?;
            self.client.teaching.contribute(contribution).await.map(drop)
        };
        let requests = futures::stream::iter(0..options.signals).map(contribute);
        requests
            .buffer_unordered(CONTRIBUTION_CONCURRENCY)
            .try_collect()
            .await
    }

    /// Runs jobs one after the other, and returns the daemon's CPU time per job.
    async fn measure_cpu_ms(&self, goals: impl ExactSizeIterator<Item = String>) -> Result<f64, UserError> {
        let count = goals.len();
        let before = CpuTimes::capture(&self.daemon.pid());
        for goal in goals {
            let spec = json!({ "name": "bench", "goal": goal, "bundle": "bench", "model": "loopback/m" });
            let job_id = submit(&self.client, parse(spec)?).await?;
            require_success(wait_for_end(&self.client, job_id).await?)?;
        }
        // A listing waits until the query tables are written, which is part of the jobs' cost.
        let newest = JobFilter {
            rows_max: 1,
            ..JobFilter::default()
        };
        self.client.jobs.list(newest).await?;
        Ok(CpuTimes::capture(&self.daemon.pid()).other_since(&before) * 1e3 / count as f64)
    }
}

/// Returns a temporary directory with the daemons' configuration and the jobs' bundle.
fn write_fixture(options: &DaemonOptions, server: &ChatServer) -> Result<TempDir, UserError> {
    let folder = tempfile::Builder::new()
        .prefix("anthill-bench-")
        .tempdir_in(&options.common.dir)
        .map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
    let config = json!({
        "telemetry": { "metrics_addr": "127.0.0.1:0" },
        "models": {
            "providers": { "loopback": { "kind": "openai", "base_url": server.base_url(), "proxy": "none" } },
            "prices": { "loopback/*": { "usd_per_million_in": 1.0, "usd_per_million_out": 1.0 } },
        },
        "serve": {
            "listen": "127.0.0.1:0",
            "requests_per_second_max": 1_000_000,
            "bundles": { "bench": "bundle" },
            "folders": { "project": "project" },
            "tenants": { "bench": { "budget": { "day": { "usd": 10_000.0 } } } },
        },
    });
    let role = format!(
        "---\ntools: [{BUNDLE_TOOL}]\nanthill:\n  input: none\n  output: text\n  checks: [{{program: [\"true\"]}}]\n---\nLook things up.\n"
    );
    let tool = "description = \"Looks a key up.\"\neffect = \"read\"\narguments = \"key\"\nresult = \"text\"\nprogram = [\"cat\"]\n";
    let files = [
        ("anthill.json", &*config.to_string()),
        ("bundle/bundle.toml", "name = \"bench\"\n"),
        ("bundle/roles/agent.md", &role),
        (&format!("bundle/tools/{BUNDLE_TOOL}.toml"), tool),
        ("project/README.md", ""),
        ("bundle/contracts/key.json", r#"{"type": "object"}"#),
    ];
    write_tree(folder.path(), &files)?;
    Ok(folder)
}

/// Returns the scope of a signal: the jobs' scope, or one of 200 other scopes under 20 top-level ones.
fn signal_scope(number: usize, options: &DaemonOptions) -> String {
    if options.same_scope {
        return SCOPE.to_owned();
    }
    format!("other{}/task{}", number % 20, number % 200)
}

fn goal(number: usize) -> String {
    sentence(2 * number + 1, 10)
}

/// Returns a reproducible sentence of invented words, with frequencies skewed as in natural language.
fn sentence(seed: usize, words: usize) -> String {
    const SYLLABLES: [&str; 16] = [
        "ba", "co", "du", "fe", "gi", "ha", "jo", "ku", "le", "mi", "no", "pa", "re", "su", "ti", "vo",
    ];
    let mut random = StdRng::seed_from_u64(seed as u64);
    let mut word = || {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "at most the vocabulary"
        )]
        let rank = (VOCABULARY_SIZE * random.random::<f64>().powi(3)) as usize;
        [0, 4, 8].map(|shift| SYLLABLES[(rank >> shift) % 16]).concat()
    };
    (0..words).map(|_| word()).collect::<Vec<_>>().join(" ")
}

async fn elapsed_ms<T>(work: impl Future<Output = Result<T, UserError>>) -> Result<f64, UserError> {
    let clock = SystemClock::new();
    let started = clock.mono();
    work.await?;
    Ok(clock.mono().saturating_sub(started).as_secs_f64() * 1e3)
}
