//! Beginning, resuming and ending jobs, as one caller may.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, JobId, TaskId, ToolCallId};
use anthill_contracts::job::budget::Limits;
use anthill_contracts::job::call::{Finding, Resolution, Verdict};
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::ports::calls::{CallRow, CallView};
use anthill_contracts::ports::colony::{Answer, JobControl, Resumption, Submission};
use anthill_contracts::ports::identity::{Caller, Role};
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::store::{ALL_ROWS, JobRow};
use futures::future::BoxFuture;
use tokio::sync::OwnedMutexGuard;
use tracing::warn;

use super::opening::Open;
use super::submissions::{self, Submissions, Submitted};
use super::tasks::Tasks;
use super::wall::{Wall, require_role};
use super::{Room, Shared, calls, opening};
use crate::services::trail::Asked;
use anthill_supervisors::lead::machine::{CallAnswer, CallAnswerKind, JobRequest, PersonAnswer};
use anthill_supervisors::metrics;
use anthill_supervisors::node::JobRun;
use anthill_supervisors::watch::JobEnd;

/// A run that has begun, with its room; none where the job was known already.
type Begun = Option<(JobRun, Room)>;

/// The control of a caller.
pub(super) struct Control {
    acting: Arc<Acting>,
    tasks: Tasks,
}

impl Control {
    /// What the caller does, each in a task of its own.
    pub(super) fn new(acting: Acting, tasks: Tasks) -> Self {
        Self {
            acting: Arc::new(acting),
            tasks,
        }
    }

    /// Does what a person asks of a job, whether or not a lead works on it.
    fn request(&self, job_id: JobId, request: JobRequest) -> Answer<'_, ()> {
        let acting = Arc::clone(&self.acting);
        Box::pin(async move {
            acting.wall.row(job_id).await?;
            // A lead that lets calls end before it pauses takes its time, and meanwhile others may want to cancel the job.
            if acting.shared.node.tell(job_id, request.clone()).await? {
                return Ok(());
            }
            let turn = acting.turn_with(job_id).await?;
            let resuming = self.tasks.carry_out(async move {
                let following = acting.resume_for(job_id, request).await?;
                drop(turn);
                Ok(((), following))
            });
            resuming.await
        })
    }

    /// Records the caller's answer to a call in its job's journal, and returns the call as it is then.
    async fn answer_call(&self, call: &CallRow, kind: CallAnswerKind) -> Result<CallView, UserError> {
        let answer = CallAnswer {
            call_id: call.call_id,
            by: self.acting.caller.name.clone(),
            kind,
        };
        self.request(call.job_id, JobRequest::Call(answer)).await?;
        calls::current(&self.acting.wall, call).await
    }
}

