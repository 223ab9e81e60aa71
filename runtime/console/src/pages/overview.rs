//! The overview of a job: why it is not moving, its tasks and steps, its plan, its task list and its supervision tree.

use anthill_api::tree::{JobTaskTree, PAGE_TASKS};
use anthill_contracts::id::JobId;
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::store::{JobRow, JobStatus, TaskRow};
use anthill_text::humanize::{self, count, count_with_noun};
use anthill_text::line::shorten;
use maud::{Html, html};

use super::task_tree::{state, task_link};
use super::{graph, rerun, transcript};
use crate::visit::Visit;
use crate::widgets::{cost, has_inbox_card, message, reasons, render_loaded, score, section, table};

/// A job with at most this many tasks needs no list beside its tree, which shows them all.
const UNLISTED_TASKS_MAX: u64 = 8;

pub(super) async fn content(visit: &Visit, job: &JobRow) -> Html {
    let [why, plan, tree] = ["why", "plan", "tree"].map(|part| format!("jobs/{}/{part}", job.job_id));
    let query = &visit.query;
    let filter = ["only", "node", "from"].map(|name| (name, query.get(name)));
    let (why, plan, mut tree) = tokio::join!(
        visit.api.get::<JobExplanation>(&why, &[]),
        visit.api.get::<Plan>(&plan, &[]),
        visit.api.get::<JobTaskTree>(&tree, &filter)
    );
    if let (Ok(plan), Ok(tree)) = (&plan, &mut tree) {
        tree.nodes
            .sort_by_cached_key(|totals| plan.iter().position(|node| node.id == totals.node));
    }
    let delegates = plan
        .iter()
        .flat_map(Plan::iter)
        .any(|node| node.parent().is_some());
    // Omit subtasks from the plan, because the task tree shows them.
    let plan = plan.map(|mut plan| {
        plan.nodes.retain(|node| node.parent().is_none());
        plan
    });
    let title = match &why {
        Ok(why) if why.moves => "Activity",
        _ if job.status.is_terminal() => "Outcome",
        _ => "Why it is not moving",
    };
    let is_filtered = query
        .0
        .keys()
        .any(|name| filter.iter().any(|(known, _)| known == name));
    let is_listed = is_filtered || job.tasks > UNLISTED_TASKS_MAX || job.trouble.is_some();
    html! {
        p.totals {
            span { (count(job.tasks_succeeded)) " of " (count_with_noun(job.tasks, "task")) " succeeded" }
            span { (humanize::duration(job.updated_at.0.saturating_sub(job.submitted_at.0))) }
            span { (cost(&job.spent)) }
            @if job.score.as_ref().is_some_and(|score| score.tasks() > 0) { span { "Score " (score(job.score.as_ref())) } }
            @if job.output.is_some() { a href={ "jobs/" (job.job_id) "/result" } { "Open the result" } }
        }
        @for warning in &job.warnings { p.muted { (message(warning)) } }
        @if let Some(failure) = &job.trouble {
            (section("Failures", failures(job.job_id, failure)))
        }
        @if job.status != JobStatus::Succeeded { (section(title, render_loaded(&why, |why| html! { div.card {
            (reasons(why))
            @if why.reasons.iter().any(|reason| has_inbox_card(reason.kind)) {
                a.button.primary href={ "./?job=" (job.job_id) } { "Answer in Needs me" }
            }
        } }))) }
        @if job.tasks > 0 { (section("Tasks and steps", render_loaded(&transcript::overview_tree(visit, job).await, Html::clone))) }
        @if !plan.as_ref().is_ok_and(|plan| plan.nodes.len() <= 1) { (section("Plan", render_loaded(&plan, |plan| graph::plan(visit, plan, tree.as_ref().ok())))) }
        @if is_listed { (section("Task list", render_loaded(&tree, |tree| task_list(visit, job, tree)))) }
        @if !delegates { (section("Supervision tree", render_loaded(&tree, |tree| supervision(visit, job, tree)))) }
        (rerun::forms(visit, job, None).await)
    }
}

