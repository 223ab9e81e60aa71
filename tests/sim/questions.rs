//! Simulates the people who answer a job's questions, and independently tracks what was asked and answered.
//!
//! A person reads the durable journal and replies to the questions in it, even if they were already answered, and
//! repeats the answer to each lead until one replies. An answer may therefore reach a lead that has already journaled
//! it, or one that has since asked the question again. It must count once, for the question that the person saw.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{NodeKind, PlanNode};
use anthill_contracts::job::state::{JobState, QuestionState};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::JobStatus;
use anthill_supervisors::lead::budgeted_job::BudgetedJob;
use anthill_supervisors::lead::machine::{JobRequest, LeadInput, PersonAnswer};
use serde_json::Value;

use crate::coverage::{Met, Occasion};
use crate::oracle::{Breach, Promise, ensure};
use crate::run::Sim;
use crate::schedule::{Event, LeadNo};

const INVARIANT: &str = "I32 answers";

/// Longest time between two looks of a person at the job.
const LOOK_MS_MAX: u64 = 1_000;

/// Longest time for which a lead may record nothing, without faults, while the job waits for an answer. What else it may
/// wait for takes less.
const SILENT_MS_MAX: u64 = 15_000;

/// What is durable of answers, and what people have given.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    /// Answers that have not counted yet, by the names of those who have given them.
    given: BTreeMap<String, PersonAnswer>,
    /// What is on record, by task and attempt.
    answered: BTreeMap<(TaskId, u32), String>,
    /// Whether a question was cancelled that was open.
    is_cut_off: bool,
}

impl Questions {
    /// Whether an answer is on record.
    pub(crate) fn holds(&self, answer: &PersonAnswer) -> bool {
        self.answered.get(&(answer.task_id, answer.asked_by)) == Some(&answer.text)
    }

    /// Whether an event may happen in the state before it.
    pub(crate) fn before(
        &mut self,
        event: &JobEvent,
        fold: &JobState,
        at: Timestamp,
        met: &mut Met,
    ) -> Result<(), Breach> {
        match event {
            JobEvent::BudgetReserved { task_id, .. } | JobEvent::StepRecorded { task_id, .. } => {
                ensure(asking(fold, *task_id).is_none(), INVARIANT, || {
                    format!("{task_id} asks a person, and an agent works on it")
                })
            }
            JobEvent::TaskStarted { task_id, attempt } if asking(fold, *task_id).is_some() => {
                if *attempt > 1 {
                    met.note(Occasion::AskedAnew);
                }
                ensure(open_question(fold, *task_id).is_none(), INVARIANT, || {
                    format!("{task_id} asks once more what it waits for")
                })
            }
            JobEvent::QuestionAnswered { task_id, text, by } => {
                met.note(match by {
                    Some(_) => Occasion::Answer,
                    None => Occasion::TimeOver,
                });
                self.answer(*task_id, text.as_str(), by.as_deref(), fold, at)
            }
            JobEvent::TaskSucceeded { task_id, output, .. } if asking(fold, *task_id).is_some() => {
                let answer = fold
                    .questions
                    .get(*task_id)
                    .and_then(|asked| asked.answer.as_deref());
                let body = answer.map(|text| Digest::of(Value::from(text).to_string().as_bytes()));
                ensure(body.is_some() && body == *output, INVARIANT, || {
                    format!("{task_id} was answered {answer:?} and makes something else of it")
                })
            }
            JobEvent::TaskFailed {
                task_id,
                reason: ReasonCode::Unanswered,
                ..
            } => {
                met.note(Occasion::TimeOver);
                let is_late = open_question(fold, *task_id).is_some_and(|question| is_over(question, at));
                let has_default = asking(fold, *task_id).is_some_and(|node| node.otherwise.is_some());
                ensure(is_late && !has_default, INVARIANT, || {
                    format!("{task_id} fails for want of an answer that could still come")
                })
            }
            JobEvent::TaskCancelled { task_id, .. } => {
                self.is_cut_off |= open_question(fold, *task_id).is_some();
                Ok(())
            }
            JobEvent::JobSucceeded { .. } | JobEvent::JobFailed { .. } => {
                ensure(!self.is_cut_off, INVARIANT, || {
                    "the job ended over an open question".to_owned()
                })
            }
            _ => Ok(()),
        }
    }

    /// A question has its answer: the one that a person has given to it, or that of the plan once the time is over.
    fn answer(
        &mut self,
        task_id: TaskId,
        text: &str,
        by: Option<&str>,
        fold: &JobState,
        at: Timestamp,
    ) -> Result<(), Breach> {
        let attempt = fold.tasks.get(&task_id).map_or(0, |task| task.attempt);
        let given = by.and_then(|by| self.given.remove(by));
        let asked = open_question(fold, task_id).zip(asking(fold, task_id));
        let counts = asked.is_some_and(|(question, node)| match &given {
            Some(given) => {
                let is_possible = node.choices.is_empty() || node.choices.iter().any(|choice| choice == text);
                is_possible
                    && (given.task_id, given.asked_by, given.text.as_str()) == (task_id, attempt, text)
            }
            None => by.is_none() && node.otherwise.as_deref() == Some(text) && is_over(question, at),
        });
        self.answered.insert((task_id, attempt), text.to_owned());
        ensure(counts, INVARIANT, || {
            format!(
                "attempt {attempt} of {task_id} has the answer `{text}` by {by:?}, who has given {given:?}"
            )
        })
    }
}

