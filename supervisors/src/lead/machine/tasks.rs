//! Tasks and their agents: attempts, reports, budgets, crashes and cancellation.

pub(super) mod agent_rows;
pub(super) mod agents;
pub(super) mod assignment;
pub(super) mod attempts;
pub(super) mod budgeting;
pub(super) mod cancellation;
pub(super) mod crashes;
pub(super) mod escalation;
pub(super) mod phases;
pub(super) mod questions;
pub(super) mod reports;
pub(super) mod stalls;
pub(super) mod subplan_budgets;
pub(super) mod task_context;
