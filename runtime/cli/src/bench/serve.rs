//! `bench serve`: the overhead of calling a daemon over HTTP instead of an embedded node.
//!
//! The daemon is a child process of this executable. It and the embedded node have the same configuration and
//! start with empty data directories. They run the same jobs alternately, and are compared within each round.
//! CPU time covers both processes, except for the thread that runs the model server and the daemon's HTTP
//! clients. The clients' cost depends on their implementation, and is reported separately. The cost of the
//! daemon's metrics is included, although an embedded node records none.

use std::path::PathBuf;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::services::CallerServices;
use anthill_contracts::ports::store::JobFilter;
use anthill_supervisors::node::Node;
use futures::future::BoxFuture;
use serde::Serialize;
use serde_json::json;
use tempfile::TempDir;

use super::agents::CALLS;
use super::chat::ChatServer;
use super::child::{ChildDaemon, submit, wait_for_end};
use super::process::CpuTimes;
use super::{BenchOptions, require_success, run_to_end, write_tree};
use crate::builder::NodeBuilder;
use crate::config::{Config, Overrides};
use crate::local_node::LocalNode;
use jobs::{ServedAgents, ServedTasks};
use start::StartupTimes;
use watchers::WatchersCost;

mod jobs;
mod start;
mod watchers;

/// The jobs' input folder, next to the configuration file. Also the name by which the daemon's callers refer to it.
const DOCUMENTS: &str = "documents";

/// Connections allowed beyond one per agent and watcher.
const EXTRA_CONNECTIONS: usize = 64;

/// Options of `bench serve`.
#[derive(Debug, Clone)]
pub struct ServeOptions {
    /// The options that all benchmarks share. Their `n` is the number of tasks per job.
    pub common: BenchOptions,
    /// The path of this executable.
    pub program: PathBuf,
    /// Number of concurrent agents, each in its own job.
    pub agents: usize,
    /// Number of watchers of one job.
    pub watchers: usize,
    /// Number of unfinished jobs left by a previous daemon.
    pub open_jobs: usize,
}

/// The overhead of a daemon.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ServeCost {
    pub bench: &'static str,
    pub repetitions: usize,
    /// The time until the daemon is ready.
    pub start: StartupTimes,
    /// One job of many no-op tasks.
    pub tasks: ServedTasks,
    /// One job of many no-op tasks, with watchers.
    pub watchers: WatchersCost,
    /// Many jobs of one agent each.
    pub agents: ServedAgents,
}

/// Runs `bench serve`.
pub async fn serve(options: &ServeOptions) -> Result<ServeCost, UserError> {
    let pair = Box::pin(HostPair::start(options)).await?;
    let agents = Box::pin(jobs::measure_agents(&pair, options)).await?;
    let tasks = Box::pin(jobs::measure_tasks(&pair, options)).await?;
    pair.stop().await?;
    // Start a fresh daemon and node, because the remaining benchmarks measure only the daemon, including its
    // memory.
    let pair = Box::pin(HostPair::start(options)).await?;
    let served = ServeCost {
        bench: "serve",
        repetitions: options.common.repetitions,
        start: Box::pin(start::start(&pair, options)).await?,
        tasks,
        watchers: Box::pin(watchers::watchers(&pair, options)).await?,
        agents,
    };
    pair.stop().await?;
    Ok(served)
}

/// A daemon and an embedded node, with their shared fixtures.
struct HostPair {
    daemon: ChildDaemon,
    /// A client of the daemon, with its admin key.
    client: CallerServices,
    embedded: LocalNode,
    /// The node of `embedded`, shared between concurrent runs.
    node: Arc<Node>,
    server: ChatServer,
    config: PathBuf,
    /// Declared last, so that it is dropped last.
    folder: TempDir,
}

/// The node that runs a job.
#[derive(Clone, Copy)]
enum BenchHost {
    Daemon,
    Embedded,
}

impl HostPair {
    async fn start(options: &ServeOptions) -> Result<Self, UserError> {
        let folder = tempfile::Builder::new()
            .prefix("anthill-bench-")
            .tempdir_in(&options.common.dir)
            .map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
        let server = ChatServer::start_on_thread(CALLS).await?;
        let config = config(options, &server).to_string();
        let document = format!("{DOCUMENTS}/ant.txt");
        let files = [
            ("anthill.json", config.as_str()),
            (document.as_str(), "An ant that waits costs nothing.\n"),
        ];
        write_tree(folder.path(), &files)?;
        let config = folder.path().join("anthill.json");
        let daemon = ChildDaemon::start(&options.program, &config, &folder.path().join("served")).await?;
        let overrides = Overrides {
            data_dir: Some(folder.path().join("embedded")),
            ..Overrides::default()
        };
        let of_embedded = Config::load(Some(&config), overrides)?;
        let embedded = Box::pin(NodeBuilder::new(&of_embedded).start()).await?;
        Ok(Self {
            client: daemon.admin_client()?,
            daemon,
            node: Arc::new(embedded.node.clone()),
            embedded,
            server,
            config,
            folder,
        })
    }

    /// Returns the path by which a job on `host` refers to its documents.
    fn documents_path(&self, host: BenchHost) -> PathBuf {
        match host {
            BenchHost::Daemon => PathBuf::from(DOCUMENTS),
            BenchHost::Embedded => self.folder.path().join(DOCUMENTS),
        }
    }

    /// Runs a job, and waits only for its end.
    fn run(&self, host: BenchHost, spec: JobSpec) -> BoxFuture<'static, Result<(), UserError>> {
        match host {
            BenchHost::Daemon => {
                let services = self.client.clone();
                self.server.run_on_thread(async move {
                    let job_id = submit(&services, spec).await?;
                    require_success(wait_for_end(&services, job_id).await?)
                })
            }
            BenchHost::Embedded => Box::pin(run_to_end(Arc::clone(&self.node), spec)),
        }
    }

    /// Waits until the query tables of all jobs are written, since that is part of the jobs' cost.
    async fn wait_for_query_tables(&self, host: BenchHost) -> Result<(), UserError> {
        let newest = JobFilter {
            rows_max: 1,
            ..JobFilter::default()
        };
        match host {
            BenchHost::Daemon => drop(self.client.jobs.list(newest).await?),
            BenchHost::Embedded => drop(self.embedded.store.jobs(newest).await?),
        }
        Ok(())
    }

    /// Takes a snapshot of both processes' CPU time.
    fn cpu_times(&self) -> CpuTimes {
        CpuTimes::capture(&self.daemon.pid())
    }

    async fn stop(self) -> Result<(), UserError> {
        self.daemon.kill().await?;
        self.embedded.close().await
    }
}

/// Returns the configuration of both hosts.
fn config(options: &ServeOptions, server: &ChatServer) -> serde_json::Value {
    json!({
        "telemetry": { "metrics_addr": "127.0.0.1:0" },
        "models": { "providers": { "loopback": {
            "kind": "openai",
            "base_url": server.base_url(),
            "proxy": "none",
            "concurrency_max": options.agents,
        }}},
        "serve": {
            "listen": "127.0.0.1:0",
            "jobs_max": options.agents + 1,
            "agents_max": options.agents,
            "connections_max": options.agents + options.watchers + EXTRA_CONNECTIONS,
            // Effectively disable the rate limit, because all requests use the same key.
            "requests_per_second_max": 1_000_000,
            "folders": { DOCUMENTS: DOCUMENTS },
        },
    })
}
