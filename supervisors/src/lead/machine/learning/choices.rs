//! Scores the choices made at submission, based on the quality and cost of the affected work.

use anthill_contracts::id::{ReceiptId, TaskId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::choice::{ChoiceSubject, SubmissionChoice};
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::job::state::JobState;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::knowledge::recall::RunTokenUsage;

use crate::lead::machine::plan::parts::{node_tasks, nodes_where, producer_task, with_subtasks};

const SCORE_FULL: u32 = 1000;

/// Returns the choice that a receipt belongs to.
pub(crate) fn choice_for_receipt(job: &JobState, receipt_id: ReceiptId) -> Option<&SubmissionChoice> {
    let mut choices = job.choices.iter().enumerate();
    choices.find_map(|(position, choice)| {
        (SubmissionChoice::receipt_id(job.job_id, position) == receipt_id).then_some(choice)
    })
}

/// Returns the plan nodes that a choice affects. A subplan adds a prefix to its nodes' IDs, and its later rounds add a
/// suffix.
fn affected_nodes(job: &JobState, choice: &SubmissionChoice) -> Vec<usize> {
    let is_named = |node: &PlanNode, name: &str| {
        node.id == name || node.within.is_some() && format!("{}-", node.id).contains(&format!("-{name}-"))
    };
    // Another plan in the bundle may have a node with the same name.
    let has_taken = |node: &PlanNode| match choice.subject {
        ChoiceSubject::Shape => node.has_agent(),
        ChoiceSubject::Form => node.debate.is_some(),
        ChoiceSubject::Role => node.needs.is_some() && node.role.as_deref() == choice.taken.split('@').next(),
    };
    nodes_where(job, |node| {
        if node.parent().is_some() {
            return choice.node.as_ref() == Some(&node.id);
        }
        node.part.is_none() && has_taken(node) && choice.node.as_ref().is_none_or(|name| is_named(node, name))
    })
}

/// Returns a choice's score. For a plan node, that is the mean score of its tasks. For the whole job, it is the last
/// task's score, or 0 if the job failed.
pub(crate) fn score(job: &JobState, choice: &SubmissionChoice) -> Option<u16> {
    let nodes = affected_nodes(job, choice);
    // Reused work shows neither how well a choice performs nor what it costs.
    let is_reused = |task_id: &TaskId| {
        let task = &job.tasks[task_id];
        let mut details = task.steps.iter().filter_map(|step| step.details.as_ref());
        task.reused.is_some() || details.any(|details| details.cached)
    };
    if node_tasks(job, &with_parts(job, &nodes)).iter().any(is_reused) {
        return None;
    }
    let scores: Vec<u32> = node_tasks(job, &nodes)
        .into_iter()
        .filter_map(|task_id| task_score(job, task_id))
        .collect();
    let score = if choice.node.is_some() {
        scores
            .iter()
            .sum::<u32>()
            .checked_div(u32::try_from(scores.len()).ok()?)?
    } else {
        let is_fatal = |(index, node): (usize, &PlanNode)| {
            let state = &job.nodes[index];
            node.part.is_none()
                && !state.is_dropped()
                && state.failed > 0
                && !(node.optional && state.succeeded > 0)
        };
        let has_failed = job.plan.as_ref()?.iter().enumerate().any(is_fatal);
        let is_complete = nodes.iter().all(|index| job.nodes[*index].is_complete());
        // A failure caused by a provider is no evidence about the job's shape.
        if has_failed {
            scores.contains(&0).then_some(0)?
        } else {
            scores.last().copied().filter(|_| is_complete)?
        }
    };
    u16::try_from(score).ok()
}

fn task_score(job: &JobState, task_id: TaskId) -> Option<u32> {
    let task = job.tasks.get(&task_id)?;
    match (task.status, task.reason) {
        (TaskStatus::Succeeded, _) => {
            let review = job.tasks[&producer_task(job, task_id)].current_reviews().last();
            Some(
                review
                    .and_then(|review| review.score_milli)
                    .map_or(SCORE_FULL, |score| score.min(SCORE_FULL)),
            )
        }
        (TaskStatus::Failed, Some(reason)) => (!matches!(
            reason,
            ReasonCode::DependencyFailed | ReasonCode::ModelError | ReasonCode::InputChanged
        ))
        .then_some(0),
        _ => None,
    }
}

/// Returns the given plan nodes, together with their ensemble members and subtasks.
fn with_parts(job: &JobState, nodes: &[usize]) -> Vec<usize> {
    let is_owned = |node: &PlanNode| {
        let owner = node.within.as_ref().and_then(|owner| job.node_index(owner));
        node.part.is_some() && owner.is_some_and(|owner| nodes.contains(&owner))
    };
    with_subtasks(job, [nodes.to_vec(), nodes_where(job, is_owned)].concat())
}

/// Returns the tokens attributed to a choice: the job's total, or the mean over a node's tasks, including their
/// attempts and subtasks.
pub(crate) fn tokens_spent(job: &JobState, choice: &SubmissionChoice) -> RunTokenUsage {
    let nodes = affected_nodes(job, choice);
    let (total, runs) = if choice.node.is_none() {
        (job.spent.plus(job.saved), 1)
    } else {
        let tasks = node_tasks(job, &with_parts(job, &nodes));
        let costs = tasks.iter().map(|task_id| job.tasks[task_id].spent);
        (
            costs.reduce(Amount::plus).unwrap_or_default(),
            node_tasks(job, &nodes).len().max(1) as u64,
        )
    };
    RunTokenUsage {
        tokens_in: total.tokens_in / runs,
        tokens_out: total.tokens_out / runs,
    }
}
