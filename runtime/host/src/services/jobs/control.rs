//! The [`JobControl`] implementation, which checks a caller's permissions and writes the audit log.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, JobId, TaskId, ToolCallId};
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::call::{ApprovalVerdict, EffectFinding, Resolution};
use anthill_contracts::job::conversation::TurnStep;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::provenance::ForkRequest;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::verdict::{JobVerdict, VerdictResponse};
use anthill_contracts::ports::actor_tree::ActorRow;
use anthill_contracts::ports::calls::{CallRow, CallView};
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::services::{JobControl, PortFuture, Resumption, Submission};
use anthill_contracts::ports::store::ALL_ROWS;

use super::calls;
use super::local_commands::{JobMutation, LocalJobCommands};
use super::routing::JobRouter;
use super::tenant_scope::require_role;
use crate::services::audit_log::AuditedRequest;
use anthill_supervisors::lead::machine::{CallAnswer, CallAnswerKind, JobRequest, PersonAnswer};
use anthill_supervisors::metrics;
use anthill_supervisors::watch::JobEnd;

/// One caller's handle for submitting and changing jobs.
pub(super) struct CallerJobControl(pub(super) JobRouter);

impl CallerJobControl {
    /// Rejects a job that needs a newer data format than the cluster's active one, because older nodes could not read it.
    async fn check_format(&self, spec: &JobSpec) -> Result<(), UserError> {
        let cluster = &self.0.local.shared.cluster;
        cluster
            .require_format(spec.format(), "a job's `user` or `labels`")
            .await
    }

    /// Rejects forking a turn that received steering messages, because the fork would run without them.
    async fn reject_steered(&self, job_id: JobId) -> Result<(), UserError> {
        let job = self.0.local.scope.authorize(job_id).await?;
        let is_turn = job.spec().await?.is_some_and(|spec| spec.conversation.is_some());
        if is_turn
            && job
                .steps_at(ALL_ROWS)
                .await?
                .iter()
                .flat_map(|step| &step.details)
                .any(|details| matches!(details.turn, Some(TurnStep::Steered(_))))
        {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "a turn that was steered cannot be forked: send its messages to a new conversation",
            ));
        }
        Ok(())
    }

    /// Delivers a person's request to a job, whether or not it is running.
    async fn request(&self, job_id: JobId, request: JobRequest) -> Result<(), UserError> {
        self.0
            .change(job_id, JobMutation::Request(request))
            .await
            .map(drop)
    }

    /// Records a command in the audit log, and applies its change.
    async fn audit_and_change(
        &self,
        command: &str,
        job_id: JobId,
        change: JobMutation,
    ) -> Result<Option<JobEnd>, UserError> {
        let JobRouter { local, tasks } = &self.0;
        let logging = self.audit(command, job_id);
        // Log under the job's lock if possible. Otherwise log first: a request may reach a running lead
        // without the lock, and in a cluster the change may go to another node.
        if !local.shared.cluster.is_shared() && !matches!(change, JobMutation::Request(_)) {
            return local.change(tasks, job_id, change, logging).await;
        }
        logging.await?.finish(self.0.change(job_id, change).await).await
    }

    /// Journals the caller's answer to a call, and returns the updated call.
    async fn answer_call(&self, call: &CallRow, kind: CallAnswerKind) -> Result<CallView, UserError> {
        let answer = CallAnswer {
            call_id: call.call_id,
            by: self.0.local.caller.name.clone(),
            kind,
        };
        self.request(call.job_id, JobRequest::Call(answer)).await?;
        calls::reload(&self.0.local.scope, call).await
    }

    /// Records a command on a job in the audit log. This is needed because the journal records only who submitted the job
    /// and who answered its requests.
    async fn audit(&self, command: &str, job_id: JobId) -> Result<AuditedRequest, UserError> {
        self.audit_object(command, &job_id.to_string(), job_id).await
    }

    /// Records a command on an object of a job in the audit log.
    async fn audit_object(
        &self,
        command: &str,
        object: &str,
        job_id: JobId,
    ) -> Result<AuditedRequest, UserError> {
        let Some(control) = &self.0.local.shared.control else {
            return Ok(AuditedRequest::default());
        };
        let job = self.0.local.scope.row(job_id).await?;
        let by = (&self.0.local.caller, self.0.local.shared.clock.now());
        let mut entry = AuditEntry::new(by, command, object, AuditEntry::ASKED);
        entry.tenant = Some(job.tenant);
        AuditedRequest::record(Arc::clone(control), entry).await
    }

    /// Returns the number of a task's latest attempt, or 0 if the job has no such task.
    async fn latest_attempt(&self, job_id: JobId, task_id: TaskId) -> Result<u32, UserError> {
        let tasks = self
            .0
            .local
            .scope
            .authorize(job_id)
            .await?
            .tasks_at(ALL_ROWS)
            .await?;
        let task = tasks.iter().find(|task| task.task_id == task_id);
        Ok(task.map_or(0, |task| task.attempt))
    }
}

