//! The job commands that this node executes for one caller. The node acquires each job before it writes to it.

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
use anthill_contracts::ports::colony::Resumption;
use anthill_contracts::ports::identity::{Caller, Role};
use anthill_contracts::ports::store::{ALL_ROWS, JobRow, StoreError, TaskRow};
use anthill_supervisors::lead::machine::JobRequest;
use anthill_supervisors::node::{JobRun, JobStart};
use futures::FutureExt as _;
use futures::future::{OptionFuture, join};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::ownership::Held;
use super::queue::NewJob;
use super::submissions::{self, Submissions, Submitted};
use super::tasks::Tasks;
use super::wall::Wall;
use super::{Room, Shared, peers};
use crate::services::call_spec::is_call;
use crate::services::rollouts::Placement;
use crate::services::trail::Asked;

/// A change to an existing job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Change {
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
pub(super) type Begun = Option<(JobRun, Room)>;

/// Executes one caller's job commands on this node. A command first waits for its lock, so it is dropped with its
/// payload if the caller disconnects meanwhile. Once it has the lock, it runs to completion in [`Tasks`].
pub(super) struct Acting {
    pub(super) caller: Caller,
    pub(super) wall: Wall,
    pub(super) shared: Arc<Shared>,
}

impl Acting {
    pub(super) fn new(caller: Caller, shared: Arc<Shared>) -> Self {
        let wall = shared.wall(&caller);
        Self { caller, wall, shared }
    }

    /// Sets the job's tenant to the caller's, if the caller is limited to one.
    pub(super) fn own_spec(&self, mut spec: JobSpec) -> JobSpec {
        if let Some(own) = &self.caller.tenant {
            spec.tenant = own.clone();
        }
        spec
    }

    /// Returns the resources that a new job needs. Paths that a caller may not use are left out: admission rejects them, and the
    /// error must not depend on whether they exist.
    pub(super) async fn needs(&self, spec: &JobSpec) -> Result<Resources, UserError> {
        let mut needs = self.shared.needs(self.own_spec(spec.clone())).await?;
        needs.retain(|need| {
            let is_path = need.starts_with("path:") || need.starts_with("script:");
            self.caller.is_owner || !is_path || self.shared.are_listed(&[need.clone()].into())
        });
        Ok(needs)
    }

    /// Fails unless this node meets these needs.
    pub(super) async fn check_met(&self, needs: &Resources) -> Result<(), UserError> {
        let unmet = self.shared.unmet(needs).await?;
        unmet
            .is_empty()
            .then_some(())
            .ok_or_else(|| peers::no_node(&unmet, &self.caller))
    }

    /// Submits a job on this node, or returns the job that was submitted under the same idempotency key.
    pub(super) async fn submit(
        self: &Arc<Self>,
        tasks: &Tasks,
        spec: JobSpec,
        key: Option<String>,
    ) -> Result<JobId, UserError> {
        let key = key.filter(|_| self.shared.submissions.is_some());
        let name = key
            .map(|key| submissions::name_of(&self.caller, &key))
            .transpose()?;
        let turn = match &name {
            Some(name) => Some(self.shared.turns.take(name).await),
            None => None,
        };
        let acting = Arc::clone(self);
        let spec = self.own_spec(spec);
        let submitting = tasks.carry_out(async move {
            let shared = &acting.shared;
            let shadowed = shared
                .rollouts
                .get()
                .filter(|rollouts| rollouts.may_shadow(&spec));
            let shadowed = shadowed.map(|rollouts| (Arc::clone(rollouts), Box::new(spec.clone())));
            let (job_id, begun) = if let Some((submissions, name)) = shared.submissions.as_ref().zip(name) {
                acting.submit_once(submissions, spec, name).await?
            } else {
                let job_id = acting.new_job_id(&spec);
                acting.begin(spec, job_id, async { Ok(()) }).await?
            };
            drop(turn);
            let shadow = shadowed.filter(|_| begun.is_some()).map(|(rollouts, spec)| {
                Box::pin(async move { acting.shadow(&rollouts, job_id, *spec).await })
            });
            Ok((
                job_id,
                join(to_the_end(begun), OptionFuture::from(shadow)).map(drop),
            ))
        });
        submitting.await
    }

