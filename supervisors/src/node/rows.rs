//! The node's API for table jobs: loading the table, and retrying rows with another model.

use std::sync::Arc;

use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::job::provenance::Provenance;
use anthill_contracts::job::spec::JobSpec;

use super::{JobRun, Node, defect, draft};
use crate::lead::journal::fold;
use crate::lead::machine::JobRequest;
use crate::lead::shell::LeadArguments;
use crate::table::{TableFiles, TableLoader};

/// Removes any stored table from a submitted spec, because it could refer to another tenant's blobs.
pub(super) fn strip_stored_table(spec: &mut Arc<JobSpec>) {
    if spec.table().is_some()
        && let Some(rows) = &mut Arc::make_mut(spec).rows
    {
        rows.table = None;
    }
}

impl Node {
    /// Loads the table of a job or forecast. Returns the spec with that table, and what else to store.
    pub(super) async fn load_table(
        &self,
        job_id: Option<JobId>,
        mut spec: Arc<JobSpec>,
        roles: &Arc<Roles>,
    ) -> Result<(Arc<JobSpec>, TableFiles), UserError> {
        if spec.rows.is_none() {
            return Ok((spec, TableFiles::default()));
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
            let files = loader.load(Arc::make_mut(&mut spec))?;
            Ok((spec, files))
        });
        loading.await.map_err(|error| defect(error.to_string()))?
    }

    /// Returns the event that records the source of a new job's table. A fork has its parent's source.
    pub(super) async fn table_event(
        &self,
        files: &mut TableFiles,
        provenance: &Provenance,
        version: PromptVersion,
    ) -> Result<Option<JobEvent>, UserError> {
        let mut source = files.source.take();
        if let Some(fork) = provenance.fork {
            let first = self.arguments.store.frames(fork.parent, 1, 1).await?;
            source = source.or_else(|| first.first()?.table_source().cloned());
        }
        // Jobs with the first prompts must remain readable for older nodes.
        Ok(source
            .filter(|_| version != PromptVersion::V1)
            .map(|source| JobEvent::TableRead {
                source: Box::new(source),
            }))
    }

    /// Resumes a table job, retrying its failed rows with another model.
    pub async fn retry_rows(
        &self,
        job_id: JobId,
        topup: Option<BudgetLimits>,
        model: ModelName,
    ) -> Result<JobRun, UserError> {
        let row = self.unfinished_row(job_id).await?;
        let mut job = fold(&*self.arguments.store, job_id).await?;
        if job.table().is_none() {
            let message = "only a job with `rows` can be resumed with another model: use `anthill job fork JOB --model`";
            return Err(UserError::new(&codes::REQUEST_INVALID, message));
        }
        let request = Some(JobRequest::RetryRows {
            model: model.clone(),
            retries: job.rows.retries,
        });
        // The lead journals the change. This copy only determines which models are checked.
        job.apply(&JobEvent::RowsRetried { model: Some(model) });
        let (run, _) = self
            .resume_run(row, job, |arguments| LeadArguments {
                topup,
                request,
                ..arguments
            })
            .await?;
        Ok(run)
    }
}
