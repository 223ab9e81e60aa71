//! Handling of one claimed job, which is resumed, returned to the other nodes, or quarantined.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::ports::cluster::Assignment;
use anthill_supervisors::metrics;
use anthill_supervisors::node::JobRun;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::services::jobs::ownership::{HeldJobPolicy, is_abandoned};
use crate::services::jobs::slots::JobSlot;
use crate::services::jobs::suspects::{self, ClaimAction, ClaimClusterState, TRIAL};
use crate::services::jobs::wakeup::job_progress;
use crate::services::jobs::{JobPermit, JobServiceInner};

/// The longest time that a job suspected of crashing nodes may hold the trial slot without making progress.
const TRIAL_MAX: Duration = Duration::from_secs(30);

/// The interval between checks of a suspect's progress.
const TRIAL_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A job that this node has claimed.
pub(super) struct ClaimedJob {
    pub(super) shared: Arc<JobServiceInner>,
    /// The job's slot, or `None` if an API request took the last free slot while the job was being claimed.
    pub(super) slot: Option<JobSlot>,
    pub(super) cluster_state: ClaimClusterState,
    /// The node's single slot for running a job that is suspected of crashing nodes.
    pub(super) trial_slot: Arc<Semaphore>,
}

/// A run that the claim loop has started.
struct ResumedRun {
    run: JobRun,
    permit: JobPermit,
    /// Set if the job is suspected of crashing nodes: the trial slot, and the job's progress counter when it took the slot.
    trial: Option<(OwnedSemaphorePermit, u64)>,
}

impl ClaimedJob {
    /// Runs the job if it should run on this node. Whether or not it ran, the node then gives up its ownership of the job.
    pub(super) async fn resume(self, job_id: JobId, tenant: TenantId) {
        let shared = Arc::clone(&self.shared);
        let turn = shared.lock_job(job_id).await;
        let started = self.start(job_id, &tenant).await;
        drop(turn);
        match started {
            Ok(Some(ResumedRun { run, permit, trial })) => {
                let following = permit.hold_until_end(run);
                tokio::join!(following, hold_trial_slot(&shared, job_id, trial));
            }
            Ok(None) => shared.claim_wakeup.notify_one(),
            Err(problem) => {
                if !shared.cluster.is_shared() && !shared.slots.is_closed() {
                    warn!(%job_id, %problem, "cannot resume an open job; resume it with `anthill job resume`");
                    metrics::job_not_resumed();
                }
                shared.release_failed(job_id, &tenant, &problem).await;
            }
        }
        shared.crash_loop.record_end(job_id).await;
    }

    /// Starts the job, or releases it. On an error the job may still be owned.
    async fn start(self, job_id: JobId, tenant: &TenantId) -> Result<Option<ResumedRun>, UserError> {
        let shared = &self.shared;
        if shared.node.is_leading(job_id) {
            return Ok(None);
        }
        // A caller may have locked and released the job since the claim.
        let mut row = match shared.acquire(job_id, tenant).await {
            Err(problem) if problem.code == &codes::OWNER_CHANGED => return Ok(None),
            acquired => acquired?,
        };
        let job = match shared.node.row(job_id).await {
            // The job's node died before the submission was durable.
            Err(problem) if problem.code == &codes::JOB_NOT_FOUND => None,
            job => Some(job?),
        };
        if job.as_ref().is_some_and(is_abandoned) {
            shared.pause_abandoned(job_id).await;
        }
        let job = job.filter(|job| shared.is_due(job));
        let treatment = job
            .as_ref()
            .map(|job| self.cluster_state.action_for(&row, job_progress(job)));
        if treatment == Some(ClaimAction::Quarantine) {
            shared
                .quarantine(job_id, suspects::QUARANTINE_DETAIL.to_owned())
                .await;
        }
        let Some(job) = job.filter(|_| treatment != Some(ClaimAction::Quarantine)) else {
            shared.release(job_id, tenant, HeldJobPolicy::MayResume).await;
            return Ok(None);
        };
        row.deaths = suspects::counted_deaths(&row, job_progress(&job));
        row.progress = job_progress(&job);
        row.needs = shared.stored_job_needs(job_id).await?;
        let mut can_run = shared.unmet_needs(&row.needs).await?.is_empty();
        let mut trial = None;
        if treatment == Some(ClaimAction::Trial) {
            trial = self.trial_slot.try_acquire_owned().ok();
            can_run &= trial.is_some() && self.cluster_state.allows_trial();
        }
        let Some(place) = self.slot.filter(|_| can_run) else {
            drop(trial);
            row.needs
                .extend((treatment == Some(ClaimAction::Trial)).then(|| TRIAL.to_owned()));
            let wake_at = shared.wake_time(&job, HeldJobPolicy::MayResume);
            let owner = None;
            shared
                .assign(Assignment {
                    owner,
                    wake_at,
                    ..row
                })
                .await;
            return Ok(None);
        };
        let permit = JobPermit::new(shared, place);
        // Record the deaths and the start before reading the journal, which may be what kills the process.
        if row.deaths > 0 {
            info!(%job_id, deaths = row.deaths, "taking over a job of a dead node");
            metrics::job_failed_over();
            shared.assign(row).await;
        }
        shared.crash_loop.record_resume(&job).await;
        let run = shared.node.resume(job_id, None).await?;
        let trial = trial.map(|slot| (slot, job_progress(&job)));
        Ok(Some(ResumedRun { run, permit, trial }))
    }
}

/// Holds the trial slot until the job suspected of crashes makes progress or stops, for at most [`TRIAL_MAX`].
async fn hold_trial_slot(inner: &JobServiceInner, job_id: JobId, trial: Option<(OwnedSemaphorePermit, u64)>) {
    let Some((slot, before)) = trial else { return };
    let clearing = async {
        while inner.node.is_leading(job_id)
            && inner
                .node
                .row(job_id)
                .await
                .is_ok_and(|job| job_progress(&job) == before)
        {
            sleep(TRIAL_POLL_INTERVAL).await;
        }
    };
    // After the timeout the job is still a suspect, but the next one may run alongside it.
    let _ = timeout(TRIAL_MAX, clearing).await;
    drop(slot);
    inner.claim_wakeup.notify_one();
}
