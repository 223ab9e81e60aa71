//! The [`JobReads`] implementation, limited to the jobs that one caller may see.

use std::collections::BTreeMap;
use std::ops::Range;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::comparison::JobComparison;
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::rows::BatchResults;
use anthill_contracts::job::supervision::JobRestarts;
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::knowledge::usage::JobLessons;
use anthill_contracts::ports::actor_tree::ActorTree;
use anthill_contracts::ports::calls::{CallAudit, CallAuditQuery, CallFilter, CallView};
use anthill_contracts::ports::services::{BatchFilter, JobReads, JobUpdates, JobView, PortFuture};
use anthill_contracts::ports::store::{ArtifactRow, AuditReport, JobFilter, StepRow, TaskRow};

use super::leads::LeadProcess;
use super::tenant_scope::TenantScope;
use super::watch::JobWatcher;
use super::{audit, calls, comparison, why};
use crate::table_file;

/// One caller's read access to jobs.
pub(super) struct CallerJobReads(pub(super) TenantScope);

impl JobReads for CallerJobReads {
    fn list(&self, filter: JobFilter) -> PortFuture<'_, Vec<JobView>> {
        Box::pin(async move {
            filter.check()?;
            Ok(self.0.list(filter).await?)
        })
    }

    fn show(&self, job_id: JobId) -> PortFuture<'_, JobView> {
        Box::pin(self.0.view(job_id))
    }

    fn why(&self, job_id: JobId) -> PortFuture<'_, JobExplanation> {
        Box::pin(why::explain(&self.0, job_id))
    }

    fn compare(&self, jobs: [JobId; 2]) -> PortFuture<'_, JobComparison> {
        Box::pin(comparison::compare(&self.0, jobs))
    }

    fn plan(&self, job_id: JobId) -> PortFuture<'_, Plan> {
        Box::pin(async move { Ok(self.0.authorize(job_id).await?.plan().await?) })
    }

    fn tasks_at(&self, job_id: JobId, positions: Range<u64>) -> PortFuture<'_, Vec<TaskRow>> {
        Box::pin(async move { Ok(self.0.authorize(job_id).await?.tasks_at(positions).await?) })
    }

    fn steps_at(&self, job_id: JobId, positions: Range<u64>) -> PortFuture<'_, Vec<StepRow>> {
        Box::pin(async move { Ok(self.0.authorize(job_id).await?.steps_at(positions).await?) })
    }

    fn artifacts_at(&self, job_id: JobId, positions: Range<u64>) -> PortFuture<'_, Vec<ArtifactRow>> {
        Box::pin(async move { Ok(self.0.authorize(job_id).await?.artifacts_at(positions).await?) })
    }

    fn calls(&self, filter: CallFilter) -> PortFuture<'_, Vec<CallView>> {
        Box::pin(calls::list(&self.0, filter))
    }

    fn audit_calls(&self, query: CallAuditQuery) -> PortFuture<'_, CallAudit> {
        Box::pin(audit::read_page(&self.0, query))
    }

    fn frames(&self, job_id: JobId, from_seq: u64, frames_max: usize) -> PortFuture<'_, Vec<Frame>> {
        Box::pin(async move {
            Ok(self
                .0
                .authorize(job_id)
                .await?
                .frames(from_seq, frames_max)
                .await?)
        })
    }

    fn body(&self, job_id: JobId, digest: Digest) -> PortFuture<'_, Blob> {
        Box::pin(async move { Ok(self.0.authorize(job_id).await?.blob(digest).await?) })
    }

    fn batch(&self, job_id: JobId, batch: usize) -> PortFuture<'_, BatchResults> {
        Box::pin(super::batches::results(&self.0, job_id, batch))
    }

    fn correction(&self, job_id: JobId, task_id: TaskId) -> PortFuture<'_, Option<String>> {
        Box::pin(super::lessons::correction(&self.0, job_id, task_id))
    }

    fn corrected_fields(
        &self,
        job_id: JobId,
        task_id: TaskId,
        correction: String,
    ) -> PortFuture<'_, BTreeMap<String, String>> {
        Box::pin(async move {
            let job = self.0.authorize(job_id).await?;
            let LeadProcess::Local(shared) = job.leads() else {
                return Ok(BTreeMap::new());
            };
            shared
                .node
                .corrected_fields(&*shared.store, job_id, task_id, &correction)
                .await
        })
    }

    fn restarts(&self, job_id: JobId) -> PortFuture<'_, JobRestarts> {
        Box::pin(async move {
            let mut restarts = JobRestarts::default();
            super::lessons::read_events(&self.0, job_id, |event| restarts.apply(event)).await?;
            Ok(restarts)
        })
    }

    fn actor_tree(&self, job_id: Option<JobId>) -> PortFuture<'_, ActorTree> {
        Box::pin(async move {
            match self.0.leads() {
                LeadProcess::Local(shared) => super::actor_tree::cluster_tree(shared, &self.0, job_id).await,
                LeadProcess::External(..) => Ok(ActorTree::default()),
            }
        })
    }

    fn lessons(&self, job_id: JobId) -> PortFuture<'_, JobLessons> {
        Box::pin(super::lessons::job_lessons(&self.0, job_id))
    }

    fn table<'a>(
        &'a self,
        job_id: JobId,
        format: Option<TableFormat>,
        filter: &'a BatchFilter,
    ) -> PortFuture<'a, Vec<u8>> {
        Box::pin(async move {
            Ok(table_file::write(Vec::new(), self, job_id, format, filter)
                .await?
                .0)
        })
    }

    fn verify(&self, job_id: Option<JobId>) -> PortFuture<'_, AuditReport> {
        Box::pin(self.0.verify(job_id))
    }

    fn watch(&self, job_id: JobId, from_seq: u64) -> PortFuture<'_, JobUpdates> {
        Box::pin(async move { Ok(JobWatcher::new(self.0.authorize(job_id).await?, from_seq).into_updates()) })
    }
}
