//! A node's part in jobs over a table: loading it, and retrying its rows with another model.

use std::sync::Arc;

use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::job::budget::Limits;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;

use super::{JobRun, Node, defect, draft};
use crate::lead::journal::fold;
use crate::lead::machine::JobRequest;
use crate::lead::shell::LeadArguments;
use crate::table::TableLoader;

/// Removes the table that a submitted spec claims to have, since it could name the bodies of another tenant.
pub(super) fn forget_table(spec: &mut Arc<JobSpec>) {
    if spec.table().is_some()
        && let Some(rows) = &mut Arc::make_mut(spec).rows
    {
        rows.table = None;
    }
}

impl Node {
    /// Returns the spec of a job or of a forecast with its table, and the bodies to store.
    pub(super) async fn load_table(
        &self,
        job_id: Option<JobId>,
        mut spec: Arc<JobSpec>,
        roles: &Arc<Roles>,
    ) -> Result<(Arc<JobSpec>, Vec<Blob>), UserError> {
        if spec.rows.is_none() {
            return Ok((spec, Vec::new()));
        }
        let policy = draft::rules(roles.bundle(), &*self.arguments.policy)?;
        let open = Arc::clone(&self.arguments.open_sources);
        let roles = Arc::clone(roles);
        let loading = tokio::task::spawn_blocking(move || {
            let loader = TableLoader {
                roles: &roles,
                rules: &*policy,
                open: &*open,
                is_shadow: job_id.is_some_and(JobId::is_shadow),
            };
            let bodies = loader.load(Arc::make_mut(&mut spec))?;
            Ok((spec, bodies))
        });
        loading.await.map_err(|error| defect(error.to_string()))?
    }

    /// Resumes a job whose rows have failed, with another model.
    pub async fn retry_rows(
        &self,
        job_id: JobId,
        topup: Option<Limits>,
        model: ModelName,
    ) -> Result<JobRun, UserError> {
        let row = self.open_row(job_id).await?;
        let mut job = fold(&*self.arguments.store, job_id).await?;
        if job.table().is_none() {
            let message = "only a job with `rows` can be resumed with another model: use `anthill job fork JOB --model`";
            return Err(UserError::new(&codes::REQUEST_INVALID, message));
        }
        let request = Some(JobRequest::RetryRows {
            model: model.clone(),
            retries: job.rows.retries,
        });
        // The lead records the change. This copy only decides which models are checked.
        job.apply(&JobEvent::RowsRetried { model: Some(model) });
        let (run, _) = self
            .go_on(row, job, |arguments| LeadArguments {
                topup,
                request,
                ..arguments
            })
            .await?;
        Ok(run)
    }
}
