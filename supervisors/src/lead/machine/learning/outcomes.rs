//! A job's use of the knowledge actor: recalling signals for its agents, and reporting their outcomes.
//!
//! Signals are recalled for an agent once, before its first step. The receipt is journaled and reused by every later
//! attempt and round, so a resumed task sends the same prompts. Agents do not recall for themselves, because what they
//! saw would then be in no journal. Once the work has been judged, its outcome is reported until the knowledge actor
//! acknowledges it or the shell gives up. Reports are idempotent, so the next lead reports any journaled receipt that
//! has no acknowledgement.
//!
//! Before the first recall, the knowledge actor pins a snapshot, which is journaled. Every lead of the job requests the
//! pin once, because an earlier lead may have died in between. An existing pin is returned as it is, and a new snapshot
//! is journaled only if the old one is gone. All random choices derive from the snapshot and the task's content, never
//! from the job's ID, its time, or the order in which tasks end.
//!
//! Outcomes are scored as follows:
//!
//! - An accepted first version gets the critic's score.
//! - Work that the critic rejected gets 0, even if a revision passed. So does work that never met its contract, whether
//!   its task fails or escalates, and the work of a stalled model whose task escalates.
//! - Work that nothing measured is self-reported as good, which changes no weights. A subplan's `until` is not a
//!   measurement, because it tests an agent's output, which may be an honest verdict on another agent's work.
//! - An exhausted budget, a crash, a provider failure or a cancellation is no evidence about the work, and yields no
//!   outcome. Neither does degraded work, which another model or a longer prompt might have done better.

use anthill_actors::agent::AgentKind;
use anthill_bundle::roles::Roles;
use anthill_contracts::id::{ReceiptId, TaskId};
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{NodeKind, PlanCondition, PlanNode};
use anthill_contracts::job::state::{JobState, ReceiptState, TaskState};
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::knowledge::recall::{RunReport, RunTokenUsage, SnapshotRef};
use anthill_contracts::knowledge::signal::{
    EvidenceClass, PROPOSALS_PER_RUN_MAX, Polarity, Proposal, Receipt, ScoredOutcome, TOOL_SOURCE,
    worker_receipt,
};
use anthill_contracts::knowledge::usage::WorkCost;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::JobStatus;

use super::choices;
use super::lessons::new_proposal;
use crate::lead::budgeted_job::BudgetedJob;
use crate::lead::machine::inputs::node_inputs::UNMET_PREFIX;
use crate::lead::machine::journal::buffer::{JournalBuffer, ReceiptPhase};
use crate::lead::machine::plan::plan_progress::PlanProgress;
use crate::lead::machine::plan::rounds::{is_repeated, is_within, reflections};
use crate::lead::machine::tasks::assignment::worker_receipt_id;
use crate::lead::machine::{Lead, LeadAction, LeadState, MutantConfig, StopMode};

/// The maximum score.
const SCORE_FULL: u16 = 1000;

/// Maximum number of times that a lead replaces a lost snapshot with the current knowledge.
pub(crate) const SNAPSHOT_LOSSES_MAX: u32 = 3;

/// The state of a lead's request to pin the job's knowledge snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum SnapshotPinState {
    #[default]
    NotRequested,
    Requested,
    Pinned(SnapshotRef),
}

/// Returns the unacknowledged run reports of a job that has ended, as its own lead would have sent them.
pub fn unacknowledged_reports(job: BudgetedJob, ended_at: Timestamp) -> Vec<RunReport> {
    let mut lead = Lead::new(job, 0, Roles::none());
    lead.journal.now = ended_at;
    lead.state = match lead.journal.job.status {
        JobStatus::Cancelled => LeadState::Closing(StopMode::Cancel),
        _ => LeadState::Working,
    };
    if lead.journal.job.plan.is_none() && lead.journal.job.status == JobStatus::Failed {
        lead.planning.failure = Some(lead.journal.job.detail.clone());
    }
    lead.propagate_failures();
    let of_plan = plan_score(&lead);
    let open = lead
        .journal
        .job
        .receipts
        .iter()
        .filter(|(_, state)| !state.credited);
    open.filter_map(|(receipt_id, state)| {
        let outcomes = lead.journal.outcomes_at_end(*receipt_id, state.task_id, of_plan);
        Some(
            lead.journal
                .build_run_report(*state.receipt.clone()?, state, outcomes),
        )
    })
    .collect()
}

