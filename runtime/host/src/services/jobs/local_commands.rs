//! The job commands that this node executes for one caller. The node takes ownership of a job before it writes to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::provenance::ForkRequest;
use anthill_contracts::job::provenance::Provenance;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::knowledge::verdict::{JobVerdict, VerdictResponse};
use anthill_contracts::ports::cluster::Resources;
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::services::Resumption;
use anthill_contracts::ports::store::{ALL_ROWS, JobRow, StoreError, TaskRow};
use anthill_supervisors::lead::machine::JobRequest;
use anthill_supervisors::node::{JobRun, JobStart};
use futures::FutureExt as _;
use futures::future::{OptionFuture, join};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::detached::DetachedTasks;
use super::idempotency::{self, IdempotencyKeys, IdempotencyRecord};
use super::ownership::HeldJobPolicy;
use super::queue::NewJob;
use super::tenant_scope::TenantScope;
use super::{JobPermit, JobServiceInner, peers};
use crate::services::audit_log::AuditedRequest;
use crate::services::call_spec::is_call;
use crate::services::rollouts::VersionAssignment;

/// A change to an existing job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum JobMutation {
    /// Starts another run.
    Resume(Resumption),
    /// Ends the job.
    Cancel,
    /// Undoes the job's writes.
    Compensate,
    /// Delivers an answer or raises the job's limits, whether or not it is running.
    Request(JobRequest),
}

/// A started run with its permit, or `None` if no run was needed.
pub(super) type StartedRun = Option<(JobRun, JobPermit)>;

/// Executes one caller's job commands on this node. A command waits for its lock in the caller's future, so that it and its
/// payload are dropped if the caller disconnects. Once it has the lock, it runs to completion in [`DetachedTasks`].
pub(super) struct LocalJobCommands {
    pub(super) caller: Caller,
    pub(super) scope: TenantScope,
    pub(super) shared: Arc<JobServiceInner>,
}

impl LocalJobCommands {
    pub(super) fn new(caller: Caller, shared: Arc<JobServiceInner>) -> Self {
        let scope = shared.tenant_scope(&caller);
        Self {
            caller,
            scope,
            shared,
        }
    }

    /// Sets the job's tenant to the caller's, if the caller is limited to one.
    pub(super) fn with_caller_tenant(&self, mut spec: JobSpec) -> JobSpec {
        if let Some(own) = &self.caller.tenant {
            spec.tenant = own.clone();
        }
        spec
    }

    /// Returns the resources that a new job needs. Paths that a caller may not use are left out: admission rejects them, and the
    /// error must not depend on whether they exist.
    pub(super) async fn needs(&self, spec: &JobSpec) -> Result<Resources, UserError> {
        let mut needs = self.shared.needs(self.with_caller_tenant(spec.clone())).await?;
        needs.retain(|need| {
            let is_path = need.starts_with("path:") || need.starts_with("script:");
            self.caller.is_owner || !is_path || self.shared.are_advertised(&[need.clone()].into())
        });
        Ok(needs)
    }

    /// Fails unless this node meets these needs.
    pub(super) async fn check_needs_met(&self, needs: &Resources) -> Result<(), UserError> {
        let unmet = self.shared.unmet_needs(needs).await?;
        unmet
            .is_empty()
            .then_some(())
            .ok_or_else(|| peers::no_node_error(&unmet, &self.caller))
    }

    /// Submits a job on this node, or returns the job that was submitted under the same idempotency key.
    pub(super) async fn submit(
        self: &Arc<Self>,
        tasks: &DetachedTasks,
        spec: JobSpec,
        key: Option<String>,
    ) -> Result<JobId, UserError> {
        let key = key.filter(|_| self.shared.idempotency_keys.is_some());
        let name = key
            .map(|key| idempotency::scoped_key(&self.caller, &key))
            .transpose()?;
        let turn = match &name {
            Some(name) => Some(self.shared.locks.lock(name).await),
            None => None,
        };
        let acting = Arc::clone(self);
        let spec = self.with_caller_tenant(spec);
        let submitting = tasks.run_detached(async move {
            let shared = &acting.shared;
            let shadowed = shared
                .rollouts
                .get()
                .filter(|rollouts| rollouts.may_shadow(&spec));
            let shadowed = shadowed.map(|rollouts| (Arc::clone(rollouts), Box::new(spec.clone())));
            let (job_id, started) =
                if let Some((submissions, name)) = shared.idempotency_keys.as_ref().zip(name) {
                    acting.submit_idempotent(submissions, spec, name).await?
                } else {
                    let job_id = acting.new_job_id(&spec);
                    acting.submit_with_id(spec, job_id, async { Ok(()) }).await?
                };
            drop(turn);
            let shadow = shadowed.filter(|_| started.is_some()).map(|(rollouts, spec)| {
                Box::pin(async move { acting.run_shadow(&rollouts, job_id, *spec).await })
            });
            Ok((
                job_id,
                join(hold_until_end(started), OptionFuture::from(shadow)).map(drop),
            ))
        });
        submitting.await
    }

