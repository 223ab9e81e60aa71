//! Going on with jobs that have paused, lost their process, or ended with work that a person calls wrong; and what people
//! ask of a job, whether or not a lead works on it.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::budget::Limits;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use serde_json::Value;

use super::{JobRun, Listing, Node, defect, parked, wait_gone};
use crate::lead::budgeted_job::BudgetedJob;
use crate::lead::journal::fold;
use crate::lead::machine::{Invalidation, JobRequest};
use crate::lead::shell::LeadArguments;
use crate::watch::JobProgress;

impl Node {
    /// Goes on with a job that paused or whose process died, with raised limits where some are given.
    pub async fn resume(&self, job_id: JobId, topup: Option<Limits>) -> Result<JobRun, UserError> {
        let row = self.open_row(job_id).await?;
        let job = fold(&*self.arguments.store, job_id).await?;
        let begin = |arguments: LeadArguments| LeadArguments { topup, ..arguments };
        let (run, _) = Box::pin(self.go_on(row, job, begin)).await?;
        Ok(run)
    }

    /// Has a task of a job do its work anew that a person calls wrong, and after that everything that was built on it.
    /// What was not built on it stays. The job may have ended, but not by being cancelled.
    pub async fn invalidate(
        &self,
        job_id: JobId,
        topup: Option<Limits>,
        wrong: (TaskId, String),
    ) -> Result<JobRun, UserError> {
        reject_call(job_id)?;
        let row = self.row(job_id).await?;
        if row.status == JobStatus::Cancelled {
            return Err(has_ended(&row));
        }
        let job = fold(&*self.arguments.store, job_id).await?;
        if job.compensation.is_some() {
            let message = format!("{job_id} is undoing its writes: let that finish, or cancel it");
            return Err(UserError::new(&codes::REQUEST_INVALID, message));
        }
        let (task_id, because) = wrong;
        let invalid = Some(invalidation(&job, task_id, because)?);
        let begin = |arguments: LeadArguments| LeadArguments {
            topup,
            invalid,
            ..arguments
        };
        let (run, _) = self.go_on(row, job, begin).await?;
        Ok(run)
    }

    /// Has the lead that works on a job do what a person asks, and waits until that is durable. False where no lead works
    /// on it, or the run ends first.
    pub async fn tell(&self, job_id: JobId, request: JobRequest) -> Result<bool, UserError> {
        reject_call(job_id)?;
        let run = self.runs.get(job_id);
        let Some(run) = run.filter(|run| run.job_progress.end_now().is_none()) else {
            return Ok(false);
        };
        let mut answer = run.slot.tell(request);
        let answered = tokio::select! {
            biased;
            told = &mut answer => told.ok(),
            // The last thing that the lead has done may have been to answer.
            _ = run.job_progress.wait_end() => answer.try_recv().ok(),
        };
        match answered {
            Some(outcome) => outcome.map(|()| true),
            None => Ok(false),
        }
    }

    /// Begins a run of a job that no lead works on, with what a person asks. Nothing begins where that was done before.
    pub async fn resume_for(&self, job_id: JobId, request: JobRequest) -> Result<Option<JobRun>, UserError> {
        let row = self.row(job_id).await?;
        if let JobRequest::Call(_) = request {
            let is_open = self.note(&row, request).await?;
            return if is_open {
                self.resume(job_id, None).await.map(Some)
            } else {
                Ok(None)
            };
        }
        let job = fold(&*self.arguments.store, job_id).await?;
        let (topup, request) = match request {
            JobRequest::TopUp(_) if row.status.is_terminal() => return Err(has_ended(&row)),
            JobRequest::TopUp(limits) => (Some(limits), None),
            JobRequest::Answer(answer) => {
                // A lead that could not go on may have left it on record, and the job waits for a lead then.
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
        let (run, job_progress) = self.go_on(row, job, begin).await?;
        // What was asked stands in the first frame of the run.
        job_progress.wait_durable(first_seq).await;
        match job_progress.end_now().and_then(|end| end.problem) {
            Some(problem) => Err(problem),
            None => Ok(Some(run)),
        }
    }

    /// Writes down what a person asks of a job that no lead works on and that cannot go on now; its next run begins with it.
    /// False where that was done before.
    pub async fn note(&self, row: &JobRow, request: JobRequest) -> Result<bool, UserError> {
        if row.status.is_terminal() && matches!(request, JobRequest::TopUp(_)) {
            return Err(has_ended(row));
        }
        if let Some(run) = self.runs.get(row.job_id) {
            // It has ended, and is about to be cleared away.
            wait_gone(&run.job_progress).await?;
        }
        let store = &*self.arguments.store;
        let clock = &*self.arguments.clock;
        parked::note(store, clock, row.job_id, self.arguments.node_id, request).await
    }

    /// Starts to undo the writes of a job that has ended. Returns when that is durable.
    pub async fn compensate(&self, job_id: JobId, by: String) -> Result<JobRun, UserError> {
        let run = self.resume_for(job_id, JobRequest::Compensate { by }).await?;
        run.ok_or_else(|| defect("the compensation did not start"))
    }

    /// Whether the submitter of a job may approve its calls.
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
            .of_known(spec.as_deref(), store)
            .await?;
        let misfit = roles.misfit(tool, args);
        misfit.map_or(Ok(()), |misfit| {
            Err(UserError::new(&codes::REQUEST_INVALID, misfit))
        })
    }

    /// Begins a run of a job that stands like this.
    pub(super) async fn go_on(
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
            .of_known(Some(spec), &*self.arguments.store)
            .await?;
        self.check_models(spec, &roles)?;
        let sources = self.open(spec, Listing::Spared).await?;
        let begin = |arguments: LeadArguments| complete(LeadArguments { sources, ..arguments });
        let (mut run, job_progress) = self.run(row.job_id, row.tenant, begin).await?;
        run.watch.skip_to(row.seq + 1);
        Ok((run, job_progress))
    }

    /// The row of a job that has not ended.
    pub(super) async fn open_row(&self, job_id: JobId) -> Result<JobRow, UserError> {
        let row = self.row(job_id).await?;
        if row.status.is_terminal() {
            return Err(has_ended(&row));
        }
        Ok(row)
    }

    /// Returns the row of a job. In a cluster this waits through an outage of the database.
    pub async fn row(&self, job_id: JobId) -> Result<JobRow, UserError> {
        let row = self.arguments.store.job(job_id).await?;
        row.ok_or_else(|| UserError::new(&codes::JOB_NOT_FOUND, format!("no such job {job_id}")))
    }
}

fn reject_call(job_id: JobId) -> Result<(), UserError> {
    if job_id.is_call() {
        let message = format!(
            "{job_id} is a model call, which can only be cancelled; to repeat it, send its request again"
        );
        return Err(UserError::new(&codes::REQUEST_INVALID, message));
    }
    Ok(())
}

fn has_ended(row: &JobRow) -> UserError {
    let message = format!("job {} has already ended: {}", row.job_id, row.status);
    UserError::new(&codes::JOB_ENDED, message)
}

/// What the lead is told of work that a person calls wrong.
fn invalidation(job: &JobState, task_id: TaskId, because: String) -> Result<Invalidation, UserError> {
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