impl JournalBuffer {
    /// Reports a task's outcome to the knowledge actor, once that outcome is durable.
    pub(crate) fn report_task(&mut self, task_id: TaskId) {
        if self.open_receipt(task_id).is_none() || self.awaits_round(task_id) {
            return;
        }
        let outcomes = self
            .job
            .tasks
            .get(&task_id)
            .map_or_else(Vec::new, |task| self.worker_outcomes(task_id, task));
        self.report_run(worker_receipt_id(&self.job, task_id), outcomes);
    }

    /// Reports the unreported outcomes of the models that a task has escalated from.
    pub(crate) fn report_rejected_tiers(&mut self, task_id: TaskId) {
        let tiers = self.job.tasks.get(&task_id);
        for tier in 0..tiers.map_or(0, |task| task.refused_tiers.len()) {
            let receipt_id = worker_receipt(task_id, tier);
            if !self.receipt_phases.contains_key(&receipt_id) {
                let outcomes = self.outcomes_at_end(receipt_id, task_id, None);
                self.report_run(receipt_id, outcomes);
            }
        }
    }

    /// Reports the outcome of each of these tasks that has ended and is not reported yet.
    pub(crate) fn report_tasks(&mut self, tasks: Vec<TaskId>) {
        for task_id in tasks {
            let receipt_id = worker_receipt_id(&self.job, task_id);
            let task = self.job.tasks.get(&task_id);
            let has_ended = task.is_some_and(|task| task.status.is_terminal());
            if has_ended && !self.receipt_phases.contains_key(&receipt_id) {
                self.report_task(task_id);
            }
        }
    }

    /// Resends the reports for which an earlier lead received no acknowledgement.
    pub(crate) fn resend_reports(&mut self) {
        let tasks = self.job.tasks.iter();
        let handed_on = tasks.filter(|(_, task)| !task.refused_tiers.is_empty());
        let handed_on: Vec<TaskId> = handed_on.map(|(task_id, _)| *task_id).collect();
        for task_id in handed_on {
            self.report_rejected_tiers(task_id);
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
            self.report_task(task_id);
        }
    }

    /// If `task_id` is the task of a repeating `subplan` node, reports the outcomes of the tasks inside that subplan, which
    /// were held back until it ended.
    pub(crate) fn report_subplan_tasks(&mut self, task_id: TaskId) {
        let own = self.job.node_of(task_id).filter(|(_, node)| is_repeated(node));
        if let Some((plan, (_, subplan))) = self.job.plan.as_ref().zip(own) {
            let nodes = plan.nodes.iter().zip(&self.job.nodes);
            let within = nodes.filter(|(node, _)| is_within(plan, node, &subplan.id));
            let tasks = within.flat_map(|(_, state)| &state.tasks).copied().collect();
            self.report_tasks(tasks);
        }
    }

    pub(crate) fn report_run(&mut self, receipt_id: ReceiptId, outcomes: Vec<ScoredOutcome>) {
        let Some(state) = self.job.receipts.get(&receipt_id) else {
            return;
        };
        let task_id = state.task_id;
        let Some(receipt) = state.receipt.clone().filter(|_| !state.credited) else {
            return;
        };
        let report = self.build_run_report(*receipt, state, outcomes);
        let surest = report.outcomes.iter().min_by_key(|outcome| outcome.class);
        let surest = surest.cloned();
        self.receipt_phases
            .insert(receipt_id, ReceiptPhase::Reported(task_id, surest));
        self.defer(LeadAction::ReportRun(Box::new(report)));
    }

    pub(crate) fn on_run_reported(&mut self, receipt_id: ReceiptId, kept: bool) {
        let Some(ReceiptPhase::Reported(task_id, outcome)) = self.receipt_phases.get_mut(&receipt_id) else {
            return;
        };
        let task_id = *task_id;
        let outcome = outcome.take();
        self.receipt_phases.insert(receipt_id, ReceiptPhase::Done);
        if kept {
            // If this event is lost, the next lead reports the run again, which changes nothing.
            self.emit_buffered(JobEvent::SignalCredited {
                task_id,
                receipt_id,
                outcome,
            });
        }
    }

    /// Whether any run report is still waiting for its acknowledgement.
    pub(crate) fn is_reporting(&self) -> bool {
        let mut phases = self.receipt_phases.values();
        phases.any(|phase| matches!(phase, ReceiptPhase::Reported(..)))
    }

