//! What a job takes from the knowledge, and what it hands back.
//!
//! An agent is shown what others have learned once, before its first step; the receipt is on record and serves every
//! later attempt and round, so that a resumed task asks what it asked before. When the work behind a receipt has been
//! judged, its outcome is told to the knowledge until that acknowledges or the shell gives up; a receipt that is on
//! record without its acknowledgement is told again by the next lead, for telling twice has one effect. The choice
//! rejected was to let agents ask by themselves: then what they saw would be in no journal.
//!
//! Before the first agent is shown anything, the knowledge is asked to hold what it knows, and the answer is on record.
//! Every lead of the job asks once, for an earlier one may have died in between: what is held already is answered, and
//! another moment is recorded only where what was held is gone. Everything that is drawn by lot follows from that moment
//! and from what a task is: neither the job's id, nor its time, nor the order in which tasks end has a part in it.
//!
//! What an outcome is: the critic's measure of a first version that was accepted; 0 for work that the critic rejected,
//! even if a revision passed, or that never fitted its contract, because it cannot be used, whether its task fails or a larger model takes
//! it over; and 0 for a stalled model from which a larger one has taken over. Work that nothing has measured is good by
//! the word of its agent, which moves no weight. The `until` of a subplan is no measure: it looks at what an agent has
//! written, which may be an honest verdict on the work of another one. A budget that is used up, a crash, a provider
//! that fails or a cancelled job say nothing of the work, and are no outcome. Neither is what comes of work that went on with
//! less than usual: another model, or a longer prompt, might have done it.

use anthill_actors::agent::AgentKind;
use anthill_bundle::roles::Roles;
use anthill_contracts::id::{ReceiptId, TaskId};
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{Condition, NodeKind, PlanNode};
use anthill_contracts::job::state::{JobState, ReceiptState, TaskState};
use anthill_contracts::job::step::{Phase, StepKind, StepRecord};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::knowledge::recall::{Cut, RunReport, Spent};
use anthill_contracts::knowledge::signal::{
    EvidenceClass, Outcome, PROPOSALS_PER_RUN_MAX, Polarity, Proposal, Receipt, TOOL_SOURCE, worker_receipt,
};
use anthill_contracts::knowledge::usage::WorkCost;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::JobStatus;

use super::assignment::worker_of;
use super::lessons::lesson;
use super::reading::UNMET;
use super::record::{ReceiptPhase, Record};
use super::rounds::{is_repeated, is_within, reflections};
use super::standing::Standing;
use super::{Bugs, Closing, Lead, LeadState, LeadStep, choices};
use crate::lead::budgeted_job::BudgetedJob;

/// The score of work that is as good as can be.
const SCORE_FULL: u16 = 1000;

/// How often a lead takes what is known now in the place of what is gone.
pub(super) const LOST_MAX: u32 = 3;

/// Whether the knowledge is known to hold what the job began with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Holding {
    /// This lead has not asked yet.
    #[default]
    Unasked,
    /// It has asked.
    Asked,
    /// It holds this.
    Held(Cut),
}

/// What the journal of a job that has ended holds of runs whose end the knowledge has not acknowledged, as the job's
/// own lead would have told it.
pub fn unreported(job: BudgetedJob, ended_at: Timestamp) -> Vec<RunReport> {
    let mut lead = Lead::new(job, 0, Roles::none());
    lead.record.now = ended_at;
    lead.state = match lead.record.job.status {
        JobStatus::Cancelled => LeadState::Closing(Closing::Cancel),
        _ => LeadState::Working,
    };
    if lead.record.job.plan.is_none() && lead.record.job.status == JobStatus::Failed {
        lead.planning.failure = Some(lead.record.job.detail.clone());
    }
    lead.find_broken();
    let of_plan = score_of_plan(&lead);
    let open = lead
        .record
        .job
        .receipts
        .iter()
        .filter(|(_, state)| !state.credited);
    open.filter_map(|(receipt_id, state)| {
        let outcomes = lead.record.outcomes_at_end(*receipt_id, state.task_id, of_plan);
        Some(lead.record.run_report(*state.receipt.clone()?, state, outcomes))
    })
    .collect()
}

