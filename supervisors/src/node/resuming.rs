//! Resuming jobs that paused, lost their process or had work invalidated, and delivering requests to a job with or
//! without a lead.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use serde_json::Value;

use super::{InputCheck, JobRun, Node, defect, offline_jobs, wait_for_cleanup};
use crate::lead::budgeted_job::BudgetedJob;
use crate::lead::journal::fold;
use crate::lead::machine::{Invalidation, JobRequest};
use crate::lead::shell::LeadArguments;
use crate::watch::JobProgress;

impl Node {
    /// Resumes a job that paused or whose process died. `topup` raises its limits.
    pub async fn resume(&self, job_id: JobId, topup: Option<BudgetLimits>) -> Result<JobRun, UserError> {
        let row = self.unfinished_row(job_id).await?;
        let job = fold(&*self.arguments.store, job_id).await?;
        let begin = |arguments: LeadArguments| LeadArguments { topup, ..arguments };
        let (run, _) = Box::pin(self.resume_run(row, job, begin)).await?;
        Ok(run)
    }

    /// Redoes a task whose work a person has rejected, and then everything built on it. Other work is retained. This also
    /// works for a job that has ended, but not for a cancelled one.
    pub async fn invalidate(
        &self,
        job_id: JobId,
        topup: Option<BudgetLimits>,
        wrong: (TaskId, String),
    ) -> Result<JobRun, UserError> {
        ensure_not_call(job_id)?;
        let row = self.row(job_id).await?;
        if row.status == JobStatus::Cancelled {
            return Err(already_ended_error(&row));
        }
        let job = fold(&*self.arguments.store, job_id).await?;
        if job.compensation.is_some() {
            let message = format!("{job_id} is undoing its writes: let that finish, or cancel it");
            return Err(UserError::new(&codes::REQUEST_INVALID, message));
        }
        let (task_id, because) = wrong;
        let invalid = Some(build_invalidation(&job, task_id, because)?);
        let begin = |arguments: LeadArguments| LeadArguments {
            topup,
            invalidation: invalid,
            ..arguments
        };
        let (run, _) = self.resume_run(row, job, begin).await?;
        Ok(run)
    }

    /// Sends a request to a job's running lead, and waits until its effects are durable. Returns `false` if the job has
    /// no lead, or if the run ends first.
    pub async fn send_request(&self, job_id: JobId, request: JobRequest) -> Result<bool, UserError> {
        ensure_not_call(job_id)?;
        let run = self.runs.get(job_id);
        let Some(run) = run.filter(|run| run.job_progress.outcome().is_none()) else {
            return Ok(false);
        };
        let mut answer = run.slot.send_request(request);
        let answered = tokio::select! {
            biased;
            told = &mut answer => told.ok(),
            // The lead may have replied just before it ended.
            _ = run.job_progress.wait_end() => answer.try_recv().ok(),
        };
        match answered {
            Some(outcome) => outcome.map(|()| true),
            None => Ok(false),
        }
    }

    /// Starts a run with a request, for a job that has no lead. Returns `None` if the request was already applied, or
    /// needs no run.
    pub async fn resume_for(&self, job_id: JobId, request: JobRequest) -> Result<Option<JobRun>, UserError> {
        let row = self.row(job_id).await?;
        if let JobRequest::Call(_) = request {
            let is_open = self.record_request(&row, request).await?;
            return if is_open {
                self.resume(job_id, None).await.map(Some)
            } else {
                Ok(None)
            };
        }
        let job = fold(&*self.arguments.store, job_id).await?;
        let (topup, request) = match request {
            JobRequest::TopUp(_) if row.status.is_terminal() => return Err(already_ended_error(&row)),
            JobRequest::TopUp(limits) => (Some(limits), None),
            JobRequest::Answer(answer) => {
                // A lead may have journaled the answer and then failed, in which case the job still needs a lead.
                if !answer.is_new_to(&job)? && job.status != JobStatus::Running {
                    return Ok(None);
                }
                (None, Some(JobRequest::Answer(answer)))
            }
            JobRequest::Compensate { .. } if !row.status.is_terminal() => {
                let message = format!(
                    "{job_id} has not ended: cancel it first, or resume it if it is already compensating"
                );
                return Err(UserError::new(&codes::REQUEST_INVALID, message));
            }
            request => (None, Some(request)),
        };
        let first_seq = row.seq + 1;
        let begin = |arguments: LeadArguments| LeadArguments {
            topup,
            request,
            ..arguments
        };
        let (run, job_progress) = self.resume_run(row, job, begin).await?;
        // The request is journaled in the run's first frame.
        job_progress.wait_durable(first_seq).await;
        match job_progress.outcome().and_then(|end| end.problem) {
            Some(problem) => Err(problem),
            None => Ok(Some(run)),
        }
    }

    /// Journals a request for the next run of a job that has no lead and cannot resume now. Returns `false` if the
    /// request is a duplicate, or if the job has ended.
    pub async fn record_request(&self, row: &JobRow, request: JobRequest) -> Result<bool, UserError> {
        if row.status.is_terminal() && matches!(request, JobRequest::TopUp(_)) {
            return Err(already_ended_error(row));
        }
        if let Some(run) = self.runs.get(row.job_id) {
            // The run has ended and is about to be cleaned up.
            wait_for_cleanup(&run.job_progress).await?;
        }
        let store = &*self.arguments.store;
        let clock = &*self.arguments.clock;
        offline_jobs::record_request(store, clock, row.job_id, self.arguments.node_id, request).await
    }

