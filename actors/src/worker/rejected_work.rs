//! Presents a model's rejected work to the larger model that takes over the task.
//!
//! The larger model sees the last answer as if it were its own, followed by the violations. The steps that led to the
//! answer are omitted.

use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::step::StepRecord;
use anthill_contracts::ports::model::ModelReply;

use super::load_json;
use crate::step_agent::{AgentAnswer, AgentPorts, POST_ARTIFACT};
use crate::step_loop::ConversationTurn;

/// A model's answer that failed its checks.
#[derive(Debug, Clone)]
pub struct RejectedWork {
    /// The step that contains the model's last answer.
    pub step: StepRecord,
    pub violations: Vec<Violation>,
}

impl RejectedWork {
    /// Returns the answer and its rejection as conversation turns.
    pub(super) async fn turns(&self, ports: &AgentPorts) -> Result<Vec<ConversationTurn>, AgentFailure> {
        let reply: ModelReply = load_json(ports, self.step.answer).await?;
        Ok(vec![
            ConversationTurn::Reply(Arc::new(self.text_only_reply(reply))),
            ConversationTurn::Rejected(self.violations.clone()),
        ])
    }

    /// Reduces a reply to its answer text, because tool calls and state are specific to one provider.
    fn text_only_reply(&self, reply: ModelReply) -> ModelReply {
        let posted = reply.tool_calls.iter().find(|call| call.tool == POST_ARTIFACT);
        let posted = posted.map(|call| AgentAnswer::from_tool_call(self.step.step_id, call).text);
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