impl JobControl for CallerJobControl {
    fn crash(&self, actor: String) -> PortFuture<'_, ActorRow> {
        let acting = &self.0.local;
        Box::pin(async move { super::actor_tree::crash(&acting.shared, &acting.scope, &actor).await })
    }

    fn allows_self_approval(&self) -> Option<bool> {
        Some(self.0.local.shared.node.allows_self_approval())
    }

    fn submit(&self, submission: Submission) -> PortFuture<'_, JobId> {
        Box::pin(async move {
            self.check_format(&submission.spec).await?;
            self.0.submit(submission.spec, submission.key).await
        })
    }

    fn forecast(&self, spec: JobSpec) -> PortFuture<'_, Forecast> {
        Box::pin(async move {
            self.check_format(&spec).await?;
            self.0.forecast(spec).await
        })
    }

    fn fork(&self, parent: JobId, request: ForkRequest) -> PortFuture<'_, JobId> {
        Box::pin(async move {
            let asked = self
                .audit(
                    if request.live {
                        "job fork --live"
                    } else {
                        "job fork"
                    },
                    parent,
                )
                .await?;
            let forking = async {
                self.reject_steered(parent).await?;
                self.0.fork(parent, request).await
            };
            asked.finish(forking.await).await
        })
    }

    fn resume(&self, job_id: JobId, how: Resumption) -> PortFuture<'_, ()> {
        let command = match &how {
            Resumption { invalid: Some(_), .. } => "job invalidate",
            Resumption { model: Some(_), .. } => "job resume --model",
            Resumption { budget: Some(_), .. } => "job resume --budget",
            Resumption { .. } => "job resume",
        };
        Box::pin(async move {
            self.audit_and_change(command, job_id, JobMutation::Resume(how))
                .await
                .map(drop)
        })
    }

    fn cancel(&self, job_id: JobId) -> PortFuture<'_, JobEnd> {
        Box::pin(async move {
            let end = self
                .audit_and_change("job cancel", job_id, JobMutation::Cancel)
                .await?;
            end.ok_or_else(|| UserError::new(&codes::DEFECT, "the job was not cancelled"))
        })
    }

    fn judge(&self, job_id: JobId, verdict: JobVerdict) -> PortFuture<'_, VerdictResponse> {
        Box::pin(async move {
            let rating = verdict.rating.as_str();
            let command = match verdict.task_id {
                Some(task_id) => format!("job verdict {task_id} {rating}"),
                None => format!("job verdict {rating}"),
            };
            let asked = self.audit(&command, job_id).await?;
            asked.finish(self.0.local.judge(job_id, &verdict).await).await
        })
    }

    fn answer(&self, job_id: JobId, task_id: TaskId, text: String) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let answer = PersonAnswer {
                task_id,
                text: text.trim().to_owned(),
                by: self.0.local.caller.name.clone(),
                asked_by: self.latest_attempt(job_id, task_id).await?,
            };
            self.request(job_id, JobRequest::Answer(answer)).await
        })
    }

    fn approve(&self, approval_id: ApprovalId, verdict: ApprovalVerdict) -> PortFuture<'_, CallView> {
        Box::pin(async move {
            let LocalJobCommands {
                caller,
                scope,
                shared,
            } = &*self.0.local;
            if !caller.may_approve() {
                return Err(missing_permission(caller, "the permission `approver`"));
            }
            let id = approval_id.to_string();
            let call = calls::find(scope, "approval", id.clone()).await?.into_row();
            let command = match verdict {
                ApprovalVerdict::Approve => "approval approve",
                ApprovalVerdict::Edit(_) => "approval approve --args",
                ApprovalVerdict::Deny(_) => "approval deny",
            };
            let asked = self.audit_object(command, &id, call.job_id).await?;
            let answering = async {
                if let ApprovalVerdict::Edit(arguments) = &verdict {
                    if !arguments.is_object() {
                        let message = "invalid arguments: expected a JSON object";
                        return Err(UserError::new(&codes::REQUEST_INVALID, message));
                    }
                    let checked = shared.node.check_arguments(call.job_id, &call.tool, arguments);
                    checked
                        .await
                        .map_err(|problem| self.0.local.redact_error(problem))?;
                }
                let kind = CallAnswerKind::Approval {
                    approval_id,
                    verdict: verdict.clone(),
                    allows_self_approval: shared.node.allows_self_approval(),
                };
                self.answer_call(&call, kind).await
            };
            let answered = asked.finish(answering.await).await?;
            metrics::approval_answered(&verdict);
            Ok(answered)
        })
    }

    fn resolve(&self, call_id: ToolCallId, resolution: Resolution) -> PortFuture<'_, CallView> {
        Box::pin(async move {
            let LocalJobCommands { caller, scope, .. } = &*self.0.local;
            if !caller.may_approve() && caller.role < CallerRole::Operator {
                return Err(missing_permission(
                    caller,
                    "the permission `approver` or the role operator",
                ));
            }
            let id = call_id.to_string();
            let call = calls::find(scope, "effect", id.clone()).await?.into_row();
            let command = match resolution.finding {
                EffectFinding::Done => "effect resolve --done",
                EffectFinding::Failed => "effect resolve --failed",
                EffectFinding::Retry => "effect resolve --retry",
            };
            let asked = self.audit_object(command, &id, call.job_id).await?;
            let kind = CallAnswerKind::Resolution(resolution);
            asked.finish(self.answer_call(&call, kind).await).await
        })
    }

    fn compensate(&self, job_id: JobId) -> PortFuture<'_, ()> {
        Box::pin(async move {
            require_role(&self.0.local.caller, CallerRole::Developer)?;
            self.audit_and_change("job compensate", job_id, JobMutation::Compensate)
                .await
                .map(drop)
        })
    }

    fn top_up(&self, job_id: JobId, budget: BudgetLimits) -> PortFuture<'_, ()> {
        let change = JobMutation::Request(JobRequest::TopUp(budget));
        Box::pin(async move {
            self.audit_and_change("job budget", job_id, change)
                .await
                .map(drop)
        })
    }
}

/// Returns the error for a caller that lacks a permission.
fn missing_permission(caller: &Caller, permission: &str) -> UserError {
    let message = format!(
        "this request requires {permission}, which {} does not have; an admin creates such a key with \
         `anthill key create NAME --approver`",
        caller.name
    );
    UserError::new(&codes::CALLER_REFUSED, message)
}
