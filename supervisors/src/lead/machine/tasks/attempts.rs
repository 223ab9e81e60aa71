//! Starting tasks and their attempts, reusing earlier results, and ending tasks.

use anthill_actors::agent::AgentKey;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::event::{JobEvent, Reuse};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::Memo;

use super::phases::TaskPhase;
use super::subplan_budgets::agents_left;
use crate::lead::machine::effects::history::forbids_retry;
use crate::lead::machine::journal::buffer::DeferredAction;
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::plan::plans::PlanRepair;
use crate::lead::machine::teams::delegation::is_restartable;
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    /// Starts or resumes the work that remains according to the journal.
    pub(crate) fn resume_work(&mut self) {
        if self.journal.job.compensation.is_some() {
            return;
        }
        self.restore_faults();
        if self.journal.job.table().is_some() {
            // No row starts until the rows, and other jobs' writes for them, are loaded.
            self.inputs.retries_unread = self.journal.job.retry_due;
            return self.request_listing();
        }
        let failure = self.progress().planning_failure(self.planning.rejected_plans);
        match (&self.journal.job.plan, failure) {
            (Some(_), _) if self.journal.job.retry_due => {
                self.inputs.retries_unread = true;
                self.request_listing();
            }
            (Some(_), _) => {
                if self.agents_list_inputs() {
                    self.request_listing();
                }
                self.advance_nodes();
            }
            (None, Some(detail)) => self.planning.failure = Some(detail),
            (None, None) => self.request_listing(),
        }
    }

    /// Calls off a pause for a provider outage if an agent submitted work while the last calls were finishing. The job then
    /// resumes as it would under a new lead. This cannot loop, because each such resume requires new work. A job whose wall
    /// time ran out meanwhile still pauses.
    pub(crate) fn resume_after_outage(&mut self) {
        let is_over =
            matches!(&self.state, LeadState::Closing(closing) if closing.is_outage()) && self.has_progressed;
        if is_over && !self.is_stopping_agents && self.phases.busy_count() == 0 {
            self.state = LeadState::Working;
            self.planning.repair = PlanRepair::None;
            self.inputs.is_listing_requested = false;
            self.nodes.clear();
            self.resume_work();
        }
    }

    /// Assigns free worker slots to queued tasks.
    pub(crate) fn start_ready(&mut self) {
        let agents_max = self.journal.agents_max();
        while self.state == LeadState::Working && self.phases.busy_count() < agents_max && !self.awaits_rows()
        {
            let Some(task_id) = self.phases.pop_queued() else {
                return;
            };
            if self.awaits_group(task_id) || self.supervisors.fatal.is_some() {
                continue;
            }
            if self.try_skip_row(task_id) {
                continue;
            }
            if self.journal.job.is_blocked(task_id) {
                self.park(task_id);
                continue;
            }
            if self.journal.job.relayed_step(task_id).is_some() {
                self.complete_task(task_id, None);
                continue;
            }
            if self.is_unconfirmed(task_id) {
                self.park_relay(task_id);
                continue;
            }
            self.journal.inherit_objections(task_id);
            if self.runs_as_child(task_id) {
                self.children.queue.push_back(task_id);
                continue;
            }
            // A proposal is never reused, because the earlier one changed a different artifact.
            let wants_memo = self.progress().wants_memo(task_id) && !self.owners.contains_key(&task_id);
            if wants_memo && !self.memo_keys.contains_key(&task_id) {
                self.phases.enter(task_id, TaskPhase::LookingUp);
                if self.progress().needs_no_recorded_blobs(task_id) {
                    self.journal.issue_now(DeferredAction::LookUpMemo(task_id));
                } else {
                    self.journal.defer(DeferredAction::LookUpMemo(task_id));
                }
            } else {
                self.start_attempt(task_id);
            }
        }
    }

    pub(crate) fn on_memo(&mut self, task_id: TaskId, key: Option<Digest>, memo: Option<Memo>) {
        if !self.phases.leave(task_id, TaskPhase::LookingUp) || self.state != LeadState::Working {
            return;
        }
        self.memo_keys.insert(task_id, key);
        let task = self.journal.job.tasks.get(&task_id);
        // Do not reuse a result if a person has rejected this task's work, because the lookup finds that same
        // work. The new work replaces it.
        let untouched = task.is_some_and(|task| {
            !task.has_begun() && !task.current_reviews().iter().any(Review::is_by_person)
        });
        match memo.filter(|memo| untouched && self.may_reuse(task_id, memo)) {
            None => self.start_attempt(task_id),
            Some(memo) => {
                let reused = Reuse {
                    job_id: memo.job_id,
                    task_id: memo.task_id,
                    saved: memo.cost,
                    score: memo.score,
                };
                self.journal.emit(JobEvent::TaskSucceeded {
                    task_id,
                    output: Some(memo.output),
                    reused: Some(reused),
                    memo: None,
                });
                self.advance_nodes();
            }
        }
    }

    /// Fails a task, unless its supervisor restarts it, and releases its reservations.
    pub(crate) fn fail_task(&mut self, task_id: TaskId, reason: ReasonCode, detail: String) {
        self.journal.release_task(task_id);
        if is_restartable(reason, &detail)
            && !self.has_open_write(task_id)
            && self.supervisor_of(task_id).is_some()
        {
            return self.report_fault(task_id, reason, detail);
        }
        self.record_failure(task_id, reason, detail);
        self.supervise_failure(task_id);
        self.pause_if_rows_fail();
        self.advance_nodes();
    }

    pub(crate) fn record_failure(&mut self, task_id: TaskId, reason: ReasonCode, mut detail: String) {
        let is_retriable = matches!(reason, ReasonCode::Stalled | ReasonCode::CriticRejected);
        if is_retriable && forbids_retry(&self.journal.job, task_id) {
            detail += "; it does not start over by itself, because it has made an irreversible call";
        }
        if task_id == TaskId::planning(self.journal.job.job_id) {
            self.abandon_planning(detail.clone());
        }
        self.journal.finalize_lessons(task_id, Some(reason));
        self.journal.emit(JobEvent::TaskFailed {
            task_id,
            reason,
            detail,
        });
    }

    pub(crate) fn complete_task(&mut self, task_id: TaskId, output: Option<Digest>) {
        // A critic that crashed during a call may have left a reservation that its successor did not use.
        self.journal.release_task(task_id);
        let memo = self.memo_keys.get_mut(&task_id).and_then(Option::take);
        // Other jobs must not reuse degraded, drafted or flawed work as if it were complete.
        let memo = memo
            .filter(|_| !self.journal.was_impaired(task_id) && !self.is_draft() && self.is_reusable(task_id));
        self.journal.finalize_lessons(task_id, None);
        self.journal.emit(JobEvent::TaskSucceeded {
            task_id,
            output,
            reused: None,
            memo,
        });
        self.advance_nodes();
    }

    pub(crate) fn start_attempt(&mut self, task_id: TaskId) {
        let job = &self.journal.job;
        let spent = job
            .calls
            .of_task(task_id)
            .find(|entry| entry.is_earlier && entry.forbids_retry());
        if let Some(tool) = spent.map(|entry| &entry.tool) {
            let detail = format!(
                "it has called `{tool}`, which is irreversible, so only `anthill job invalidate` can redo it"
            );
            return self.fail_task(task_id, ReasonCode::IrreversibleEffect, detail);
        }
        if let Some(attempt) = job
            .tasks
            .get(&task_id)
            .filter(|task| task.is_parked)
            .map(|task| task.attempt)
        {
            let kind = self.progress().first_agent_kind(task_id);
            self.journal.emit(JobEvent::TaskResumed { task_id });
            return self.start_agent(AgentKey {
                task_id,
                attempt,
                kind,
            });
        }
        let counts_as_agent = self.journal.job.has_agent(task_id);
        if counts_as_agent && self.journal.job.ledger.remaining(Dimension::Agents) == Some(0) {
            self.pause_at_limit(Some((task_id, Amount::ZERO)), Dimension::Agents);
            return;
        }
        let attempt = self
            .journal
            .job
            .tasks
            .get(&task_id)
            .map_or(0, |task| task.attempt)
            + 1;
        if counts_as_agent && agents_left(&self.journal.job, task_id) == Some(0) {
            let reason = ReasonCode::BudgetExhausted(Dimension::Agents);
            self.fail_task(task_id, reason, "the task may not start another agent".to_owned());
            return;
        }
        let kind = self.progress().first_agent_kind(task_id);
        let key = AgentKey {
            task_id,
            attempt,
            kind,
        };
        if counts_as_agent && !self.subplan_budgets().may_start_in_subplans(key) {
            let reason = ReasonCode::BudgetExhausted(Dimension::Agents);
            self.fail_task(
                task_id,
                reason,
                "the budget of its subplan, width or debate allows no further agent".to_owned(),
            );
            return;
        }
        self.journal.record_degradation(key);
        if self.journal.job.children.call_of(task_id).is_none()
            && self
                .task_context()
                .wants_recall(key, self.journal.has_requested_recall(key))
        {
            self.recall(key);
            return;
        }
        self.model_escalation().record_model(key);
        self.journal.emit(JobEvent::TaskStarted { task_id, attempt });
        self.start_agent(key);
    }
}
