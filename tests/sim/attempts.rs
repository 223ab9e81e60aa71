//! Independent tracking of attempt outcomes: checks what leads learned from their agents against the journal.
//!
//! An attempt ends once, for the reason that its lead received, and nothing is recorded in it afterwards. A task
//! escalates to a larger model only if its work was rejected or its agent stalled, and never returns to a smaller one.

use std::collections::{BTreeMap, BTreeSet};

use anthill_actors::agent::{AgentEvent, AgentKey, AgentKind, AgentReport};
use anthill_contracts::id::{ModelName, TaskId};
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::event::{Escalation, JobEvent};
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_supervisors::lead::machine::LeadInput;

use crate::coverage::{Met, Occasion};
use crate::oracle::{Breach, ensure};
use crate::scenario::RATES;

const ATTEMPTS: &str = "I29 attempts";

const LADDER: &str = "I30 ladder";

/// What is known of attempts.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    /// Agents that came to nothing, as the leads of these epochs have heard it: for this reason, or without a word.
    heard: BTreeSet<(u64, AgentKey, Option<ReasonCode>)>,
    /// The last attempt of each task that came to nothing.
    over: BTreeMap<TaskId, u32>,
    /// What was met on the way.
    pub(crate) met: Met,
}

impl Attempts {
    /// The lead of an epoch hears something.
    pub(crate) fn hear(&mut self, epoch: u64, input: &LeadInput) {
        let (agent, reason) = match input {
            LeadInput::Crashed { agent, .. } => (*agent, None),
            LeadInput::Report(AgentReport {
                from,
                event: AgentEvent::Failed { failure },
            }) => (*from, Some(failure.reason)),
            _ => return,
        };
        self.heard.insert((epoch, agent, reason));
    }

