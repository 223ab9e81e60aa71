//! Starting tasks and their attempts, reusing earlier results, and ending tasks.

use anthill_actors::agent::AgentKey;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::event::{JobEvent, Reuse};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::Memo;

use super::delegation::is_restartable;
use super::ending::LeadState;
use super::history::forbids_retry;
use super::phases::TaskPhase;
use super::plans::Repair;
use super::record::Held;
use super::shares::agents_left;
use super::{Bugs, Lead};

impl<B: Bugs> Lead<B> {
    /// Starts or resumes the work that remains according to the journal.
    pub(super) fn take_up(&mut self) {
        if self.record.job.compensation.is_some() {
            return;
        }
        self.take_up_faults();
        if self.record.job.table().is_some() {
            // No row starts until the rows, and other jobs' writes for them, are loaded.
            self.inputs.retries_unread = self.record.job.retry_due;
            return self.ask_for_listing();
        }
        let failure = self.standing().planning_failure(self.planning.rejected_plans);
        match (&self.record.job.plan, failure) {
            (Some(_), _) if self.record.job.retry_due => {
                self.inputs.retries_unread = true;
                self.ask_for_listing();
            }
            (Some(_), _) => {
                if self.agents_list_inputs() {
                    self.ask_for_listing();
                }
                self.advance_nodes();
            }
            (None, Some(detail)) => self.planning.failure = Some(detail),
            (None, None) => self.ask_for_listing(),
        }
    }

    /// Cancels a pause for a provider outage if work was submitted while the last calls were finishing, and resumes as
    /// a new lead would. Each such resume requires new work, so this cannot loop. A job whose wall time ran out
    /// meanwhile still pauses.
    pub(super) fn go_on_after_outage(&mut self) {
        let is_over =
            matches!(&self.state, LeadState::Closing(closing) if closing.is_outage()) && self.gets_on;
        if is_over && !self.stopping && self.phases.busy() == 0 {
            self.state = LeadState::Working;
            self.planning.repair = Repair::None;
            self.inputs.is_listing_requested = false;
            self.nodes.clear();
            self.take_up();
        }
    }

    /// Assigns free worker slots to queued tasks.
    pub(super) fn start_ready(&mut self) {
        let agents_max = self.record.agents_max();
        while self.state == LeadState::Working && self.phases.busy() < agents_max && !self.awaits_rows() {
            let Some(task_id) = self.phases.next_queued() else {
                return;
            };
            if self.awaits_group(task_id) || self.supervisors.fatal.is_some() {
                continue;
            }
            if self.record.job.is_blocked(task_id) {
                self.park(task_id);
                continue;
            }
            if self.record.job.relayed_step(task_id).is_some() {
                self.succeed(task_id, None);
                continue;
            }
            if self.is_unconfirmed(task_id) {
                self.park_relay(task_id);
                continue;
            }
            self.record.inherit_objections(task_id);
            if self.spreads(task_id) {
                self.children.queue.push_back(task_id);
                continue;
            }
            // A proposal is never reused, because the earlier one changed a different artifact.
            let wants_memo = self.standing().wants_memo(task_id) && !self.owners.contains_key(&task_id);
            if wants_memo && !self.looked_up.contains_key(&task_id) {
                self.phases.enter(task_id, TaskPhase::LookingUp);
                if self.standing().builds_on_nothing(task_id) {
                    self.record.at_once(Held::LookUp(task_id));
                } else {
                    self.record.hold(Held::LookUp(task_id));
                }
            } else {
                self.start_attempt(task_id);
            }
        }
    }