impl JobControl for Control {
    fn submit(&self, submission: Submission) -> Answer<'_, JobId> {
        let acting = Arc::clone(&self.acting);
        Box::pin(async move {
            let Submission { spec, key } = submission;
            let claim = acting.claim_of(key.as_deref()).await?;
            let submitting = self.tasks.carry_out(async move {
                let (job_id, begun) = acting.submit(spec, claim).await?;
                Ok((job_id, to_the_end(begun)))
            });
            submitting.await
        })
    }

    fn forecast(&self, spec: JobSpec) -> Answer<'_, Forecast> {
        let acting = Arc::clone(&self.acting);
        Box::pin(
            self.tasks
                .carry_out(async move { Ok((acting.forecast(spec).await?, std::future::ready(()))) }),
        )
    }

    fn resume(&self, job_id: JobId, how: Resumption) -> Answer<'_, ()> {
        let acting = Arc::clone(&self.acting);
        Box::pin(async move {
            let turn = acting.turn_with(job_id).await?;
            let command = match &how {
                Resumption { invalid: Some(_), .. } => "job invalidate",
                Resumption { budget: Some(_), .. } => "job resume --budget",
                Resumption { .. } => "job resume",
            };
            let asked = acting.record(command, job_id).await?;
            let resuming = self.tasks.carry_out(async move {
                let begun = asked.settled(acting.resume(job_id, how).await).await?;
                drop(turn);
                Ok(((), to_the_end(begun)))
            });
            resuming.await
        })
    }

    fn cancel(&self, job_id: JobId) -> Answer<'_, JobEnd> {
        let acting = Arc::clone(&self.acting);
        Box::pin(async move {
            let turn = acting.turn_with(job_id).await?;
            let asked = acting.record("job cancel", job_id).await?;
            let cancelling = self.tasks.carry_out(async move {
                let end = asked.settled(acting.cancel(job_id).await).await?;
                drop(turn);
                Ok((end, std::future::ready(())))
            });
            cancelling.await
        })
    }

    fn judge(&self, job_id: JobId, task_id: TaskId, rating: Rating) -> Answer<'_, ()> {
        Box::pin(async move {
            let command = format!("job verdict {task_id} {}", rating.as_str());
            let asked = self.acting.record(&command, job_id).await?;
            asked
                .settled(self.acting.judge(job_id, task_id, rating).await)
                .await
        })
    }

    fn answer(&self, job_id: JobId, task_id: TaskId, text: String) -> Answer<'_, ()> {
        Box::pin(async move {
            let answer = PersonAnswer {
                task_id,
                text: text.trim().to_owned(),
                by: self.acting.caller.name.clone(),
                asked_by: self.acting.attempt_of(job_id, task_id).await?,
            };
            self.request(job_id, JobRequest::Answer(answer)).await
        })
    }

    fn approve(&self, approval_id: ApprovalId, verdict: Verdict) -> Answer<'_, CallView> {
        Box::pin(async move {
            let Acting { caller, wall, shared } = &*self.acting;
            if !caller.may_approve() {
                return Err(lacks(caller, "the permission `approver`"));
            }
            let id = approval_id.to_string();
            let call = calls::find(wall, ("approval", id.clone())).await?.into_row();
            let command = match verdict {
                Verdict::Approve => "approval approve",
                Verdict::Edit(_) => "approval approve --args",
                Verdict::Deny(_) => "approval deny",
            };
            let asked = self.acting.record_on((command, &id), call.job_id).await?;
            let answering = async {
                if let Verdict::Edit(arguments) = &verdict {
                    if !arguments.is_object() {
                        let message = "invalid arguments: expected a JSON object";
                        return Err(UserError::new(&codes::REQUEST_INVALID, message));
                    }
                    let checked = shared.node.check_arguments(call.job_id, &call.tool, arguments);
                    checked
                        .await
                        .map_err(|problem| self.acting.without_places(problem))?;
                }
                let kind = CallAnswerKind::Approval {
                    approval_id,
                    verdict: verdict.clone(),
                    allows_self_approval: shared.node.allows_self_approval(),
                };
                self.answer_call(&call, kind).await
            };
            let answered = asked.settled(answering.await).await?;
            metrics::approval_answered(&verdict);
            Ok(answered)
        })
    }

    fn resolve(&self, call_id: ToolCallId, resolution: Resolution) -> Answer<'_, CallView> {
        Box::pin(async move {
            let Acting { caller, wall, .. } = &*self.acting;
            if !caller.may_approve() && caller.role < Role::Operator {
                return Err(lacks(caller, "the permission `approver` or the role operator"));
            }
            let id = call_id.to_string();
            let call = calls::find(wall, ("effect", id.clone())).await?.into_row();
            let command = match resolution.finding {
                Finding::Done => "effect resolve --done",
                Finding::Failed => "effect resolve --failed",
                Finding::Retry => "effect resolve --retry",
            };
            let asked = self.acting.record_on((command, &id), call.job_id).await?;
            let kind = CallAnswerKind::Resolution(resolution);
            asked.settled(self.answer_call(&call, kind).await).await
        })
    }

    fn compensate(&self, job_id: JobId) -> Answer<'_, ()> {
        let acting = Arc::clone(&self.acting);
        Box::pin(async move {
            require_role(&acting.caller, Role::Developer)?;
            let turn = acting.turn_with(job_id).await?;
            let asked = acting.record("job compensate", job_id).await?;
            let compensating = self.tasks.carry_out(async move {
                let begun = asked.settled(acting.compensate(job_id).await).await?;
                drop(turn);
                Ok(((), to_the_end(begun)))
            });
            compensating.await
        })
    }

    fn top_up(&self, job_id: JobId, budget: Limits) -> Answer<'_, ()> {
        Box::pin(async move {
            let asked = self.acting.record("job budget", job_id).await?;
            asked
                .settled(self.request(job_id, JobRequest::TopUp(budget)).await)
                .await
        })
    }
}

