//! Rebuilds an agent's conversation from its recorded steps.
//!
//! Requests and responses are loaded from the blob store by digest; no call is repeated. An answer that violated its
//! contract is composed again to recover the violations, which is deterministic and has no side effects.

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

/// The recorded history of one agent.
#[derive(Debug, Clone)]
pub struct Past {
    pub task_id: TaskId,
    /// The agent's steps, in order.
    pub steps: Vec<StepRecord>,
    /// The violations that the critic reported, indexed by round.
    pub rejected: Vec<Vec<Violation>>,
    /// Steering messages inherited from earlier work on the task, such as a smaller model's.
    pub steering: Vec<Steering>,
}

/// Returns the steering messages recorded in `steps`.
fn steering_of(steps: &[StepRecord]) -> impl Iterator<Item = &Steering> {
    steps.iter().flat_map(
        |step| match step.details.as_ref().and_then(|details| details.turn.as_ref()) {
            Some(TurnStep::Steered(messages)) => messages.as_slice(),
            _ => &[],
        },
    )
}

impl Past {
    /// Returns the steering messages in `earlier`, without duplicates. Skips messages that also appear in `own`, as
    /// they do in older journals.
    pub fn inherited_steering(earlier: &[StepRecord], own: &[StepRecord]) -> Vec<Steering> {
        let mut known: BTreeSet<u64> = steering_of(own).map(|message| message.seq).collect();
        steering_of(earlier)
            .filter(|message| known.insert(message.seq))
            .cloned()
            .collect()
    }

    /// Returns the violations of the round before the first step. A restarted attempt has no conversation turn that
    /// contains them.
    pub fn untold(&self) -> &[Violation] {
        let first = self.steps.first();
        let round = first.map_or(self.rejected.len(), |step| step.round as usize);
        let before = self.rejected.get(..round).unwrap_or_default();
        before.last().map_or(&[], Vec::as_slice)
    }

    /// Returns the history from the last step whose request was `question`. The result has no steps if none matches.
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

/// Replays an agent's history into a step loop that builds its requests with `prompts`.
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
            // More steps follow this answer in the same round, so it must have violated its contract.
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

/// Validates an answer posted by a tool call against its contract, and returns the tool output for the model.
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