impl Record {
    /// Tells the knowledge how a task came out, once that is durable.
    pub(super) fn conclude_task(&mut self, task_id: TaskId) {
        if self.open_receipt(task_id).is_none() || self.awaits_round(task_id) {
            return;
        }
        let outcomes = self
            .job
            .tasks
            .get(&task_id)
            .map_or_else(Vec::new, |task| self.outcomes_of_work(task_id, task));
        self.conclude(worker_of(&self.job, task_id), outcomes);
    }

    /// Tells how the work of those models came out that larger ones have taken a task over from, where that was not
    /// told yet.
    pub(super) fn conclude_refused(&mut self, task_id: TaskId) {
        let tiers = self.job.tasks.get(&task_id);
        for tier in 0..tiers.map_or(0, |task| task.refused_tiers.len()) {
            let receipt_id = worker_receipt(task_id, tier);
            if !self.receipts.contains_key(&receipt_id) {
                let outcomes = self.outcomes_at_end(receipt_id, task_id, None);
                self.conclude(receipt_id, outcomes);
            }
        }
    }

    /// Tells how these tasks came out, where they have ended and that was not told yet.
    pub(super) fn conclude_waiting(&mut self, tasks: Vec<TaskId>) {
        for task_id in tasks {
            let receipt_id = worker_of(&self.job, task_id);
            let task = self.job.tasks.get(&task_id);
            let has_ended = task.is_some_and(|task| task.status.is_terminal());
            if has_ended && !self.receipts.contains_key(&receipt_id) {
                self.conclude_task(task_id);
            }
        }
    }

    /// Tells again what an earlier lead was told no acknowledgement of.
    pub(super) fn conclude_ended(&mut self) {
        let tasks = self.job.tasks.iter();
        let handed_on = tasks.filter(|(_, task)| !task.refused_tiers.is_empty());
        let handed_on: Vec<TaskId> = handed_on.map(|(task_id, _)| *task_id).collect();
        for task_id in handed_on {
            self.conclude_refused(task_id);
        }
        let ended: Vec<TaskId> = self
            .job
            .receipts
            .values()
            .filter(|state| !state.credited)
            .map(|state| state.task_id)
            .filter(|task_id| {
                let task = self.job.tasks.get(task_id);
                task.is_some_and(|task| task.status.is_terminal())
            })
            .collect();
        for task_id in ended {
            self.conclude_task(task_id);
        }
    }

    /// Tells how the tasks of a subplan came out that have waited for its end, if this task is its own.
    pub(super) fn conclude_round(&mut self, task_id: TaskId) {
        let own = self.job.node_of(task_id).filter(|(_, node)| is_repeated(node));
        if let Some((plan, (_, subplan))) = self.job.plan.as_ref().zip(own) {
            let nodes = plan.nodes.iter().zip(&self.job.nodes);
            let within = nodes.filter(|(node, _)| is_within(plan, node, &subplan.id));
            let tasks = within.flat_map(|(_, state)| &state.tasks).copied().collect();
            self.conclude_waiting(tasks);
        }
    }

    pub(super) fn conclude(&mut self, receipt_id: ReceiptId, outcomes: Vec<Outcome>) {
        let Some(state) = self.job.receipts.get(&receipt_id) else {
            return;
        };
        let task_id = state.task_id;
        let Some(receipt) = state.receipt.clone().filter(|_| !state.credited) else {
            return;
        };
        let report = self.run_report(*receipt, state, outcomes);
        let surest = report.outcomes.iter().min_by_key(|outcome| outcome.class);
        let surest = surest.cloned();
        self.receipts
            .insert(receipt_id, ReceiptPhase::Reported(task_id, surest));
        self.hold(LeadStep::ReportRun(Box::new(report)));
    }