    pub(super) fn on_memo(&mut self, task_id: TaskId, key: Option<Digest>, memo: Option<Memo>) {
        if !self.phases.leave(task_id, TaskPhase::LookingUp) || self.state != LeadState::Working {
            return;
        }
        self.looked_up.insert(task_id, key);
        let task = self.record.job.tasks.get(&task_id);
        // The lookup would find the work that a person rejected. The new work replaces it.
        let untouched = task
            .is_some_and(|task| !task.has_begun() && !task.own_reviews().iter().any(Review::is_by_person));
        match memo.filter(|memo| untouched && self.may_reuse(task_id, memo)) {
            None => self.start_attempt(task_id),
            Some(memo) => {
                let reused = Reuse {
                    job_id: memo.job_id,
                    task_id: memo.task_id,
                    saved: memo.cost,
                    score: memo.score,
                };
                self.record.emit(JobEvent::TaskSucceeded {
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
    pub(super) fn fail(&mut self, task_id: TaskId, reason: ReasonCode, detail: String) {
        self.record.release_all(task_id);
        if is_restartable(reason, &detail)
            && !self.has_open_write(task_id)
            && self.supervisor_of(task_id).is_some()
        {
            return self.report_fault(task_id, reason, detail);
        }
        self.record_failure(task_id, reason, detail);
        self.supervise_failure(task_id);
        self.pause_failing_rows();
        self.advance_nodes();
    }

    pub(super) fn record_failure(&mut self, task_id: TaskId, reason: ReasonCode, mut detail: String) {
        let is_retriable = matches!(reason, ReasonCode::Stalled | ReasonCode::CriticRejected);
        if is_retriable && forbids_retry(&self.record.job, task_id) {
            detail += "; it does not start over by itself, because it has made an irreversible call";
        }
        if task_id == TaskId::planning(self.record.job.job_id) {
            self.give_planning_up(detail.clone());
        }
        self.record.propose(task_id, Some(reason));
        self.record.emit(JobEvent::TaskFailed {
            task_id,
            reason,
            detail,
        });
    }

    pub(super) fn succeed(&mut self, task_id: TaskId, output: Option<Digest>) {
        // A critic that crashed during a call may have left a reservation that its successor did not use.
        self.record.release_all(task_id);
        let memo = self.looked_up.get_mut(&task_id).and_then(Option::take);
        // Other jobs must not reuse degraded, drafted or flawed work as if it were complete.
        let memo =
            memo.filter(|_| !self.record.had_less(task_id) && !self.is_draft() && self.is_reusable(task_id));
        self.record.propose(task_id, None);
        self.record.emit(JobEvent::TaskSucceeded {
            task_id,
            output,
            reused: None,
            memo,
        });
        self.advance_nodes();
    }

    pub(super) fn start_attempt(&mut self, task_id: TaskId) {
        let job = &self.record.job;
        let spent = job
            .calls
            .of_task(task_id)
            .find(|entry| entry.is_earlier && entry.forbids_retry());
        if let Some(tool) = spent.map(|entry| &entry.tool) {
            let detail = format!(
                "it has called `{tool}`, which is irreversible, so only `anthill job invalidate` can redo it"
            );
            return self.fail(task_id, ReasonCode::IrreversibleEffect, detail);
        }
        if let Some(attempt) = job
            .tasks
            .get(&task_id)
            .filter(|task| task.is_parked)
            .map(|task| task.attempt)
        {
            let kind = self.standing().kind_of_first(task_id);
            self.record.emit(JobEvent::TaskResumed { task_id });
            return self.start_agent(AgentKey {
                task_id,
                attempt,
                kind,
            });
        }
        let counts_as_agent = self.record.job.has_agent(task_id);
        if counts_as_agent && self.record.job.ledger.left(Dimension::Agents) == Some(0) {
            self.exhaust(Some((task_id, Amount::ZERO)), Dimension::Agents);
            return;
        }
        let attempt = self.record.job.tasks.get(&task_id).map_or(0, |task| task.attempt) + 1;
        if counts_as_agent && agents_left(&self.record.job, task_id) == Some(0) {
            let reason = ReasonCode::BudgetExhausted(Dimension::Agents);
            self.fail(task_id, reason, "the task may not start another agent".to_owned());
            return;
        }
        let kind = self.standing().kind_of_first(task_id);
        let key = AgentKey {
            task_id,
            attempt,
            kind,
        };
        if counts_as_agent && !self.shares().may_start_in_subplans(key) {
            let reason = ReasonCode::BudgetExhausted(Dimension::Agents);
            self.fail(
                task_id,
                reason,
                "the budget of its subplan, width or debate allows no further agent".to_owned(),
            );
            return;
        }
        self.record.note_level(key);
        if self.record.job.children.call_of(task_id).is_none()
            && self.material().wants_recall(key, self.record.has_asked(key))
        {
            self.recall(key);
            return;
        }
        self.ladder().note_model(key);
        self.record.emit(JobEvent::TaskStarted { task_id, attempt });
        self.start_agent(key);
    }
}
