//! Benchmarks of the runtime's own overhead, compared with the physical limit measured in the same run.
//!
//! Each benchmark runs the real node on the real store in its own directory, several times, and reports
//! medians. The baseline, called the floor, writes the same bytes to a plain file and syncs them in the same
//! batches. Machines are shared and noisy, so compare the ratio to the floor, not absolute rates.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_actors::gate::Gate;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::signal::GuardMode;
use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::policy::NoRules;
use anthill_contracts::ports::store::{Close, JobStatus, JournalStore, Store};
use anthill_knowledge::Params;
use anthill_models::{ModelsConfig, Registry};
use anthill_store::{MemoryKnowledge, SqliteStore, StoreOptions};
use anthill_supervisors::node::{Node, NodeArguments};
use anthill_tools::toolbox::{StandardToolbox, post_artifact_spec};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use synthetic::SyntheticSources;

use crate::boot::random;

mod agents;
mod chain;
mod chat;
mod child;
mod daemon;
mod effects;
mod fanout;
mod floor;
mod gossip;
mod idle;
mod interleave;
mod lifecycle;
mod process;
mod programs;
mod serve;
mod synthetic;
mod telemetry_overhead;

pub use agents::agents;
pub use chain::chain;
pub use daemon::{DaemonOptions, daemon, mcp, recall, workspace};
pub use effects::effects;
pub use fanout::fanout;
pub use gossip::gossip;
pub use idle::{idle, measure_parked};
pub use lifecycle::lifecycle;
pub use programs::programs;
pub use serve::{ServeOptions, serve};
pub use telemetry_overhead::measure_telemetry;

/// The size and number of repetitions of a benchmark.
#[derive(Debug, Clone)]
pub struct BenchOptions {
    /// The number of tasks, jobs or agents.
    pub n: usize,
    /// The number of counted repetitions, which follow one warm-up.
    pub repetitions: usize,
    /// The number of tasks, jobs or agents that run concurrently.
    pub parallel: usize,
    /// The parent of the data directories, which are removed afterwards.
    pub dir: PathBuf,
}

/// The minimum, median and maximum of some measurements.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct SampleSpread {
    pub min: f64,
    pub median: f64,
    pub max: f64,
}

impl SampleSpread {
    /// Computes the spread of `values`. All three results are zero if `values` is empty.
    pub fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let at = |share: f64| quantile(&values, share);
        Self {
            min: at(0.0),
            median: at(0.5),
            max: at(1.0),
        }
    }
}

/// The median of some measurements, with a confidence interval.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct MedianEstimate {
    /// The lower end of the interval, which contains the true median with at least 95 % confidence.
    pub low: f64,
    pub median: f64,
    /// The upper end of the interval.
    pub high: f64,
}

impl MedianEstimate {
    /// The maximum probability that the true median is beyond one end of the interval.
    const TAIL_PROBABILITY: f64 = 0.025;

    /// Estimates the median of `values`. Only their ranks count, so an outlier has little effect. With fewer than six
    /// values, the interval spans all of them and has lower confidence.
    pub fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let count = values.len();
        // Each value is equally likely to be below or above the true median, so the counts are binomial.
        let mut chance = (0..count).fold(1.0_f64, |chance, _| chance / 2.0);
        let mut left_out = 0;
        let mut beyond = chance;
        loop {
            chance *= (count - left_out) as f64 / (left_out + 1) as f64;
            beyond += chance;
            if beyond > Self::TAIL_PROBABILITY {
                break;
            }
            left_out += 1;
        }
        let at = |index: usize| values.get(index).copied().unwrap_or_default();
        Self {
            low: at(left_out),
            median: f64::midpoint(at(count.saturating_sub(1) / 2), at(count / 2)),
            high: at(count.saturating_sub(left_out + 1)),
        }
    }
}

/// Returns a quantile of sorted values. `share` ranges from 0 to 1.
fn quantile(sorted: &[f64], share: f64) -> f64 {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "an index into a short list"
    )]
    let index = ((sorted.len().saturating_sub(1)) as f64 * share).round() as usize;
    sorted.get(index).copied().unwrap_or_default()
}

/// A real node with its own temporary store.
struct BenchRig {
    clock: Arc<dyn Clock>,
    store: Arc<SqliteStore>,
    node: Node,
    dir: PathBuf,
}

impl BenchRig {
    async fn start(parent: &Path, name: &str) -> Result<Self, UserError> {
        Self::with_documents(parent, name, 0).await
    }

    /// Starts a node whose jobs read this many synthetic documents.
    async fn with_documents(parent: &Path, name: &str, documents: usize) -> Result<Self, UserError> {
        Self::with_models(parent, name, documents, ModelsConfig::default()).await
    }

