//! The messages of a task and the lessons that its agents were shown, beside the tree of the job's tasks.

use anthill_api::Page;
use anthill_api::team::TeamMember;
use anthill_api::transcript::{ATTACHMENT_PART, Transcript, TranscriptPart, TranscriptStep};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::attachment::{Attachment, AttachmentSize};
use anthill_contracts::job::budget::Usd;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::knowledge::report::SignalRow;
use anthill_contracts::ports::store::JobRow;
use anthill_text::humanize::{self, count_with_noun};
use maud::{Html, html};

use super::knowledge::signal_text;
use super::task_tree::{TaskTree, task_link};
use super::time_axis::TimeAxis;
use super::{rerun, verdict};
use crate::markdown;
use crate::site::url_with_query;
use crate::visit::Visit;
use crate::widgets::{badge, cost, empty, job_link, section, short_id, stats, text, time};

/// The overview expands a task only in jobs up to this size (tasks plus frames), because expanding one reads the whole
/// journal on every update.
const OPENED_JOB_SIZE_MAX: u64 = 1000;

/// Renders the page of a task.
pub(super) async fn content(visit: &Visit, job: &JobRow, task_id: &str) -> Result<Html, UserError> {
    let transcript = fetch_transcript(visit, job, task_id, visit.query.get("from")).await?;
    let task = &transcript.task;
    let team = fetch_team(visit, job).await?;
    let axis = TimeAxis::load(visit, job, &team).await;
    Ok(html! {
        h2 { "Task " (task.node) @if let Some(label) = &task.label { " · " (label) } }
        (stats(&[
            ("State", badge(task.status_label())),
            ("Role", html! { (task.role.as_deref().unwrap_or("none")) }),
            ("Cost", cost(&task.spent)),
            ("Score", html! { @match &task.score { Some(score) => { ((score.score_milli + 5) / 10) " %" }, None => span.muted { "not scored" } } }),
        ]))
        @if let Some(detail) = &task.detail { div.problem { p { (detail) } } }
        div.steps { (tree(visit, job, team, &axis, &transcript)) div { (messages(visit, job, &transcript).await) } }
        (rerun::forms(visit, job, Some(task)).await)
        @if task.status.is_terminal() && task.role.is_some() { (verdict::form(visit, job.job_id, Some(task.task_id))) }
    })
}

/// Renders the task tree for a job's overview, and below it the messages of the first task that has a failure. If there is
/// none, they are those of the first task that has a step.
pub(super) async fn overview_tree(visit: &Visit, job: &JobRow) -> Result<Html, UserError> {
    let team = fetch_team(visit, job).await?;
    let failed = job.trouble.iter().flat_map(|failure| {
        failure
            .tasks
            .iter()
            .map(|task| task.task_id)
            .chain(failure.tools.iter().map(|tool| tool.task_id))
    });
    let own = || {
        team.iter()
            .filter(|member| member.job_id == job.job_id && member.task.child.is_none())
            .map(|member| &member.task)
    };
    let opened = failed
        .filter_map(|task_id| own().find(|task| task.task_id == task_id))
        .chain(own().filter(|task| task.spent.steps > 0))
        .next()
        .filter(|_| job.tasks + job.seq <= OPENED_JOB_SIZE_MAX);
    let axis = TimeAxis::load(visit, job, &team).await;
    let Some(task) = opened else {
        return Ok(TaskTree {
            job,
            axis: &axis,
            open: None,
        }
        .render(&team));
    };
    let transcript = fetch_transcript(visit, job, &task.task_id.to_string(), "").await?;
    Ok(html! { div {
        (tree(visit, job, team, &axis, &transcript))
        div.messages { h3 { "Task " (task_link(job, &transcript.task)) } (messages(visit, job, &transcript).await) }
    } })
}

async fn fetch_transcript(
    visit: &Visit,
    job: &JobRow,
    task_id: &str,
    from: &str,
) -> Result<Transcript, UserError> {
    let path = format!("jobs/{}/tasks/{task_id}/transcript", job.job_id);
    visit.api.get(&path, &[("from", from)]).await
}

async fn fetch_team(visit: &Visit, job: &JobRow) -> Result<Vec<TeamMember>, UserError> {
    visit.api.get(&format!("jobs/{}/team", job.job_id), &[]).await
}

