//! The patch of a job with a workspace, and whether it was applied.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::APPLY_NODE;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::job::workspace::PATCH;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::JobRow;

use crate::results::{self, ResultFile};

/// Returns the file with the job's latest patch, if it has one.
pub(super) async fn build_file(
    jobs: &dyn JobReads,
    row: &JobRow,
    spec: &JobSpec,
) -> Result<Option<ResultFile>, UserError> {
    if spec.workspace.is_none() {
        return Ok(None);
    }
    let artifacts = jobs.artifacts(row.job_id).await?;
    let Some(patch) = artifacts.iter().rfind(|artifact| artifact.version.name == PATCH) else {
        return Ok(None);
    };
    let body = jobs.body(row.job_id, patch.version.body).await?;
    Ok(Some((results::patch_name(&row.name), body.bytes().to_vec())))
}

/// Fails if the job should have applied its patch but did not. The job itself still succeeds, because the patch is its
/// result.
pub(super) async fn check_applied(
    jobs: &dyn JobReads,
    row: &JobRow,
    spec: &JobSpec,
) -> Result<(), UserError> {
    if !spec.workspace.as_ref().is_some_and(|workspace| workspace.apply) {
        return Ok(());
    }
    let tasks = jobs.tasks(row.job_id).await?;
    let last = tasks.iter().rfind(|task| task.node == APPLY_NODE);
    match last.filter(|task| task.status == TaskStatus::Failed) {
        Some(task) => {
            let message = format!(
                "the patch was not applied: {}",
                task.detail.as_deref().unwrap_or_default()
            );
            Err(UserError::new(&codes::PATCH_NOT_APPLIED, message))
        }
        None => Ok(()),
    }
}
