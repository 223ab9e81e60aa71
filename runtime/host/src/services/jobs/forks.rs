//! Jobs that repeat another job: forks, which callers request, and shadows, which rollouts start for new jobs.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::provenance::{ForkPoint, ForkRequest, Provenance, copy_job_name};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::store::{ALL_ROWS, JobFilter, JobRow};
use tracing::warn;

use super::detached::DetachedTasks;
use super::local_commands::{LocalJobCommands, StartedRun, hold_until_end};
use super::ownership::HeldJobPolicy;
use super::slots::JobSlotPool;
use crate::services::rollouts::Rollouts;

impl LocalJobCommands {
    /// Starts a fork on this node.
    pub(super) async fn fork(
        self: &Arc<Self>,
        tasks: &DetachedTasks,
        parent: JobId,
        request: ForkRequest,
    ) -> Result<JobId, UserError> {
        let row = self.scope.row(parent).await?;
        self.check_fork(&row, &request).await?;
        if request.bundle.is_none() && request.model.is_none() {
            self.check_needs_met(&self.shared.stored_job_needs(parent).await?)
                .await?;
        }
        let acting = Arc::clone(self);
        tasks
            .run_detached(async move {
                let provenance = Provenance {
                    fork: Some(ForkPoint {
                        parent,
                        at: request.at,
                    }),
                    ..Provenance::default()
                };
                let job_id = acting.shared.node.new_job_id();
                let spec = acting.fork_spec(parent, request).await?;
                let started = if spec.draft {
                    acting.start(job_id, spec, provenance).await?
                } else {
                    Box::pin(acting.start_live(&row, job_id, spec, provenance)).await?
                };
                Ok((job_id, hold_until_end(started)))
            })
            .await
    }

    /// Starts a live (non-draft) fork, unless another live fork of the same parent may still write. This node owns the
    /// parent job meanwhile, so that no other node can start such a fork concurrently.
    async fn start_live(
        &self,
        parent: &JobRow,
        job_id: JobId,
        spec: JobSpec,
        provenance: Provenance,
    ) -> Result<StartedRun, UserError> {
        let shared = &self.shared;
        let _turn = shared.lock_job(parent.job_id).await;
        shared.acquire(parent.job_id, &parent.tenant).await?;
        let starting = async {
            let forks = shared
                .store
                .jobs(JobFilter::forks(parent.job_id, &parent.tenant))
                .await?;
            match forks.iter().find(|fork| !fork.draft && may_write(fork)) {
                Some(fork) => Err(repeated_write_error(fork.job_id)),
                None => self.start(job_id, spec, provenance).await,
            }
        };
        let started = starting.await;
        shared
            .release(parent.job_id, &parent.tenant, HeldJobPolicy::MayResume)
            .await;
        started
    }

    async fn check_fork(&self, parent: &JobRow, request: &ForkRequest) -> Result<(), UserError> {
        let job_id = parent.job_id;
        let refused = |message: String| Err(UserError::new(&codes::REQUEST_INVALID, message));
        if parent.bundle.as_deref() == Some(CALL_BUNDLE) {
            return refused(format!(
                "{job_id} is a call of the model endpoint, which only its client can repeat"
            ));
        }
        if job_id.is_child() {
            return refused(format!("{job_id} is a child job: fork its parent"));
        }
        if job_id.is_shadow() {
            return refused(format!(
                "{job_id} is a shadow: fork its live job, with the candidate as the bundle"
            ));
        }
        if let Some(fork) = parent
            .provenance
            .as_ref()
            .and_then(|provenance| provenance.fork)
            .filter(|_| request.live)
        {
            return refused(format!(
                "a live fork of a fork could repeat a write of the original: fork {} instead",
                fork.parent
            ));
        }
        if request.live && may_write(parent) {
            return Err(repeated_write_error(job_id));
        }
        if let Some(at) = request.at
            && self
                .scope
                .authorize(job_id)
                .await?
                .tasks_at(ALL_ROWS)
                .await?
                .iter()
                .all(|task| task.task_id != at)
        {
            return Err(UserError::new(
                &codes::TASK_NOT_FOUND,
                format!("no such task {at} in {job_id}"),
            ));
        }
        self.readmit(job_id).await
    }

