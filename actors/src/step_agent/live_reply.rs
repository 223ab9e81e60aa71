//! Live text and steering messages for the agent that writes a conversation turn's reply.

use std::sync::Arc;

use anthill_contracts::id::StepId;
use anthill_contracts::job::conversation::{SteeringMessage, TurnStep, format_preface};
use anthill_contracts::ports::conversations::{TextChange, TurnHost};
use anthill_contracts::ports::model::{DeltaSink, ModelDelta, ModelRequest, StopReason};
use anthill_contracts::ports::tool::ToolOutput;

use super::state::{AgentMessage, AgentStage, AgentState};
use crate::step_loop::{ConversationTurn, StepExchange};

impl AgentState {
    /// Returns the conversation host and the turns so far, if this agent's model writes the reply.
    fn reply_context(&self) -> Option<(Arc<dyn TurnHost>, &[ConversationTurn])> {
        let AgentStage::Model(machine) = &self.stage else {
            return None;
        };
        Some((self.arguments.turn_host.as_ref()?.upgrade()?, machine.turns()))
    }

    /// Whether the reply is streamed to readers. They must not see text that a check may still reject.
    fn streams_reply(&self) -> bool {
        let role = self
            .arguments
            .origin
            .role
            .as_ref()
            .and_then(|name| self.arguments.ports.roles.get(name));
        !self.arguments.spec.review.opinion
            && role.is_some_and(|role| {
                role.spec.checks.is_empty() && role.spec.compose.is_none() && role.contract(false).is_none()
            })
    }

    /// Returns the sink for the text of the next response.
    pub(super) fn start_reply(&self, request: &ModelRequest) -> Option<DeltaSink> {
        self.reset_live_text().filter(|_| !request.hints.is_summary)
    }

    /// Resets the streamed reply to the text that the model wrote alongside its earlier tool calls. Returns a sink that
    /// appends to that text.
    pub(super) fn reset_live_text(&self) -> Option<DeltaSink> {
        let (host, turns) = self.reply_context().filter(|_| self.streams_reply())?;
        let preface = turns.iter().filter_map(|turn| match turn {
            ConversationTurn::Reply(reply) if !reply.tool_calls.is_empty() => {
                Some(format_preface(&reply.text))
            }
            _ => None,
        });
        let start = TextChange {
            text: preface.collect(),
            replaces: true,
        };
        let sink = host.live_text(self.arguments.job_id);
        sink(start.clone());
        Some(Arc::new(move |delta| match delta {
            ModelDelta::Text(text) => sink(TextChange {
                text,
                replaces: false,
            }),
            ModelDelta::Retry { .. } => sink(start.clone()),
            ModelDelta::Relayed(_) => {}
        }))
    }

    /// Starts fetching steering messages (user messages sent during the turn) and returns `None`. The tool's result is
    /// recorded once they arrive. If this agent cannot be steered, returns `output` unchanged.
    pub(super) fn fetch_steering(
        &mut self,
        step_id: StepId,
        output: Box<ToolOutput>,
    ) -> Option<Box<ToolOutput>> {
        let Some(((host, _), context)) = self.reply_context().zip(self.arguments.spec.conversation.clone())
        else {
            return Some(output);
        };
        let tenant = self.arguments.spec.tenant.clone();
        let job_id = self.arguments.job_id;
        self.spawn(self.arguments.span.clone(), async move {
            // A message that is missed here stays in the conversation's mailbox.
            let messages = host
                .steering(tenant, context.key.clone(), job_id)
                .await
                .unwrap_or_default();
            AgentMessage::Steered(step_id, output, messages)
        });
        None
    }

    pub(super) fn steer(&mut self, mut messages: Vec<SteeringMessage>) {
        if let AgentStage::Model(machine) = &mut self.stage {
            let known = steering_seqs(machine.turns());
            messages.retain(|message| !known.contains(&message.seq));
            machine.steer(&messages);
            self.steering = messages;
        }
    }

    /// Returns the conversation data to journal with a step, if any.
    pub(super) fn turn_step(&mut self, outcome: &StepExchange) -> Option<TurnStep> {
        match outcome {
            StepExchange::Tool(..) => {
                (!self.steering.is_empty()).then(|| TurnStep::Steered(std::mem::take(&mut self.steering)))
            }
            StepExchange::Model(_, reply) if reply.is_summary || reply.stop == StopReason::Failed => None,
            StepExchange::Model(_, reply) => Some(TurnStep::Responded {
                steered: steering_seqs(self.reply_context()?.1),
                is_preface: !reply.tool_calls.is_empty()
                    && !reply.text.trim().is_empty()
                    && self.streams_reply(),
            }),
        }
    }
}

fn steering_seqs(turns: &[ConversationTurn]) -> Vec<u64> {
    turns
        .iter()
        .filter_map(|turn| match turn {
            ConversationTurn::Steered(message) => Some(message.seq),
            _ => None,
        })
        .collect()
}