    pub(super) fn on_concluded(&mut self, receipt_id: ReceiptId, kept: bool) {
        let Some(ReceiptPhase::Reported(task_id, outcome)) = self.receipts.get_mut(&receipt_id) else {
            return;
        };
        let task_id = *task_id;
        let outcome = outcome.take();
        self.receipts.insert(receipt_id, ReceiptPhase::Told);
        if kept {
            self.emit(JobEvent::SignalCredited {
                task_id,
                receipt_id,
                outcome,
            });
        }
    }

    /// Whether the knowledge was told of a run and has not acknowledged it yet.
    pub(super) fn is_reporting(&self) -> bool {
        let mut phases = self.receipts.values();
        phases.any(|phase| matches!(phase, ReceiptPhase::Reported(..)))
    }

    fn run_report(&self, receipt: Receipt, state: &ReceiptState, outcomes: Vec<Outcome>) -> RunReport {
        let spec = self.job.spec.as_ref();
        // A fork repeats runs that have been counted.
        let is_telling = !self.had_less(state.task_id) && self.job.fork().is_none();
        RunReport {
            outcomes: outcomes.into_iter().filter(|_| is_telling).collect(),
            proposals: self.lessons_of(receipt.receipt_id, state),
            share: spec.map(|spec| spec.knowledge.share).unwrap_or_default(),
            at: self.now,
            spent: self.spent_behind(receipt.receipt_id, state.task_id),
            refused: self.was_refused(receipt.receipt_id, state.task_id),
            receipt,
            version: self
                .job
                .provenance
                .as_ref()
                .and_then(|provenance| provenance.teaches_as),
        }
    }

    /// Whether checks have refused the work of a worker to the end.
    fn was_refused(&self, receipt_id: ReceiptId, task_id: TaskId) -> bool {
        let Some(task) = self.job.tasks.get(&task_id) else {
            return false;
        };
        let has_failed = || {
            task.status == TaskStatus::Failed
                && task.reason.is_some_and(ReasonCode::judges_work)
                && task.unreviewed().is_none()
        };
        task.is_refused(task_id, receipt_id) || (receipt_id == task.worker_receipt(task_id) && has_failed())
    }

    /// What the run behind a receipt has spent: the recorded steps of its agent, over all attempts, and for a planner
    /// those of the whole job, for that is what the shape of a plan decides. The journal holds them, so every lead
    /// says the same of it.
    fn spent_behind(&self, receipt_id: ReceiptId, task_id: TaskId) -> Option<Spent> {
        let is = |kind: AgentKind| receipt_id == ReceiptId::derive(task_id, kind.as_str());
        if let Some(choice) = choices::choice_of(&self.job, receipt_id) {
            return Some(choices::spent(&self.job, choice));
        }
        if is(AgentKind::Planner) {
            let steps = self.job.tasks.values().flat_map(|task| &task.steps);
            return Some(spent(steps));
        }
        let task = self.job.tasks.get(&task_id)?;
        let (phase, steps) = if is(AgentKind::Critic) {
            (Phase::Review, &*task.steps)
        } else {
            let tier = task.refused_tier(task_id, receipt_id);
            let tier = tier.unwrap_or(task.refused_tiers.len());
            (Phase::Work, task.steps_of_tier(tier))
        };
        Some(spent(steps.iter().filter(|step| step.phase == phase)))
    }

