//! A node in a data directory of its own that is gone with it: for commands that try something out and keep nothing.
//!
//! It carries out a real job on the real node. The command that starts it can wrap the node's ports, to write down what
//! is said or to inject faults. Nodes that keep their jobs are started without that.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::colony::JobReads;
use anthill_contracts::ports::knowledge::KnowledgeStore as _;
use anthill_contracts::ports::store::Store;
use anthill_daemon::services::jobs::recorded;
use anthill_store::{Engine, KnowledgeDb};
use anthill_supervisors::node::{JobRun, Node, NodeArguments};
use anthill_supervisors::watch::{JobEnd, JobUpdate};
use futures::FutureExt as _;
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::boot;
use crate::builder::NodeBuilder;
use crate::config::Config;
use crate::console::Failure;
use crate::own_node::OwnNode;
use crate::signals::Signals;

/// Exit code of a command that a signal has stopped.
pub(crate) const STOPPED: u8 = 130;

/// The notice that a trial runs as a draft.
pub(crate) const DRAFT_NOTICE: &str =
    "running as a draft: calls of tools that write are recorded, not executed";

/// Whether trials of a bundle must be drafts. Their ledger is deleted afterwards, so no write could be resolved or undone.
pub(crate) fn needs_draft(bundle: &Bundle) -> bool {
    bundle.tools.values().any(|tool| tool.effect.writes())
}

/// The node with its folder.
pub(crate) struct EmbeddedNode {
    node: Node,
    store: Arc<dyn Engine>,
    knowledge: Arc<KnowledgeDb>,
    signals: Signals,
    stopping: JoinSet<()>,
    /// Removed when the rest is gone.
    _folder: TempDir,
}

impl EmbeddedNode {
    /// Starts the node of this configuration in a folder of its own, with what `wrap` makes of its arguments.
    pub(crate) async fn start(
        config: &Config,
        wrap: impl FnOnce(NodeArguments) -> NodeArguments,
    ) -> Result<Self, Failure> {
        // Before anything else: once a process has listened for signals, they no longer end it by themselves.
        let signals = Signals::listen()?;
        let folder = tempfile::tempdir().map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
        let data_dir = folder.path().join("data");
        let starting = NodeBuilder::new(config).trial_in(&data_dir).start_with(wrap);
        let OwnNode {
            node,
            store,
            knowledge,
            ..
        } = Box::pin(starting).await?;
        Ok(Self {
            node,
            store,
            knowledge,
            signals,
            stopping: JoinSet::new(),
            _folder: folder,
        })
    }

    /// The jobs as they are recorded.
    pub(crate) fn jobs(&self) -> Arc<dyn JobReads> {
        recorded(Arc::clone(&self.store) as _, boot::clock(), Arc::new(|| true))
    }

    /// What the jobs have left behind.
    pub(crate) fn store(&self) -> &dyn Store {
        &*self.store
    }

    /// Whether a signal has asked the process to stop, also between two jobs.
    pub(crate) fn is_stopping(&mut self) -> bool {
        !self.stopping.is_empty() || self.signals.next().now_or_never().is_some()
    }

    /// Carries a job out until it ends or pauses. A first signal stops the node in order, and the job pauses; after a
    /// second one nothing is waited for, and there is no end to tell.
    pub(crate) async fn run(&mut self, spec: JobSpec) -> Result<Option<(JobId, JobEnd)>, Failure> {
        let run = self.node.submit(spec).await?;
        self.follow(run).await
    }

    /// Goes on with a job that has paused.
    pub(crate) async fn resume(&mut self, job_id: JobId) -> Result<Option<(JobId, JobEnd)>, Failure> {
        let run = self.node.resume(job_id, None).await?;
        self.follow(run).await
    }

    async fn follow(&mut self, run: JobRun) -> Result<Option<(JobId, JobEnd)>, Failure> {
        let JobRun { job_id, mut watch } = run;
        loop {
            let update = tokio::select! {
                update = watch.next() => update?,
                () = self.signals.next() => {
                    if !self.stopping.is_empty() {
                        return Ok(None);
                    }
                    let node = self.node.clone();
                    self.stopping.spawn(async move { node.stop().await });
                    continue;
                }
            };
            match update {
                Some(JobUpdate::Ended(end)) => return Ok(Some((job_id, end))),
                Some(_) => {}
                None => {
                    return Err(
                        UserError::new(&codes::DEFECT, "the job's lead exited without a result").into(),
                    );
                }
            }
        }
    }

    /// Stops the node; what its jobs have left behind can still be read.
    pub(crate) async fn stop(&self) {
        self.node.stop().await;
    }
}

impl Drop for EmbeddedNode {
    fn drop(&mut self) {
        // A thread that still wrote would make the folder anew; what cannot be kept is not wanted either.
        let _ = (self.knowledge.close(), self.store.close());
    }
}
