//! A node with a temporary data directory, for commands such as `role try` and `eval run` that persist
//! nothing.
//!
//! It runs real jobs on the real node. The command can wrap the node's ports to record their traffic or inject faults,
//! which is not done for nodes that persist their jobs.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::knowledge::KnowledgeStore as _;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::Store;
use anthill_host::services::jobs::stored_job_reads;
use anthill_store::{Engine, KnowledgeDb};
use anthill_supervisors::node::{JobRun, Node, NodeArguments};
use anthill_supervisors::watch::{JobEnd, JobUpdate};
use futures::FutureExt as _;
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::boot;
use crate::builder::NodeBuilder;
use crate::config::Config;
use crate::console::CommandFailure;
use crate::local_node::LocalNode;
use crate::os_signals::OsSignals;

/// The exit code of a command that was stopped by an OS signal.
pub(crate) const STOPPED_EXIT: u8 = 130;

/// The notice that the job runs as a draft.
pub(crate) const DRAFT_NOTICE: &str =
    "running as a draft: calls of tools that write are recorded, not executed";

/// Whether a bundle's jobs must run as drafts on a temporary node. True if the bundle has a write tool, because the
/// node's effect ledger is deleted afterwards, so a real write could never be resolved or undone.
pub(crate) fn needs_draft(bundle: &Bundle) -> bool {
    bundle.tools.values().any(|tool| tool.effect.writes())
}

/// A node and its temporary directory.
pub(crate) struct EmbeddedNode {
    node: Node,
    store: Arc<dyn Engine>,
    knowledge: Arc<KnowledgeDb>,
    signals: OsSignals,
    stopping: JoinSet<()>,
    /// Declared last, so that it is removed after the other fields are dropped.
    _folder: TempDir,
}

impl EmbeddedNode {
    /// Starts a node in a temporary directory. `wrap` can modify the node's arguments first.
    pub(crate) async fn start(
        config: &Config,
        wrap: impl FnOnce(NodeArguments) -> NodeArguments,
    ) -> Result<Self, CommandFailure> {
        // Listen before starting the node. After an earlier listener in this process, signals have lost their
        // default action, so one that arrived during startup would be ignored.
        let signals = OsSignals::listen()?;
        let folder = tempfile::tempdir().map_err(|error| UserError::new(&codes::DATA_NOT_WRITABLE, error))?;
        let data_dir = folder.path().join("data");
        let starting = NodeBuilder::new(config).trial_in(&data_dir).start_with(wrap);
        let LocalNode {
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

    /// Returns read access to the recorded jobs.
    pub(crate) fn jobs(&self) -> Arc<dyn JobReads> {
        stored_job_reads(Arc::clone(&self.store) as _, boot::clock(), Arc::new(|| true))
    }

    pub(crate) fn store(&self) -> &dyn Store {
        &*self.store
    }

    /// Whether a stop signal has arrived, including between two jobs.
    pub(crate) fn is_stopping(&mut self) -> bool {
        !self.stopping.is_empty() || self.signals.next().now_or_never().is_some()
    }

    /// Runs a job until it ends or pauses. A first OS signal stops the node gracefully, which pauses the job. After a
    /// second one, this returns `None` at once.
    pub(crate) async fn run(&mut self, spec: JobSpec) -> Result<Option<(JobId, JobEnd)>, CommandFailure> {
        let run = self.node.submit(spec).await?;
        self.follow(run).await
    }

    /// Resumes a paused job, and waits like [`Self::run`].
    pub(crate) async fn resume(&mut self, job_id: JobId) -> Result<Option<(JobId, JobEnd)>, CommandFailure> {
        let run = self.node.resume(job_id, None).await?;
        self.follow(run).await
    }

    async fn follow(&mut self, run: JobRun) -> Result<Option<(JobId, JobEnd)>, CommandFailure> {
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

    /// Stops the node. The store remains readable.
    pub(crate) async fn stop(&self) {
        self.node.stop().await;
    }
}

impl Drop for EmbeddedNode {
    fn drop(&mut self) {
        // Stop the writer threads, which would otherwise recreate the directory. Errors are ignored, because the data
        // is discarded.
        let _ = (self.knowledge.close(), self.store.close());
    }
}
