//! OTP-style restarts of the blackboard, and of the subtasks (members) of a role with `supervise`.
//!
//! A group restarts in a single frame, which is not possible while one of its members has a write in flight.
//! A member's crash or failure that must wait for such a write is journaled as a retry, so the next lead
//! knows that the restart is still due.

use std::collections::BTreeMap;
use std::time::Duration;

use anthill_actors::agent::HANDLER_FAILED;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::supervision::Supervision;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::WaitRequest;

use super::coordination::open_waits;
use super::restart_group::RestartGroup;
use crate::lead::machine::effects::history::{forbids_retry, relayed_writes};
use crate::lead::machine::lifecycle::{LeadState, StopMode};
use crate::lead::machine::plan::parts::{is_unsettled, lineage, subtree_calls};
use crate::lead::machine::tasks::crashes::BACKOFF_MS_MAX;
use crate::lead::machine::tasks::phases::TaskPhase;
use crate::lead::machine::{Lead, LeadAction, MutantConfig};

/// The default backoff before a member's second restart.
const BACKOFF_MS: u64 = 1000;

/// Caps a member's total restarts at this multiple of the per-window restart limit. The cap is at least `TOTAL_RESTARTS_MIN`.
/// It is needed because a member that fails slowly never reaches the per-window limit, yet each attempt costs money.
const TOTAL_RESTARTS_FACTOR: u32 = 4;
const TOTAL_RESTARTS_MIN: u32 = 20;

/// Maximum number of blackboard restarts per minute.
const BLACKBOARD_RESTARTS_MAX: u32 = 3;

/// A member's crash or failure.
#[derive(Debug, Clone)]
struct MemberFault {
    member: TaskId,
    reason: ReasonCode,
    detail: String,
}

/// The state of a lead's supervisors. It is lost with the lead, like a supervisor's restart count in OTP.
#[derive(Debug, Clone, Default)]
pub(crate) struct SupervisionState {
    /// The restart groups, keyed by the task that delegated their members.
    teams: BTreeMap<TaskId, RestartGroup<TaskId>>,
    /// Faults that are waiting for their group's writes to settle.
    pending: Vec<MemberFault>,
    blackboard: Option<RestartGroup<&'static str>>,
    /// The number of artifact versions that had been posted when the blackboard last crashed.
    versions_at_crash: usize,
    /// If set, the job fails with this reason once its child jobs have ended.
    pub(crate) fatal: Option<String>,
}

impl<B: MutantConfig> Lead<B> {
    /// Returns the supervision settings of a task's role, if it has any.
    pub(crate) fn supervision_settings(&self, task_id: TaskId) -> Option<Supervision> {
        self.roles.bundle().supervision(&self.role_of(task_id)?.name)
    }

    /// Returns a member's supervising task and its settings, if that task's role has `supervise`.
    pub(crate) fn supervisor_of(&self, member: TaskId) -> Option<(TaskId, Supervision)> {
        let parent = self.journal.job.parent_of(member)?;
        let supervision = self.supervision_settings(parent)?;
        (self.is_awaited(member) && self.state != LeadState::Closing(StopMode::Cancel))
            .then_some((parent, supervision))
    }

    /// Whether a task is the root task of a child job that the parent job supervises.
    pub(crate) fn is_supervised_by_parent_job(&self, task_id: TaskId) -> bool {
        let job = &self.journal.job;
        let role = job.parent().and_then(|parent| parent.above.first());
        role.is_some_and(|role| self.roles.bundle().supervision(role).is_some())
            && job.parent_of(task_id).is_none()
    }

    /// Reports a member's crash or failure to its supervisor.
    pub(crate) fn report_fault(&mut self, member: TaskId, reason: ReasonCode, detail: String) {
        let cause = detail.clone();
        self.supervisors.pending.retain(|fault| fault.member != member);
        self.supervisors.pending.push(MemberFault {
            member,
            reason,
            detail,
        });
        self.handle_faults();
        if self
            .supervisors
            .pending
            .iter()
            .any(|fault| fault.member == member)
        {
            self.journal_fault(member, &cause);
        }
    }

    /// Restores the faults that an earlier lead journaled but did not handle.
    pub(crate) fn restore_faults(&mut self) {
        let job = &self.journal.job;
        let members = job
            .retried
            .iter()
            .filter(|member| self.supervisor_of(**member).is_some());
        let faults = members.map(|member| MemberFault {
            member: *member,
            reason: ReasonCode::Poison,
            detail: job.restarts.tasks[member].last_cause.clone(),
        });
        self.supervisors.pending = faults.collect();
    }

