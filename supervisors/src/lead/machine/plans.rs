//! Building, validating, adopting and repairing the plan.
//!
//! After a failure, the planner may propose a complete new plan, which is validated like the first. Unchanged nodes
//! retain their results, and the journal records only the difference.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::Shape;
use anthill_contracts::job::state::LedgerEntry;

use super::ending::LeadState;
use super::record::Held;
use super::{Bugs, Lead};

/// Maximum number of times that a planner may repair a failed plan.
pub(super) const PATCHES_MAX: u32 = 2;

/// The state of a planner's repair of a failed plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Repair {
    #[default]
    None,
    UnderWay,
    /// The planner found no valid alternative, so the job ends with its original failure.
    GivenUp,
}

impl<B: Bugs> Lead<B> {
    pub(super) fn on_templated(&mut self, plan: Option<(Plan, String)>, reasons: Vec<String>) {
        match plan {
            Some(_) if !reasons.is_empty() => {
                self.planning.failure = Some(reasons.join("; "));
                self.record.emit(JobEvent::PlanRefused { proposal: 1, reasons });
            }
            Some((plan, author)) => self.adopt(plan, author),
            None if self.state == LeadState::Working => self.start_planner(),
            None => {}
        }
    }

    pub(super) fn on_validated(&mut self, plan: Plan, author: String, reasons: Vec<String>) {
        if reasons.is_empty() {
            self.adopt(plan, author);
        } else {
            self.refuse_plan(reasons);
        }
    }

    fn adopt(&mut self, plan: Plan, author: String) {
        if self.record.job.plan.is_some() {
            return self.patch(&plan, author);
        }
        self.record.emit(JobEvent::PlanProposed { plan, author });
        self.advance_nodes();
    }

    /// Requests a plan. If the spec leaves the shape open, this first recalls what was learned about plans.
    pub(super) fn make_plan(&mut self) {
        let key = AgentKey {
            task_id: TaskId::planning(self.record.job.job_id),
            attempt: 1,
            kind: AgentKind::Planner,
        };
        if self.standing().leaves_shape_open()
            && self.material().wants_recall(key, self.record.has_asked(key))
        {
            self.recall(key);
        } else {
            self.record.hold(Held::MakePlan);
        }
    }

    fn start_planner(&mut self) {
        self.start_attempt(TaskId::planning(self.record.job.job_id));
    }

    pub(super) fn refuse_plan(&mut self, reasons: Vec<String>) {
        self.planning.rejected_plans += 1;
        let proposal = self.planning.rejected_plans;
        let detail = reasons.join("; ");
        self.record.emit(JobEvent::PlanRefused { proposal, reasons });
        if self.planning.rejected_plans >= self.standing().proposals_max() {
            self.give_planning_up(detail);
        } else if self.state == LeadState::Working {
            let task_id = TaskId::planning(self.record.job.job_id);
            let attempt = self.record.job.tasks.get(&task_id).map_or(1, |task| task.attempt);
            self.start_agent(AgentKey {
                task_id,
                attempt,
                kind: AgentKind::Planner,
            });
        }
    }

    /// Starts a repair of a failed plan if possible. Returns whether one is in progress. If not, the job ends with its
    /// current result.
    pub(super) fn repairs_plan(&mut self) -> bool {
        let by_model = self
            .record
            .job
            .spec
            .as_ref()
            .is_some_and(|spec| spec.shape == Shape::Model);
        if self.planning.repair == Repair::UnderWay {
            return true;
        }
        let is_possible =
            self.state == LeadState::Working && by_model && self.planning.repair == Repair::None;
        if !is_possible
            || self.standing().first_unsound().is_none()
            || self.record.job.calls.in_effect().any(LedgerEntry::forbids_retry)
            || self.record.job.calls.counts().in_doubt > 0
            || self.planning.rejected_plans >= self.standing().proposals_max()
        {
            return false;
        }
        let reads = self
            .record
            .job
            .spec
            .as_ref()
            .is_some_and(|spec| !spec.inputs.is_empty());
        if reads && self.inputs.document_count.is_none() {
            // A resumed lead has not listed the inputs yet, and the planner needs their number.
            self.ask_for_listing();
            return true;
        }
        let task_id = TaskId::planning(self.record.job.job_id);
        let Some(planning) = self.record.job.tasks.get(&task_id) else {
            return false;
        };
        if planning.status.is_terminal() {
            if planning.base().times >= PATCHES_MAX {
                return false;
            }
            self.record.emit(JobEvent::TaskReopened { task_id, item: None });
        }
        self.planning.repair = Repair::UnderWay;
        self.start_planner();
        true
    }

    /// Abandons planning, so that the job fails. If an earlier plan had failed, its failure is the one reported.
    pub(super) fn give_planning_up(&mut self, detail: String) {
        if self.record.job.plan.is_some() {
            self.planning.repair = Repair::GivenUp;
        } else {
            self.planning.failure = Some(detail);
        }
    }

    /// Applies a planner's repaired plan as a patch.
    fn patch(&mut self, wanted: &Plan, author: String) {
        if self.planning.repair != Repair::UnderWay {
            return;
        }
        let version = self.standing().next_version();
        let reason = self.standing().failures().join("; ");
        let patch = self.standing().difference(wanted, version);
        self.planning.repair = Repair::None;
        self.record.emit(JobEvent::PlanPatched {
            version,
            patch,
            author,
            reason,
        });
        self.advance_nodes();
    }
}
