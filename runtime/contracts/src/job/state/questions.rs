//! What tasks have asked people. The question itself stands in the plan, and whether it is open follows from its task.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{TaskState, Tasks};
use crate::id::TaskId;
use crate::job::event::{JobEvent, Wording};
use crate::ports::clock::Timestamp;

/// The questions of a job, the last one of each task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Questions(BTreeMap<TaskId, Question>);

/// What has become of a question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// When the time for an answer is over, where it ever is.
    pub until: Option<Timestamp>,
    /// The answer, once there is one.
    pub answer: Option<String>,
    /// The rendered question and its subject, unless the plan node says it all.
    #[serde(default)]
    pub wording: Option<Box<Wording>>,
}

impl Questions {
    /// The last question of a task.
    pub fn get(&self, task_id: TaskId) -> Option<&Question> {
        self.0.get(&task_id)
    }

    /// Those that wait for an answer. One whose ground has changed is asked anew first.
    pub fn open<'a>(&'a self, tasks: &'a Tasks) -> impl Iterator<Item = (TaskId, &'a Question)> {
        let waits = |task: &TaskState| task.has_begun() && !task.status.is_terminal() && !task.outdated;
        let is_open = move |(task_id, question): &(&TaskId, &Question)| {
            question.answer.is_none() && tasks.get(task_id).is_some_and(waits)
        };
        let open = self.0.iter().filter(is_open);
        open.map(|(task_id, question)| (*task_id, question))
    }

    /// Takes in a question or its answer. Answers with the task.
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
                    Question {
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
            // The caller has taken all the others.
            _ => None,
        }
    }
}