    /// What a run hands in: lessons of work that was not judged are none.
    fn lessons_of(&self, receipt_id: ReceiptId, state: &ReceiptState) -> Vec<Proposal> {
        let task = self.job.tasks.get(&state.task_id);
        let is_judged = task.is_some_and(|task| match task.status {
            _ if task.is_refused(state.task_id, receipt_id) => true,
            TaskStatus::Succeeded => true,
            TaskStatus::Failed => task.reason.is_some_and(ReasonCode::judges_work),
            _ => false,
        });
        if !is_judged {
            return Vec::new();
        }
        let own = state.proposals.iter().cloned();
        if self.job.spec.as_ref().is_some_and(|spec| spec.is_personal()) {
            return own.filter(|lesson| lesson.source == TOOL_SOURCE).collect();
        }
        let is_worker = receipt_id == worker_of(&self.job, state.task_id);
        let met = is_worker.then(|| self.met_by_round(state.task_id)).flatten();
        let of_round = met.map(|until| {
            let text =
                format!("Earlier work of this kind was redone until {until}. Check this before you answer.");
            lesson(Polarity::Avoid, text, "")
        });
        of_round
            .into_iter()
            .chain(own)
            .take(PROPOSALS_PER_RUN_MAX)
            .collect()
    }

    /// What a task's worker was shown, where the knowledge has not heard how that ended.
    pub(super) fn open_receipt(&self, task_id: TaskId) -> Option<&Receipt> {
        if self.job.receipts.is_empty() {
            return None;
        }
        let state = self.job.receipts.get(&worker_of(&self.job, task_id))?;
        state.receipt.as_deref().filter(|_| !state.credited)
    }

    pub(super) fn outcome(&self, receipt_id: ReceiptId, score_milli: u16, class: EvidenceClass) -> Outcome {
        Outcome {
            receipt_id,
            score_milli: score_milli.min(SCORE_FULL),
            class,
            harm: false,
            at: self.now,
        }
    }

    fn outcomes_of_work(&self, task_id: TaskId, task: &TaskState) -> Vec<Outcome> {
        let receipt_id = task.worker_receipt(task_id);
        let Some(spec) = self.job.spec.as_ref() else {
            return Vec::new();
        };
        let class = spec.judge_of(task.path());
        let last = task.reviews.last();
        match (task.status, task.reason, last) {
            (TaskStatus::Succeeded, _, review) if review.is_none_or(Review::accepted) => {
                let score = review.and_then(score);
                let score = score.map(|score| self.outcome(receipt_id, score, class));
                let mut outcomes: Vec<Outcome> = score.into_iter().collect();
                if review.is_some() && spec.review.opinion {
                    outcomes.push(self.outcome(receipt_id, SCORE_FULL, EvidenceClass::Judge));
                }
                if outcomes.is_empty() {
                    // Where nothing has measured the work, that it is good is what its agent says by handing it in.
                    outcomes.push(self.outcome(receipt_id, SCORE_FULL, EvidenceClass::SelfReport));
                }
                // Routing weighs a model's revisions by their cost instead.
                if task.model.is_none() && was_revised(task) {
                    outcomes = as_first_attempt(outcomes);
                }
                outcomes
            }
            // Nothing is wrong with it that a program can find; a person did not like it.
            (TaskStatus::Failed, Some(ReasonCode::CriticRejected), Some(review)) if is_opinion(review) => {
                vec![self.outcome(receipt_id, 0, EvidenceClass::Judge)]
            }
            // The version stands and no critic could say what it is worth: that is the critic's failure.
            (TaskStatus::Failed, Some(ReasonCode::ContractViolation), _) if task.unreviewed().is_some() => {
                Vec::new()
            }
            (TaskStatus::Failed, Some(reason), _) if reason.judges_work() => {
                vec![self.outcome(receipt_id, 0, class)]
            }
            _ => Vec::new(),
        }
    }

    /// The outcome of work that checks have refused, after which a larger model has taken the task over.
    fn outcome_of_refused(&self, task_id: TaskId, task: &TaskState, tier: usize) -> Option<Outcome> {
        let class = match task.refused_tiers.get(tier)?.escalation.reason {
            ReasonCode::OpinionRejected => EvidenceClass::Judge,
            _ => self.job.spec.as_ref()?.judge_of(task.path()),
        };
        Some(self.outcome(worker_receipt(task_id, tier), 0, class))
    }

