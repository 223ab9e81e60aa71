//! Independent tracking of the signals shown to agents and the credit that they received.

use std::collections::{BTreeMap, BTreeSet};

use anthill_actors::agent::AgentKind;
use anthill_contracts::id::{ReceiptId, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::step::StepPhase;
use anthill_contracts::knowledge::signal::{
    PROPOSALS_PER_RUN_MAX, Polarity, Proposal, Receipt, ScoredOutcome, worker_receipt,
};
use anthill_contracts::ports::clock::Timestamp;

use crate::oracle::{Breach, ensure};

/// What is durable of receipts, and what the knowledge has heard.
#[derive(Debug, Default)]
pub(crate) struct Receipts {
    exposed: BTreeMap<ReceiptId, Receipt>,
    credited: BTreeSet<ReceiptId>,
    /// What the knowledge has acknowledged.
    acknowledged: BTreeSet<ReceiptId>,
    /// What the present lead has given up telling.
    given_up: BTreeSet<ReceiptId>,
    /// The moments as of which the job is shown something.
    cuts: BTreeSet<Timestamp>,
}

impl Receipts {
    /// What an agent was shown, as it is durable.
    pub(crate) fn exposed(&self, receipt_id: ReceiptId) -> Option<&Receipt> {
        self.exposed.get(&receipt_id)
    }

    /// The knowledge has taken an end in.
    pub(crate) fn acknowledge(&mut self, receipt_id: ReceiptId) {
        self.acknowledged.insert(receipt_id);
    }

    /// A lead hears that no acknowledgement comes.
    pub(crate) fn give_up(&mut self, receipt_id: ReceiptId) {
        self.given_up.insert(receipt_id);
    }

    /// How many receipts there are, and how many were credited.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.exposed.len(), self.credited.len())
    }

    /// Whether an event may happen in the state before it.
    pub(crate) fn before(&mut self, event: &JobEvent, fold: &JobState) -> Result<(), Breach> {
        match event {
            JobEvent::LeadChanged { .. } => self.given_up.clear(),
            JobEvent::KnowledgeCut { cut, .. } => drop(self.cuts.insert(cut.at)),
            JobEvent::SignalExposed { task_id, receipt } => self.expose(*task_id, receipt, fold)?,
            JobEvent::SignalsProposed { task_id, proposals } => self.propose(*task_id, proposals, fold)?,
            JobEvent::SignalCredited {
                task_id,
                receipt_id,
                outcome,
            } => self.credit(*task_id, *receipt_id, outcome.as_ref(), fold)?,
            JobEvent::TaskSucceeded { task_id, .. } => judged(*task_id, fold)?,
            event if event.ends_job() => self.all_told()?,
            _ => {}
        }
        Ok(())
    }

    fn expose(&mut self, task_id: TaskId, receipt: &Receipt, fold: &JobState) -> Result<(), Breach> {
        let task = fold.tasks.get(&task_id);
        let kinds = [AgentKind::Worker, AgentKind::Critic, AgentKind::Planner];
        let kind = kinds
            .into_iter()
            .find(|kind| receipt.receipt_id == receipt_of(task_id, task, *kind));
        ensure(
            kind.is_some() && receipt.task_id == task_id,
            "I12 receipts",
            || format!("{} is no receipt of {task_id}", receipt.receipt_id),
        )?;
        let has_begun = task.is_some_and(|task| {
            // Each model that takes a task over is a worker of its own.
            let (phase, steps) = match kind {
                Some(AgentKind::Worker) => (StepPhase::Work, task.steps_of_tier(task.refused_tiers.len())),
                Some(AgentKind::Critic) => (StepPhase::Review, task.steps.as_slice()),
                Some(AgentKind::Planner) | None => (StepPhase::Work, task.steps.as_slice()),
            };
            task.status.is_terminal() || steps.iter().any(|step| step.phase == phase)
        });
        ensure(!has_begun, "I12 receipts", || {
            format!("{task_id} is shown something after its first step")
        })?;
        ensure(self.cuts.contains(&receipt.at), "I26 cut", || {
            format!(
                "{task_id} is shown what was known at {}, and the job reads what was known at {:?}",
                receipt.at.0, self.cuts
            )
        })?;
        let earlier = self.exposed.insert(receipt.receipt_id, receipt.clone());
        ensure(earlier.is_none(), "I12 receipts", || {
            format!("{} is issued twice", receipt.receipt_id)
        })
    }

    fn propose(&self, task_id: TaskId, proposals: &[Proposal], fold: &JobState) -> Result<(), Breach> {
        let task = fold.tasks.get(&task_id);
        let receipt_id = receipt_of(task_id, task, AgentKind::Worker);
        let is_open = task.is_some_and(|task| !task.status.is_terminal());
        // Of work that is not judged yet there are lessons for either end.
        let most = |polarity| proposals.iter().filter(|one| one.polarity == polarity).count();
        let fits = [Polarity::Do, Polarity::Avoid]
            .map(most)
            .iter()
            .all(|count| *count <= PROPOSALS_PER_RUN_MAX);
        ensure(
            is_open && fits && self.exposed.contains_key(&receipt_id),
            "I12 receipts",
            || format!("{task_id} may not propose {} signals now", proposals.len()),
        )
    }

    fn credit(
        &mut self,
        task_id: TaskId,
        receipt_id: ReceiptId,
        outcome: Option<&ScoredOutcome>,
        fold: &JobState,
    ) -> Result<(), Breach> {
        let is_known = self
            .exposed
            .get(&receipt_id)
            .is_some_and(|receipt| receipt.task_id == task_id);
        ensure(
            is_known && self.acknowledged.contains(&receipt_id),
            "I13 credit",
            || format!("{receipt_id} is credited and the knowledge was not told"),
        )?;
        ensure(self.credited.insert(receipt_id), "I13 credit", || {
            format!("{receipt_id} is credited twice")
        })?;
        let Some(outcome) = outcome else { return Ok(()) };
        let is_plan = task_id == TaskId::planning(fold.job_id);
        let task = fold.tasks.get(&task_id);
        let is_decided = is_plan || task.is_some_and(|task| has_ended(task_id, task, receipt_id));
        ensure(
            outcome.receipt_id == receipt_id && outcome.score_milli <= 1000 && is_decided,
            "I13 credit",
            || format!("{outcome:?} is no outcome of {task_id}"),
        )
    }

    /// A job that has ended has told everything, as far as anybody listened.
    fn all_told(&self) -> Result<(), Breach> {
        let unreported = self
            .exposed
            .keys()
            .find(|receipt_id| !self.credited.contains(receipt_id) && !self.given_up.contains(receipt_id));
        ensure(unreported.is_none(), "I13 credit", || {
            format!("the job ended and {unreported:?} was never concluded")
        })
    }
}

