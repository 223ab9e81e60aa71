//! Collects the delegations that an SDK worker or Rust agent requests concurrently, so that they start together.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{StepId, ToolCallId};
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::ports::tool::ToolCall;

use super::program_steps::recorded_tool_call;
use super::state::RunningProgram;
use crate::inbox::TaskInbox;

/// Maximum gap between requests that count as concurrent.
const BATCH_GAP: Duration = Duration::from_millis(100);

/// The delegations in a task's inbox.
pub(super) struct QueuedDelegations {
    inbox: Arc<TaskInbox>,
    /// The digests of the requests that are already journaled and will be answered by replay.
    recorded: BTreeSet<Digest>,
}

impl QueuedDelegations {
    pub(super) fn for_program(running: &RunningProgram) -> Option<Self> {
        Some(Self {
            inbox: running.inbox.clone()?,
            recorded: running.machine.unreplayed_requests(),
        })
    }

    /// Waits until no more delegations arrive, and returns the ones that are not journaled. The inbox's capacity limits
    /// the wait.
    pub(super) async fn gather(self, step_id: StepId) -> Vec<(ToolCallId, ToolCall)> {
        let mut calls = Vec::new();
        loop {
            tokio::time::sleep(BATCH_GAP).await;
            let queued = self.inbox.queued_tool_calls(DELEGATE);
            if queued.len() <= calls.len() {
                break;
            }
            calls = queued;
        }
        let new = calls.into_iter().map(recorded_tool_call).filter_map(|call| {
            let request = Digest::of(&serde_json::to_vec(&call).ok()?);
            (!self.recorded.contains(&request))
                .then(|| (ToolCallId::derive(step_id, DELEGATE, &request.to_string()), call))
        });
        new.collect()
    }
}
