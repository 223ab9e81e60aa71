//! A job's artifacts: the shared ones with their history, the outputs of tasks, and the differences between versions.

use std::cmp::Reverse;

use anthill_api::Page;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::store::{ArtifactRow, JobRow, TaskRow};
use anthill_text::humanize::count;
use maud::{Html, html};

use super::outputs::{document, download_link};
use super::task_tree::task_link;
use crate::markdown;
use crate::site::url_with_query;
use crate::visit::Visit;
use crate::widgets::{badge, empty, problem, render_loaded, section, short_id, table, time};

/// Maximum number of pages, of 1,000 versions each, that are searched for shared artifacts.
const PAGES_MAX: usize = 10;

/// Maximum number of versions in the history of one shared artifact.
const VERSIONS_MAX: usize = 100;

pub(super) async fn list(visit: &Visit, job: &JobRow) -> Html {
    let page = visit
        .api
        .get::<Page<ArtifactRow>>(
            &format!("jobs/{}/artifacts", job.job_id),
            &[("from", visit.query.get("from")), ("limit", "100")],
        )
        .await;
    let tasks = visit
        .api
        .rows::<TaskRow>(&format!("jobs/{}/tasks", job.job_id))
        .await
        .unwrap_or_default();
    let page = match page {
        Ok(page) => page,
        Err(error) => return problem(&error),
    };
    let own = page.rows.iter().filter(|row| !is_shared(row, &tasks));
    let shared = if visit.query.get("from").is_empty() {
        shared_section(visit, job, &tasks).await
    } else {
        Ok(html! {})
    };
    let rows = html! { @for row @ ArtifactRow { version, reviews, at } in own { tr {
        td.main { a href=(version_url(job, row, None)) { (version.name) } @if version.model != "none" { " " small.muted { (version.model) } } }
        td.text { (author(job, &tasks, row)) }
        td { (version.version) (diff_link(job, row)) }
        td.text { @match reviews.last() {
            Some(review) if review.accepted() => (badge("accepted")),
            Some(review) => { (badge("rejected")) " " small.muted { (review.summary()) } },
            None => span.muted { "not reviewed" },
        } }
        td.number { (count(version.bytes)) }
        td { (time(*at)) }
    } } };
    html! {
        (render_loaded(&shared, Html::clone))
        (table(&["Artifact", "Task", "Version", "Review", "#Bytes", "Posted"], rows, "No task has posted an artifact yet."))
        @if let Some(next) = &page.next {
            a.button href=(visit.link_with_query(&visit.path, &[("from", next)])) { "Next" }
        }
    }
}

/// A shared artifact is owned by no task, and each of its versions is a change by one.
fn is_shared(row: &ArtifactRow, tasks: &[TaskRow]) -> bool {
    let version = &row.version;
    version.change.is_some()
        && version.model == "none"
        && tasks.iter().all(|task| task.task_id != version.owner)
}

async fn shared_section(visit: &Visit, job: &JobRow, tasks: &[TaskRow]) -> Result<Html, UserError> {
    let path = format!("jobs/{}/artifacts", job.job_id);
    let mut shared = Vec::new();
    let mut next = Some(String::new());
    for _ in 0..PAGES_MAX {
        let Some(from) = &next else { break };
        let page: Page<ArtifactRow> = visit.api.get(&path, &[("from", from), ("limit", "1000")]).await?;
        shared.extend(page.rows.into_iter().filter(|row| is_shared(row, tasks)));
        next = page.next;
    }
    shared.sort_by_cached_key(|row| (row.version.name.clone(), Reverse(row.version.version)));
    let mut histories = Vec::new();
    for versions in shared.chunk_by(|one, next| one.version.artifact_id == next.version.artifact_id) {
        histories.push(history(visit, job, tasks, versions).await);
    }
    Ok(html! { @if !histories.is_empty() {
        (section("Shared artifacts", html! {
            @if next.is_some() { p.banner { "The job has too many artifacts, so newer versions may be missing here. " code { "anthill artifact show" } " prints the newest." } }
            @for history in &histories { (history) }
        }))
        h2 { "Outputs of tasks" }
    } })
}

