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

use crate::lead::machine::journal::buffer::DeferredAction;
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::{Lead, MutantConfig};

/// Maximum number of times that a planner may repair a failed plan.
pub(crate) const PATCHES_MAX: u32 = 2;

/// The state of a planner's repair of a failed plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum PlanRepair {
    #[default]
    None,
    InProgress,
    /// The planner found no valid alternative, so the job ends with its original failure.
    GivenUp,
}

impl<B: MutantConfig> Lead<B> {
    pub(crate) fn on_plan_made(&mut self, plan: Option<(Plan, String)>, reasons: Vec<String>) {
        match plan {
            Some(_) if !reasons.is_empty() => {
                self.planning.failure = Some(reasons.join("; "));
                self.journal.emit(JobEvent::PlanRefused { proposal: 1, reasons });
            }
            Some((plan, author)) => self.adopt_plan(plan, author),
            None if self.state == LeadState::Working => self.start_planner(),
            None => {}
        }
    }

    pub(crate) fn on_plan_validated(&mut self, plan: Plan, author: String, reasons: Vec<String>) {
        if reasons.is_empty() {
            self.adopt_plan(plan, author);
        } else {
            self.reject_plan(reasons);
        }
    }

    fn adopt_plan(&mut self, plan: Plan, author: String) {
        if self.journal.job.plan.is_some() {
            return self.apply_repair(&plan, author);
        }
        self.journal.emit(JobEvent::PlanProposed { plan, author });
        self.advance_nodes();
    }

    /// Requests a plan. With `Shape::Auto`, this first recalls what was learned about plans.
    pub(crate) fn make_plan(&mut self) {
        let key = AgentKey {
            task_id: TaskId::planning(self.journal.job.job_id),
            attempt: 1,
            kind: AgentKind::Planner,
        };
        if self.progress().has_auto_shape()
            && self
                .task_context()
                .wants_recall(key, self.journal.has_requested_recall(key))
        {
            self.recall(key);
        } else {
            self.journal.defer(DeferredAction::MakePlan);
        }
    }

    fn start_planner(&mut self) {
        self.start_attempt(TaskId::planning(self.journal.job.job_id));
    }

    pub(crate) fn reject_plan(&mut self, reasons: Vec<String>) {
        self.planning.rejected_plans += 1;
        let proposal = self.planning.rejected_plans;
        let detail = reasons.join("; ");
        self.journal.emit(JobEvent::PlanRefused { proposal, reasons });
        if self.planning.rejected_plans >= self.progress().proposals_max() {
            self.abandon_planning(detail);
        } else if self.state == LeadState::Working {
            let task_id = TaskId::planning(self.journal.job.job_id);
            let attempt = self
                .journal
                .job
                .tasks
                .get(&task_id)
                .map_or(1, |task| task.attempt);
            self.start_agent(AgentKey {
                task_id,
                attempt,
                kind: AgentKind::Planner,
            });
        }
    }

    /// Starts a repair of a failed plan if possible. Returns whether one is in progress. If not, the job ends with its
    /// current result.
    pub(crate) fn try_repair_plan(&mut self) -> bool {
        let by_model = self
            .journal
            .job
            .spec
            .as_ref()
            .is_some_and(|spec| spec.shape == Shape::Model);
        if self.planning.repair == PlanRepair::InProgress {
            return true;
        }
        let is_possible =
            self.state == LeadState::Working && by_model && self.planning.repair == PlanRepair::None;
        if !is_possible
            || self.progress().first_unsuccessful_node().is_none()
            || self.journal.job.calls.in_effect().any(LedgerEntry::forbids_retry)
            || self.journal.job.calls.counts().in_doubt > 0
            || self.planning.rejected_plans >= self.progress().proposals_max()
        {
            return false;
        }
        let reads = self
            .journal
            .job
            .spec
            .as_ref()
            .is_some_and(|spec| !spec.inputs.is_empty());
        if reads && self.inputs.document_count.is_none() {
            // A resumed lead has not listed the inputs yet, and the planner needs their number.
            self.request_listing();
            return true;
        }
        let task_id = TaskId::planning(self.journal.job.job_id);
        let Some(planning) = self.journal.job.tasks.get(&task_id) else {
            return false;
        };
        if planning.status.is_terminal() {
            if planning.base().times >= PATCHES_MAX {
                return false;
            }
            self.journal.emit(JobEvent::TaskReopened { task_id, item: None });
        }
        self.planning.repair = PlanRepair::InProgress;
        self.start_planner();
        true
    }

    /// Abandons planning, so that the job fails. If an earlier plan had failed, its failure is the one reported.
    pub(crate) fn abandon_planning(&mut self, detail: String) {
        if self.journal.job.plan.is_some() {
            self.planning.repair = PlanRepair::GivenUp;
        } else {
            self.planning.failure = Some(detail);
        }
    }

    /// Applies a planner's repaired plan as a patch.
    fn apply_repair(&mut self, wanted: &Plan, author: String) {
        if self.planning.repair != PlanRepair::InProgress {
            return;
        }
        let version = self.progress().next_version();
        let reason = self.progress().failures().join("; ");
        let patch = self.progress().diff(wanted, version);
        self.planning.repair = PlanRepair::None;
        self.journal.emit(JobEvent::PlanPatched {
            version,
            patch,
            author,
            reason,
        });
        self.advance_nodes();
    }
}
