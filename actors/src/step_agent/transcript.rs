//! Rebuilds an agent's conversation from its recorded steps.
//!
//! Requests and responses are loaded from the blob store by digest; no call is repeated. An answer that violated its
//! contract is composed again to recover the violations, which is deterministic and has no side effects.

use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::conversation::{SteeringMessage, TurnStep};
use anthill_contracts::job::request::JournaledRequest;
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::ModelRequest;
use anthill_contracts::ports::tool::ToolOutput;
use serde::de::DeserializeOwned;

use super::{AgentAnswer, AgentPorts, Behavior};
use crate::agent::AgentFailure;
use crate::prompts::Prompts;
use crate::step_loop::{RecordedEvent, StepReplay};

/// The recorded history of one agent.
#[derive(Debug, Clone)]
pub struct AgentHistory {
    pub task_id: TaskId,
    /// The agent's steps, in order.
    pub steps: Vec<StepRecord>,
    /// The violations that the critic reported, indexed by round.
    pub rejections: Vec<Vec<Violation>>,
    /// Steering messages inherited from earlier work on the task, such as an attempt by a smaller model.
    pub steering: Vec<SteeringMessage>,
}

/// Returns the steering messages recorded in `steps`.
fn steering_messages(steps: &[StepRecord]) -> impl Iterator<Item = &SteeringMessage> {
    steps.iter().flat_map(
        |step| match step.details.as_ref().and_then(|details| details.turn.as_ref()) {
            Some(TurnStep::Steered(messages)) => messages.as_slice(),
            _ => &[],
        },
    )
}

impl AgentHistory {
    /// Returns the steering messages in `earlier`, without duplicates. Skips messages that also appear in `own`, as
    /// they do in older journals.
    pub fn inherited_steering(earlier: &[StepRecord], own: &[StepRecord]) -> Vec<SteeringMessage> {
        let mut known: BTreeSet<u64> = steering_messages(own).map(|message| message.seq).collect();
        steering_messages(earlier)
            .filter(|message| known.insert(message.seq))
            .cloned()
            .collect()
    }

    /// Returns the violations from the round before this history's first step. A restarted attempt needs them, because they
    /// do not appear in any of its conversation turns.
    pub fn prior_violations(&self) -> &[Violation] {
        let first = self.steps.first();
        let round = first.map_or(self.rejections.len(), |step| step.round as usize);
        let before = self.rejections.get(..round).unwrap_or_default();
        before.last().map_or(&[], Vec::as_slice)
    }

    /// Returns the history starting at the last step whose request was `question`. It has no steps if none matches.
    pub fn since_request(&self, question: &ModelRequest) -> Result<Self, AgentFailure> {
        let asked = JournaledRequest::encode(question, None);
        let asked = asked.map_err(|error| AgentFailure::defect(error.to_string()))?;
        let asked = Digest::of(&asked);
        let begin = self.steps.iter().rposition(|step| step.request == asked);
        Ok(Self {
            task_id: self.task_id,
            steps: begin.map_or_else(Vec::new, |begin| self.steps[begin..].to_vec()),
            rejections: self.rejections.clone(),
            steering: self.steering.clone(),
        })
    }
}

/// Replays an agent's history into a step loop that builds its requests with `prompts`.
pub async fn replay(
    behavior: &dyn Behavior,
    ports: &AgentPorts,
    past: &AgentHistory,
    prompts: Prompts,
) -> Result<Box<StepReplay<Prompts>>, AgentFailure> {
    let mut replay = StepReplay::new(past.task_id, prompts);
    replay.apply(RecordedEvent::Steered(past.steering.clone()));
    for (position, step) in past.steps.iter().enumerate() {
        let following = past.steps.get(position + 1);
        let round_ends =
            following.map_or(past.rejections.len(), |next| next.round as usize) > step.round as usize;
        if step.starts_new_conversation() {
            replay.apply(RecordedEvent::NewConversation);
        }
        if let Some(TurnStep::Steered(messages)) =
            step.details.as_ref().and_then(|details| details.turn.clone())
        {
            replay.apply(RecordedEvent::Steered(messages));
        }
        let recorded = load_event(ports, step).await?;
        if let RecordedEvent::Tool(_, _, call, output) = &recorded {
            behavior.observe(call, output);
        }
        replay.apply(recorded);
        if round_ends {
            let errors = past.rejections.get(step.round as usize).cloned();
            replay.apply(RecordedEvent::Rejected(errors.unwrap_or_default()));
        } else if let (Some(answer), true) = (replay.answer(), following.is_some()) {
            // More steps follow this answer in the same round, so it must have violated its contract.
            let errors = behavior.compose(ports, answer).await.err();
            replay.apply(RecordedEvent::InvalidAnswer(errors.unwrap_or_default()));
        }
    }
    Ok(Box::new(replay))
}

async fn load_event(ports: &AgentPorts, step: &StepRecord) -> Result<RecordedEvent, AgentFailure> {
    Ok(match &step.kind {
        StepKind::Model { .. } => RecordedEvent::Reply(step.step_id, load_blob(ports, step.answer).await?),
        StepKind::Tool { .. } => {
            let call = load_blob(ports, step.request).await?;
            RecordedEvent::Tool(step.step_id, step.seq, call, load_blob(ports, step.answer).await?)
        }
    })
}

pub(super) async fn load_blob<T: DeserializeOwned>(
    ports: &AgentPorts,
    digest: Digest,
) -> Result<T, AgentFailure> {
    let failure = |detail: String| AgentFailure {
        reason: ReasonCode::Defect,
        detail,
        concerns_job: true,
    };
    let blob = ports
        .store
        .blob(digest)
        .await
        .map_err(|error| failure(error.to_string()))?;
    serde_json::from_slice(blob.bytes()).map_err(|error| failure(format!("cannot decode {digest}: {error}")))
}

/// Validates an answer posted by a tool call against its contract, and returns the tool output for the model.
pub(super) async fn validate_answer(
    behavior: &dyn Behavior,
    ports: &AgentPorts,
    answer: &AgentAnswer,
) -> ToolOutput {
    match behavior.compose(ports, answer).await {
        Ok(_) => ToolOutput::success(ports.roles.versioned_text("accepted for review")),
        Err(violations) => {
            let lines: Vec<String> = violations
                .iter()
                .map(|error| format!("- {}: {}", error.reason, error.detail))
                .collect();
            ToolOutput::failure(format!("not accepted:\n{}", lines.join("\n")))
        }
    }
}

#[cfg(test)]
mod tests;