    fn new_job_id(&self, spec: &JobSpec) -> JobId {
        let job_id = self.shared.node.new_job_id();
        if is_call(spec) { job_id.of_call() } else { job_id }
    }

    /// Submits a job under an idempotency key. A node takes ownership of the job ID, then writes the key's record, and then
    /// creates the job. So if the recorded job has neither an owning node nor a journal, no submission is in flight.
    async fn submit_idempotent(
        &self,
        submissions: &IdempotencyKeys,
        spec: JobSpec,
        name: String,
    ) -> Result<(JobId, StartedRun), UserError> {
        let asked = idempotency::request_hash(&spec)?;
        let place = submissions.find(name).await?;
        if let Some(IdempotencyRecord {
            job_id,
            asked: known,
            is_stable,
        }) = place.record
        {
            let owner = self.shared.remote_owner(job_id).await?;
            if self.shared.store.job(job_id).await?.is_some() {
                let message = "a different job was submitted with this idempotency key";
                let differs = || UserError::new(&codes::SUBMISSION_DIFFERS, message);
                let is_same = if is_stable {
                    known == asked
                } else {
                    let job = self.shared.store.spec(job_id).await?;
                    job.is_some_and(|job| idempotency::matches_legacy_record(&spec, known, &job))
                };
                return is_same.then_some((job_id, None)).ok_or_else(differs);
            }
            if let Some(owner) = owner {
                return Err(StoreError::Owned { job_id, owner }.into());
            }
        }
        // An earlier submission was interrupted. Reuse its id, because its job may still appear.
        let known = place.record.filter(|known| known.asked == asked);
        let job_id = known.map_or_else(|| self.new_job_id(&spec), |known| known.job_id);
        let recording = async {
            // In a cluster, even an unchanged record is rewritten, so that only one of two nodes that read it
            // continues.
            if known.is_some() && !self.shared.cluster.is_shared() {
                return Ok(());
            }
            submissions
                .record(
                    place,
                    IdempotencyRecord {
                        asked,
                        job_id,
                        is_stable: true,
                    },
                )
                .await
        };
        self.submit_with_id(spec, job_id, recording).await
    }

    /// Submits a job if it passes admission and this node or its tenant's queue has capacity. `recording` runs after
    /// both checks have passed.
    async fn submit_with_id(
        &self,
        spec: JobSpec,
        job_id: JobId,
        recording: impl Future<Output = Result<(), UserError>> + Send,
    ) -> Result<(JobId, StartedRun), UserError> {
        let shared = &self.shared;
        let tenant = spec.tenant.clone();
        let room = shared.take_permit_or_queue(job_id, &self.caller, &tenant).await?;
        shared.node.check_disk_quota(&spec.tenant).await?;
        let (stable, candidate) = match shared.rollouts.get() {
            Some(rollouts) => rollouts.assign_version(job_id, &spec).await?,
            None => (VersionAssignment::default(), None),
        };
        let candidate = candidate.map(|candidate| (candidate.apply(spec.clone()), candidate.provenance));
        let spec = self.admit(stable.apply(spec)).await?;
        let NewJob {
            permit,
            guards: _turns,
        } = shared.acquire_new(job_id, &tenant, room).await?;
        let start = permit.as_ref().map_or(JobStart::Later, |_| JobStart::Now);
        let started = match recording.await {
            Ok(()) => Box::pin(self.accept_with_rollout(job_id, spec, stable, candidate, start)).await,
            Err(problem) => Err(problem),
        };
        if let Some(room) = permit {
            return Ok((job_id, self.finish_start(job_id, room, started).await?));
        }
        shared.release(job_id, &tenant, HeldJobPolicy::MayResume).await;
        started.map_err(|problem| self.redact_error(problem))?;
        Ok((job_id, None))
    }