/// The error for a caller that lacks a permission.
fn lacks(caller: &Caller, permission: &str) -> UserError {
    let message = format!(
        "this request requires {permission}, which {} does not have; an admin creates such a key with \
         `anthill key create NAME --approver`",
        caller.name
    );
    UserError::new(&codes::CALLER_REFUSED, message)
}

/// Whether the daemon goes on with a job by itself that was written to while it was paused. What a command carries out is left
/// to it, and so are documents that could not be read to the person who mends them.
fn goes_on_by_itself(row: &JobRow) -> bool {
    row.submitter.is_some() && !row.reason.is_some_and(ReasonCode::ends_partial)
}

/// Keeps the room of a run until it ends.
async fn to_the_end(begun: Begun) {
    if let Some((run, room)) = begun {
        room.follow(run).await;
    }
}

/// The turn of a caller. It is waited for before the work begins, so a caller that goes away meanwhile is forgotten with
/// all that it has sent.
type Turn = OwnedMutexGuard<()>;

/// Under which name a job is submitted once, and the turn to do so.
type Claim = (String, Turn);

/// A caller at work. What it begins it must be let finish: see [`Tasks`].
pub(super) struct Acting {
    caller: Caller,
    wall: Wall,
    shared: Arc<Shared>,
}

impl Acting {
    /// This caller, on these jobs.
    pub(super) fn new(caller: Caller, shared: Arc<Shared>) -> Self {
        let wall = shared.wall(&caller);
        Self { caller, wall, shared }
    }

    /// Waits for the turn to submit a job under a key; nothing where no key counts.
    async fn claim_of(&self, key: Option<&str>) -> Result<Option<Claim>, UserError> {
        let Some(key) = key.filter(|_| self.shared.submissions.is_some()) else {
            return Ok(None);
        };
        let name = submissions::name_of(&self.caller, key)?;
        let turn = self.shared.turns.take(&name).await;
        Ok(Some((name, turn)))
    }

    /// Waits for the turn to change a job that is there for the caller.
    async fn turn_with(&self, job_id: JobId) -> Result<Turn, UserError> {
        self.wall.row(job_id).await?;
        Ok(self.shared.turns.take(&job_id.to_string()).await)
    }

    /// Puts on record what the caller is about to do with a job: its journal tells who has submitted it and who has answered, and
    /// not who has done the rest.
    async fn record(&self, command: &str, job_id: JobId) -> Result<Asked, UserError> {
        self.record_on((command, &job_id.to_string()), job_id).await
    }

    /// Logs a command on an object that belongs to a job.
    async fn record_on(&self, (command, object): (&str, &str), job_id: JobId) -> Result<Asked, UserError> {
        let Some(control) = &self.shared.control else {
            return Ok(Asked::default());
        };
        let job = self.wall.row(job_id).await?;
        let by = (&self.caller, self.shared.clock.now());
        let mut entry = AuditEntry::new(by, command, object, AuditEntry::ASKED);
        entry.tenant = Some(job.tenant);
        Asked::record(Arc::clone(control), entry).await
    }

    async fn submit(&self, mut spec: JobSpec, claim: Option<Claim>) -> Result<(JobId, Begun), UserError> {
        if let Some(own) = &self.caller.tenant {
            spec.tenant = own.clone();
        }
        if let (Some(submissions), Some(claim)) = (&self.shared.submissions, claim) {
            self.submit_once(submissions, spec, claim).await
        } else {
            let job_id = std::future::ready(Ok(self.shared.node.new_job_id()));
            self.begin(spec, job_id).await
        }
    }

