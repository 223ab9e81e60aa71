//! The outputs of a job: its result, and the sources of a brief's citations.

use anthill_contracts::job::document::SkippedFile;
use anthill_contracts::ports::inspection::CitedSource;
use anthill_contracts::ports::store::JobRow;
use anthill_text::humanize::{count, count_with_noun};
use maud::{Html, html};
use serde::Deserialize;

use crate::markdown;
use crate::visit::Visit;
use crate::widgets::{empty, render_loaded, section, text};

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

pub(super) fn download_link(job: &JobRow, digest: &str, name: &str) -> Html {
    html! { p { a.button href={ "jobs/" (job.job_id) "/bodies/" (digest) } download=(name) { "Download" } } }
}

pub(super) async fn result(visit: &Visit, job: &JobRow) -> Html {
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
                Err(_) => (document(visit, body)),
            }
            (download_link(job, &digest, "result.json"))
        }
    })
}

/// Renders a result or an artifact as Markdown, or as its source if the query asks for that.
pub(super) fn document(visit: &Visit, body: &[u8]) -> Html {
    let source = serde_json::from_slice(body).unwrap_or_else(|_| String::from_utf8_lossy(body).into_owned());
    html! {
        (markdown::form_switch(visit, ""))
        div.card.prose.document { @if visit.query.get("raw").is_empty() { (markdown::render(&source)) } @else { (text(&source)) } }
    }
}

fn brief(job: &JobRow, brief: &Brief) -> Html {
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

pub(super) async fn citation(visit: &Visit, job: &JobRow, number: &str) -> Html {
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