/// The node of a task that asks a person.
fn asking(fold: &JobState, task_id: TaskId) -> Option<&PlanNode> {
    let node = fold.node_of(task_id).map(|(_, node)| &**node);
    node.filter(|node| node.kind == NodeKind::Ask)
}

/// The question of a task while it waits for an answer.
fn open_question(fold: &JobState, task_id: TaskId) -> Option<&QuestionState> {
    let mut open = fold.questions.open(&fold.tasks);
    open.find_map(|(open, question)| (open == task_id).then_some(question))
}

fn is_over(question: &QuestionState, at: Timestamp) -> bool {
    question.until.is_some_and(|until| until <= at)
}

impl Sim {
    /// A person looks at the job, and answers what it asks or has asked.
    pub(crate) fn on_look(&mut self) -> Result<(), Breach> {
        if self.over.is_some() {
            return Ok(());
        }
        let delay_ms = self.people.between(1, LOOK_MS_MAX);
        self.schedule.after(delay_ms, Event::Look);
        self.waits_without_lead()?;
        let Some(answer) = self.untold.pop_front().or_else(|| self.draw_answer()) else {
            return Ok(());
        };
        let Some((no, shell)) = self.leads.iter_mut().next_back() else {
            // The job goes on with it.
            self.untold.push_front(answer);
            let node = self.people.index(self.nodes.len());
            self.schedule.after(0, Event::Claim { node });
            return Ok(());
        };
        let no = *no;
        shell.told.push_back(answer.clone());
        // Without a delay, so that requests keep their order.
        self.input_after(no, 0, LeadInput::Request(JobRequest::Answer(answer)));
        Ok(())
    }

    /// Draws an answer: mostly to a question that is open, and not always one that is possible.
    fn draw_answer(&mut self) -> Option<PersonAnswer> {
        let job = &self.truth.fold;
        let tasks = job.tasks.iter();
        let asked = tasks.filter(|(task_id, _)| job.questions.get(**task_id).is_some());
        let asked: Vec<(TaskId, u32)> = asked.map(|(task_id, task)| (*task_id, task.attempt)).collect();
        let is_open = |(task_id, _): &&(TaskId, u32)| open_question(job, *task_id).is_some();
        let open: Vec<(TaskId, u32)> = asked.iter().filter(is_open).copied().collect();
        if asked.is_empty() {
            return None;
        }
        let is_any = open.is_empty() || self.people.one_in(4);
        let from: &[(TaskId, u32)] = if is_any { &asked } else { &open };
        let (task_id, asked_by) = self.people.pick(from);
        let answer = PersonAnswer {
            task_id,
            text: self.people.pick(&["yes", "yes", "no", "maybe"]).to_owned(),
            by: format!("person {}", self.people.any()),
            asked_by,
        };
        let given = &mut self.truth.questions.given;
        given.insert(answer.by.clone(), answer.clone());
        Some(answer)
    }

    /// Where nothing is left but to wait for people, no lead lives, and with it no lease, mailbox or turn is held.
    fn waits_without_lead(&self) -> Result<(), Breach> {
        let job = &self.truth.fold;
        let recorded_ms = self.store.frames().last().map_or(0, |frame| frame.header.at.0);
        let since_ms = recorded_ms.max(self.swarm.weather.calm_at_ms);
        let silent_ms = self.schedule.now_ms().saturating_sub(since_ms);
        let owner = self.owners.last_key_value().map(|(_, owner)| owner);
        let is_led = owner.is_some_and(|owner| self.leads.contains_key(owner));
        let waits = job.questions.open(&job.tasks).next().is_some();
        let only_waits = is_led && waits && silent_ms > SILENT_MS_MAX;
        ensure(!only_waits, INVARIANT, || {
            format!("a lead has done nothing for {silent_ms} ms but wait for an answer")
        })
    }

    /// The answer with which a lead begins, where a person has given one that no lead has taken in.
    pub(crate) fn answer_to_begin_with(&mut self, job: &BudgetedJob) -> Result<Option<PersonAnswer>, Breach> {
        let Some(answer) = self.untold.pop_front() else {
            return Ok(None);
        };
        match answer.is_new_to(job) {
            Ok(true) => return Ok(Some(answer)),
            Ok(false) => self.hear(Promise::Answered(answer))?,
            Err(_) => self.truth.attempts.met.note(Occasion::AnswerRefused),
        }
        Ok(None)
    }

    /// Whether a job has paused to wait for people, and its time has not come. Now and then it is resumed all the same.
    pub(crate) fn stays_paused(&mut self, job: &BudgetedJob) -> bool {
        let is_due = job.until.is_some_and(|until| until.0 <= self.schedule.now_ms());
        let waits = (job.status, job.reason) == (JobStatus::Paused, Some(ReasonCode::Unanswered));
        waits && !is_due && !self.people.one_in(4)
    }

    /// A lead replies to the oldest answer that it was told.
    pub(crate) fn on_reply(&mut self, lead: LeadNo, outcome: &Result<(), UserError>) -> Result<(), Breach> {
        let shell = self.leads.get_mut(&lead);
        let answer = shell.and_then(|shell| shell.told.pop_front());
        let answer = answer.ok_or_else(|| Breach::new(INVARIANT, "a lead replies to nothing"))?;
        if outcome.is_ok() {
            return self.hear(Promise::Answered(answer));
        }
        self.truth.attempts.met.note(Occasion::AnswerRefused);
        Ok(())
    }
}