    /// Whether a failed member is waiting for its group to restart. False for a member with a write in flight, because it
    /// must keep running to settle that write.
    pub(crate) fn awaits_group(&self, member: TaskId) -> bool {
        self.supervisors
            .pending
            .iter()
            .any(|fault| fault.member == member)
            && !self.has_open_write(member)
    }

    /// Whether a task belongs to a team that will restart once its writes in flight have ended.
    pub(crate) fn awaits_restart(&self, task_id: TaskId) -> bool {
        let job = &self.journal.job;
        let mut parents = self
            .supervisors
            .pending
            .iter()
            .filter_map(|fault| job.parent_of(fault.member));
        parents.any(|parent| {
            lineage(job, task_id).any(|above| above == parent)
                && subtree_calls(job, parent).any(|entry| entry.state == CallState::Prepared)
        })
    }

    /// Handles each pending fault whose group has no unsettled write, by restarting or escalating.
    pub(crate) fn handle_faults(&mut self) {
        for fault in std::mem::take(&mut self.supervisors.pending) {
            if !self.try_handle_fault(&fault) {
                self.supervisors.pending.push(fault);
            }
        }
    }

    /// Handles one fault. Returns `false` if it must wait for a write.
    fn try_handle_fault(&mut self, fault: &MemberFault) -> bool {
        let Some((parent, supervision)) = self.supervisor_of(fault.member) else {
            return true;
        };
        let open = self.open_members(parent);
        if !open.contains(&fault.member) {
            return true;
        }
        let known = self.supervisors.teams.get(&parent).cloned();
        let mut group = known.unwrap_or_else(|| RestartGroup::new(supervision));
        let Some(mut members) =
            group.on_crash(Duration::from_millis(self.journal.now.0), &open, fault.member)
        else {
            let why = format!(
                "that exceeds its limit of restarts ({} in {})",
                supervision.restarts, supervision.within
            );
            self.escalate_fault(parent, fault, &why);
            return true;
        };
        let job = &self.journal.job;
        members.retain(|member| *member == fault.member || job.tasks[member].has_begun());
        if members.iter().any(|member| self.has_unsettled_write(*member)) {
            return false;
        }
        if let Some(why) = members.iter().find_map(|member| self.restart_blocker(*member)) {
            self.escalate_fault(parent, fault, &why);
            return true;
        }
        let earlier = job
            .restarts
            .tasks
            .get(&fault.member)
            .map_or(0, |restarts| restarts.count);
        let most = supervision
            .restarts
            .saturating_mul(TOTAL_RESTARTS_FACTOR)
            .max(TOTAL_RESTARTS_MIN);
        if earlier >= most {
            self.escalate_fault(parent, fault, &format!("it has been restarted {most} times"));
            return true;
        }
        let wait_ms = backoff_ms(supervision, earlier);
        group.exclude_backoff(Duration::from_millis(wait_ms));
        self.supervisors.teams.insert(parent, group);
        let beside = format!(
            "`{}` failed, and the strategy is {}",
            self.node_name(fault.member),
            supervision.strategy.as_str()
        );
        for member in members {
            self.stop_cancelled_task(member);
            let is_cause = member == fault.member;
            self.journal_fault(member, if is_cause { &fault.detail } else { &beside });
            let is_crash = fault.reason == ReasonCode::Poison || fault.detail.starts_with(HANDLER_FAILED);
            if is_cause && !is_crash {
                self.record_failure(member, fault.reason, fault.detail.clone());
            }
            self.restart_task(member, wait_ms);
        }
        self.advance_nodes();
        true
    }

    /// Journals the cause of a member's restart, unless it is already journaled.
    fn journal_fault(&mut self, member: TaskId, cause: &str) {
        if !self.journal.job.retried.contains(&member) {
            self.journal_restart(member, cause.to_owned());
        }
    }

    pub(crate) fn journal_restart(&mut self, task_id: TaskId, detail: String) {
        self.journal.emit(JobEvent::TaskRetried {
            task_id,
            attempt: self.journal.job.tasks[&task_id].attempt,
            detail,
            reason: None,
        });
    }

    /// Restarts a task from scratch, without its earlier steps, after `wait_ms`.
    pub(crate) fn restart_task(&mut self, task_id: TaskId, wait_ms: u64) {
        self.invalidator().reopen(task_id, None);
        self.supervisors.teams.remove(&task_id);
        self.supervisors.pending.retain(|fault| fault.member != task_id);
        if wait_ms > 0 && self.state == LeadState::Working {
            self.phases.enter(task_id, TaskPhase::BackingOff);
            self.journal.defer(LeadAction::ArmBackoff { task_id, wait_ms });
        } else {
            self.wake(task_id);
        }
    }