/// What work hands in that was accepted is no more than a run may.
fn judged(task_id: TaskId, fold: &JobState) -> Result<(), Breach> {
    let receipt_id = receipt_of(task_id, fold.tasks.get(&task_id), AgentKind::Worker);
    let handed_in = fold
        .receipts
        .get(&receipt_id)
        // What was told already is told no more: a task that begins anew may still have it.
        .filter(|state| !state.credited)
        .map_or(0, |state| state.proposals.len());
    ensure(handed_in <= PROPOSALS_PER_RUN_MAX, "I12 receipts", || {
        format!("{task_id} hands in {handed_in} signals")
    })
}

/// The receipt of a task's present agent of this kind.
fn receipt_of(task_id: TaskId, task: Option<&TaskState>, kind: AgentKind) -> ReceiptId {
    match kind {
        AgentKind::Worker => worker_receipt(task_id, task.map_or(0, |task| task.refused_tiers.len())),
        AgentKind::Critic | AgentKind::Planner => ReceiptId::derive(task_id, kind.as_str()),
    }
}

/// Whether the work behind a receipt has come to an end. That of a task that began anew has before, and that of a model
/// from which a larger one has taken over has as well.
pub(crate) fn has_ended(task_id: TaskId, task: &TaskState, receipt_id: ReceiptId) -> bool {
    task.status.is_terminal() || task.base().times > 0 || task.is_refused(task_id, receipt_id)
}