    fn build_run_report(
        &self,
        receipt: Receipt,
        state: &ReceiptState,
        outcomes: Vec<ScoredOutcome>,
    ) -> RunReport {
        let spec = self.job.spec.as_ref();
        // A fork repeats runs that were already counted.
        let is_telling = !self.was_impaired(state.task_id) && self.job.fork().is_none();
        RunReport {
            outcomes: outcomes.into_iter().filter(|_| is_telling).collect(),
            proposals: self.proposed_lessons(receipt.receipt_id, state),
            share: spec.map_or_default(|spec| spec.knowledge.share),
            at: self.now,
            spent: self.run_tokens(receipt.receipt_id, state.task_id),
            refused: self.was_rejected(receipt.receipt_id, state.task_id),
            receipt,
            version: self
                .job
                .provenance
                .as_ref()
                .and_then(|provenance| provenance.teaches_as),
        }
    }

    /// Whether checks rejected a worker's final version.
    fn was_rejected(&self, receipt_id: ReceiptId, task_id: TaskId) -> bool {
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

    /// Returns the tokens used by the agent that a receipt belongs to, summed over its recorded steps in all attempts. For a
    /// planner, counts all of the job's steps, because the plan's shape determines them. The result depends only on the
    /// journal, so every lead computes the same value.
    fn run_tokens(&self, receipt_id: ReceiptId, task_id: TaskId) -> Option<RunTokenUsage> {
        let is = |kind: AgentKind| receipt_id == ReceiptId::derive(task_id, kind.as_str());
        if let Some(choice) = choices::choice_for_receipt(&self.job, receipt_id) {
            return Some(choices::tokens_spent(&self.job, choice));
        }
        if is(AgentKind::Planner) {
            let steps = self.job.tasks.values().flat_map(|task| &task.steps);
            return Some(sum_tokens(steps));
        }
        let task = self.job.tasks.get(&task_id)?;
        let (phase, steps) = if is(AgentKind::Critic) {
            (StepPhase::Review, &*task.steps)
        } else {
            let tier = task.refused_tier(task_id, receipt_id);
            let tier = tier.unwrap_or(task.refused_tiers.len());
            (StepPhase::Work, task.steps_of_tier(tier))
        };
        Some(sum_tokens(steps.iter().filter(|step| step.phase == phase)))
    }

    /// Returns the lessons that a run proposes. Work that was not judged proposes none.
    fn proposed_lessons(&self, receipt_id: ReceiptId, state: &ReceiptState) -> Vec<Proposal> {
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
        let is_worker = receipt_id == worker_receipt_id(&self.job, state.task_id);
        let met = is_worker
            .then(|| self.condition_met_by_round(state.task_id))
            .flatten();
        let of_round = met.map(|until| {
            let text =
                format!("Earlier work of this kind was redone until {until}. Check this before you answer.");
            new_proposal(Polarity::Avoid, text, "")
        });
        of_round
            .into_iter()
            .chain(own)
            .take(PROPOSALS_PER_RUN_MAX)
            .collect()
    }

    /// Returns the receipt of a task's worker, if its outcome has not been acknowledged yet.
    pub(crate) fn open_receipt(&self, task_id: TaskId) -> Option<&Receipt> {
        if self.job.receipts.is_empty() {
            return None;
        }
        let state = self.job.receipts.get(&worker_receipt_id(&self.job, task_id))?;
        state.receipt.as_deref().filter(|_| !state.credited)
    }

    pub(crate) fn scored_outcome(
        &self,
        receipt_id: ReceiptId,
        score_milli: u16,
        class: EvidenceClass,
    ) -> ScoredOutcome {
        ScoredOutcome {
            receipt_id,
            score_milli: score_milli.min(SCORE_FULL),
            class,
            harm: false,
            at: self.now,
        }
    }

    fn worker_outcomes(&self, task_id: TaskId, task: &TaskState) -> Vec<ScoredOutcome> {
        let receipt_id = task.worker_receipt(task_id);
        let Some(spec) = self.job.spec.as_ref() else {
            return Vec::new();
        };
        let class = spec.evidence_class(task.path());
        let last = task.reviews.last();
        match (task.status, task.reason, last) {
            (TaskStatus::Succeeded, _, review) if review.is_none_or(Review::accepted) => {
                let score = review.and_then(score);
                let score = score.map(|score| self.scored_outcome(receipt_id, score, class));
                let mut outcomes: Vec<ScoredOutcome> = score.into_iter().collect();
                if review.is_some() && spec.review.opinion {
                    outcomes.push(self.scored_outcome(receipt_id, SCORE_FULL, EvidenceClass::Judge));
                }
                if outcomes.is_empty() {
                    // Unmeasured work is self-reported: by submitting it, the agent claims that it is good.
                    outcomes.push(self.scored_outcome(receipt_id, SCORE_FULL, EvidenceClass::SelfReport));
                }
                // If the model was chosen by routing, revisions do not lower its score, because they already
                // raise its cost.
                if task.model.is_none() && was_revised(task) {
                    outcomes = as_first_attempt(outcomes);
                }
                outcomes
            }
            // No check found a problem, and only a reviewer's opinion rejected the work.
            (TaskStatus::Failed, Some(ReasonCode::CriticRejected), Some(review))
                if is_only_opinion(review) =>
            {
                vec![self.scored_outcome(receipt_id, 0, EvidenceClass::Judge)]
            }
            // The version exists, but no critic produced a valid verdict. That is the critic's failure.
            (TaskStatus::Failed, Some(ReasonCode::ContractViolation), _) if task.unreviewed().is_some() => {
                Vec::new()
            }
            (TaskStatus::Failed, Some(reason), _) if reason.judges_work() => {
                vec![self.scored_outcome(receipt_id, 0, class)]
            }
            _ => Vec::new(),
        }
    }

    /// Returns the outcome for a model whose work was rejected. `tier` is the model's position in the escalation order.
    fn rejected_tier_outcome(&self, task_id: TaskId, task: &TaskState, tier: usize) -> Option<ScoredOutcome> {
        let class = match task.refused_tiers.get(tier)?.escalation.reason {
            ReasonCode::OpinionRejected => EvidenceClass::Judge,
            _ => self.job.spec.as_ref()?.evidence_class(task.path()),
        };
        Some(self.scored_outcome(worker_receipt(task_id, tier), 0, class))
    }

    pub(crate) fn outcomes_at_end(
        &self,
        receipt_id: ReceiptId,
        task_id: TaskId,
        of_plan: Option<u16>,
    ) -> Vec<ScoredOutcome> {
        let is = |kind: AgentKind| receipt_id == ReceiptId::derive(task_id, kind.as_str());
        let task = self.job.tasks.get(&task_id);
        if let Some((task, tier)) =
            task.and_then(|task| Some((task, task.refused_tier(task_id, receipt_id)?)))
        {
            return self
                .rejected_tier_outcome(task_id, task, tier)
                .into_iter()
                .collect();
        }
        let score = if let Some(choice) = choices::choice_for_receipt(&self.job, receipt_id) {
            choices::score(&self.job, choice)
        } else if is(AgentKind::Planner) {
            of_plan
        } else if is(AgentKind::Critic) {
            task.and_then(|task| self.critic_score(task_id, task))
        } else {
            return task.map_or_else(Vec::new, |task| self.worker_outcomes(task_id, task));
        };
        score
            .map(|score| self.scored_outcome(receipt_id, score, EvidenceClass::Verifier))
            .into_iter()
            .collect()
    }

    /// Returns a score of 0 if the critic is known to have failed: either a later `check` node rejected work that the
    /// critic accepted, or none of the critic's verdicts met the contract. Otherwise returns `None`, because its
    /// accuracy is unknown.
    fn critic_score(&self, task_id: TaskId, task: &TaskState) -> Option<u16> {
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

    /// If a task is redoing its work because its subplan's previous round did not meet `until`, returns that
    /// subplan's index and condition. Returns `None` for the task of a dropped node.
    fn redone_subplan(&self, task_id: TaskId) -> Option<(usize, &PlanCondition)> {
        let (plan, (index, node)) = self.job.plan.as_ref().zip(self.job.node_of(task_id))?;
        if node.within.is_none() || self.job.nodes[index].is_dropped() {
            return None;
        }
        let is_mended = |subplan: &&PlanNode| {
            let mut reasons = reflections(node, &subplan.id);
            reasons.any(|reason| reason.starts_with(UNMET_PREFIX))
        };
        let subplan = plan.subplans_around(node).find(is_mended)?;
        Some((self.job.node_index(&subplan.id)?, subplan.until.as_ref()?))
    }

    /// Whether a task's outcome report must wait for its subplan to end. This applies to a task that was redone because the
    /// subplan's `until` condition was not met, since the report includes a lesson if the subplan then succeeds.
    fn awaits_round(&self, task_id: TaskId) -> bool {
        let fixed = self.redone_subplan(task_id);
        fixed.is_some_and(|(subplan, _)| !self.job.nodes[subplan].is_complete())
    }

    /// If this task was redone in a later round of a subplan that then succeeded, returns the subplan's `until`.
    fn condition_met_by_round(&self, task_id: TaskId) -> Option<&PlanCondition> {
        let (subplan, until) = self.redone_subplan(task_id)?;
        let state = &self.job.nodes[subplan];
        (state.is_complete() && state.succeeded > 0).then_some(until)
    }
}

/// Returns the cost of the worker agent whose outcome `report` describes. Returns `None` unless a check judged its work.
pub(in crate::lead) fn work_cost(job: &JobState, report: &RunReport) -> Option<WorkCost> {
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
    let calls =
        steps.filter(|step| step.phase == StepPhase::Work && matches!(step.kind, StepKind::Model { .. }));
    let spent = report.spent?;
    let is_accepted = refused_tier.is_none() && task.status == TaskStatus::Succeeded;
    Some(WorkCost::for_task(
        is_accepted,
        calls.count() as u64,
        spent.tokens_in.saturating_add(spent.tokens_out),
    ))
}

fn sum_tokens<'a>(steps: impl Iterator<Item = &'a StepRecord>) -> RunTokenUsage {
    steps.fold(RunTokenUsage::default(), |sum, step| RunTokenUsage {
        tokens_in: sum.tokens_in.saturating_add(step.cost.tokens_in),
        tokens_out: sum.tokens_out.saturating_add(step.cost.tokens_out),
    })
}

fn was_revised(task: &TaskState) -> bool {
    let mut violations = task.rejected().flat_map(|review| &review.violations);
    violations.any(|violation| violation.reason.judges_work())
}

/// Gives revised work the score of its rejected first version, which is 0. The final score is added as a self-reported
/// outcome, which changes no weights but lets the agent propose lessons.
fn as_first_attempt(mut outcomes: Vec<ScoredOutcome>) -> Vec<ScoredOutcome> {
    let measured = outcomes
        .first()
        .filter(|outcome| outcome.class != EvidenceClass::SelfReport);
    if let Some(last) = measured.cloned() {
        for outcome in &mut outcomes {
            outcome.score_milli = 0;
        }
        outcomes.push(ScoredOutcome {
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

/// Returns the plan's score, if it can be determined yet.
pub(crate) fn plan_score<B: MutantConfig>(lead: &Lead<B>) -> Option<u16> {
    match &lead.planning.failure {
        Some(_) => planning_score(&lead.journal.job),
        None if lead.state != LeadState::Working && !lead.progress().is_complete() => None,
        None => result_score(lead.progress()),
    }
}

/// Returns the score of failed planning: 0 if the proposals were rejected, and otherwise `None`.
fn planning_score(job: &BudgetedJob) -> Option<u16> {
    let planning = job.tasks.get(&TaskId::planning(job.job_id));
    // A planning task that was cancelled with its job has no verdict of its own.
    let planning = planning.filter(|task| task.status != TaskStatus::Cancelled);
    let reason = planning.and_then(|task| task.reason);
    let rejected = reason.map_or(!job.refused.is_empty(), ReasonCode::judges_work);
    rejected.then_some(0)
}

/// Returns the score of a plan that ran: the final review's score of its result, or 0 if its work was rejected.
fn result_score(progress: PlanProgress<'_>) -> Option<u16> {
    if let Some(index) = progress.first_unsuccessful_node() {
        let cause = progress.failure_origin(index);
        return progress.first_failure(cause).0.judges_work().then_some(0);
    }
    let job = progress.job;
    let tasks = &job.nodes.get(progress.last_node()?)?.tasks;
    let mut reviews = tasks
        .iter()
        .filter_map(|task_id| job.tasks.get(task_id)?.reviews.last());
    reviews.next().and_then(score)
}

/// Whether all of a review's violations come from a reviewer's opinion rather than a check.
pub(crate) fn is_only_opinion(review: &Review) -> bool {
    let by_opinion = |reason| reason == ReasonCode::OpinionRejected;
    review
        .violations
        .iter()
        .all(|violation| by_opinion(violation.reason))
}