    pub(super) fn outcomes_at_end(
        &self,
        receipt_id: ReceiptId,
        task_id: TaskId,
        of_plan: Option<u16>,
    ) -> Vec<Outcome> {
        let is = |kind: AgentKind| receipt_id == ReceiptId::derive(task_id, kind.as_str());
        let task = self.job.tasks.get(&task_id);
        if let Some((task, tier)) =
            task.and_then(|task| Some((task, task.refused_tier(task_id, receipt_id)?)))
        {
            return self.outcome_of_refused(task_id, task, tier).into_iter().collect();
        }
        let score = if let Some(choice) = choices::choice_of(&self.job, receipt_id) {
            choices::score(&self.job, choice)
        } else if is(AgentKind::Planner) {
            of_plan
        } else if is(AgentKind::Critic) {
            task.and_then(|task| self.score_of_critic(task_id, task))
        } else {
            return task.map_or_else(Vec::new, |task| self.outcomes_of_work(task_id, task));
        };
        score
            .map(|score| self.outcome(receipt_id, score, EvidenceClass::Verifier))
            .into_iter()
            .collect()
    }

    /// Whether later work agreed with a critic is mostly unknown. It is wrong for certain where a check of the whole
    /// refused what it had accepted, or where it gave no verdict that fits its contract.
    fn score_of_critic(&self, task_id: TaskId, task: &TaskState) -> Option<u16> {
        let gave_none = task.reason == Some(ReasonCode::ContractViolation) && task.unreviewed().is_some();
        let (_, node) = self.job.node_of(task_id)?;
        let nodes = self.job.plan.as_ref()?.nodes.iter().zip(&self.job.nodes);
        let mut checks =
            nodes.filter(|(check, _)| check.kind == NodeKind::Check && check.deps.contains(&node.id));
        let contradicted = checks.any(|(_, state)| {
            let mut tasks = state.tasks.iter().filter_map(|id| self.job.tasks.get(id));
            tasks.any(|task| task.reason == Some(ReasonCode::CriticRejected))
        });
        (gave_none || (contradicted && task.status == TaskStatus::Succeeded)).then_some(0)
    }

    /// The subplan that a task works on once more because its last result did not meet its `until`, as a node in force
    /// was told.
    fn mended_by(&self, task_id: TaskId) -> Option<(usize, &Condition)> {
        let (plan, (index, node)) = self.job.plan.as_ref().zip(self.job.node_of(task_id))?;
        if node.within.is_none() || self.job.nodes[index].is_dropped() {
            return None;
        }
        let is_mended = |subplan: &&PlanNode| {
            let mut reasons = reflections(node, &subplan.id);
            reasons.any(|reason| reason.starts_with(UNMET))
        };
        let subplan = plan.subplans_around(node).find(is_mended)?;
        Some((self.job.node_index(&subplan.id)?, subplan.until.as_ref()?))
    }

    /// Whether it is still open if this round of a subplan passes: the lesson of that is told with the task's outcome.
    fn awaits_round(&self, task_id: TaskId) -> bool {
        let mended = self.mended_by(task_id);
        mended.is_some_and(|(subplan, _)| !self.job.nodes[subplan].is_complete())
    }

    /// What the result of a subplan meets now that a task has worked on it once more.
    fn met_by_round(&self, task_id: TaskId) -> Option<&Condition> {
        let (subplan, until) = self.mended_by(task_id)?;
        let state = &self.job.nodes[subplan];
        (state.is_complete() && state.succeeded > 0).then_some(until)
    }
}

