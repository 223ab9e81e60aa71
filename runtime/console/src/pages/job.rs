//! The heading and tabs that all pages of one job share, and the comparison of two jobs.

use anthill_api::Page;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::comparison::JobComparison;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::services::JobView;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use anthill_text::humanize::count_with_noun;
use anthill_text::line::shorten;
use maud::{Html, html};

use super::{artifacts, jobs, outputs, overview, transcript, verdict};
use crate::layout::PageContent;
use crate::site::url_with_query;
use crate::visit::Visit;
use crate::widgets::{cost, empty, job_link, render_loaded, score, section, table, time};

const TABS: [(&str, &str); 4] = [
    ("", "Overview"),
    ("/result", "Result"),
    ("/artifacts", "Artifacts"),
    ("/compare", "Compare"),
];

/// Renders a page of a job; `None` if it has no such page.
pub(super) async fn page(
    visit: &Visit,
    job_id: &str,
    rest: &[&str],
) -> Result<Option<PageContent>, UserError> {
    let job = visit
        .api
        .get::<JobView>(&format!("jobs/{job_id}"), &[])
        .await?
        .row;
    let (tab, content) = match rest {
        [] => ("", overview::content(visit, &job).await),
        ["tasks", task_id] => ("", transcript::content(visit, &job, task_id).await?),
        ["result"] => ("/result", outputs::result(visit, &job).await),
        ["citations", number] => ("/result", outputs::citation(visit, &job, number).await),
        ["artifacts"] => ("/artifacts", artifacts::list(visit, &job).await),
        ["artifacts", digest] => ("/artifacts", artifacts::version(visit, &job, digest).await),
        ["compare"] => ("/compare", compare(visit, &job).await),
        _ => return Ok(None),
    };
    let id = job.job_id.to_string();
    let content = html! {
        div.heading #heading {
            h1 { (job.name) " " (jobs::status(&job)) }
            @if visit.has_role(CallerRole::Developer) && !job.status.is_terminal() { div.answers {
                @if matches!(job.reason, Some(ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt | ReasonCode::Unanswered)) {}
                @else if job.status == JobStatus::Paused { (visit.form(&format!("jobs/{id}/resume"), html! { button { "Resume" } })) }
                @else { a.button href=(url_with_query("fleet/pause", &[("scope", &format!("job:{id}"))])) { "Pause…" } }
                a.button href=(url_with_query("jobs/cancel", &[("job", &id)])) { "Cancel…" }
            } }
        }
        p.goal { (shorten(&job.goal, 2000)) }
        p.muted {
            code.id { (id) } " · tenant " (job.tenant) @if let Some(bundle) = &job.bundle { " · bundle " (bundle) }
            " · " (time(job.submitted_at)) @if let Some(parent) = job.parent() { " · child of " (job_link(parent)) }
            @if let Some(submitter) = &job.submitter { " by " (submitter) }
            @if let Some(fork) = job.provenance.as_ref().and_then(|provenance| provenance.fork) { " · fork of " (job_link(fork.parent)) }
            @if let Some(key) = &job.conversation { " · turn of " a href=(url_with_query("conversations", &[("key", key), ("tenant", job.tenant.as_str())])) { (key) } }
            @if let Some(user) = &job.user { " · for " a href=(url_with_query("jobs", &[("user", user)])) { (user) } }
            @for label in job.labels.iter().map(|(name, value)| format!("{name}={value}")) { " · " a href=(url_with_query("jobs", &[("label", &label)])) { (label) } }
        }
        nav.tabs aria-label="Job" { @for (path, name) in TABS { a href={ "jobs/" (id) (path) } aria-current=[(path == tab).then_some("page")] { (name) } } }
        (content)
        @if rest == ["result"] && job.status.is_terminal() { (verdict::form(visit, job.job_id, None)) }
    };
    let is_live =
        !matches!(rest, ["citations" | "artifacts", _]) && (rest.is_empty() || !job.status.is_terminal());
    Ok(Some(PageContent {
        title: job.name,
        content,
        is_live,
    }))
}

async fn compare(visit: &Visit, job: &JobRow) -> Html {
    let api = visit.api.for_tenant(job.tenant.as_str());
    let recent = api
        .get::<Page<JobView>>(
            "jobs",
            &[
                ("bundle", job.bundle.as_deref().unwrap_or_default()),
                ("limit", "20"),
            ],
        )
        .await;
    let others: Vec<&JobRow> = recent
        .iter()
        .flat_map(|page| &page.rows)
        .map(|other| &other.row)
        .filter(|other| other.job_id != job.job_id)
        .collect();
    let previous = others
        .iter()
        .find(|other| other.job_id < job.job_id && other.name == job.name)
        .or_else(|| others.iter().find(|other| other.job_id < job.job_id))
        .or(others.last());
    let other = match visit.query.get("with") {
        "" => previous.map_or_default(|other| other.job_id.to_string()),
        chosen => chosen.to_owned(),
    };
    html! {
        form.filters action={ "jobs/" (job.job_id) "/compare" } {
            label.wide { "Compare with" input name="with" value=(other) list="others" placeholder="job_…" required; }
            datalist #others { @for other in &others { option value=(other.job_id) { (other.name) ", " (other.status) } } }
            button { "Compare" }
        }
        @if other.is_empty() { (empty("Enter the id of another job of this tenant.")) }
        @else { (render_loaded(&api.get(&format!("jobs/{}/diff", job.job_id), &[("from", &other)]).await, comparison)) }
    }
}

fn comparison(comparison: &JobComparison) -> Html {
    let jobs = html! { @for (name, job) in ["Other", "This"].into_iter().zip(&comparison.jobs) {
        tr { td { (name) " " (job_link(job.job_id)) } td { (jobs::status(job)) } td.number { (cost(&job.spent)) } td.number { (score(job.score.as_ref())) } }
    } };
    let differences = html! { @for difference in &comparison.different {
        tr {
            th scope="row" { (difference.subject.as_str()) @if let Some(part) = &difference.part { " " span.muted { (part) } } }
            @for value in &difference.values { td.text { @match value.as_ref().filter(|value| !value.is_empty()) { Some(value) => @if value.len() > 400 { (crate::widgets::text(value)) } @else { (value) }, None => span.muted { "none" } } } }
        }
    } };
    let equal: Vec<&str> = comparison.equal.iter().map(|subject| subject.as_str()).collect();
    html! {
        (table(&["Job", "State", "#Cost", "#Score"], jobs, ""))
        (section("Differences", html! {
            (table(&["Aspect", "Other job", "This job"], differences, "The jobs do not differ."))
            @if comparison.more > 0 { p.muted { (count_with_noun(comparison.more, "more difference")) " not shown." } }
            @if !equal.is_empty() { p.muted { "Equal: " (equal.join(", ")) "." } }
        }))
    }
}