    /// Submits a job on a rollout's candidate version if it was assigned to one. Otherwise, or if the
    /// candidate rejects the job, uses the stable version.
    async fn accept_with_rollout(
        &self,
        job_id: JobId,
        spec: JobSpec,
        stable: VersionAssignment,
        candidate: Option<(JobSpec, Provenance)>,
        start: JobStart,
    ) -> Result<Option<JobRun>, UserError> {
        let shared = &self.shared;
        let mut rejected = None;
        if let Some((spec, provenance)) = candidate {
            rejected = provenance.trial;
            let trying = async {
                let spec = self.admit(spec).await?;
                shared.node.accept(job_id, spec.into(), provenance, start).await
            };
            match Box::pin(trying).await {
                // A candidate that rejects the job must not fail the caller's request.
                Err(problem) if shared.store.job(job_id).await?.is_none() => {
                    warn!(%job_id, %problem, "a rollout's candidate rejected a job");
                }
                started => return started,
            }
        }
        let run = shared
            .node
            .accept(job_id, spec.into(), stable.provenance, start)
            .await?;
        if let Some((rollouts, trial)) = shared.rollouts.get().zip(rejected) {
            Box::pin(rollouts.record_rejection(job_id, trial)).await;
        }
        Ok(run)
    }

    /// Returns a job's forecast. Holds a permit meanwhile, because listing the job's documents is as much work as
    /// starting it.
    pub(super) async fn forecast(
        self: &Arc<Self>,
        tasks: &DetachedTasks,
        spec: JobSpec,
    ) -> Result<Forecast, UserError> {
        let acting = Arc::clone(self);
        let spec = self.with_caller_tenant(spec);
        let forecasting = tasks.run_detached(async move {
            let _room = acting.shared.take_job_permit(&acting.caller, &spec.tenant)?;
            let forecast = acting.shared.node.forecast(acting.admit(spec).await?).await;
            let forecast = forecast.map_err(|problem| acting.redact_error(problem))?;
            Ok((forecast, std::future::ready(())))
        });
        forecasting.await
    }

    /// Runs admission for this caller, and returns the spec to submit.
    pub(super) async fn admit(&self, spec: JobSpec) -> Result<JobSpec, UserError> {
        let caller = self.caller.clone();
        let admitting = self
            .shared
            .with_admission(move |admission| admission.admit(&caller, spec));
        let admitted = admitting.await??;
        if !self.caller.sees(&admitted.tenant) {
            let message = "the job was admitted for a tenant other than the caller's";
            return Err(UserError::new(&codes::DEFECT, message));
        }
        Ok(admitted)
    }

    /// Rejects resuming a job whose tenant may no longer use its inputs or bundle. The check is skipped for the owner of the
    /// data directory (`Caller::is_owner`).
    pub(super) async fn readmit(&self, job_id: JobId) -> Result<(), UserError> {
        if self.caller.is_owner {
            return Ok(());
        }
        let spec = self.scope.authorize(job_id).await?.spec().await?;
        let checking = self
            .shared
            .with_admission(move |admission| spec.map_or(Ok(()), |spec| admission.readmit(&spec)));
        checking.await?
    }

    /// Returns the error to show to the caller for a job that cannot start. The details of an invalid bundle are only
    /// logged, unless the caller owns the data directory, because they describe the operator's files.
    pub(super) fn redact_error(&self, problem: UserError) -> UserError {
        if self.caller.is_owner || problem.code != &codes::BUNDLE_INVALID {
            return problem;
        }
        warn!(%problem, "cannot start a submitted job");
        problem.in_short()
    }

