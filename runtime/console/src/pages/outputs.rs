//! The outputs of a job: its result, the sources of a brief's citations, and artifacts with their diffs.

use anthill_api::Page;
use anthill_contracts::job::document::SkippedFile;
use anthill_contracts::ports::inspection::CitedSource;
use anthill_contracts::ports::store::{ArtifactRow, JobRow, TaskRow};
use anthill_text::humanize::{count, count_with_noun};
use maud::{Markup, html};
use serde::Deserialize;

use super::task_tree::task_link;
use crate::site::url_with_query;
use crate::visit::Visit;
use crate::widgets::{badge, empty, render_loaded, section, short_id, table, text, time};

/// The parts of a brief that are shown.
#[derive(Deserialize)]
struct Brief {
    sections: Vec<BriefSection>,
    citations: Vec<Citation>,
    #[serde(default)]
    skipped: Vec<SkippedFile>,
}

#[derive(Deserialize)]
struct BriefSection {
    title: String,
    claims: Vec<BriefClaim>,
}

#[derive(Deserialize)]
struct BriefClaim {
    text: String,
    citations: Vec<u32>,
}

#[derive(Deserialize)]
struct Citation {
    n: u32,
    path: String,
    quote: String,
    location: Option<String>,
}

fn download_link(job: &JobRow, digest: &str, name: &str) -> Markup {
    html! { p { a.button href={ "jobs/" (job.job_id) "/bodies/" (digest) } download=(name) { "Download" } } }
}

pub(super) async fn result(visit: &Visit, job: &JobRow) -> Markup {
    if let Some(rows) = super::rows::content(visit, job).await {
        return rows;
    }
    let Some(digest) = job.output.map(|digest| digest.to_string()) else {
        return empty(if job.status.is_terminal() {
            "The job ended without a result. The overview shows why."
        } else {
            "There is no result yet. It appears here when the job ends."
        });
    };
    let body = visit
        .api
        .bytes(&format!("jobs/{}/bodies/{digest}", job.job_id), &[])
        .await;
    render_loaded(&body, |body| {
        html! {
            @match serde_json::from_slice(body) {
                Ok(parsed) => (brief(job, &parsed)),
                Err(_) => (text(&serde_json::from_slice::<String>(body).unwrap_or_else(|_| String::from_utf8_lossy(body).into_owned()))),
            }
            (download_link(job, &digest, "result.json"))
        }
    })
}

fn brief(job: &JobRow, brief: &Brief) -> Markup {
    let source = |number: u32| format!("jobs/{}/citations/{number}#quote", job.job_id);
    html! {
        @if !brief.skipped.is_empty() { details.banner open[brief.skipped.len() < 10] {
            summary { "Not read: " (count_with_noun(brief.skipped.len() as u64, "file")) }
            ul { @for file in brief.skipped.iter().take(200) { li { (file.path) ": " (file.reason.description()) } } }
        } }
        @if brief.sections.is_empty() { (empty("The documents do not answer the question.")) } @else {
            div.card.prose { @for part in &brief.sections {
                h2 { (part.title) }
                ul { @for claim in &part.claims { li {
                    (claim.text) @for number in &claim.citations { " " a.cite href=(source(*number)) aria-label={ "Source " (number) } { "[" (number) "]" } }
                } } }
            } }
            (section("Sources", html! { ol.card.prose { @for cited in &brief.citations { li value=(cited.n) {
                a href=(source(cited.n)) { (cited.path) @if let Some(location) = &cited.location { ", " (location) } }
                blockquote { (cited.quote) }
            } } } }))
        }
    }
}

pub(super) async fn citation(visit: &Visit, job: &JobRow, number: &str) -> Markup {
    let source = visit
        .api
        .get::<CitedSource>(&format!("jobs/{}/citations/{number}", job.job_id), &[])
        .await;
    html! {
        (render_loaded(&source, |CitedSource { document, location, start, text: [before, quote, after] }| html! {
            h2 { "[" (number) "] " (document) @if let Some(location) = location { ", " (location) } }
            p.muted { "The quotation starts at byte " (count(*start)) "." }
            pre.whole { "\n" (before) mark #quote { (quote) } (after) }
        }))
        p { a.button href={ "jobs/" (job.job_id) "/result" } { "Back to the result" } }
    }
}

pub(super) async fn artifacts(visit: &Visit, job: &JobRow) -> Markup {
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
    render_loaded(&page, |page| {
        let rows = html! { @for ArtifactRow { version, reviews, at } in &page.rows {
            @let path = format!("jobs/{}/artifacts/{}", job.job_id, version.body);
            @let name = format!("{}, version {}", version.name, version.version);
            tr {
                td.main { a href=(url_with_query(&path, &[("name", &name)])) { (version.name) } " " small.muted { (version.model) } }
                td.text { @match tasks.iter().find(|task| task.task_id == version.change.as_ref().map_or(version.owner, |change| change.by)) { Some(task) => (task_link(job, task)), None => (short_id(version.owner)) } }
                td { (version.version) @if let Some(parent) = version.parent { " · " a href=(url_with_query(&path, &[("name", &name), ("from", &parent.to_string())])) { "diff" } } }
                td.text { @match reviews.last() {
                    Some(review) if review.accepted() => (badge("accepted")),
                    Some(review) => { (badge("rejected")) " " small.muted { (review.summary()) } },
                    None => span.muted { "not reviewed" },
                } }
                td.number { (count(version.bytes)) }
                td { (time(*at)) }
            }
        } };
        html! {
            (table(&["Artifact", "Task", "Version", "Review", "#Bytes", "Posted"], rows, "No task has posted an artifact yet."))
            @if let Some(next) = &page.next { a.button href=(visit.link_with_query(&visit.path, &[("from", next)])) { "Next" } }
        }
    })
}

/// Renders one version, or its diff against the version in the `from` query parameter.
pub(super) async fn artifact(visit: &Visit, job: &JobRow, digest: &str) -> Markup {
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
            whole if from.is_empty() => text(&whole),
            diff if diff.is_empty() => empty("The versions are equal."),
            diff => html! { pre.whole.diff { @for line in diff.lines().skip(2) {
                @match line.as_bytes().first() { Some(b'+') => ins { (line) }, Some(b'-') => del { (line) }, _ => span { (line) } }
            } } },
        }))
        (download_link(job, digest, "artifact"))
    }
}
