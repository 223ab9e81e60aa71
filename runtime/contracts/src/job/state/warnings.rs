//! The warnings of a job's tasks.

use super::JobState;
use crate::job::event::JobEvent;
use crate::job::failures::FailureSummary;
use crate::job::prompts::TaskWarning;

const NAMED_MAX: usize = 3;

impl JobState {
    pub(super) fn apply_to_warnings(&mut self, event: &JobEvent) {
        let discarded = match event {
            JobEvent::TaskWarned { task_id, warning } => {
                let position = self.tasks.position_or_insert(*task_id);
                self.tasks[position].is_truncated |= !matches!(
                    warning,
                    TaskWarning::ContextShortened
                        | TaskWarning::CallRefused(_)
                        | TaskWarning::SessionLost(_)
                        | TaskWarning::ResponseCut
                );
                self.warned.entry(warning.clone()).or_default().insert(position);
                return;
            }
            JobEvent::ArtifactReviewed { task_id, review } if !review.accepted() => task_id,
            JobEvent::TaskReopened { task_id, .. } => task_id,
            _ => return,
        };
        let position = self.tasks.position_or_insert(*discarded);
        self.warned.retain(|_, tasks| {
            tasks.remove(&position);
            !tasks.is_empty()
        });
    }

    /// Returns the distinct warnings of the job's tasks.
    pub fn task_warnings(&self) -> impl Iterator<Item = TaskWarning> {
        self.warned.keys().cloned()
    }

    /// Returns one line per warning, listing the first tasks that have it.
    pub fn task_warning_lines(&self) -> impl Iterator<Item = String> {
        self.warned.iter().map(|(warning, tasks)| {
            let names = tasks.iter().take(NAMED_MAX).map(|position| {
                let node = self.node_of(self.tasks.id_at(*position));
                let node = node.map_or(super::PLANNING_NODE, |(_, node)| &node.id);
                match &self.tasks[*position].item {
                    Some(item) => format!("{} in `{node}`", FailureSummary::message(&item.label)),
                    None => format!("`{node}`"),
                }
            });
            let names = names.collect::<Vec<_>>().join(", ");
            match tasks.len().saturating_sub(NAMED_MAX) {
                0 => format!("{names}: {warning}"),
                more => format!("{names} and {more} more: {warning}"),
            }
        })
    }
}
