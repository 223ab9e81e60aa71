//! Benches: what the runtime itself costs, beside the physical limit measured in the same run.
//!
//! Each bench runs the real node on the real store in a directory of its own, several times, and reports medians. The
//! floor is what the disk allows: the same bytes, written and synced to a plain file in the same batches. Machines
//! are shared and noisy, so the ratio to the floor is the figure to compare; single rates are not.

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
mod lifecycle;
mod process;
mod programs;
mod serve;
mod synthetic;
mod turns;
mod watched;

pub use agents::agents;
pub use chain::chain;
pub use daemon::{DaemonOptions, daemon, mcp, recall, workspace};
pub use effects::effects;
pub use fanout::fanout;
pub use gossip::gossip;
pub use idle::{idle, parked};
pub use lifecycle::lifecycle;
pub use programs::programs;
pub use serve::{ServeOptions, serve};
pub use watched::watched;

/// How often a bench repeats, and how much it does each time.
#[derive(Debug, Clone)]
pub struct BenchOptions {
    /// Tasks, jobs or agents.
    pub n: usize,
    /// Repetitions; the first one is not counted.
    pub repetitions: usize,
    /// How many run at once.
    pub parallel: usize,
    /// Where the data directories are made; removed afterwards.
    pub dir: PathBuf,
}

/// The least, the middle and the most of some measurements.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    /// The least.
    pub min: f64,
    /// The middle.
    pub median: f64,
    /// The most.
    pub max: f64,
}

impl Spread {
    /// The spread of some values; zeros where there are none.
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

/// The middle of some measurements, and how well it is known.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Middle {
    /// The lower end of the interval in which the true one lies, with at least 95 % certainty.
    pub low: f64,
    /// The middle.
    pub median: f64,
    /// The upper end.
    pub high: f64,
}

impl Middle {
    /// How probable it may be that the true one lies beyond one end of the interval.
    const BEYOND: f64 = 0.025;

    /// That of some values. Their ranks alone count, so one that lies far off moves little. Of fewer than six values the interval
    /// takes in all, and says less.
    pub fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let count = values.len();
        // Each value lies below the true middle or above it, as a coin falls.
        let mut chance = (0..count).fold(1.0_f64, |chance, _| chance / 2.0);
        let mut left_out = 0;
        let mut beyond = chance;
        loop {
            chance *= (count - left_out) as f64 / (left_out + 1) as f64;
            beyond += chance;
            if beyond > Self::BEYOND {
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

/// The value below which this share of the sorted values lies.
fn quantile(sorted: &[f64], share: f64) -> f64 {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "an index into a short list"
    )]
    let index = ((sorted.len().saturating_sub(1)) as f64 * share).round() as usize;
    sorted.get(index).copied().unwrap_or_default()
}

/// A real node on a store of its own.
struct Rig {
    clock: Arc<dyn Clock>,
    store: Arc<SqliteStore>,
    node: Node,
    dir: PathBuf,
}

impl Rig {
    async fn start(parent: &Path, name: &str) -> Result<Self, UserError> {
        Self::with_documents(parent, name, 0).await
    }

    /// A node whose jobs read this many documents, which are made up.
    async fn with_documents(parent: &Path, name: &str, documents: usize) -> Result<Self, UserError> {
        Self::with_models(parent, name, documents, ModelsConfig::default()).await
    }

    /// The same with these models.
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

    /// Every frame of a job.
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

    /// Every frame of a job, encoded. Read page by page: the decoded journal of a large job is larger than the job.
    async fn encoded(&self, job_id: JobId) -> Result<Vec<Vec<u8>>, UserError> {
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

/// A job whose map of `n` no-op tasks is the runtime's own work and nothing else.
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

/// Refuses to measure a job that did not end well.
fn demand_success(end: JobEnd) -> Result<(), UserError> {
    match end.problem {
        Some(problem) => Err(problem),
        None if end.status == JobStatus::Succeeded => Ok(()),
        None => {
            let message = format!("benchmark job ended with status {}: {}", end.status, end.detail);
            Err(UserError::new(&codes::DEFECT, message))
        }
    }
}

/// Carries a job out on a node of this process, and hears of nothing but its end.
async fn carry_out(node: Arc<Node>, spec: JobSpec) -> Result<(), UserError> {
    let mut run = node.submit(spec).await?;
    demand_success(run.watch.end().await)
}

/// Writes files below a scratch folder, with the folders above them.
fn lay_out(folder: &Path, files: &[(&str, &str)]) -> Result<(), UserError> {
    let write = |(path, text): &(&str, &str)| {
        let path = folder.join(path);
        std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
        std::fs::write(path, text)
    };
    let written = files.iter().try_for_each(write);
    written.map_err(|error: std::io::Error| UserError::new(&codes::DATA_NOT_WRITABLE, error))
}

/// Writes what a scripted model says, for the jobs of one bench; answers with the model's name.
fn scripted(dir: &Path, name: &str, rules: &str) -> Result<String, UserError> {
    let path = dir.join(name).with_extension("toml");
    std::fs::write(&path, rules).map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
    Ok(format!("scripted/{}", path.display()))
}

/// A job with one agent that never gets its answer, and others that wait for its place.
fn parked_job(dir: &Path) -> Result<JobSpec, UserError> {
    let model = scripted(dir, "hangs", "[[rules]]\nfault = \"hang\"\n")?;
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

/// Counts what the store does, for the size of its batches.
fn recorder() -> Option<PrometheusHandle> {
    PrometheusBuilder::new().install_recorder().ok()
}

/// The value of a metric without labels in a scrape.
fn scraped(text: &str, name: &str) -> Option<f64> {
    let line = text
        .lines()
        .find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(' ')))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests;
