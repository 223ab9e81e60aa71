//! Planner: asks a model for the job's plan, then stops.
//! Parent: `Lead`, temporary; a crash is another attempt. Talks to: a `Provider`, through its
//! [`step agent`](crate::step_agent).
//! Survives a restart: nothing; the journal holds its steps and the reasons of every refusal.
//! Invariants: it proposes and never decides: the lead has every proposal validated before anything is spent on it.

use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::signal::Receipt;
use futures::future::BoxFuture;

use crate::agent::AgentEvent;
use crate::planner::{PlanContext, parse_plan, plan_order};
use crate::step_agent::{AgentPorts, Answer, Behavior, Composed, Past, Prepared, replay};

/// What a planner has to do, as its journal tells it.
#[derive(Debug, Clone)]
pub struct PlannerTask {
    /// What was asked for.
    pub spec: Arc<JobSpec>,
    /// How many documents the job may read.
    pub documents: usize,
    /// Why earlier proposals were refused, all of them together.
    pub refused: Vec<String>,
    /// What went wrong with its plan, where it is to change that.
    pub failed: Vec<String>,
    /// The plan that is to be changed.
    pub plan: Option<Plan>,
    /// What it is shown of what others have learned.
    pub receipt: Option<Receipt>,
    /// What it has asked already for this proposal.
    pub past: Past,
}

impl Behavior for PlannerTask {
    fn prepare<'a>(&'a self, ports: &'a AgentPorts) -> BoxFuture<'a, Result<Prepared, AgentFailure>> {
        Box::pin(async move {
            let ground = PlanContext {
                documents: self.documents,
                refused: &self.refused,
                failed: &self.failed,
                plan: self.plan.as_ref(),
            };
            let order = plan_order(&self.spec, &ports.roles, ground);
            let prompts = order.shown(self.receipt.as_ref()).prompts()?;
            let replay = replay(self, ports, &self.past, prompts).await?;
            Ok(Prepared::Ask { replay })
        })
    }

    fn compose<'a>(&'a self, ports: &'a AgentPorts, answer: &'a Answer) -> BoxFuture<'a, Composed> {
        Box::pin(async move {
            let author = self.spec.model.to_string();
            Ok(AgentEvent::Planned {
                proposal: parse_plan(&answer.text, &ports.roles),
                author,
            })
        })
    }
}
