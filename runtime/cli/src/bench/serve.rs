//! `bench serve`: what it costs to ask a daemon over HTTP instead of a node in the own process.
//!
//! The daemon is this program as a child. It and an embedded node have the same configuration and begin with the same empty data
//! directory; they do the same jobs by turns, so each figure is a comparison within a turn. Processor time is that of both processes,
//! but for the thread on which the server of the model and the callers of the daemon run: what a caller takes depends on its client, and
//! is told apart. What the daemon's metrics take counts, which an embedded node does not keep.

use std::path::PathBuf;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::colony::Colony;
use anthill_contracts::ports::store::JobFilter;
use anthill_supervisors::node::Node;
use futures::future::BoxFuture;
use serde::Serialize;
use serde_json::json;
use tempfile::TempDir;

use super::agents::CALLS;
use super::chat::ChatServer;
use super::child::{Daemon, end_of, submit};
use super::process::CpuTimes;
use super::{BenchOptions, carry_out, demand_success, lay_out};
use crate::builder::NodeBuilder;
use crate::config::{Config, Overrides};
use crate::own_node::OwnNode;
use jobs::{ServedAgents, ServedTasks};
use start::Start;
use watchers::Watchers;

mod jobs;
mod start;
mod watchers;

/// The documents of jobs: a folder beside the configuration, and the name by which the daemon's callers know it.
const DOCUMENTS: &str = "documents";

/// Connections beside those of agents and watchers.
const FURTHER_CONNECTIONS: usize = 64;

/// How much the bench does.
#[derive(Debug, Clone)]
pub struct ServeOptions {
    /// The tasks of one job, and what all parts have in common.
    pub common: BenchOptions,
    /// This program.
    pub program: PathBuf,
    /// Agents at once, each in a job of its own.
    pub agents: usize,
    /// Watchers of one job.
    pub watchers: usize,
    /// Jobs that an earlier daemon has left open.
    pub open_jobs: usize,
}

/// What a daemon costs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Served {
    /// `serve`.
    pub bench: &'static str,
    /// Counted repetitions.
    pub repetitions: usize,
    /// From its start to its first work.
    pub start: Start,
    /// One job of many no-op tasks.
    pub tasks: ServedTasks,
    /// The same job with watchers.
    pub watchers: Watchers,
    /// Many jobs of one agent each.
    pub agents: ServedAgents,
}

/// Runs the bench.
pub async fn serve(options: &ServeOptions) -> Result<Served, UserError> {
    let pair = Box::pin(Pair::start(options)).await?;
    let agents = Box::pin(jobs::agents(&pair, options)).await?;
    let tasks = Box::pin(jobs::tasks(&pair, options)).await?;
    pair.stop().await?;
    // Another pair: what follows is for the daemon alone, whose memory is measured as well.
    let pair = Box::pin(Pair::start(options)).await?;
    let served = Served {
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

/// A daemon and an embedded node, and what both of them have.
struct Pair {
    daemon: Daemon,
    /// The daemon, as callers with the key of its admin see it.
    colony: Colony,
    embedded: OwnNode,
    /// The node of `embedded`, for many runs at once.
    node: Arc<Node>,
    server: ChatServer,
    /// The configuration.
    config: PathBuf,
    /// Removed when the rest is gone.
    folder: TempDir,
}

/// Who carries a job out.
#[derive(Clone, Copy)]
enum Host {
    Daemon,
    Embedded,
}

impl Pair {
    async fn start(options: &ServeOptions) -> Result<Self, UserError> {
        let folder = tempfile::Builder::new()
            .prefix("anthill-bench-")
            .tempdir_in(&options.common.dir)
            .map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
        let server = ChatServer::start_apart(CALLS).await?;
        let config = config(options, &server).to_string();
        let document = format!("{DOCUMENTS}/ant.txt");
        let files = [
            ("anthill.json", config.as_str()),
            (document.as_str(), "An ant that waits costs nothing.\n"),
        ];
        lay_out(folder.path(), &files)?;
        let config = folder.path().join("anthill.json");
        let daemon = Daemon::start(&options.program, &config, &folder.path().join("served")).await?;
        let overrides = Overrides {
            data_dir: Some(folder.path().join("embedded")),
            ..Overrides::default()
        };
        let of_embedded = Config::load(Some(&config), overrides)?;
        let embedded = Box::pin(NodeBuilder::new(&of_embedded).start()).await?;
        Ok(Self {
            colony: daemon.colony()?,
            daemon,
            node: Arc::new(embedded.node.clone()),
            embedded,
            server,
            config,
            folder,
        })
    }

    /// How a job for this host names its documents.
    fn documents(&self, host: Host) -> PathBuf {
        match host {
            Host::Daemon => PathBuf::from(DOCUMENTS),
            Host::Embedded => self.folder.path().join(DOCUMENTS),
        }
    }

    /// Carries a job out, and hears of nothing but its end.
    fn run(&self, host: Host, spec: JobSpec) -> BoxFuture<'static, Result<(), UserError>> {
        match host {
            Host::Daemon => {
                let colony = self.colony.clone();
                self.server.beside(async move {
                    let job_id = submit(&colony, spec).await?;
                    demand_success(end_of(&colony, job_id).await?)
                })
            }
            Host::Embedded => Box::pin(carry_out(Arc::clone(&self.node), spec)),
        }
    }

    /// Waits until the tables of all jobs are written: their cost belongs to the jobs.
    async fn settle(&self, host: Host) -> Result<(), UserError> {
        let newest = JobFilter {
            rows_max: 1,
            ..JobFilter::default()
        };
        match host {
            Host::Daemon => drop(self.colony.jobs.list(newest).await?),
            Host::Embedded => drop(self.embedded.store.jobs(newest).await?),
        }
        Ok(())
    }

    /// The processor time of both processes.
    fn cpu_times(&self) -> CpuTimes {
        CpuTimes::beside(&self.daemon.process())
    }

    async fn stop(self) -> Result<(), UserError> {
        self.daemon.end().await?;
        self.embedded.close().await
    }
}

/// What both hosts are told.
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
            "connections_max": options.agents + options.watchers + FURTHER_CONNECTIONS,
            // One caller stands for all of them.
            "requests_per_second_max": 1_000_000,
            "folders": { DOCUMENTS: DOCUMENTS },
        },
    })
}