    /// Starts undoing the writes of a job that has ended. Returns once that start is durable.
    pub async fn compensate(&self, job_id: JobId, by: String) -> Result<JobRun, UserError> {
        let run = self.resume_for(job_id, JobRequest::Compensate { by }).await?;
        run.ok_or_else(|| defect("the compensation did not start"))
    }

    /// Whether a job's submitter may approve its calls.
    pub fn allows_self_approval(&self) -> bool {
        self.arguments.policy.allows_self_approval()
    }

    /// Checks edited arguments against the contract of a job's tool.
    pub async fn check_arguments(&self, job_id: JobId, tool: &str, args: &Value) -> Result<(), UserError> {
        let store = &*self.arguments.store;
        let spec = store.spec(job_id).await?;
        let roles = self
            .services
            .ports
            .bundles
            .load_roles(spec.as_deref(), store)
            .await?;
        let misfit = roles.argument_error(tool, args);
        misfit.map_or(Ok(()), |misfit| {
            Err(UserError::new(&codes::REQUEST_INVALID, misfit))
        })
    }

    /// Starts a new run of an existing job, given its row and state.
    pub(super) async fn resume_run(
        &self,
        row: JobRow,
        job: BudgetedJob,
        complete: impl FnOnce(LeadArguments) -> LeadArguments + Send,
    ) -> Result<(JobRun, JobProgress), UserError> {
        let spec = job
            .spec
            .as_ref()
            .ok_or_else(|| defect("the journal does not start with a spec"))?;
        let roles = self
            .services
            .ports
            .bundles
            .load_roles(Some(spec), &*self.arguments.store)
            .await?;
        self.check_models(spec, &roles)?;
        let sources = self.open_inputs(spec, InputCheck::Skipped).await?;
        let begin = |arguments: LeadArguments| complete(LeadArguments { sources, ..arguments });
        let (mut run, job_progress) = self.start_lead(row.job_id, row.tenant, begin).await?;
        run.watch.skip_to(row.seq + 1);
        Ok((run, job_progress))
    }

    /// Returns a job's row, or an error if the job has ended.
    pub(super) async fn unfinished_row(&self, job_id: JobId) -> Result<JobRow, UserError> {
        let row = self.row(job_id).await?;
        if row.status.is_terminal() {
            return Err(already_ended_error(&row));
        }
        Ok(row)
    }

    /// Returns a job's row. In a cluster, this waits out a database outage.
    pub async fn row(&self, job_id: JobId) -> Result<JobRow, UserError> {
        let row = self.arguments.store.job(job_id).await?;
        row.ok_or_else(|| UserError::new(&codes::JOB_NOT_FOUND, format!("no such job {job_id}")))
    }
}

fn ensure_not_call(job_id: JobId) -> Result<(), UserError> {
    if job_id.is_call() {
        let message = format!(
            "{job_id} is a model call, which can only be cancelled; to repeat it, send its request again"
        );
        return Err(UserError::new(&codes::REQUEST_INVALID, message));
    }
    Ok(())
}

fn already_ended_error(row: &JobRow) -> UserError {
    let message = format!("job {} has already ended: {}", row.job_id, row.status);
    UserError::new(&codes::JOB_ENDED, message)
}

/// Checks that a task can be redone, and builds the invalidation request for the lead.
fn build_invalidation(job: &JobState, task_id: TaskId, because: String) -> Result<Invalidation, UserError> {
    let task = job.tasks.get(&task_id);
    let counts = |task: &&TaskState| {
        let node = task.node.and_then(|index| job.nodes.get(index));
        node.is_some_and(|node| !node.is_dropped()) && task.status != TaskStatus::Skipped
    };
    let Some(task) = task.filter(|task| counts(task) && job.has_agent(task_id)) else {
        let message = format!(
            "cannot redo {task_id}: no agent has worked on it, or the plan has skipped or dropped it"
        );
        return Err(UserError::new(&codes::TASK_NOT_FOUND, message));
    };
    if job.has_batches() {
        return Err(UserError::new(
            &codes::REQUEST_INVALID,
            "cannot redo a batch of rows: `anthill job resume` retries the failed ones, and `anthill run --fresh` runs all again",
        ));
    }
    if let Some(parent) = job.node_of(task_id).and_then(|(_, node)| node.parent()) {
        let message = format!(
            "cannot redo {task_id}: it is a subtask; invalidate the task that delegated it, {parent}"
        );
        return Err(UserError::new(&codes::REQUEST_INVALID, message));
    }
    Ok(Invalidation {
        task_id,
        times: task.base().times,
        because,
    })
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl Node {
    pub async fn tell(&self, job_id: JobId, request: JobRequest) -> Result<bool, UserError> {
        self.send_request(job_id, request).await
    }

    pub async fn note(&self, row: &JobRow, request: JobRequest) -> Result<bool, UserError> {
        self.record_request(row, request).await
    }
}
