//! Questions that `ask` tasks put to people, and their answers.
//!
//! A question needs no agent, and a job that is only waiting for answers needs no lead. The open questions are derived
//! from the journal, so a later lead waits for the same answers.
//!
//! An answer's deadline is a journaled wall clock time, because it must span restarts and periods without a process, which a
//! monotonic clock cannot. Changing the system clock therefore moves it. Counting only the time for which the job runs would
//! not work, because a job that waits without a lead would never time out.

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::{JobEvent, RenderedQuestion};
use anthill_contracts::job::plan::{PlanNode, REPLY_BYTES_MAX};
use anthill_contracts::job::state::{JobState, QuestionState};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::lead::machine::LeadAction;
use crate::lead::machine::journal::buffer::JournalBuffer;
use crate::lead::machine::plan::parts::root_task;
use crate::lead::machine::teams::coordination::next_deadline;

/// A person's answer to a task's question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersonAnswer {
    pub task_id: TaskId,
    pub text: String,
    /// The caller who answered.
    pub by: String,
    /// The task attempt that asked the question. This is needed because the answer is resent until a lead replies, and must
    /// not be mistaken for the answer to a later question.
    pub asked_by: u32,
}

impl PersonAnswer {
    /// Whether the answer is new to the job, as opposed to a duplicate. Fails if the task is not waiting for such an
    /// answer.
    pub fn is_new_to(&self, job: &JobState) -> Result<bool, UserError> {
        self.check(job)
            .map_err(|why| UserError::new(&codes::QUESTION_CLOSED, why))
    }

    fn check(&self, job: &JobState) -> Result<bool, String> {
        let task_id = self.task_id;
        let known = job.questions.get(task_id).zip(job.tasks.get(&task_id));
        if known.is_some_and(|(_, task)| task.attempt != self.asked_by) {
            return Err(format!("{task_id} has since asked a new question"));
        }
        match known.and_then(|(question, _)| question.answer.as_ref()) {
            Some(answer) if *answer == self.text => return Ok(false),
            Some(_) => return Err(format!("{task_id} already has a different answer")),
            None => {}
        }
        if open_question(job, task_id).is_none() {
            return Err(format!("{task_id} is not waiting for an answer"));
        }
        let choices = job.node_of(task_id).map(|(_, node)| node.choices.as_slice());
        let choices = choices.unwrap_or_default();
        if !choices.is_empty() && !choices.contains(&self.text) {
            let choices = choices.join("` or `");
            return Err(format!("invalid answer to {task_id}: expected `{choices}`"));
        }
        if !(1..=REPLY_BYTES_MAX).contains(&self.text.len()) {
            let length = self.text.len();
            return Err(format!(
                "invalid answer of {length} bytes to {task_id}: expected 1 to {REPLY_BYTES_MAX}"
            ));
        }
        Ok(true)
    }

    /// Returns the events that record the answer, and the blob that they refer to.
    pub(crate) fn into_events(self) -> ([JobEvent; 2], Blob) {
        answer_events(self.task_id, self.text, Some(self.by))
    }
}

/// Starts a task that asks a person. A question that an earlier lead asked is not repeated.
pub(crate) fn ask_person(
    record: &mut JournalBuffer,
    task_id: TaskId,
    node: &PlanNode,
    wording: Option<Box<RenderedQuestion>>,
) {
    let task = record.job.tasks.get(&task_id);
    if task.is_some_and(|task| !task.has_begun()) {
        let attempt = task.map_or(0, |task| task.attempt) + 1;
        let now = record.now.0;
        let until = node.wait.map(|wait| Timestamp(now.saturating_add(wait.0)));
        let wording = wording.or_else(|| item_wording(&record.job, node));
        let inherited = record.inheritance.answer(task_id, node, wording.as_deref());
        record.emit(JobEvent::TaskStarted { task_id, attempt });
        record.emit(JobEvent::QuestionAsked {
            task_id,
            until,
            wording,
        });
        if let Some((text, fork)) = inherited.zip(record.job.fork()) {
            close_question(record, task_id, text, Some(fork.parent.to_string()));
        }
    }
    arm_answer_timer(record, task_id);
}

/// Returns an agent's question together with the row or item that the agent works on, if it has one.
fn item_wording(job: &JobState, node: &PlanNode) -> Option<Box<RenderedQuestion>> {
    let item = job.tasks.get(&root_task(job, node.parent()?))?.item.as_ref()?;
    Some(Box::new(RenderedQuestion {
        text: node.instructions.clone()?,
        about: [("item".to_owned(), item.text().chars().take(500).collect())].into(),
    }))
}