    /// Applies a change to a job on this node, and returns the job's final status if it was cancelled. `logging` writes the
    /// audit log entry, and is awaited once the job's lock is held.
    pub(super) async fn change(
        self: &Arc<Self>,
        tasks: &DetachedTasks,
        job_id: JobId,
        change: JobMutation,
        logging: impl Future<Output = Result<AuditedRequest, UserError>>,
    ) -> Result<Option<JobEnd>, UserError> {
        self.scope.authorize(job_id).await?;
        if job_id.is_child() {
            return Err(child_job_error(&self.scope.row(job_id).await?));
        }
        // Deliver the request without the lock: a lead that finishes its calls before pausing can be slow, and others
        // may want to cancel the job meanwhile.
        if let JobMutation::Request(request) = &change
            && self.shared.node.send_request(job_id, request.clone()).await?
        {
            return Ok(None);
        }
        let acting = Arc::clone(self);
        let turn = self.shared.lock_job(job_id).await;
        let asked = logging.await?;
        let changing = tasks.run_detached(async move {
            let (end, started) = asked.finish(Box::pin(acting.apply(job_id, change)).await).await?;
            drop(turn);
            Ok((end, hold_until_end(started)))
        });
        changing.await
    }

    async fn apply(
        &self,
        job_id: JobId,
        change: JobMutation,
    ) -> Result<(Option<JobEnd>, StartedRun), UserError> {
        let row = self.scope.row(job_id).await?;
        Ok(match change {
            JobMutation::Resume(how) => (None, self.resume(&row, how).await?),
            JobMutation::Cancel => (Some(self.cancel(&row).await?), None),
            JobMutation::Compensate => (None, self.compensate(&row).await?),
            JobMutation::Request(request) => (None, self.resume_with_request(&row, request).await?),
        })
    }

    /// Takes a permit to run a job on this node, and acquires the job.
    async fn prepare_run(&self, row: &JobRow) -> Result<JobPermit, UserError> {
        let shared = &self.shared;
        self.check_needs_met(&shared.stored_job_needs(row.job_id).await?)
            .await?;
        let room = shared.take_permit(row.job_id, &self.caller, &row.tenant)?;
        shared.acquire_to_run(row.job_id, &row.tenant).await?;
        Ok(room)
    }

    /// Returns the run with its permit if it started. Otherwise releases the permit and the job.
    pub(super) async fn finish_start(
        &self,
        job_id: JobId,
        permit: JobPermit,
        started: Result<Option<JobRun>, UserError>,
    ) -> Result<StartedRun, UserError> {
        if let Ok(Some(run)) = started {
            self.shared.ownership.reset_failures(job_id);
            return Ok(Some((run, permit)));
        }
        let tenant = permit.slot.tenant.clone();
        drop(permit);
        self.shared
            .release(job_id, &tenant, HeldJobPolicy::MayResume)
            .await;
        started
            .map(|_| None)
            .map_err(|problem| self.redact_error(problem))
    }

    async fn resume(
        &self,
        row: &JobRow,
        Resumption {
            budget,
            invalid,
            model,
        }: Resumption,
    ) -> Result<StartedRun, UserError> {
        let node = &self.shared.node;
        let job_id = row.job_id;
        self.readmit(job_id).await?;
        if let Some(model) = &model {
            if invalid.is_some() {
                return Err(UserError::new(
                    &codes::REQUEST_INVALID,
                    "set either `model` or `invalid`",
                ));
            }
            // Reuse the validation of forks, because a caller may use the same models in both cases.
            self.fork_spec(
                job_id,
                ForkRequest {
                    model: Some(model.clone()),
                    ..ForkRequest::default()
                },
            )
            .await?;
        }
        let room = self.prepare_run(row).await?;
        let resumed = match (invalid, model) {
            (_, Some(model)) => node.retry_rows(job_id, budget, model).await,
            (Some(wrong), _) => {
                node.invalidate(job_id, budget, (wrong.task_id, wrong.because))
                    .await
            }
            _ => node.resume(job_id, budget).await,
        };
        self.finish_start(job_id, room, resumed.map(Some)).await
    }

    async fn compensate(&self, row: &JobRow) -> Result<StartedRun, UserError> {
        let room = self.prepare_run(row).await?;
        let started = self.shared.node.compensate(row.job_id, self.caller.name.clone());
        self.finish_start(row.job_id, room, started.await.map(Some)).await
    }