    /// Submits a job, or finds the one that was submitted under the same key.
    async fn submit_once(
        &self,
        submissions: &Submissions,
        mut spec: JobSpec,
        (name, _turn): Claim,
    ) -> Result<(JobId, Begun), UserError> {
        // A request that is sent again comes from another span, and asks for the same.
        let trace = spec.trace.take();
        let asked = submissions::hash_of(&spec)?;
        spec.trace = trace;
        let place = submissions.find(name).await?;
        let known = place.submitted;
        if let Some(known) = known
            && self.shared.store.job(known.job_id).await?.is_some()
        {
            if known.asked == asked {
                return Ok((known.job_id, None));
            }
            let message = "a different job was submitted with this idempotency key";
            return Err(UserError::new(&codes::SUBMISSION_DIFFERS, message));
        }
        let job_id = async {
            if let Some(known) = known.filter(|known| known.asked == asked) {
                // It was on its way when something broke: under this id it may still turn up.
                return Ok::<_, UserError>(known.job_id);
            }
            let job_id = self.shared.node.new_job_id();
            submissions.record(place, Submitted { asked, job_id }).await?;
            Ok(job_id)
        };
        self.begin(spec, job_id).await
    }

    /// Submits a job, where there is room and the caller may. Its id is asked for when both are sure.
    async fn begin(
        &self,
        spec: JobSpec,
        job_id: impl Future<Output = Result<JobId, UserError>> + Send,
    ) -> Result<(JobId, Begun), UserError> {
        let room = self.shared.room(&self.caller, &spec.tenant)?;
        self.shared.node.admit(&spec.tenant).await?;
        let spec = self.admit(spec).await?;
        let job_id = job_id.await?;
        let submitted = self.shared.node.submit_as(job_id, spec).await;
        let run = submitted.map_err(|problem| self.without_places(problem))?;
        Ok((job_id, Some((run, room))))
    }

    /// Takes the room of a job meanwhile: to list its documents is as much work as to begin it.
    async fn forecast(&self, spec: JobSpec) -> Result<Forecast, UserError> {
        let tenant = self.caller.tenant.as_ref().unwrap_or(&spec.tenant);
        let _room = self.shared.room(&self.caller, tenant)?;
        let forecast = self.shared.node.forecast(self.admit(spec).await?).await;
        forecast.map_err(|problem| self.without_places(problem))
    }