/// Arms a timer for the answer's deadline. The timer is only an estimate, because the system clock may change
/// meanwhile.
pub(crate) fn arm_answer_timer(record: &mut JournalBuffer, task_id: TaskId) {
    let until = open_question(&record.job, task_id).and_then(|question| question.until);
    let wait_ms = until.map_or(0, |until| until.0.saturating_sub(record.now.0));
    if wait_ms > 0 {
        record.defer(LeadAction::ArmBackoff { task_id, wait_ms });
    }
}

/// Applies an answer. Returns `true` if it ended the task, and `false` for a duplicate.
pub(crate) fn on_answer(record: &mut JournalBuffer, answer: PersonAnswer) -> Result<bool, UserError> {
    let is_new = answer.is_new_to(&record.job)?;
    if is_new {
        close_question(record, answer.task_id, answer.text, Some(answer.by));
    }
    Ok(is_new)
}

fn close_question(record: &mut JournalBuffer, task_id: TaskId, text: String, by: Option<String>) {
    let (events, body) = answer_events(task_id, text, by);
    record.outbox.blobs.push(body);
    for event in events {
        record.emit(event);
    }
}

/// Returns the events that close a question with an answer and its author. The answer becomes the task's output.
fn answer_events(task_id: TaskId, text: String, by: Option<String>) -> ([JobEvent; 2], Blob) {
    let body = Blob::new(Value::from(text.as_str()).to_string().into_bytes());
    let succeeded = JobEvent::TaskSucceeded {
        task_id,
        output: Some(body.digest()),
        reused: None,
        memo: None,
    };
    (
        [JobEvent::QuestionAnswered { task_id, text, by }, succeeded],
        body,
    )
}

/// Closes the overdue questions with their default answer, or fails their tasks if there is none. Returns whether any
/// were overdue.
pub(crate) fn close_overdue(record: &mut JournalBuffer) -> bool {
    let job = &record.job;
    let now = record.now;
    let is_over = |question: &QuestionState| question.until.is_some_and(|until| until <= now);
    let overdue = job.questions.open(&job.tasks);
    let overdue = overdue.filter(|(_, question)| is_over(question));
    let overdue: Vec<TaskId> = overdue.map(|(task_id, _)| task_id).collect();
    for task_id in &overdue {
        let node = record.job.node_of(*task_id).map(|(_, node)| node);
        match node.and_then(|node| node.otherwise.clone()) {
            Some(text) => close_question(record, *task_id, text, None),
            None => record.emit(JobEvent::TaskFailed {
                task_id: *task_id,
                reason: ReasonCode::Unanswered,
                detail: "timed out waiting for an answer".to_owned(),
            }),
        }
    }
    !overdue.is_empty()
}

/// Returns when a job that pauses for `reason` resumes automatically.
pub(crate) fn auto_resume_time(job: &JobState, reason: ReasonCode) -> Option<Timestamp> {
    let open = job.questions.open(&job.tasks);
    let times = open.filter_map(|(_, question)| question.until);
    let expiry = job.calls.waiting().next().map(|(at, _)| at);
    let waits = matches!(
        reason,
        ReasonCode::Unanswered | ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt
    );
    times
        .chain(expiry)
        .chain(next_deadline(job))
        .min()
        .filter(|_| waits)
}

/// Describes the job's open questions, or returns `None` if there are none.
pub(crate) fn describe_open_questions(job: &JobState) -> Option<String> {
    let mut open = job.questions.open(&job.tasks);
    let (task_id, asked) = open.next()?;
    let (_, node) = job.node_of(task_id)?;
    let rendered = asked.wording.as_ref().map(|wording| wording.text.as_str());
    let question = rendered.or(node.instructions.as_deref()).unwrap_or_default();
    let choices = match node.choices.as_slice() {
        [] => String::new(),
        choices => format!(" ({})", choices.join(", ")),
    };
    let more = match open.count() {
        0 => String::new(),
        more => format!("; other open questions: {more}"),
    };
    Some(format!("`{}` asks: {question}{choices}{more}", node.id))
}

fn open_question(job: &JobState, task_id: TaskId) -> Option<&QuestionState> {
    let mut open = job.questions.open(&job.tasks);
    open.find_map(|(open, question)| (open == task_id).then_some(question))
}