    fn new_job_id(&self, spec: &JobSpec) -> JobId {
        let job_id = self.shared.node.new_job_id();
        if is_call(spec) { job_id.of_call() } else { job_id }
    }

    /// Submits a job under a key. A node writes the key's record while it owns the job that the record names, and before that job
    /// exists. So if the named job has neither an owner nor a journal, no submission is in flight.
    async fn submit_once(
        &self,
        submissions: &Submissions,
        spec: JobSpec,
        name: String,
    ) -> Result<(JobId, Begun), UserError> {
        let asked = submissions::hash_of(&spec)?;
        let place = submissions.find(name).await?;
        if let Some(Submitted {
            job_id,
            asked: known,
            is_stable,
        }) = place.submitted
        {
            let owner = self.shared.remote_owner(job_id).await?;
            if self.shared.store.job(job_id).await?.is_some() {
                let message = "a different job was submitted with this idempotency key";
                let differs = || UserError::new(&codes::SUBMISSION_DIFFERS, message);
                let is_same = if is_stable {
                    known == asked
                } else {
                    let job = self.shared.store.spec(job_id).await?;
                    job.is_some_and(|job| submissions::is_request_of(&spec, known, &job))
                };
                return is_same.then_some((job_id, None)).ok_or_else(differs);
            }
            if let Some(owner) = owner {
                return Err(StoreError::Owned { job_id, owner }.into());
            }
        }
        // An earlier submission was interrupted. Reuse its id, because its job may still appear.
        let known = place.submitted.filter(|known| known.asked == asked);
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
                    Submitted {
                        asked,
                        job_id,
                        is_stable: true,
                    },
                )
                .await
        };
        self.begin(spec, job_id, recording).await
    }

    /// Submits a job if it passes admission and this node or its tenant's queue has capacity. `recording` runs after
    /// both checks have passed.
    async fn begin(
        &self,
        spec: JobSpec,
        job_id: JobId,
        recording: impl Future<Output = Result<(), UserError>> + Send,
    ) -> Result<(JobId, Begun), UserError> {
        let shared = &self.shared;
        let tenant = spec.tenant.clone();
        let room = shared.room_or_queue(job_id, &self.caller, &tenant).await?;
        shared.node.admit(&spec.tenant).await?;
        let (stable, candidate) = match shared.rollouts.get() {
            Some(rollouts) => rollouts.place(job_id, &spec).await?,
            None => (Placement::default(), None),
        };
        let candidate = candidate.map(|candidate| (candidate.apply(spec.clone()), candidate.provenance));
        let spec = self.admit(stable.apply(spec)).await?;
        let NewJob { room, turns: _turns } = shared.acquire_new(job_id, &tenant, room).await?;
        let start = room.as_ref().map_or(JobStart::Later, |_| JobStart::Now);
        let started = match recording.await {
            Ok(()) => Box::pin(self.accept_with_rollout(job_id, spec, stable, candidate, start)).await,
            Err(problem) => Err(problem),
        };
        if let Some(room) = room {
            return Ok((job_id, self.keep(job_id, room, started).await?));
        }
        shared.release(job_id, &tenant, Held::MayResume).await;
        started.map_err(|problem| self.without_places(problem))?;
        Ok((job_id, None))
    }

    /// Submits a job as a rollout's candidate if it was assigned to one, and otherwise, or if the candidate rejects it, as the stable
    /// version.
    async fn accept_with_rollout(
        &self,
        job_id: JobId,
        spec: JobSpec,
        stable: Placement,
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
            Box::pin(rollouts.rejected(job_id, trial)).await;
        }
        Ok(run)
    }

    /// Returns a job's forecast. Holds a permit meanwhile, because listing the job's documents is as much work as
    /// starting it.
    pub(super) async fn forecast(
        self: &Arc<Self>,
        tasks: &Tasks,
        spec: JobSpec,
    ) -> Result<Forecast, UserError> {
        let acting = Arc::clone(self);
        let spec = self.own_spec(spec);
        let forecasting = tasks.carry_out(async move {
            let _room = acting.shared.room(&acting.caller, &spec.tenant)?;
            let forecast = acting.shared.node.forecast(acting.admit(spec).await?).await;
            let forecast = forecast.map_err(|problem| acting.without_places(problem))?;
            Ok((forecast, std::future::ready(())))
        });
        forecasting.await
    }

    /// Runs admission for this caller, and returns the spec to submit.
    pub(super) async fn admit(&self, spec: JobSpec) -> Result<JobSpec, UserError> {
        let caller = self.caller.clone();
        let admitting = self
            .shared
            .ask_admission(move |admission| admission.admit(&caller, spec));
        let admitted = admitting.await??;
        if !self.caller.sees(&admitted.tenant) {
            let message = "the job was admitted for a tenant other than the caller's";
            return Err(UserError::new(&codes::DEFECT, message));
        }
        Ok(admitted)
    }

    /// Rejects resuming a job whose tenant may no longer use its inputs or bundle. The owner may resume any job.
    pub(super) async fn readmit(&self, job_id: JobId) -> Result<(), UserError> {
        if self.caller.is_owner {
            return Ok(());
        }
        let spec = self.wall.pass(job_id).await?.spec().await?;
        let checking = self
            .shared
            .ask_admission(move |admission| spec.map_or(Ok(()), |spec| admission.readmit(&spec)));
        checking.await?
    }

    /// Returns the caller's error for a job that cannot start. Faults in the operator's files are shown only to the owner and in the log.
    pub(super) fn without_places(&self, problem: UserError) -> UserError {
        if self.caller.is_owner || problem.code != &codes::BUNDLE_INVALID {
            return problem;
        }
        warn!(%problem, "cannot start a submitted job");
        problem.in_short()
    }

    /// Applies a change to a job on this node, and returns the job's end if it was cancelled. `logging` runs once the
    /// job's lock is held.
    pub(super) async fn change(
        self: &Arc<Self>,
        tasks: &Tasks,
        job_id: JobId,
        change: Change,
        logging: impl Future<Output = Result<Asked, UserError>>,
    ) -> Result<Option<JobEnd>, UserError> {
        self.wall.pass(job_id).await?;
        if job_id.is_child() {
            return Err(of_child(&self.wall.row(job_id).await?));
        }
        // Deliver the request without the lock: a lead that finishes its calls before pausing can be slow, and others
        // may want to cancel the job meanwhile.
        if let Change::Request(request) = &change
            && self.shared.node.tell(job_id, request.clone()).await?
        {
            return Ok(None);
        }
        let acting = Arc::clone(self);
        let turn = self.shared.turn_with(job_id).await;
        let asked = logging.await?;
        let changing = tasks.carry_out(async move {
            let (end, begun) = asked
                .settled(Box::pin(acting.apply(job_id, change)).await)
                .await?;
            drop(turn);
            Ok((end, to_the_end(begun)))
        });
        changing.await
    }

    async fn apply(&self, job_id: JobId, change: Change) -> Result<(Option<JobEnd>, Begun), UserError> {
        let row = self.wall.row(job_id).await?;
        Ok(match change {
            Change::Resume(how) => (None, self.resume(&row, how).await?),
            Change::Cancel => (Some(self.cancel(&row).await?), None),
            Change::Compensate => (None, self.compensate(&row).await?),
            Change::Request(request) => (None, self.resume_for(&row, request).await?),
        })
    }

    /// Takes a permit to run a job on this node, and acquires the job.
    async fn room_for(&self, row: &JobRow) -> Result<Room, UserError> {
        let shared = &self.shared;
        self.check_met(&shared.needs_of(row.job_id).await?).await?;
        let room = shared.room_of(row.job_id, &self.caller, &row.tenant)?;
        shared.acquire_to_run(row.job_id, &row.tenant).await?;
        Ok(room)
    }

    /// Returns the run with its permit if it started. Otherwise releases the permit and the job.
    pub(super) async fn keep(
        &self,
        job_id: JobId,
        room: Room,
        started: Result<Option<JobRun>, UserError>,
    ) -> Result<Begun, UserError> {
        if let Ok(Some(run)) = started {
            self.shared.ownership.forgive(job_id);
            return Ok(Some((run, room)));
        }
        let tenant = room.place.tenant.clone();
        drop(room);
        self.shared.release(job_id, &tenant, Held::MayResume).await;
        started
            .map(|_| None)
            .map_err(|problem| self.without_places(problem))
    }

    async fn resume(
        &self,
        row: &JobRow,
        Resumption {
            budget,
            invalid,
            model,
        }: Resumption,
    ) -> Result<Begun, UserError> {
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
            // Validate the model as for a fork, which allows the caller the same models.
            self.forked(
                job_id,
                ForkRequest {
                    model: Some(model.clone()),
                    ..ForkRequest::default()
                },
            )
            .await?;
        }
        let room = self.room_for(row).await?;
        let resumed = match (invalid, model) {
            (_, Some(model)) => node.retry_rows(job_id, budget, model).await,
            (Some(wrong), _) => {
                node.invalidate(job_id, budget, (wrong.task_id, wrong.because))
                    .await
            }
            _ => node.resume(job_id, budget).await,
        };
        self.keep(job_id, room, resumed.map(Some)).await
    }

    async fn compensate(&self, row: &JobRow) -> Result<Begun, UserError> {
        let room = self.room_for(row).await?;
        let started = self.shared.node.compensate(row.job_id, self.caller.name.clone());
        self.keep(row.job_id, room, started.await.map(Some)).await
    }

    /// Starts a run that handles a person's request. If the job cannot run here now, records the request and makes the
    /// job due.
    async fn resume_for(&self, row: &JobRow, request: JobRequest) -> Result<Begun, UserError> {
        let shared = &self.shared;
        let job_id = row.job_id;
        // Another caller may have started a run meanwhile.
        if shared.node.tell(job_id, request.clone()).await? {
            return Ok(None);
        }
        if !row.status.is_terminal() {
            self.readmit(job_id).await?;
        }
        let is_claimed_later = shared.cluster.is_shared() || !shared.places.is_closed();
        match self.room_for(row).await {
            Ok(room) => {
                self.keep(job_id, room, shared.node.resume_for(job_id, request).await)
                    .await
            }
            Err(_) if is_claimed_later && goes_on_by_itself(row) => {
                shared.acquire(job_id, &row.tenant).await?;
                let noted = shared.node.note(row, request).await;
                if noted == Ok(true) {
                    shared.ownership.forgive(job_id);
                }
                shared.release(job_id, &row.tenant, Held::MayResume).await;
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
        shared.release(job_id, &row.tenant, Held::MayResume).await;
        if end.is_ok() {
            shared.ownership.forgive(job_id);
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
        let mut rows = self.wall.pass(job_id).await?.tasks_at(ALL_ROWS).await?;
        // The knowledge actor accepts any task id, even another tenant's, so check that the task is this job's.
        rows.retain(|task| match verdict.task_id {
            Some(task_id) => task.task_id == task_id,
            None => is_judged(task),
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
                    .filter(|task| is_judged(task))
                    .map(|task| task.task_id)
                    .collect(),
            );
        }
        // A caller with this role can only be sending feedback from a browser.
        if self.caller.role == Role::Viewer {
            return shared
                .node
                .judge_for_end_user(&*shared.store, job_id, &tasks, verdict)
                .await;
        }
        shared.node.judge(&*shared.store, job_id, &tasks, verdict).await
    }
}

/// Whether the daemon resumes a paused job automatically after a write to it. It resumes neither a CLI command's job
/// nor one whose documents could not be read.
fn goes_on_by_itself(row: &JobRow) -> bool {
    row.submitter.is_some() && !row.reason.is_some_and(ReasonCode::ends_partial)
}

/// Holds a run's permit until the run ends.
pub(super) async fn to_the_end(begun: Begun) {
    if let Some((run, room)) = begun {
        room.follow(run).await;
    }
}

/// Whether a verdict on a job applies to this task.
fn is_judged(task: &TaskRow) -> bool {
    task.status == TaskStatus::Succeeded || task.reason.is_some_and(ReasonCode::judges_work)
}

/// Returns the error for a request that must be sent to the child job's parent.
fn of_child(child: &JobRow) -> UserError {
    let parent = child
        .parent()
        .map(|parent| parent.to_string())
        .unwrap_or_default();
    UserError::new(
        &codes::REQUEST_INVALID,
        format!(
            "{} is a child job: make this request for its parent, {parent}",
            child.job_id
        ),
    )
}