    /// Returns the parent's specification with the caller's changes, as admitted for the caller.
    pub(super) async fn fork_spec(&self, parent: JobId, request: ForkRequest) -> Result<JobSpec, UserError> {
        let spec = self.scope.authorize(parent).await?.spec().await?;
        let spec =
            spec.ok_or_else(|| UserError::new(&codes::DEFECT, "the journal does not start with a spec"))?;
        let mut spec = JobSpec::clone(&spec);
        let caller = self.caller.clone();
        let rows = spec.rows.take();
        if request.live && rows.is_some() {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "a job with `rows` has no live fork: run its table again, which repeats no write",
            ));
        }
        if let Some(model) = request.model {
            spec.use_only(model);
        }
        spec.name = copy_job_name("fork", &spec.name);
        spec.draft = !request.live;
        spec.trace = None;
        spec.work.cache = None;
        self.shared
            .with_admission(move |admission| {
                spec.bundle.take_if(|_| request.bundle.is_some());
                admission.check_fork(&caller, &spec)?;
                // Keep the inputs and the parent's bundle out of admission, because they are journaled in a
                // form that no caller may submit.
                let inputs = std::mem::take(&mut spec.inputs);
                let kept = spec.bundle.take();
                let admitted = admission.admit(
                    &caller,
                    JobSpec {
                        bundle: request.bundle.map(BundleRef::from),
                        ..spec
                    },
                )?;
                Ok(JobSpec {
                    inputs,
                    rows,
                    bundle: admitted.bundle.clone().or(kept),
                    ..admitted
                })
            })
            .await?
    }

    /// Starts a job that has passed admission.
    async fn start(
        &self,
        job_id: JobId,
        spec: JobSpec,
        provenance: Provenance,
    ) -> Result<StartedRun, UserError> {
        let shared = &self.shared;
        let room = shared.take_job_permit(&self.caller, &spec.tenant)?;
        shared.node.check_disk_quota(&spec.tenant).await?;
        let _turn = shared.lock_job(job_id).await;
        shared.acquire_to_run(job_id, &spec.tenant).await?;
        let started = Box::pin(shared.node.submit_with(job_id, spec.into(), provenance)).await;
        self.finish_start(job_id, room, started.map(Some)).await
    }

    /// Runs the shadow of a newly started job, if the rollout samples that job. Does nothing if half of the node's or the
    /// tenant's job slots are in use, because the rest are reserved for live jobs.
    pub(super) async fn run_shadow(&self, rollouts: &Rollouts, live: JobId, spec: JobSpec) {
        let places = &self.shared.slots;
        let most = self.shared.admission.jobs_max(&spec.tenant);
        let running = places
            .counts_by_tenant()
            .get(&spec.tenant)
            .copied()
            .unwrap_or_default();
        if 2 * places.available(JobSlotPool::All) <= places.jobs_max()
            || most.is_some_and(|most| 2 * running >= most)
        {
            return;
        }
        let shadowing = async {
            let Some((mut shadow, placement)) = rollouts.reserve_shadow(live, spec.clone()).await? else {
                return Ok(None);
            };
            let start = async |shadow: JobSpec| {
                self.start(
                    live.shadow(),
                    self.admit(placement.apply(shadow)).await?,
                    placement.provenance.clone(),
                )
                .await
            };
            let mut started = start(shadow.clone()).await;
            if spec.budget.usd.is_none()
                && started
                    .as_ref()
                    .is_err_and(|problem| problem.code == &codes::PRICE_UNKNOWN)
            {
                shadow.budget.usd = None;
                started = start(shadow).await;
            }
            match started {
                Err(problem) => rollouts
                    .release_shadow(
                        live,
                        &spec,
                        Some(&problem).filter(|problem| may_be_bundle_error(problem)),
                    )
                    .await
                    .map(|()| None),
                begun => begun,
            }
        };
        match Box::pin(shadowing).await {
            Ok(begun) => hold_until_end(begun).await,
            Err(problem) => warn!(job_id = %live, %problem, "cannot shadow a job"),
        }
    }
}

const fn may_write(job: &JobRow) -> bool {
    !job.status.is_terminal() || job.effects.in_doubt > 0
}

fn repeated_write_error(job_id: JobId) -> UserError {
    let message = format!(
        "a live fork could repeat a write of {job_id}: let it end or cancel it, and resolve its writes in doubt"
    );
    UserError::new(&codes::REQUEST_INVALID, message)
}

/// Whether a rejection may be caused by the bundle's version rather than by the node's state.
fn may_be_bundle_error(problem: &UserError) -> bool {
    ![
        &codes::SERVER_BUSY,
        &codes::TENANT_LIMIT,
        &codes::TENANT_FULL,
        &codes::DISK_FULL,
        &codes::DATABASE_UNAVAILABLE,
    ]
    .contains(&problem.code)
}