    async fn admit(&self, spec: JobSpec) -> Result<JobSpec, UserError> {
        let (admission, caller) = (Arc::clone(&self.shared.admission), self.caller.clone());
        let admitting = tokio::task::spawn_blocking(move || admission.admit(&caller, spec));
        let admitted = admitting
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))??;
        if !self.caller.sees(&admitted.tenant) {
            let message = "the job was admitted for a tenant other than the caller's";
            return Err(UserError::new(&codes::DEFECT, message));
        }
        Ok(admitted)
    }

    /// Rejects resuming a job whose tenant may no longer use its inputs or bundle. The owner may resume any job.
    async fn readmit(&self, job_id: JobId) -> Result<(), UserError> {
        if self.caller.is_owner {
            return Ok(());
        }
        let first = self.wall.pass(job_id).await?.frames(1, 1).await?;
        let admission = Arc::clone(&self.shared.admission);
        let checking = tokio::task::spawn_blocking(move || {
            let spec = first.first().and_then(Frame::spec);
            spec.map_or(Ok(()), |spec| admission.readmit(spec))
        });
        checking
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))?
    }

    /// What the caller is told of a job that cannot begin. Flaws in the operator's files are for the owner, and for the log.
    fn without_places(&self, problem: UserError) -> UserError {
        if self.caller.is_owner || problem.code != &codes::BUNDLE_INVALID {
            return problem;
        }
        warn!(%problem, "cannot start a submitted job");
        problem.in_short()
    }

    async fn resume(&self, job_id: JobId, how: Resumption) -> Result<Begun, UserError> {
        let (shared, Resumption { budget, invalid }) = (&self.shared, how);
        let row = self.wall.row(job_id).await?;
        self.readmit(job_id).await?;
        let room = shared.room(&self.caller, &row.tenant)?;
        let resumed = match invalid {
            Some(wrong) => {
                let wrong = (wrong.task_id, wrong.because);
                shared.node.invalidate(job_id, budget, wrong).await
            }
            None => shared.node.resume(job_id, budget).await,
        };
        let run = resumed.map_err(|problem| self.without_places(problem))?;
        // Not before: those who wait for the job look for its run now.
        shared.waiting.remove(job_id);
        Ok(Some((run, room)))
    }

    async fn compensate(&self, job_id: JobId) -> Result<Begun, UserError> {
        let row = self.wall.row(job_id).await?;
        let room = self.shared.room(&self.caller, &row.tenant)?;
        let started = self
            .shared
            .node
            .compensate(job_id, self.caller.name.clone())
            .await;
        let run = started.map_err(|problem| self.without_places(problem))?;
        Ok(Some((run, room)))
    }

    /// Does what a person asks of a job, and answers with what follows from it: its run, or the wait for a place.
    async fn resume_for(
        &self,
        job_id: JobId,
        request: JobRequest,
    ) -> Result<BoxFuture<'static, ()>, UserError> {
        let shared = &self.shared;
        // Another caller may have begun a run meanwhile.
        if shared.node.tell(job_id, request.clone()).await? {
            return Ok(Box::pin(to_the_end(None)));
        }
        let row = self.wall.row(job_id).await?;
        if !row.status.is_terminal() {
            self.readmit(job_id).await?;
        }
        let room = match shared.room(&self.caller, &row.tenant) {
            Err(_) if !shared.permits.is_closed() && goes_on_by_itself(&row) => {
                if !shared.node.note(&row, request).await? || shared.waiting.has(job_id) {
                    // Nothing is new, or the job waits for its place already.
                    return Ok(Box::pin(to_the_end(None)));
                }
                let open = vec![Open::of(row)];
                shared.waiting.add(&open);
                return Ok(Box::pin(opening::go_on(Arc::clone(shared), open)));
            }
            room => room?,
        };
        let resumed = shared.node.resume_for(job_id, request).await;
        let run = resumed.map_err(|problem| self.without_places(problem))?;
        if run.is_some() {
            shared.waiting.remove(job_id);
        }
        Ok(Box::pin(to_the_end(run.map(|run| (run, room)))))
    }

    async fn cancel(&self, job_id: JobId) -> Result<JobEnd, UserError> {
        let shared = &self.shared;
        let end = shared.node.cancel(job_id).await?;
        shared.waiting.remove(job_id);
        Ok(end)
    }

    /// The last attempt of a task, as the caller can see it.
    async fn attempt_of(&self, job_id: JobId, task_id: TaskId) -> Result<u32, UserError> {
        let tasks = self.wall.pass(job_id).await?.tasks_at(ALL_ROWS).await?;
        let task = tasks.iter().find(|task| task.task_id == task_id);
        Ok(task.map_or(0, |task| task.attempt))
    }

    async fn judge(&self, job_id: JobId, task_id: TaskId, rating: Rating) -> Result<(), UserError> {
        let shared = &self.shared;
        let tasks = self.wall.pass(job_id).await?.tasks_at(ALL_ROWS).await?;
        // The knowledge finds any task by its id, also one of another tenant.
        if !tasks.iter().any(|task| task.task_id == task_id) {
            let message = format!("no such task {task_id} in {job_id}");
            return Err(UserError::new(&codes::TASK_NOT_FOUND, message));
        }
        let judged = shared.node.knowledge().judge(task_id, rating).await;
        judged.map_err(|error| match error {
            KnowledgeError::Refused { detail } => UserError::new(&codes::VERDICT_REFUSED, detail),
            error => error.into(),
        })
    }
}
