//! Self-contained requests to build and validate plans.

use std::sync::Arc;

use anthill_actors::planner::{self, PlanViolation};
use anthill_bundle::roles::Roles;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;

use crate::lead::machine::LeadInput;

/// A request to build a plan without a model.
#[derive(Debug, Clone)]
pub struct PlanRequest {
    pub spec: Arc<JobSpec>,
    /// The number of input documents.
    pub documents: usize,
    /// The name of the bundle's plan that was learned to suit similar jobs.
    pub learned: Option<String>,
    pub roles: Arc<Roles>,
}

/// A request to validate a plan that a model wrote.
#[derive(Debug, Clone)]
pub struct PlanProposal {
    pub plan: Plan,
    pub author: String,
    pub spec: Arc<JobSpec>,
    /// The number of input documents.
    pub documents: usize,
    pub roles: Arc<Roles>,
}

impl PlanRequest {
    /// Builds and validates the plan. This is pure, but can be slow for a plan that lists 100,000 items.
    pub fn evaluate(&self) -> LeadInput {
        let plan = planner::predefined_plan(&self.spec, &self.roles, self.documents, self.learned.as_deref());

        let reasons = plan
            .as_ref()
            .map_or_default(|(plan, _)| planner::validate(plan, &self.spec, &self.roles, self.documents));
        let reasons = PlanViolation::reasons(&reasons);
        let bundle = self.roles.bundle();
        let plan = plan.map(|(plan, author)| (planner::expand(&plan, bundle).0, author));
        LeadInput::PlanMade { plan, reasons }
    }
}

impl PlanProposal {
    /// Validates and expands the plan.
    pub fn validate(self) -> LeadInput {
        let violations = planner::validate(&self.plan, &self.spec, &self.roles, self.documents);
        LeadInput::PlanValidated {
            plan: planner::expand(&self.plan, self.roles.bundle()).0,
            author: self.author,
            reasons: PlanViolation::reasons(&violations),
        }
    }
}
