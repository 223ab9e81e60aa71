//! The planner agent, which requests the job's plan from a model and then stops.
//!
//! - Parent: `Lead`, temporary. A crash starts another attempt.
//! - Talks to: a `Provider`, through its [`step agent`](crate::step_agent).
//! - Survives a restart: nothing. The journal holds its steps and the reasons for every rejection.
//! - Invariants: it only proposes. The lead validates every proposal before anything is spent on it.

use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::signal::Receipt;
use futures::future::BoxFuture;

use crate::agent::AgentEvent;
use crate::planner::{PlanContext, parse_plan, planner_work_order};
use crate::step_agent::{
    AgentAnswer, AgentHistory, AgentPorts, Behavior, ComposeResult, PreparedWork, replay,
};

/// A planner's assignment, derived from the journal.
#[derive(Debug, Clone)]
pub struct PlannerTask {
    pub spec: Arc<JobSpec>,
    /// The number of documents that the job may read.
    pub documents: usize,
    /// The reasons why all earlier proposals were rejected.
    pub rejections: Vec<String>,
    /// The failures of the plan being revised, if any.
    pub failures: Vec<String>,
    /// The plan being revised.
    pub plan: Option<Plan>,
    /// The signals that the planner is shown.
    pub receipt: Option<Receipt>,
    /// The steps already recorded for this proposal.
    pub past: AgentHistory,
}

impl Behavior for PlannerTask {
    fn prepare<'a>(&'a self, ports: &'a AgentPorts) -> BoxFuture<'a, Result<PreparedWork, AgentFailure>> {
        Box::pin(async move {
            let context = PlanContext {
                documents: self.documents,
                rejections: &self.rejections,
                failures: &self.failures,
                plan: self.plan.as_ref(),
            };
            let order = planner_work_order(&self.spec, &ports.roles, context);
            let prompts = order.with_signals(self.receipt.as_ref()).into_prompts()?;
            let replay = replay(self, ports, &self.past, prompts).await?;
            Ok(PreparedWork::CallModel { replay })
        })
    }

    fn compose<'a>(&'a self, ports: &'a AgentPorts, answer: &'a AgentAnswer) -> BoxFuture<'a, ComposeResult> {
        Box::pin(async move {
            let author = self.spec.model.to_string();
            Ok(AgentEvent::Planned {
                proposal: parse_plan(&answer.text, &ports.roles),
                author,
            })
        })
    }
}