    /// Starts a run that handles a person's request. If the job cannot run here now, records the request and makes the
    /// job due.
    async fn resume_with_request(&self, row: &JobRow, request: JobRequest) -> Result<StartedRun, UserError> {
        let shared = &self.shared;
        let job_id = row.job_id;
        // Another caller may have started a run meanwhile.
        if shared.node.send_request(job_id, request.clone()).await? {
            return Ok(None);
        }
        if !row.status.is_terminal() {
            self.readmit(job_id).await?;
        }
        let is_claimed_later = shared.cluster.is_shared() || !shared.slots.is_closed();
        match self.prepare_run(row).await {
            Ok(room) => {
                self.finish_start(job_id, room, shared.node.resume_for(job_id, request).await)
                    .await
            }
            Err(_) if is_claimed_later && resumes_automatically(row) => {
                shared.acquire(job_id, &row.tenant).await?;
                let noted = shared.node.record_request(row, request).await;
                if noted == Ok(true) {
                    shared.ownership.reset_failures(job_id);
                }
                shared
                    .release(job_id, &row.tenant, HeldJobPolicy::MayResume)
                    .await;
                noted.map(|_| None)
            }
            Err(problem) => Err(problem),
        }
    }

    async fn cancel(&self, row: &JobRow) -> Result<JobEnd, UserError> {
        let shared = &self.shared;
        let job_id = row.job_id;
        shared.acquire(job_id, &row.tenant).await?;
        let end = shared.node.cancel(job_id).await;
        shared
            .release(job_id, &row.tenant, HeldJobPolicy::MayResume)
            .await;
        if end.is_ok() {
            shared.ownership.reset_failures(job_id);
        }
        end
    }

    /// Records a verdict in this node's knowledge.
    pub(super) async fn judge(
        &self,
        job_id: JobId,
        verdict: &JobVerdict,
    ) -> Result<VerdictResponse, UserError> {
        let shared = &self.shared;
        let mut rows = self.scope.authorize(job_id).await?.tasks_at(ALL_ROWS).await?;
        // The knowledge actor accepts any task id, even another tenant's, so check that the task is this job's.
        rows.retain(|task| match verdict.task_id {
            Some(task_id) => task.task_id == task_id,
            None => verdict_applies(task),
        });
        if let Some(task_id) = verdict.task_id.filter(|_| rows.is_empty()) {
            let message = format!("no such task {task_id} in {job_id}");
            return Err(UserError::new(&codes::TASK_NOT_FOUND, message));
        }
        let mut tasks = BTreeMap::from([(job_id, rows.iter().map(|task| task.task_id).collect())]);
        for child in rows.iter().filter_map(|task| task.child.as_ref()) {
            let theirs = shared
                .store
                .tasks_at(
                    child.job_id,
                    if verdict.task_id.is_some() && child.usage.rows.is_none() {
                        0..1
                    } else {
                        ALL_ROWS
                    },
                )
                .await?;
            tasks.insert(
                child.job_id,
                theirs
                    .iter()
                    .filter(|task| verdict_applies(task))
                    .map(|task| task.task_id)
                    .collect(),
            );
        }
        // A viewer gets here only by sending an end user's feedback from a browser.
        if self.caller.role == CallerRole::Viewer {
            return shared
                .node
                .judge_for_end_user(&*shared.store, job_id, &tasks, verdict)
                .await;
        }
        shared.node.judge(&*shared.store, job_id, &tasks, verdict).await
    }
}

/// Whether the daemon resumes a paused job automatically after a write to it. It resumes neither a CLI
/// command's job nor one that paused with a partial result.
fn resumes_automatically(row: &JobRow) -> bool {
    row.submitter.is_some() && !row.reason.is_some_and(ReasonCode::ends_partial)
}

/// Holds a run's permit until the run ends.
pub(super) async fn hold_until_end(started: StartedRun) {
    if let Some((run, room)) = started {
        room.hold_until_end(run).await;
    }
}

/// Whether a person's verdict on a whole job also counts for this task.
fn verdict_applies(task: &TaskRow) -> bool {
    task.status == TaskStatus::Succeeded || task.reason.is_some_and(ReasonCode::judges_work)
}

/// Returns the error for a request that must be sent to the child job's parent.
fn child_job_error(child: &JobRow) -> UserError {
    let parent = child.parent().map_or_default(|parent| parent.to_string());
    UserError::new(
        &codes::REQUEST_INVALID,
        format!(
            "{} is a child job: make this request for its parent, {parent}",
            child.job_id
        ),
    )
}