    /// Like [`Self::with_documents`], but with these models.
    async fn with_models(
        parent: &Path,
        name: &str,
        documents: usize,
        models: ModelsConfig,
    ) -> Result<Self, UserError> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let dir = parent.join(format!("anthill-bench-{name}-{:x}", random()));
        let store = Arc::new(SqliteStore::open(
            &dir,
            Arc::clone(&clock),
            StoreOptions::default(),
        )?);
        let keys = Arc::new(|_: &str| None);
        let models: Arc<dyn Models> = Arc::new(Registry::new(
            models,
            keys,
            Arc::clone(&clock),
            Arc::new(anthill_brief::extract::answer),
        )?);
        let arguments = NodeArguments {
            policy: Arc::new(NoRules),
            node_id: NodeId::new(clock.now().0, random()),
            clock: Arc::clone(&clock),
            random: Arc::new(random),
            store: Arc::<SqliteStore>::clone(&store),
            models,
            knowledge: Arc::new(MemoryKnowledge::default()),
            builtins: Arc::from([]),
            params: Params::default(),
            groups: BTreeSet::new(),
            guards: GuardMode::default(),
            embedder: None,
            archive: None,
            toolbox: Arc::new(StandardToolbox::new()),
            answer_tool: post_artifact_spec(),
            open_sources: Arc::new(move |_| Ok(Arc::new(SyntheticSources { documents }))),
            bundles: crate::bundles::ports(&dir),
            gate: Gate::open(),
        };
        let node = Node::start(arguments).await?;
        Ok(Self {
            clock,
            store,
            node,
            dir,
        })
    }

    fn store(&self) -> &dyn Store {
        &*self.store
    }

    /// Reads all frames of a job.
    async fn journal(&self, job_id: JobId) -> Result<Vec<Frame>, UserError> {
        const PAGE_FRAMES: usize = 512;
        let mut frames: Vec<Frame> = Vec::new();
        loop {
            let next = frames.last().map_or(1, |last| last.seq + 1);
            let page = self.store.frames(job_id, next, PAGE_FRAMES).await?;
            if page.is_empty() {
                return Ok(frames);
            }
            frames.extend(page);
        }
    }

    /// Returns all frames of a job, encoded. Reads page by page, because decoding a large journal all at once takes
    /// more memory than running the job does.
    async fn encoded_journal(&self, job_id: JobId) -> Result<Vec<Vec<u8>>, UserError> {
        const PAGE_FRAMES: usize = 64;
        let mut encoded = Vec::new();
        loop {
            let next = encoded.len() as u64 + 1;
            let page = self.store.frames(job_id, next, PAGE_FRAMES).await?;
            if page.is_empty() {
                return Ok(encoded);
            }
            for frame in page {
                encoded
                    .push(rmp_serde::to_vec(&frame).map_err(|error| UserError::new(&codes::DEFECT, error))?);
            }
        }
    }

    /// Stops the node and removes its data.
    async fn stop(self) -> Result<(), UserError> {
        self.node.stop().await;
        self.store.close()?;
        std::fs::remove_dir_all(&self.dir).map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))
    }
}

/// Returns a job that maps `n` no-op tasks, and so measures only the runtime's own work.
fn noop_job(n: usize, parallel: usize) -> Result<JobSpec, UserError> {
    let items: Vec<String> = (0..n).map(|index| format!("item {index}")).collect();
    let spec = serde_json::json!({
        "name": "bench",
        "goal": "do nothing, durably",
        "shape": "plan",
        "work": { "workers_max": parallel },
        "plan": { "nodes": [
            { "id": "work", "kind": "map", "items": items },
            { "id": "joined", "kind": "join", "deps": ["work"] },
        ]},
    });
    parse(spec)
}

fn parse<T: DeserializeOwned>(value: Value) -> Result<T, UserError> {
    serde_json::from_value(value).map_err(|error| UserError::new(&codes::DEFECT, error))
}

/// Fails unless a job succeeded, so that a failed run is never counted as a measurement.
fn require_success(end: JobEnd) -> Result<(), UserError> {
    match end.problem {
        Some(problem) => Err(problem),
        None if end.status == JobStatus::Succeeded => Ok(()),
        None => {
            let message = format!("benchmark job ended with status {}: {}", end.status, end.detail);
            Err(UserError::new(&codes::DEFECT, message))
        }
    }
}

/// Runs a job on a node of this process, and waits only for its end.
async fn run_to_end(node: Arc<Node>, spec: JobSpec) -> Result<(), UserError> {
    let mut run = node.submit(spec).await?;
    require_success(run.watch.end().await)
}

/// Writes files under a scratch folder, creating their parent directories.
fn write_tree(folder: &Path, files: &[(&str, &str)]) -> Result<(), UserError> {
    let write = |(path, text): &(&str, &str)| {
        let path = folder.join(path);
        std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
        std::fs::write(path, text)
    };
    let written = files.iter().try_for_each(write);
    written.map_err(|error: std::io::Error| UserError::new(&codes::DATA_NOT_WRITABLE, error))
}

/// Writes the rules of a scripted model for one benchmark, and returns the model's name.
fn write_script(dir: &Path, name: &str, rules: &str) -> Result<String, UserError> {
    let path = dir.join(name).with_extension("toml");
    std::fs::write(&path, rules).map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
    Ok(format!("scripted/{}", path.display()))
}

/// Returns a job whose only worker agent waits for a model that never responds, so that all other tasks stay queued.
fn parked_job(dir: &Path) -> Result<JobSpec, UserError> {
    let model = write_script(dir, "hangs", "[[rules]]\nfault = \"hang\"\n")?;
    let spec = serde_json::json!({
        "name": "parked",
        "goal": "wait",
        "shape": "map_reduce_verify",
        "model": model,
        "inputs": [{ "path": dir }],
        "work": { "workers_max": 1 },
    });
    parse(spec)
}

/// Installs a metrics recorder, from which the store's batch sizes are read.
fn install_metrics_recorder() -> Option<PrometheusHandle> {
    PrometheusBuilder::new().install_recorder().ok()
}

/// Returns the value of an unlabelled metric in a scrape.
fn scraped_value(text: &str, name: &str) -> Option<f64> {
    let line = text
        .lines()
        .find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(' ')))?;
    line.rsplit(' ').next()?.parse().ok()
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    MedianEstimate as Middle, SampleSpread as Spread, measure_parked as parked, measure_telemetry as watched,
};

#[cfg(test)]
mod tests;
