//! What an agent has done already, read back from its recorded steps.
//!
//! The bodies come from the store by their address. Nothing is asked again: an answer that was rejected for its form
//! is composed once more to learn why, which has no effect and always says the same.

use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::conversation::{Steering, TurnStep};
use anthill_contracts::job::request::KeptRequest;
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::ModelRequest;
use anthill_contracts::ports::tool::ToolOutput;
use serde::de::DeserializeOwned;

use super::{AgentPorts, Answer, Behavior};
use crate::agent::AgentFailure;
use crate::prompts::Prompts;
use crate::step_loop::{Recorded, Replay};

/// An agent's own past.
#[derive(Debug, Clone)]
pub struct Past {
    /// The task.
    pub task_id: TaskId,
    /// The agent's own steps, in order.
    pub steps: Vec<StepRecord>,
    /// What the critic found wrong with each earlier round, by round.
    pub rejected: Vec<Vec<Violation>>,
    /// The steering messages of work that it has taken over, such as a smaller model's.
    pub steering: Vec<Steering>,
}

/// Returns the steering messages that these steps record.
fn steering_of(steps: &[StepRecord]) -> impl Iterator<Item = &Steering> {
    steps.iter().flat_map(
        |step| match step.details.as_ref().and_then(|details| details.turn.as_ref()) {
            Some(TurnStep::Steered(messages)) => messages.as_slice(),
            _ => &[],
        },
    )
}

impl Past {
    /// Returns the steering messages of earlier steps, each once. Older journals repeat them in the agent's own steps, where they stay.
    pub fn inherited_steering(earlier: &[StepRecord], own: &[StepRecord]) -> Vec<Steering> {
        let mut known: BTreeSet<u64> = steering_of(own).map(|message| message.seq).collect();
        steering_of(earlier)
            .filter(|message| known.insert(message.seq))
            .cloned()
            .collect()
    }

    /// What the critic found wrong before the first of these steps: an attempt that began anew has no turn that tells
    /// it.
    pub fn untold(&self) -> &[Violation] {
        let first = self.steps.first();
        let round = first.map_or(self.rejected.len(), |step| step.round as usize);
        let before = self.rejected.get(..round).unwrap_or_default();
        before.last().map_or(&[], Vec::as_slice)
    }

    /// The same from the last conversation on that began with this question; no steps where none did.
    pub fn since(&self, question: &ModelRequest) -> Result<Self, AgentFailure> {
        let asked = KeptRequest::body(question, None);
        let asked = asked.map_err(|error| AgentFailure::defect(error.to_string()))?;
        let asked = Digest::of(&asked);
        let begin = self.steps.iter().rposition(|step| step.request == asked);
        Ok(Self {
            task_id: self.task_id,
            steps: begin.map_or_else(Vec::new, |begin| self.steps[begin..].to_vec()),
            rejected: self.rejected.clone(),
            steering: self.steering.clone(),
        })
    }
}

/// Reads the past of an agent back that asks like this.
pub async fn replay(
    craft: &dyn Behavior,
    ports: &AgentPorts,
    past: &Past,
    prompts: Prompts,
) -> Result<Box<Replay<Prompts>>, AgentFailure> {
    let mut replay = Replay::new(past.task_id, prompts);
    replay.take(Recorded::Steered(past.steering.clone()));
    for (position, step) in past.steps.iter().enumerate() {
        let following = past.steps.get(position + 1);
        let round_ends =
            following.map_or(past.rejected.len(), |next| next.round as usize) > step.round as usize;
        if step.starts_new_conversation() {
            replay.take(Recorded::NewConversation);
        }
        if let Some(TurnStep::Steered(messages)) =
            step.details.as_ref().and_then(|details| details.turn.clone())
        {
            replay.take(Recorded::Steered(messages));
        }
        let recorded = recorded(ports, step).await?;
        if let Recorded::Tool(_, _, call, output) = &recorded {
            craft.observe(call, output);
        }
        replay.take(recorded);
        if round_ends {
            let flaws = past.rejected.get(step.round as usize).cloned();
            replay.take(Recorded::Rejected(flaws.unwrap_or_default()));
        } else if let (Some(answer), true) = (replay.answer(), following.is_some()) {
            // An answer that others followed in the same round did not fit its contract.
            let flaws = craft.compose(ports, answer).await.err();
            replay.take(Recorded::Misfit(flaws.unwrap_or_default()));
        }
    }
    Ok(Box::new(replay))
}

async fn recorded(ports: &AgentPorts, step: &StepRecord) -> Result<Recorded, AgentFailure> {
    Ok(match &step.kind {
        StepKind::Model { .. } => Recorded::Reply(step.step_id, body(ports, step.answer).await?),
        StepKind::Tool { .. } => {
            let call = body(ports, step.request).await?;
            Recorded::Tool(step.step_id, step.seq, call, body(ports, step.answer).await?)
        }
    })
}

pub(super) async fn body<T: DeserializeOwned>(ports: &AgentPorts, digest: Digest) -> Result<T, AgentFailure> {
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

/// Tries whether the answer that a call posts fits its contract, and tells the model.
pub(super) async fn try_answer(craft: &dyn Behavior, ports: &AgentPorts, answer: &Answer) -> ToolOutput {
    match craft.compose(ports, answer).await {
        Ok(_) => ToolOutput::success(ports.roles.worded("accepted for review")),
        Err(violations) => {
            let lines: Vec<String> = violations
                .iter()
                .map(|flaw| format!("- {}: {}", flaw.reason, flaw.detail))
                .collect();
            ToolOutput::failure(format!("not accepted:\n{}", lines.join("\n")))
        }
    }
}

#[cfg(test)]
mod tests;
