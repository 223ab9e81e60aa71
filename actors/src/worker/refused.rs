//! The refused work of a model, as it is shown to the larger one that takes the task over: the last answer and what the
//! checks found wrong with it, worded as if the larger model had given it. The steps that led to it are left out.

use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::step::StepRecord;
use anthill_contracts::ports::model::ModelReply;

use super::load;
use crate::step_agent::{AgentPorts, Answer, POST_ARTIFACT};
use crate::step_loop::Turn;

/// Work that checks have refused.
#[derive(Debug, Clone)]
pub struct RefusedWork {
    /// The step in which its model has answered last.
    pub step: StepRecord,
    /// What was found wrong.
    pub violations: Vec<Violation>,
}

impl RefusedWork {
    /// The answer and its refusal, as turns of a conversation.
    pub(super) async fn turns(&self, ports: &AgentPorts) -> Result<Vec<Turn>, AgentFailure> {
        let reply: ModelReply = load(ports, self.step.answer).await?;
        Ok(vec![
            Turn::Reply(Arc::new(self.answer(reply))),
            Turn::Rejected(self.violations.clone()),
        ])
    }

    /// The answer in words alone: calls and state of one provider mean nothing to another.
    fn answer(&self, reply: ModelReply) -> ModelReply {
        let posted = reply.tool_calls.iter().find(|call| call.tool == POST_ARTIFACT);
        let posted = posted.map(|call| Answer::posted(self.step.step_id, call).text);
        ModelReply {
            text: posted.unwrap_or_else(|| reply.text.clone()),
            tool_calls: Vec::new(),
            state: None,
            ..reply
        }
    }
}

#[cfg(test)]
mod tests;
