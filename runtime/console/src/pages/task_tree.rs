//! The delegation tree of a job's tasks, in which one task can be expanded to show its steps.

use anthill_api::team::{TeamMember, step_location};
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::budget::Usd;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::store::{JobRow, TaskRow};
use anthill_text::humanize::{self, count_with_noun};
use anthill_text::line::shorten;
use maud::{Html, html};

use super::time_axis::TimeAxis;
use crate::site::url_with_query;
use crate::widgets::badge;

/// Maximum number of consecutive tasks listed for one plan node. The limit is doubled for tasks that have a failure.
const ITEMS_MAX: usize = 8;

/// A job's tasks, one of which may be expanded.
pub(super) struct TaskTree<'a> {
    pub(super) job: &'a JobRow,
    pub(super) axis: &'a TimeAxis,
    /// The expanded task, and its steps rendered as list items.
    pub(super) open: Option<(TaskId, Html)>,
}

impl TaskTree<'_> {
    pub(super) fn render(&self, team: &[TeamMember]) -> Html {
        html! { nav.card.lanes aria-label="Tasks and steps" {
            (self.axis.header())
            ul.tree { (self.render_level(team)) }
            @if self.job.tasks > team.len() as u64 { p.muted { "The " a href={ "jobs/" (self.job.job_id) "#task-list" } { "task list" } " and the child jobs have further tasks." } }
        } }
    }

    /// Renders the tasks in `team` that have the same depth as the first, each followed by its descendants.
    fn render_level(&self, team: &[TeamMember]) -> Html {
        let depth = team.first().map_or(0, |first| first.depth);
        let branches: Vec<_> = team.chunk_by(|_, next| next.depth > depth).collect();
        html! { @for items in branches.chunk_by(|one, next| one[0].task.node == next[0].task.node) {
            @let listed = self.visible_branches(items);
            @for branch in &listed { li { (self.render_branch(&branch[0], &branch[1..])) } }
            @if listed.len() < items.len() { li {
                @let first = &items[0][0];
                a href={ (url_with_query(&format!("jobs/{}", first.job_id), &[("node", &first.task.node)])) "#task-list" } { "More of " (first.task.node) "…" }
            } }
        } }
    }

    fn visible_branches<'b>(&self, items: &[&'b [TeamMember]]) -> Vec<&'b [TeamMember]> {
        let mut listed = Vec::new();
        for branch in items {
            let has_failure = branch.iter().any(|member| self.failure(&member.task).is_some());
            let most = if has_failure { 2 * ITEMS_MAX } else { ITEMS_MAX };
            if listed.len() < most || branch.iter().any(|member| self.steps(&member.task).is_some()) {
                listed.push(*branch);
            }
        }
        listed
    }

    fn render_branch(&self, member: &TeamMember, below: &[TeamMember]) -> Html {
        let task = &member.task;
        let steps = self.steps(task);
        html! {
            div.lane { div {
                span aria-current=[steps.map(|_| "true")] { (task_link_in_job(member.job_id, task)) } " " (state(task))
                @if task.attempt > 1 { " " span.badge.warn { (count_with_noun(u64::from(task.attempt - 1), "restart")) } }
                small.muted {
                    @if let Some(role) = task.role.as_ref().filter(|role| **role != task.node) { (role) " · " }
                    @if let Some((start, end)) = task.started_at.zip(task.ended_at) { (humanize::duration(end.0.saturating_sub(start.0))) " · " }
                    (Usd(task.spent.usd_micro)) " · " (count_with_noun(task.spent.tokens_in + task.spent.tokens_out, "token"))
                    @if let Some(child) = &task.child { " · " a href={ "jobs/" (child.job_id) } { "child job" } }
                    @if let Some(node) = member.runs_on.as_ref().filter(|node| !node.is_empty()) { " on " (node) }
                }
                @if let Some(failure) = self.failure(task) { small.bad { (shorten(failure, 120)) } }
            } (self.axis.task_bars(member)) }
            @if steps.is_some() || !below.is_empty() { ul { @if let Some(steps) = steps { (steps) } (self.render_level(below)) } }
        }
    }

    fn steps(&self, task: &TaskRow) -> Option<&Html> {
        self.open
            .as_ref()
            .filter(|(task_id, _)| *task_id == task.task_id)
            .map(|(_, steps)| steps)
    }

    /// Returns the task's error if it failed. Otherwise returns the error of one of its tool calls, if any failed.
    fn failure<'b>(&'b self, task: &'b TaskRow) -> Option<&'b str> {
        if task.status == TaskStatus::Failed {
            return task.detail.as_deref();
        }
        let tools = &self.job.trouble.as_ref()?.tools;
        Some(&tools.iter().find(|tool| tool.task_id == task.task_id)?.message)
    }
}

pub(super) fn task_link(job: &JobRow, task: &TaskRow) -> Html {
    task_link_in_job(job.job_id, task)
}

fn task_link_in_job(job_id: JobId, task: &TaskRow) -> Html {
    let (job_id, task_id) = step_location(job_id, task);
    html! { a href={ "jobs/" (job_id) "/tasks/" (task_id) } { (task.node) @if let Some(label) = &task.label { " · " (shorten(label, 60)) } } }
}

/// Renders a task's state. A task that has started and is pending again is shown as waiting.
pub(super) fn state(task: &TaskRow) -> Html {
    badge(if task.status == TaskStatus::Pending && task.attempt > 0 {
        "waiting"
    } else {
        task.status_label()
    })
}
