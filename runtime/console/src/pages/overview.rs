//! The overview of a job: why it is not moving, its tasks and steps, its plan, its timeline and its supervision tree.

use anthill_api::tree::{JobTaskTree, PAGE_TASKS};
use anthill_contracts::id::JobId;
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::store::{JobRow, TaskRow};
use anthill_text::humanize::{self, count, count_with_noun};
use anthill_text::line::shorten;
use maud::{Markup, html};

use super::task_tree::{state, task_link};
use super::{graph, rerun, transcript};
use crate::visit::Visit;
use crate::widgets::{cost, empty, has_inbox_card, reasons, render_loaded, score, section, stats, table};

/// The width of the timeline in SVG units.
const SCALE: u64 = 1000;

pub(super) async fn content(visit: &Visit, job: &JobRow) -> Markup {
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
    html! {
        (stats(&[
            ("Tasks succeeded", html! { (count(job.tasks_succeeded)) " of " (count(job.tasks)) }),
            ("Cost", cost(&job.spent)),
            ("Score", score(job.score.as_ref())),
            ("Elapsed", html! { (humanize::duration(job.updated_at.0.saturating_sub(job.submitted_at.0))) }),
        ]))
        @if let Some(failure) = &job.trouble {
            (section("Failures", failures(job.job_id, failure)))
        }
        (section(title, render_loaded(&why, |why| html! { div.card {
            (reasons(why))
            @for warning in &job.warnings { p.muted { (warning) } }
            @if why.reasons.iter().any(|reason| has_inbox_card(reason.kind)) {
                a.button.primary href={ "./?job=" (job.job_id) } { "Answer in Needs me" }
            }
            @if job.output.is_some() { " " a.button href={ "jobs/" (job.job_id) "/result" } { "Open the result" } }
        } })))
        @if job.tasks > 0 { (section("Tasks and steps", render_loaded(&transcript::overview_tree(visit, job).await, Markup::clone))) }
        (section("Plan", render_loaded(&plan, |plan| if plan.nodes.is_empty() { empty("The job has no plan yet.") } else { graph::plan(visit, plan, tree.as_ref().ok()) })))
        (section("Timeline", render_loaded(&tree, |tree| timeline(visit, job, tree))))
        @if !delegates { (section("Supervision tree", render_loaded(&tree, |tree| supervision(visit, job, tree)))) }
        (rerun::forms(visit, job, None).await)
    }
}

/// Renders each failure with a link to its task.
fn failures(job_id: JobId, trouble: &FailureSummary) -> Markup {
    let task_page = |task_id| format!("jobs/{job_id}/tasks/{task_id}");
    html! { div.problem {
        @for task in &trouble.tasks {
            p { a href=(task_page(task.task_id)) { (task.node) @if let Some(item) = &task.item { " · " (item) } } ": " (task.message) }
        }
        @if trouble.failed_tasks > trouble.tasks.len() as u64 {
            p { a href={ "jobs/" (job_id) "?only=failed#timeline" } { (count_with_noun(trouble.failed_tasks, "task")) " failed in all" } }
        }
        @for tool in &trouble.tools {
            p { a href=(task_page(tool.task_id)) { (count_with_noun(tool.failed_calls, "call")) " of " (tool.tool) } @if tool.failed_calls > 1 { ", the first" } ": " (tool.message) }
        }
    } }
}

fn timeline(visit: &Visit, job: &JobRow, tree: &JobTaskTree) -> Markup {
    let query = &visit.query;
    let span = job.updated_at.0.saturating_sub(job.submitted_at.0).max(1);
    let link = |changes: &[(&str, &str)]| format!("{}#timeline", visit.link_with_query(&visit.path, changes));
    let from: u64 = query.get("from").parse().unwrap_or(0);
    let mut tasks: Vec<&TaskRow> = tree.tasks.iter().collect();
    tasks.sort_by_key(|task| (task.started_at.is_none(), task.started_at));
    let rows = html! { @for task in tasks {
        @let times = task.started_at.map(|start| (start.0.saturating_sub(job.submitted_at.0), task.ended_at.unwrap_or(job.updated_at).0.saturating_sub(start.0)));
        tr id=(task.task_id) {
            td.main { (task_link(job, task)) @if let Some(detail) = &task.detail { div.muted { (shorten(detail, 200)) } } }
            td {
                (state(task))
                @if task.attempt > 1 { " " small.muted { "attempt " (task.attempt) } } @if task.reused.is_some() { " " small.muted { "reused" } }
            }
            td.bar { @if let Some((start, length)) = times {
                svg viewBox={ "0 0 " (SCALE) " 10" } preserveAspectRatio="none" role="img" aria-label={ "Started after " (humanize::duration(start)) } {
                    rect class=(task.status) x=((start * SCALE / span).min(SCALE - 8)) width=((length * SCALE / span).max(8)) height="10" {}
                }
            } }
            td.number { @if let Some((_, length)) = times { (humanize::duration(length)) } }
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
        (table(&["Task", "State", "When", "#Time", "#Cost"], rows, if tree.nodes.is_empty() { "The job has no tasks yet." } else { "No task matches. Choose All to see the others." }))
        @if tree.matching > PAGE_TASKS { nav.answers aria-label="Pages" {
            span.muted { (count(from.saturating_add(1))) " to " (count(from.saturating_add(PAGE_TASKS).min(tree.matching))) " of " (count(tree.matching)) }
            @if from > 0 { a.button href=(link(&[("from", &from.saturating_sub(PAGE_TASKS).to_string())])) { "Previous" } }
            @if from.saturating_add(PAGE_TASKS) < tree.matching { a.button href=(link(&[("from", &(from + PAGE_TASKS).to_string())])) { "Next" } }
        } }
    }
}

fn supervision(visit: &Visit, job: &JobRow, tree: &JobTaskTree) -> Markup {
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
                    @if totals.restarts > 0 { a href={ (visit.link_with_query(&visit.path, &[("node", &totals.node), ("only", "restarted"), ("from", "")])) "#timeline" } { (restarts(totals.restarts)) } }
                } } }
            } }
        } }
    } } } }
}