/// Renders each failure with a link to its task.
fn failures(job_id: JobId, trouble: &FailureSummary) -> Html {
    let task_page = |task_id| format!("jobs/{job_id}/tasks/{task_id}");
    html! { div.problem {
        @for task in &trouble.tasks {
            p { a href=(task_page(task.task_id)) { (task.node) @if let Some(item) = &task.item { " · " (item) } } ": " (task.message) }
        }
        @if trouble.failed_tasks > trouble.tasks.len() as u64 {
            p { a href={ "jobs/" (job_id) "?only=failed#task-list" } { (count_with_noun(trouble.failed_tasks, "task")) " failed in all" } }
        }
        @for tool in &trouble.tools {
            p { a href=(task_page(tool.task_id)) { (count_with_noun(tool.failed_calls, "call")) " of " (tool.tool) } @if tool.failed_calls > 1 { ", the first" } ": " (tool.message) }
        }
    } }
}

fn task_list(visit: &Visit, job: &JobRow, tree: &JobTaskTree) -> Html {
    let query = &visit.query;
    let link =
        |changes: &[(&str, &str)]| format!("{}#task-list", visit.link_with_query(&visit.path, changes));
    let from: u64 = query.get("from").parse().unwrap_or(0);
    let mut tasks: Vec<&TaskRow> = tree.tasks.iter().collect();
    tasks.sort_by_key(|task| (task.started_at.is_none(), task.started_at));
    let rows = html! { @for task in tasks {
        tr id=(task.task_id) {
            td.main { (task_link(job, task)) @if let Some(detail) = &task.detail { div.muted { (shorten(detail, 200)) } } }
            td {
                (state(task))
                @if task.attempt > 1 { " " small.muted { "attempt " (task.attempt) } } @if task.reused.is_some() { " " small.muted { "reused" } }
            }
            td.number { @if let Some(start) = task.started_at { (humanize::duration(task.ended_at.unwrap_or(job.updated_at).0.saturating_sub(start.0))) } }
            td.number { (cost(&task.spent)) }
        }
    } };
    html! {
        nav.chips aria-label="Tasks to show" {
            @for (only, name) in [("", "All"), ("failed", "Failed only"), ("restarted", "Restarted")] {
                a href=(link(&[("only", only), ("from", "")])) aria-current=[(query.get("only") == only).then_some("true")] { (name) }
            }
            @if !query.get("node").is_empty() { a href=(link(&[("node", ""), ("from", "")])) aria-current="true" title="Remove this filter" { "Node " (query.get("node")) " ×" } }
        }
        (table(&["Task", "State", "#Time", "#Cost"], rows, if tree.nodes.is_empty() { "The job has no tasks yet." } else { "No task matches. Choose All to see the others." }))
        @if tree.matching > PAGE_TASKS { nav.answers aria-label="Pages" {
            span.muted { (count(from.saturating_add(1))) " to " (count(from.saturating_add(PAGE_TASKS).min(tree.matching))) " of " (count(tree.matching)) }
            @if from > 0 { a.button href=(link(&[("from", &from.saturating_sub(PAGE_TASKS).to_string())])) { "Previous" } }
            @if from.saturating_add(PAGE_TASKS) < tree.matching { a.button href=(link(&[("from", &(from + PAGE_TASKS).to_string())])) { "Next" } }
        } }
    }
}

fn supervision(visit: &Visit, job: &JobRow, tree: &JobTaskTree) -> Html {
    let restarts =
        |number: u64| html! { @if number > 0 { span.badge.warn { (count_with_noun(number, "restart")) } } };
    html! { div.card { ul.tree { li {
        "Tenant " (job.tenant)
        ul { li {
            "Job supervisor"
            ul { li {
                "Lead " small.muted { "epoch " (job.epoch) @if job.epoch > 1 { ": each resume, restart or takeover starts a new one" } }
                ul { @for totals in &tree.nodes { li {
                    strong { (totals.node) } " " small.muted { (count_with_noun(totals.tasks, "task")) ", " (count(totals.running)) " running" } " "
                    @if totals.restarts > 0 { a href={ (visit.link_with_query(&visit.path, &[("node", &totals.node), ("only", "restarted"), ("from", "")])) "#task-list" } { (restarts(totals.restarts)) } }
                } } }
            } }
        } }
    } } } }
}
