//! The plan: making and repairing it, launching its nodes, and redoing their work.

use self::plans::PlanRepair;

pub(super) mod agentless;
pub(super) mod ensembles;
pub(super) mod invalidation;
pub(super) mod lookup;
pub(super) mod nodes;
pub(super) mod parts;
pub(super) mod plan_progress;
pub(super) mod planning;
pub(super) mod plans;
pub(super) mod rework;
pub(super) mod rounds;

/// The progress of making or repairing the job's plan.
#[derive(Debug, Clone, Default)]
pub(super) struct PlanningState {
    /// The number of proposed plans that failed validation.
    pub(super) rejected_plans: u32,
    /// The error of the last planning task, if it failed.
    pub(super) failure: Option<String>,
    pub(super) repair: PlanRepair,
}
