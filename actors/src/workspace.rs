//! A job's workspace: opens task copies from the store and the blackboard, and merges them with the latest state.

use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{ArtifactId, JobId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::state::{TaskCopy, WorkspaceState};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::workspace::CHANGES;
use anthill_contracts::ports::store::Store;
use anthill_contracts::ports::tool::Toolbox;
use anthill_contracts::ports::workspace::{RebaseOutcome, Workspace, WorkspaceCommandConfig};
use tokio::sync::OnceCell;

use crate::agent::MergedCopy;
use crate::blackboard::BlackboardHandle;

/// Maximum number of conflicting files that are listed for a worker.
const CONFLICTS_MAX: usize = 20;

/// The workspace of one job.
pub struct JobWorkspace {
    job_id: JobId,
    packs: Vec<Digest>,
    commands: WorkspaceCommandConfig,
    store: Arc<dyn Store>,
    blackboard: BlackboardHandle,
    toolbox: Arc<dyn Toolbox>,
    /// The original files, which all copies share.
    base: OnceCell<Arc<dyn Workspace>>,
}

/// The result of a merge, for the critic to check.
pub(crate) struct WorkspaceMerge {
    pub(crate) copy: MergedCopy,
    pub(crate) files: Arc<dyn Workspace>,
    pub(crate) conflict: Option<Violation>,
}

impl JobWorkspace {
    /// Creates a workspace whose original files are in the blobs `packs`. They are loaded on first use.
    pub fn new(
        job_id: JobId,
        packs: Vec<Digest>,
        commands: WorkspaceCommandConfig,
        store: Arc<dyn Store>,
        blackboard: BlackboardHandle,
        toolbox: Arc<dyn Toolbox>,
    ) -> Self {
        let base = OnceCell::new();
        Self {
            job_id,
            packs,
            commands,
            store,
            blackboard,
            toolbox,
            base,
        }
    }

    /// Returns the original files.
    pub async fn base(&self) -> Result<Arc<dyn Workspace>, AgentFailure> {
        let opening = || async {
            let packs = self.blobs(&self.packs).await?;
            let toolbox = Arc::clone(&self.toolbox);
            let commands = self.commands.clone();
            run_blocking(move || toolbox.workspace(&packs, commands)).await
        };
        self.base.get_or_try_init(opening).await.cloned()
    }

    /// Reconstructs a task's copy from its journaled description.
    pub(crate) async fn open(&self, copy: &TaskCopy) -> Result<Arc<dyn Workspace>, AgentFailure> {
        let mut changes = self.merges(copy).await?;
        if changes.len() < copy.merges as usize && copy.upstream.is_none() {
            return Err(AgentFailure::defect(
                "the blackboard lacks a version of the workspace",
            ));
        }
        changes.truncate(copy.merges as usize);
        changes.extend(&copy.edits);
        let base = self.base().await?;
        let changes = self.blobs(&changes).await?;
        run_blocking(move || base.branch(&changes)).await
    }

    /// Returns a patch of all merged changes, plus the non-conflicting changes in `unfinished`.
    pub async fn patch(&self, unfinished: &[TaskCopy]) -> Result<Blob, AgentFailure> {
        let files = self.merge(&TaskCopy::default()).await?.files;
        let mut changes = Vec::new();
        for copy in unfinished {
            changes.extend(self.merge(copy).await?.copy.changes);
        }
        run_blocking(move || {
            let mut taken = Vec::new();
            for own in changes {
                taken.extend(files.rebase(&[own], &taken)?.changes);
            }
            Ok(files.branch(&taken)?.patch())
        })
        .await
    }

    /// Merges a task's copy with the changes that other tasks have merged since the copy was made.
    pub(crate) async fn merge(&self, copy: &TaskCopy) -> Result<WorkspaceMerge, AgentFailure> {
        let origin = self
            .open(&TaskCopy {
                edits: Vec::new(),
                ..copy.clone()
            })
            .await?;
        let merges = self.merges(copy).await?;
        let mut others = self
            .blobs(merges.get(copy.merges as usize..).unwrap_or_default())
            .await?;
        let own = self.blobs(&copy.edits).await?;
        let onto = u32::try_from(merges.len()).unwrap_or(u32::MAX);
        run_blocking(move || {
            let RebaseOutcome { changes, conflicts } = origin.rebase(&own, &others)?;
            others.extend(changes.clone());
            let conflict = match conflicts.len() {
0 => None,
count => Some(Violation {
                    reason: ReasonCode::MergeConflict,
                    detail: format!(
                        "another agent has changed the same place in {count} of your files: {}. These files now have its version, \
                         and your other changes are kept. Read them, and make your change again",
                        conflicts[..count.min(CONFLICTS_MAX)].join(", ")
                    ),
                }),
            };
            Ok(WorkspaceMerge { copy: MergedCopy { onto, changes }, files: origin.branch(&others)?, conflict })
        })
        .await
    }

    /// Returns the digests of the merged changes. The blackboard exposes a version only once it is durable.
    async fn merges(&self, copy: &TaskCopy) -> Result<Vec<Digest>, AgentFailure> {
        let history = self
            .blackboard
            .history(ArtifactId::derive(WorkspaceState::owner(self.job_id), CHANGES))
            .await;
        let history = history.map_err(|error| AgentFailure::defect(error.to_string()))?;
        let mut changes: Vec<Digest> = history.iter().map(|version| version.body).collect();
        let above: Vec<_> =
            std::iter::successors(copy.upstream.as_deref(), |copy| copy.upstream.as_deref()).collect();
        for parent in above.into_iter().rev() {
            changes.truncate(parent.merges as usize);
            changes.extend(&parent.edits);
        }
        Ok(changes)
    }

    async fn blobs(&self, digests: &[Digest]) -> Result<Vec<Blob>, AgentFailure> {
        let mut blobs = Vec::new();
        for digest in digests {
            let blob = self.store.blob(*digest).await;
            blobs.push(blob.map_err(|error| AgentFailure::defect(error.to_string()))?);
        }
        Ok(blobs)
    }
}

pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, AgentFailure> + Send + 'static,
) -> Result<T, AgentFailure> {
    let working = tokio::task::spawn_blocking(work).await;
    working.map_err(|error| AgentFailure::defect(format!("a background task failed: {error}")))?
}
