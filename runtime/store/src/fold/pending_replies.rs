//! Keeps model replies out of the answer cache until it is known that they were not rejected.

use std::collections::HashMap;

use anthill_contracts::id::TaskId;
use anthill_contracts::job::step::{POST_ARTIFACT, StepKind, StepPhase, StepRecord};

use super::MemoEntry;

#[derive(Debug, Clone, Default)]
pub(super) struct PendingReplies(HashMap<(TaskId, StepPhase), RoundReplies>);

/// A model's latest reply, or all replies that a program received in one round.
#[derive(Debug, Clone)]
struct RoundReplies {
    entries: Vec<MemoEntry>,
    round: u32,
    is_from_program: bool,
}

impl PendingReplies {
    /// Records a step and its cache entry. Returns the earlier entries that are now known to be safe to
    /// cache.
    pub(super) fn on_step(
        &mut self,
        task_id: TaskId,
        step: &StepRecord,
        entry: Option<MemoEntry>,
    ) -> Vec<MemoEntry> {
        let key = (task_id, step.phase);
        let earlier = self.0.remove(&key).filter(|earlier| earlier.round == step.round);
        // A tool call shows that the previous reply was accepted. Another model request shows that it was
        // rejected, so its entries are dropped.
        let mut kept = match (earlier, &step.kind) {
            (Some(earlier), _) if earlier.is_from_program => Some(earlier),
            (Some(earlier), StepKind::Tool { tool, .. }) if tool == POST_ARTIFACT => Some(earlier),
            (Some(earlier), StepKind::Tool { .. }) => return earlier.entries,
            _ => None,
        };
        if let Some(entry) = entry {
            let replies = kept.get_or_insert_with(|| RoundReplies {
                entries: Vec::new(),
                round: step.round,
                is_from_program: step.details.as_ref().is_some_and(|details| details.of_program),
            });
            replies.entries.push(entry);
        }
        self.0.extend(kept.map(|replies| (key, replies)));
        Vec::new()
    }

    /// Removes and returns the entries of a task whose attempt has ended.
    pub(super) fn take(&mut self, task_id: TaskId) -> Vec<MemoEntry> {
        let replies = [StepPhase::Work, StepPhase::Review].map(|phase| self.0.remove(&(task_id, phase)));
        replies
            .into_iter()
            .flatten()
            .flat_map(|replies| replies.entries)
            .collect()
    }
}