    /// Whether an event of the lead of this epoch may happen in the state before it.
    pub(crate) fn before(&mut self, event: &JobEvent, fold: &JobState, epoch: u64) -> Result<(), Breach> {
        match event {
            JobEvent::TaskStarted { task_id, attempt } => {
                let over = self.over.get(task_id);
                ensure(over.is_none_or(|over| attempt > over), ATTEMPTS, || {
                    format!("{task_id} begins its attempt {attempt} after {over:?}")
                })
            }
            JobEvent::TaskRetried {
                task_id,
                attempt,
                reason,
                ..
            } => {
                let of = (*task_id, *attempt);
                let is_heard = match reason {
                    None => self.has_heard(epoch, of, None),
                    Some(_) => self.has_heard_of_stall(epoch, of),
                };
                ensure(is_heard, ATTEMPTS, || {
                    format!("{task_id} is tried again for {reason:?}, which its lead has not heard")
                })?;
                if reason.is_some() {
                    self.met.note(Occasion::Stall);
                }
                self.end(of, fold)
            }
            JobEvent::TaskEscalated { task_id, escalation } => {
                self.hand_on(*task_id, escalation, fold, epoch)
            }
            JobEvent::StepRecorded { task_id, step } => {
                self.note_step(step);
                self.goes_on(*task_id, fold)?;
                stays_up(*task_id, step, fold)
            }
            JobEvent::ArtifactPosted { task_id, .. } => self.goes_on(*task_id, fold),
            JobEvent::BudgetExhausted {
                dimension: Dimension::SearchSteps,
                ..
            }
            | JobEvent::TaskFailed {
                reason: ReasonCode::BudgetExhausted(Dimension::SearchSteps),
                ..
            } => {
                self.met.note(Occasion::SearchRefused);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn note_step(&mut self, step: &StepRecord) {
        if step.cost.search_steps > 0 {
            self.met.note(Occasion::Search);
        }
        if let StepKind::Tool { tool, ok, .. } = &step.kind
            && tool == RATES
        {
            let occasion = if *ok { Occasion::Call } else { Occasion::CallLost };
            self.met.note(occasion);
        }
    }

    /// Whether the lead of an epoch has heard from an agent of a task that it has failed.
    pub(crate) fn has_failed(&self, epoch: u64, task_id: TaskId) -> bool {
        let mut heard = self.heard.iter();
        heard.any(|(of, agent, reason)| *of == epoch && agent.task_id == task_id && reason.is_some())
    }

    /// Whether the lead of an epoch has heard this of an agent of an attempt.
    fn has_heard(&self, epoch: u64, of: (TaskId, u32), reason: Option<ReasonCode>) -> bool {
        let (task_id, attempt) = of;
        let kinds = [AgentKind::Worker, AgentKind::Critic, AgentKind::Planner];
        kinds.into_iter().any(|kind| {
            let agent = AgentKey {
                task_id,
                attempt,
                kind,
            };
            self.heard.contains(&(epoch, agent, reason))
        })
    }

    /// Whether it has heard that an agent has stalled. One that lacks the steps that are kept for a larger model has.
    fn has_heard_of_stall(&self, epoch: u64, of: (TaskId, u32)) -> bool {
        let reasons = [ReasonCode::Stalled, ReasonCode::BudgetExhausted(Dimension::Steps)];
        reasons
            .into_iter()
            .any(|reason| self.has_heard(epoch, of, Some(reason)))
    }

    /// An attempt comes to nothing: the present one, and once.
    fn end(&mut self, (task_id, attempt): (TaskId, u32), fold: &JobState) -> Result<(), Breach> {
        let present = fold.tasks.get(&task_id).map(|task| task.attempt);
        let before = self.over.insert(task_id, attempt);
        ensure(
            present == Some(attempt) && before != Some(attempt),
            ATTEMPTS,
            || format!("attempt {attempt} of {task_id} ends during {present:?} and after {before:?}"),
        )
    }

    /// Nothing is recorded in an attempt that is over.
    fn goes_on(&self, task_id: TaskId, fold: &JobState) -> Result<(), Breach> {
        let over = self.over.get(&task_id).copied();
        let present = fold.tasks.get(&task_id).map(|task| task.attempt);
        ensure(over.is_none() || present > over, ATTEMPTS, || {
            format!("{task_id} goes on in its attempt {present:?}, which is over")
        })
    }

    /// A larger model takes a task over.
    fn hand_on(
        &mut self,
        task_id: TaskId,
        escalation: &Escalation,
        fold: &JobState,
        epoch: u64,
    ) -> Result<(), Breach> {
        let (Some(task), Some(spec)) = (fold.tasks.get(&task_id), &fold.spec) else {
            return Err(Breach::new(LADDER, format!("{task_id} is handed on unknown")));
        };
        let of = (task_id, task.attempt);
        let is_due = match escalation.reason {
            ReasonCode::Stalled => self.has_heard_of_stall(epoch, of),
            ReasonCode::CriticRejected | ReasonCode::OpinionRejected => {
                let last = task.current_reviews().last();
                last.is_some_and(|review| !review.accepted() && review.round >= spec.review.rounds)
            }
            reason => reason.judges_work() && self.has_heard(epoch, of, Some(reason)),
        };
        ensure(is_due, LADDER, || {
            format!(
                "{task_id} is handed on for {}, and was not refused",
                escalation.reason
            )
        })?;
        let asked = last_asked(task);
        let [from, to] = [&escalation.from, &escalation.to].map(|model| place(fold, model));
        ensure(
            from.is_some() && from < to && asked == Some(escalation.from.to_string()),
            LADDER,
            || format!("{task_id} is handed on by {escalation:?}, and {asked:?} has worked on it"),
        )?;
        self.met.note(match escalation.reason {
            ReasonCode::Stalled => Occasion::ClimbFromStall,
            _ => Occasion::Climb,
        });
        self.end(of, fold)
    }
}

/// The place of a model in the job's list, from the smallest on.
fn place(fold: &JobState, model: &ModelName) -> Option<usize> {
    let models = &fold.spec.as_ref()?.routing.models;
    models.iter().position(|known| known == model)
}

/// The model that the present worker of a task has asked last.
fn last_asked(task: &TaskState) -> Option<String> {
    let steps = task.steps_of_tier(task.refused_tiers.len()).iter();
    let mut asked = steps.filter_map(|step| match &step.kind {
        StepKind::Model { model, .. } if step.phase == StepPhase::Work => Some(model.clone()),
        _ => None,
    });
    asked.next_back()
}

/// No worker of a task asks a model whose work on it was refused, or a smaller one.
fn stays_up(task_id: TaskId, step: &StepRecord, fold: &JobState) -> Result<(), Breach> {
    let task = fold.tasks.get(&task_id);
    let Some(refused) = task.and_then(|task| task.refused_tiers.last()) else {
        return Ok(());
    };
    let refused = &refused.escalation.from;
    let StepKind::Model { model, .. } = &step.kind else {
        return Ok(());
    };
    let asked = model.parse::<ModelName>().ok();
    let asked = asked.and_then(|asked| place(fold, &asked));
    ensure(
        step.phase == StepPhase::Review || asked > place(fold, refused),
        LADDER,
        || format!("{task_id} is worked on by {model}, and the work of {refused} was refused"),
    )
}
