//! The forms that redo a task, fork a job and save it as an eval.

use anthill_api::eval::RecordedJob;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::store::{JobRow, JobStatus, TaskRow};
use maud::{Html, html};
use serde_json::Value;

use crate::visit::Visit;
use crate::widgets::section;

/// Renders the forms that apply to a job, or to one of its tasks.
pub(super) async fn forms(visit: &Visit, job: &JobRow, task: Option<&TaskRow>) -> Html {
    let id = job.job_id;
    if !visit.has_role(CallerRole::Developer)
        || job.status == JobStatus::Running
        || id.is_call()
        || id.is_child()
        || id.is_shadow()
    {
        return html! {};
    }
    // Some jobs can only be forked from the command line: the owner's jobs may refer to local files, which a
    // console session may not read. Conversation turns are excluded too, because a steered turn cannot be
    // forked.
    let needs_command = job.submitter.as_ref().is_none_or(|name| {
        *name == Caller::owner().name
            || name
                .strip_prefix("user ")
                .is_some_and(|id| id.parse::<u32>().is_ok())
    }) || job.conversation.is_some();
    section(
        "Run again",
        html! { div.card { div.answers {
            @if let Some(task) = task { @if can_redo(visit, job, task).await {
                details { summary.button { "Retry…" } (visit.form(&format!("jobs/{id}/redo"), html! {
                    p.muted { "Redoes this task and all that depends on it, in this job and with its version of the bundle. New writes are executed." }
                    input type="hidden" name="task_id" value=(task.task_id);
                    label { "What was wrong, which the agent reads" input name="because" maxlength="1000" required; }
                    button.primary { "Retry the task" }
                })) }
            } }
            @if needs_command {
                p.muted { "To fork it, run " code { "anthill job fork " (id) @if let Some(task) = task { " --at " (task.task_id) } } }
            } @else { details { summary.button { "Fork…" } (visit.form(&format!("jobs/{id}/fork"), html! {
                p.muted {
                    "Starts a draft copy, which executes no write. It replays this job's record until a request differs"
                    @if task.is_some() { ", and runs this task again" } "."
                }
                @if let Some(task) = task { input type="hidden" name="at" value=(task.task_id); }
                div.filters {
                    label.wide { "Another model" input name="model" placeholder="PROVIDER/NAME"; }
                    label.wide { "The current version of a bundle" input name="bundle" placeholder="NAME"; }
                }
                button.primary { "Start the fork" }
            })) } }
            @if RecordedJob::has_outcome(job) && job.conversation.is_none() { (eval_download(visit, job).await) }
        } } },
    )
}

/// Renders a download link for the eval file, or, if the job has documents, the command that also copies them.
async fn eval_download(visit: &Visit, job: &JobRow) -> Html {
    let id = job.job_id;
    let first = visit
        .api
        .get::<Value>(&format!("jobs/{id}/frames"), &[("limit", "1")])
        .await
        .unwrap_or_default();
    let spec = &first["rows"][0]["events"][0]["job_submitted"]["spec"];
    html! { @if spec.is_object() && spec["rows"].is_null() { details #eval {
        summary.button { "Save as an eval…" }
        @if spec["inputs"][0].is_null() {
            p.muted { "The eval expects this job's outcome. Put the file into the bundle's " code { "evals" } " folder, and correct its " code { "[expect]" } " if that outcome was wrong." }
            a.button.primary href={ "jobs/" (id) "/eval" } download={ (job.name) ".toml" } { "Download the eval" }
        } @else {
            p.muted { "The eval needs the job's documents. In the bundle's folder, run " code { "anthill eval record " (id) } }
        }
    } } }
}

/// Whether a task can be redone. This excludes subtasks, which are redone with their parent, and conversation turns,
/// whose reply has already been sent.
async fn can_redo(visit: &Visit, job: &JobRow, task: &TaskRow) -> bool {
    let is_agents =
        task.role.is_some() && task.child.is_none() && (task.attempt > 0 || task.reused.is_some());
    let has_result = matches!(job.status, JobStatus::Succeeded | JobStatus::Failed)
        || job.status == JobStatus::Paused && job.reason.is_some_and(ReasonCode::ends_partial);
    if !is_agents
        || !task.status.is_terminal()
        || task.status == TaskStatus::Skipped
        || task.dropped
        || !has_result
        || job.conversation.is_some()
    {
        return false;
    }
    let plan = visit
        .api
        .get::<Plan>(&format!("jobs/{}/plan", job.job_id), &[])
        .await;
    plan.is_ok_and(|plan| plan.node(&task.node).is_some_and(|node| node.parent().is_none()))
}
