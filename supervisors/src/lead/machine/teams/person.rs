//! The `ask_person` tool. A question is a subtask whose node is of the kind `ask`, so it is shown and answered like a
//! plan's question.

use anthill_contracts::id::{TaskId, ToolCallId};
use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::shape::NodePurpose;
use anthill_contracts::job::state::JobState;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::WaitOutcome;

use crate::lead::machine::plan::parts::nodes_where;
use crate::lead::machine::{Lead, MutantConfig};

/// Maximum number of questions that a job's agents may ask.
const QUESTIONS_MAX: usize = 20;

/// The default time to wait for an answer: one day.
const WAIT_MS: u64 = 86_400_000;

impl<B: MutantConfig> Lead<B> {
    /// Adds a question and returns its plan node's ID, or the reason why it cannot be asked.
    pub(super) fn add_question(
        &mut self,
        parent: TaskId,
        call_id: ToolCallId,
        question: &str,
        choices: Vec<String>,
        wait_ms: Option<u64>,
    ) -> Result<String, String> {
        let job = &self.journal.job;
        let (_, asker) = job.node_of(parent).ok_or("only a task of the plan can ask")?;
        let is_asked = |node: &PlanNode| node.kind == NodeKind::Ask && node.part.is_some();
        if nodes_where(job, is_asked).len() >= QUESTIONS_MAX {
            return Err(format!(
                "the job has asked its maximum of {QUESTIONS_MAX} questions: continue, and state what you assumed"
            ));
        }
        let number = nodes_where(job, |node| is_asked(node) && node.parent() == Some(parent)).len() + 1;
        let name = format!(
            "{}{}-question{number}",
            asker.id.trim_end_matches("-calls"),
            self.item_suffix(parent)
        );
        let node = PlanNode {
            instructions: Some(question.trim().to_owned()),
            choices,
            wait: Some(Millis(wait_ms.unwrap_or(WAIT_MS))),
            review: false,
            within: asker.within.clone(),
            part: Some(Box::new(NodePurpose::Subtask {
                parent,
                call_id,
                base: None,
            })),
            ..PlanNode::new(name, NodeKind::Ask)
        };
        let task_id = TaskId::derive(job.job_id, &node.id, None);
        if self.is_draft() && self.journal.inheritance.answer(task_id, &node, None).is_none() {
            return Err(
                "this is a draft, which asks nobody: continue, and state what you assumed".to_owned(),
            );
        }
        let reason = format!("`{}` asks a person", asker.id);
        Ok(self.add_part(node, reason))
    }
}

/// Returns the outcome of a question whose task has ended.
pub(super) fn question_outcome(job: &JobState, task_id: TaskId) -> WaitOutcome {
    let answer = job
        .questions
        .get(task_id)
        .and_then(|question| question.answer.clone());
    let is_overdue = job.tasks[&task_id].reason == Some(ReasonCode::Unanswered);
    let cause = if is_overdue {
        "nobody answered in time"
    } else {
        "the question was cancelled"
    };
    WaitOutcome {
        is_granted: answer.is_some(),
        text: answer.unwrap_or_else(|| format!("{cause}: continue, and state what you assumed")),
        ..WaitOutcome::default()
    }
}