    /// Fails a member and its supervising task, whose other members are then cancelled.
    fn escalate_fault(&mut self, parent: TaskId, fault: &MemberFault, why: &str) {
        self.stop_cancelled_task(fault.member);
        self.record_failure(fault.member, fault.reason, fault.detail.clone());
        let detail = format!(
            "its member `{}` failed, and {why}: {}",
            self.node_name(fault.member),
            fault.detail
        );
        self.stop_cancelled_task(parent);
        self.fail_task(parent, fault.reason, detail);
    }

    /// Returns the unfinished subtasks that a task is waiting for, in delegation order.
    fn open_members(&self, parent: TaskId) -> Vec<TaskId> {
        let job = &self.journal.job;
        let waits = open_waits(job).filter(|wait| wait.task_id == parent);
        let mut nodes: Vec<usize> = waits.filter_map(|wait| job.node_index(wait.subtask()?)).collect();
        nodes.sort_unstable();
        let tasks = nodes
            .into_iter()
            .filter_map(|index| job.nodes[index].tasks.first().copied());
        tasks
            .filter(|task_id| !job.tasks[task_id].status.is_terminal())
            .collect()
    }

    /// Whether a member or its subtasks have a write in flight or in doubt. In a child job, this includes writes
    /// relayed to the parent.
    fn has_unsettled_write(&self, member: TaskId) -> bool {
        let job = &self.journal.job;
        let awaits_parent = open_waits(job).any(|wait| {
            matches!(wait.wanted, WaitRequest::Parent(_))
                && lineage(job, wait.task_id).any(|above| above == member)
        });
        subtree_calls(job, member).any(is_unsettled)
            || awaits_parent && relayed_writes(job, member).next().is_some()
    }

    fn restart_blocker(&self, member: TaskId) -> Option<String> {
        let job = &self.journal.job;
        let why = if forbids_retry(job, member) {
            "after its irreversible write"
        } else if job.node_of(member)?.1.budget == BudgetLimits::default() {
            return None;
        } else {
            "below a plan node with its own budget"
        };
        Some(format!("`{}` cannot start over {why}", self.node_name(member)))
    }

    fn node_name(&self, task_id: TaskId) -> &str {
        self.journal.job.node_of(task_id).map_or("", |(_, node)| &node.id)
    }

    /// Restarts the blackboard from the journal. The job fails if it keeps crashing.
    pub(crate) fn on_blackboard_ended(&mut self) {
        let blackboard = self.open_blackboard_action();
        self.journal.defer(blackboard);
        // Reset the restart count if new versions were posted since the last crash, because the job is still making
        // progress.
        let versions = self
            .journal
            .job
            .tasks
            .values()
            .map(|task| task.versions.len())
            .sum();
        if std::mem::replace(&mut self.supervisors.versions_at_crash, versions) != versions {
            self.supervisors.blackboard = None;
        }
        let limit = Supervision::default().limit(BLACKBOARD_RESTARTS_MAX, Duration::from_mins(1));
        let group = self
            .supervisors
            .blackboard
            .get_or_insert_with(|| RestartGroup::new(limit));
        let now = Duration::from_millis(self.journal.now.0);
        if group.on_crash(now, &["blackboard"], "blackboard").is_some() {
            return;
        }
        self.supervisors.blackboard = None;
        if self.state == LeadState::Working && self.journal.job.compensation.is_none() {
            let detail =
                format!("the blackboard crashed more than {BLACKBOARD_RESTARTS_MAX} times within a minute");
            self.supervisors.fatal = Some(detail);
            for task_id in self.progress().unfinished_tasks() {
                self.stop_cancelled_task(task_id);
            }
            self.cancel_open_tasks(ReasonCode::Poison);
        }
    }
}

/// Returns the backoff for a member that was restarted `earlier` times before.
fn backoff_ms(supervision: Supervision, earlier: u32) -> u64 {
    let (first, doublings) = match supervision.backoff {
        Some(first) => (first.0, earlier),
        None if earlier == 0 => return 0,
        None => (BACKOFF_MS, earlier - 1),
    };
    first
        .saturating_mul(1 << doublings.min(20))
        .min(BACKOFF_MS_MAX.max(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_30_seconds_or_the_first_wait() {
        let waits = |supervision| [0, 1, 2, 3, 99].map(|earlier| backoff_ms(supervision, earlier));
        let starting_at = |seconds| Supervision::default().backoff(Duration::from_secs(seconds));
        assert_eq!(waits(Supervision::default()), [0, 1000, 2000, 4000, 30_000]);
        assert_eq!(waits(starting_at(5)), [5000, 10_000, 20_000, 30_000, 30_000]);
        assert_eq!(waits(starting_at(60)), [60_000; 5]);
    }
}
