//! Plans to make and plans to check, with all that either needs.

use std::sync::Arc;

use anthill_actors::planner::{self, PlanFlaw};
use anthill_bundle::roles::Roles;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;

use super::LeadInput;

/// A plan that needs no model to be written.
#[derive(Debug, Clone)]
pub struct PlanRequest {
    /// What was asked for.
    pub spec: Arc<JobSpec>,
    /// How many documents the job may read.
    pub documents: usize,
    /// The plan of the bundle that was learned to suit jobs like this.
    pub learned: Option<String>,
    /// Who can work on it.
    pub roles: Arc<Roles>,
}

/// A plan that a model wrote.
#[derive(Debug, Clone)]
pub struct PlanProposal {
    /// The plan.
    pub plan: Plan,
    /// Who wrote it.
    pub author: String,
    /// What was asked for.
    pub spec: Arc<JobSpec>,
    /// How many documents the job may read.
    pub documents: usize,
    /// Who can work on it.
    pub roles: Arc<Roles>,
}

impl PlanRequest {
    /// Makes the plan and validates it. Pure, and no matter of microseconds where a plan lists 100 000 items.
    pub fn answer(&self) -> LeadInput {
        let plan = planner::plan_of(&self.spec, &self.roles, self.documents, self.learned.as_deref());

        let reasons = plan
            .as_ref()
            .map(|(plan, _)| planner::validate(plan, &self.spec, &self.roles, self.documents))
            .unwrap_or_default();
        let reasons = PlanFlaw::reasons(&reasons);
        let bundle = self.roles.bundle();
        let plan = plan.map(|(plan, author)| (planner::expand(&plan, bundle).0, author));
        LeadInput::Templated { plan, reasons }
    }
}

impl PlanProposal {
    /// Validates the plan.
    pub fn answer(self) -> LeadInput {
        let flaws = planner::validate(&self.plan, &self.spec, &self.roles, self.documents);
        LeadInput::Validated {
            plan: planner::expand(&self.plan, self.roles.bundle()).0,
            author: self.author,
            reasons: PlanFlaw::reasons(&flaws),
        }
    }
}