/// Returns what the worker behind a report has cost, if a check has judged its work.
pub(in crate::lead) fn cost_of(job: &JobState, report: &RunReport) -> Option<WorkCost> {
    let Receipt {
        task_id, receipt_id, ..
    } = report.receipt;
    let task = job.tasks.get(&task_id)?;
    let refused_tier = task.refused_tier(task_id, receipt_id);
    let is_last = receipt_id == task.worker_receipt(task_id);
    let is_checked = report
        .outcomes
        .iter()
        .any(|outcome| outcome.class != EvidenceClass::SelfReport);
    let tier = refused_tier
        .or(is_last.then_some(task.refused_tiers.len()))
        .filter(|_| is_checked)?;
    let steps = task.steps_of_tier(tier).iter();
    let calls = steps.filter(|step| step.phase == Phase::Work && matches!(step.kind, StepKind::Model { .. }));
    let spent = report.spent?;
    let is_accepted = refused_tier.is_none() && task.status == TaskStatus::Succeeded;
    Some(WorkCost::of_task(
        is_accepted,
        calls.count() as u64,
        spent.tokens_in.saturating_add(spent.tokens_out),
    ))
}

fn spent<'a>(steps: impl Iterator<Item = &'a StepRecord>) -> Spent {
    steps.fold(Spent::default(), |sum, step| Spent {
        tokens_in: sum.tokens_in.saturating_add(step.cost.tokens_in),
        tokens_out: sum.tokens_out.saturating_add(step.cost.tokens_out),
    })
}

fn was_revised(task: &TaskState) -> bool {
    let mut violations = task.rejected().flat_map(|review| &review.violations);
    violations.any(|violation| violation.reason.judges_work())
}

/// Scores revised work by its rejected first version. The final score remains as the agent's own report, which moves no weight
/// but lets it give advice.
fn as_first_attempt(mut outcomes: Vec<Outcome>) -> Vec<Outcome> {
    let measured = outcomes
        .first()
        .filter(|outcome| outcome.class != EvidenceClass::SelfReport);
    if let Some(last) = measured.cloned() {
        for outcome in &mut outcomes {
            outcome.score_milli = 0;
        }
        outcomes.push(Outcome {
            class: EvidenceClass::SelfReport,
            ..last
        });
    }
    outcomes
}

fn score(review: &Review) -> Option<u16> {
    let score_milli = review.score_milli?;
    Some(u16::try_from(score_milli).unwrap_or(SCORE_FULL))
}

/// What a plan was worth, as far as that can be said already.
pub(super) fn score_of_plan<B: Bugs>(lead: &Lead<B>) -> Option<u16> {
    match &lead.planning.failure {
        Some(_) => score_of_planning(&lead.record.job),
        None if lead.state != LeadState::Working && !lead.standing().is_complete() => None,
        None => score_of_result(lead.standing()),
    }
}

/// What a plan was worth that did not come about: nothing where it was refused.
fn score_of_planning(job: &BudgetedJob) -> Option<u16> {
    let planning = job.tasks.get(&TaskId::planning(job.job_id));
    // One that was cancelled with its job was given no verdict of its own.
    let planning = planning.filter(|task| task.status != TaskStatus::Cancelled);
    let reason = planning.and_then(|task| task.reason);
    let refused = reason.map_or(!job.refused.is_empty(), ReasonCode::judges_work);
    refused.then_some(0)
}

/// What a plan was worth: the final review's score of what came out of it, and nothing where its work was refused.
fn score_of_result(standing: Standing<'_>) -> Option<u16> {
    if let Some(index) = standing.first_unsound() {
        let cause = standing.cause_of(index);
        return standing.first_failure(cause).0.judges_work().then_some(0);
    }
    let job = standing.job;
    let tasks = &job.nodes.get(standing.last_node()?)?.tasks;
    let mut reviews = tasks
        .iter()
        .filter_map(|task_id| job.tasks.get(task_id)?.reviews.last());
    reviews.next().and_then(score)
}

/// Whether nothing but an opinion has spoken against the work.
pub(super) fn is_opinion(review: &Review) -> bool {
    let by_opinion = |reason| reason == ReasonCode::OpinionRejected;
    review
        .violations
        .iter()
        .all(|violation| by_opinion(violation.reason))
}
