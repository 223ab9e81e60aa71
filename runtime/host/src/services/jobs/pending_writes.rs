//! Waits for pending writes: those of an interrupted conversation turn, or those of another job on the same keyed table.

use std::sync::{Arc, Weak};
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::CallFilter;
use anthill_contracts::ports::store::{JobRow, JobStatus, StoreError};
use anthill_supervisors::lead::machine::JobRequest;
use tracing::debug;

use super::wakeup::{self, ResumableJob};
use super::{JobService, JobServiceInner, remote_commands};

const TOPIC: &str = "interrupt";

/// The interval between checks of whether another job on the same table still blocks this one.
const RIVAL_POLL: Duration = Duration::from_secs(1);

impl JobService {
    pub(super) fn serve_interrupts(&self) {
        remote_commands::register(self, TOPIC, |service, job_id| async move {
            service
                .shared
                .node
                .send_request(job_id, JobRequest::Interrupt)
                .await
        });
    }

    /// Prevents a running job from starting writes, and returns whether it has one in flight.
    pub(crate) async fn interrupt(&self, job_id: JobId) -> Result<bool, UserError> {
        let shared = &self.shared;
        // A failure is only logged, because the owner may have died or may run an older version.
        if !shared.node.send_request(job_id, JobRequest::Interrupt).await?
            && let Some(owner) = shared.remote_owner(job_id).await?
            && let Err(problem) = shared.cluster.request::<_, bool>(owner, TOPIC, &job_id).await
        {
            debug!(%job_id, %problem, "cannot interrupt a job");
        }
        let is_running = shared
            .node
            .row(job_id)
            .await
            .is_ok_and(|job| job.status == JobStatus::Running);
        Ok(is_running && is_writing(shared, job_id).await?)
    }
}

async fn is_writing(inner: &JobServiceInner, job_id: JobId) -> Result<bool, StoreError> {
    let filter = CallFilter {
        job_id: Some(job_id),
        state: Some(CallState::Prepared),
        rows_max: 1,
        ..CallFilter::default()
    };
    Ok(!inner.store.calls(filter).await?.is_empty())
}

fn find_rival(job: &JobRow) -> Option<JobId> {
    job.obstacle
        .as_ref()
        .filter(|_| job.status == JobStatus::Paused)?
        .conflicting_table_job()
}

/// Resumes a job that paused because of another job on the same table, once the other job no longer blocks it.
pub(super) async fn resume_after_rival(shared: Weak<JobServiceInner>, job_id: JobId) {
    while let Some(shared) = shared.upgrade()
        && wake_unless_blocked(shared, job_id).await.unwrap_or(true)
    {
        tokio::time::sleep(RIVAL_POLL).await;
    }
}

async fn wake_unless_blocked(inner: Arc<JobServiceInner>, job_id: JobId) -> Result<bool, StoreError> {
    let job = inner
        .store
        .job(job_id)
        .await?
        .filter(|_| !inner.slots.is_closed());
    let Some((job, rival)) = job.as_ref().and_then(|job| Some((job, find_rival(job)?))) else {
        return Ok(false);
    };
    if let Some(rival) = inner.store.job(rival).await? {
        // Of two jobs that both wait, the older one goes first.
        let goes_first =
            rival.status == JobStatus::Running || rival.job_id < job_id && find_rival(&rival).is_some();
        if goes_first || rival.effects.in_doubt > 0 || is_writing(&inner, rival.job_id).await? {
            return Ok(true);
        }
    }
    wakeup::wake(&inner, vec![ResumableJob::from_row(job)], None).await;
    Ok(false)
}