/// Renders the first of `versions`, which are those of one shared artifact from the newest on, and who changed what.
async fn history(visit: &Visit, job: &JobRow, tasks: &[TaskRow], versions: &[ArtifactRow]) -> Html {
    let newest = &versions[0].version;
    let body = visit
        .api
        .bytes(&format!("jobs/{}/bodies/{}", job.job_id, newest.body), &[])
        .await;
    let rows = html! { @for row in versions.iter().take(VERSIONS_MAX) { tr {
        td { a href=(version_url(job, row, None)) { "Version " (row.version.version) } (diff_link(job, row)) }
        td.text { (author(job, tasks, row)) }
        td.number { (count(row.version.bytes)) }
        td { (time(row.at)) }
    } } };
    html! { article.card id=(newest.artifact_id) {
        h3 { (newest.name) " " span.muted { "version " (newest.version) } }
        (render_loaded(&body, |body| markdown::render(&String::from_utf8_lossy(body))))
        (table(&["History", "Changed by", "#Bytes", "Time"], rows, ""))
        @if versions.len() > VERSIONS_MAX { p.muted { code { "anthill artifact list" } " has the older versions." } }
    } }
}

fn author(job: &JobRow, tasks: &[TaskRow], row: &ArtifactRow) -> Html {
    let author = row
        .version
        .change
        .as_ref()
        .map_or(row.version.owner, |change| change.by);
    let task = tasks.iter().find(|task| task.task_id == author);
    // The changes of a child job are made by its relay task, `NODE-calls`.
    let relayed = task.and_then(|task| task.node.strip_suffix("-calls"));
    let child = relayed.and_then(|node| {
        tasks
            .iter()
            .find(|task| task.node == node && task.child.is_some() && task.label.is_none())
    });
    child
        .or(task)
        .map_or_else(|| short_id(author), |task| task_link(job, task))
}

/// Returns the page of a version, or of its difference from `base`.
fn version_url(job: &JobRow, row: &ArtifactRow, base: Option<Digest>) -> String {
    let version = &row.version;
    let name = format!("{}, version {}", version.name, version.version);
    let from = base.map_or_default(|base| base.to_string());
    url_with_query(
        &format!("jobs/{}/artifacts/{}", job.job_id, version.body),
        &[("name", &name), ("from", &from)],
    )
}

fn diff_link(job: &JobRow, row: &ArtifactRow) -> Html {
    html! { @if let Some(parent) = row.version.parent { " · " a href=(version_url(job, row, Some(parent))) { "diff" } } }
}

/// Renders one version, or its diff against the version in the `from` query parameter.
pub(super) async fn version(visit: &Visit, job: &JobRow, digest: &str) -> Html {
    let from = visit.query.get("from");
    let name = visit.query.get("name");
    let path = format!(
        "jobs/{}/bodies/{digest}{}",
        job.job_id,
        if from.is_empty() { "" } else { "/diff" }
    );
    let body = visit.api.bytes(&path, &[("from", from)]).await;
    html! {
        h2 { (if name.is_empty() { "Artifact" } else { name }) @if !from.is_empty() { ": changes" } }
        (render_loaded(&body, |body| match String::from_utf8_lossy(body) {
            _ if from.is_empty() => document(visit, body),
            diff if diff.is_empty() => empty("The versions are equal."),
            diff => html! { pre.whole.diff { @for line in diff.lines().skip(2) {
                @match line.as_bytes().first() { Some(b'+') => ins { (line) }, Some(b'-') => del { (line) }, _ => span { (line) } }
            } } },
        }))
        (download_link(job, digest, "artifact"))
    }
}
