//! Questions that tasks have asked people. A question's text is in the plan, and its task's state determines whether it is
//! open.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{JobTasks, TaskState};
use crate::id::TaskId;
use crate::job::event::{JobEvent, RenderedQuestion};
use crate::ports::clock::Timestamp;

/// The latest question of each of a job's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Questions(BTreeMap<TaskId, QuestionState>);

/// The state of a question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuestionState {
    /// The deadline for the answer, if any.
    pub until: Option<Timestamp>,
    /// The answer, once there is one.
    pub answer: Option<String>,
    /// The rendered question and its subject; `None` if the plan node already has the full question.
    #[serde(default)]
    pub wording: Option<Box<RenderedQuestion>>,
}

impl Questions {
    /// Returns a task's latest question.
    pub fn get(&self, task_id: TaskId) -> Option<&QuestionState> {
        self.0.get(&task_id)
    }

    /// Returns the questions that are waiting for an answer. A question whose inputs have changed is excluded until it
    /// is asked again.
    pub fn open<'a>(&'a self, tasks: &'a JobTasks) -> impl Iterator<Item = (TaskId, &'a QuestionState)> {
        let waits = |task: &TaskState| task.has_begun() && !task.status.is_terminal() && !task.outdated;
        let is_open = move |(task_id, question): &(&TaskId, &QuestionState)| {
            question.answer.is_none() && tasks.get(task_id).is_some_and(waits)
        };
        let open = self.0.iter().filter(is_open);
        open.map(|(task_id, question)| (*task_id, question))
    }

    /// Applies a question or its answer, and returns the task's id.
    pub(super) fn apply(&mut self, event: &JobEvent) -> Option<TaskId> {
        match event {
            JobEvent::QuestionAsked {
                task_id,
                until,
                wording,
            } => {
                let until = *until;
                let answer = None;
                let wording = wording.clone();
                self.0.insert(
                    *task_id,
                    QuestionState {
                        until,
                        answer,
                        wording,
                    },
                );
                Some(*task_id)
            }
            JobEvent::QuestionAnswered { task_id, text, .. } => {
                self.0.get_mut(task_id)?.answer = Some(text.clone());
                Some(*task_id)
            }
            // The caller handles all other events.
            _ => None,
        }
    }
}