fn tree(
    visit: &Visit,
    job: &JobRow,
    mut team: Vec<TeamMember>,
    axis: &TimeAxis,
    transcript: &Transcript,
) -> Html {
    let task = &transcript.task;
    // For a large job, the API lists only the first tasks, so this one may be missing.
    if team.iter().all(|member| member.task.task_id != task.task_id) {
        team.push(TeamMember {
            job_id: job.job_id,
            depth: 0,
            runs_on: None,
            task: task.clone(),
        });
    }
    let steps = html! { @for entry in &transcript.steps { li.step { div.lane {
        div.problem[has_failed(entry)] {
            a href={ (visit.link_with_query(&visit.path, &[])) "#" (entry.step.step_id) } { (entry.step.seq) ". " (entry.title) }
            small.muted { (usage(entry)) }
        }
        (axis.step_bar(task.task_id, entry.step.step_id))
    } } } };
    TaskTree {
        job,
        axis,
        open: Some((task.task_id, steps)),
    }
    .render(&team)
}

async fn messages(visit: &Visit, job: &JobRow, transcript: &Transcript) -> Html {
    let Transcript {
        task,
        restarts,
        steps,
        ..
    } = transcript;
    let api = visit.api.for_tenant(job.tenant.as_str());
    let mut shown = Vec::new();
    for signal in &transcript.lessons {
        let found = api
            .get::<Page<SignalRow>>("knowledge/signals", &[("id", &signal.to_string())])
            .await;
        shown.push((signal, found.ok().and_then(|mut page| page.rows.pop())));
    }
    let raw = visit.query.get("raw");
    html! {
        @if !restarts.is_empty() { (section("Restarts", html! { ol.card { @for reason in restarts { li { (reason) } } } })) }
        (section("Lessons shown", html! {
            @if shown.is_empty() { p.muted { @if transcript.control { "None: the task was in the control group." } @else { "None." } } }
            @else { ul.card { @for (signal, row) in &shown { li {
                a href=(url_with_query(&format!("knowledge/{signal}"), &[("tenant", &api.tenant)])) { @match row { Some(row) => (signal_text(&row.body)), None => (short_id(signal)) } }
            } } } }
        }))
        (section("Transcript", html! {
            @if !steps.is_empty() { (markdown::form_switch(visit, "#transcript")) }
            @for entry in steps { article.card id=(entry.step.step_id) {
                h3 { "Step " (entry.step.seq) ": " (entry.title) @if has_failed(entry) { " " (badge("failed")) } }
                p.muted { (time(entry.step.at)) " · " (usage(entry)) }
                @for each in &entry.parts { (render_part(job, each, !raw.is_empty())) }
            } }
            @if let Some(reuse) = &task.reused { p { "The work was reused from " (job_link(reuse.job_id)) "." } }
            @else if steps.is_empty() { (empty("The task has recorded no model call or tool call.")) }
            @if let Some(next) = transcript.next {
                a.button href=(visit.link_with_query(&format!("jobs/{}/tasks/{}", job.job_id, task.task_id), &[("from", &next.to_string())])) { "Later steps" }
            }
        }))
    }
}

/// Renders a message part. Role prompts and model responses are Markdown; text from users and tools is shown verbatim.
fn render_part(job: &JobRow, part: &TranscriptPart, is_raw: bool) -> Html {
    if let Some(attachment) = Attachment::parse(&part.text).filter(|_| part.name == ATTACHMENT_PART) {
        let url = format!("jobs/{}/attachments/{}", job.job_id, attachment.digest);
        return html! { p { @match attachment.size {
            AttachmentSize::Pixels(width, height) => a href=(url) { img.attachment src=(url) width=(width) height=(height) loading="lazy" alt="An image that the model was shown"; },
            _ => a.button href=(url) download="attachment.pdf" { "Download the PDF that the model was shown" },
        } } };
    }
    let is_context = part.name == "system" || part.name == "assistant";
    let is_rendered = !is_raw && (is_context || part.name.starts_with("response"));
    html! { details.part open[!is_context] {
        summary { (part.name) }
        @if is_rendered { (markdown::render(&part.text)) } @else { (text(&part.text)) }
    } }
}

fn has_failed(entry: &TranscriptStep) -> bool {
    matches!(entry.step.kind, StepKind::Tool { ok: false, .. })
        || entry.parts.iter().any(|part| part.name.starts_with("failed try"))
}

fn usage(entry: &TranscriptStep) -> String {
    let mut parts = Vec::from_iter(entry.duration_ms.map(humanize::duration));
    if matches!(entry.step.kind, StepKind::Model { .. }) {
        let cost = &entry.step.cost;
        parts.extend([
            Usd(cost.usd_micro).to_string(),
            count_with_noun(cost.tokens_in + cost.tokens_out, "token"),
        ]);
    }
    parts.join(" · ")
}
