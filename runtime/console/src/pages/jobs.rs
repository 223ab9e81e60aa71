//! The job list, the confirmation page for bulk actions, and the form for a new job.

use anthill_api::Page;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::services::{BundleRow, JobView};
use anthill_contracts::ports::store::{JobRow, JobStatus};
use anthill_text::humanize::{count, count_with_noun};
use anthill_text::line::shorten;
use maud::{Html, html};

use crate::actions::BULK_JOBS_MAX;
use crate::layout::PageContent;
use crate::site::invalid_request;
use crate::visit::Visit;
use crate::widgets::{
    badge, cost, empty, holds_notice, render_loaded, score, select, short_id, table, tenant_field, time,
};
use crate::{sessions, upload};

/// Maximum number of jobs that a confirmation page lists.
const PREVIEW_JOBS: usize = 50;

/// Returns midnight UTC, `days` days after `date`, as Unix milliseconds. Returns an empty string if `date` is
/// empty.
fn midnight_millis(date: &str, days: i64) -> Result<String, UserError> {
    if date.is_empty() {
        return Ok(String::new());
    }
    let start: jiff::Timestamp = format!("{date}T00:00Z")
        .parse()
        .map_err(|_| invalid_request("invalid date: expected one such as 2026-03-31"))?;
    Ok((start.as_millisecond() + days * 86_400_000).max(0).to_string())
}

async fn matching_jobs(
    visit: &Visit,
    state: &str,
    before: &str,
    limit: &str,
) -> Result<Page<JobView>, UserError> {
    let search = visit.query.get("search");
    let bundle = visit.query.get("bundle");
    let wants_calls = bundle == CALL_BUNDLE || search.parse().is_ok_and(JobId::is_call);
    visit
        .api
        .get(
            "jobs",
            &[
                ("state", state),
                ("search", search),
                ("bundle", bundle),
                ("user", visit.query.get("user")),
                ("label", visit.query.get("label")),
                ("trouble", visit.query.get("trouble")),
                ("since", &midnight_millis(visit.query.get("from"), 0)?),
                ("until", &midnight_millis(visit.query.get("to"), 1)?),
                ("calls", if wants_calls { "true" } else { "false" }),
                ("before", before),
                ("limit", limit),
            ],
        )
        .await
}

pub(super) async fn list(visit: &Visit) -> PageContent {
    let query = &visit.query;
    let page = matching_jobs(visit, query.get("state"), query.get("before"), "50").await;
    let states = JobStatus::ALL.map(|state| (state.as_str(), state.as_str()));
    let is_filtered = query.0.values().any(|value| !value.is_empty());
    let has_more_filters = ["bundle", "label", "user", "from", "to", "tenant"]
        .iter()
        .any(|name| !query.get(name).is_empty());
    let content = html! {
        div.heading {
            h1 { "Jobs" }
            @if visit.has_role(CallerRole::Developer) { div.answers {
                a.button href=(visit.link_with_query("jobs/resume", &[("before", "")])) { "Resume matching…" }
                a.button href=(visit.link_with_query("jobs/cancel", &[("before", "")])) { "Cancel matching…" }
                a.button.primary href=(visit.link("jobs/new", &[])) { "New job" }
            } }
        }
        form.filters action="jobs" role="search" {
            label.wide { "Search" input type="search" name="search" value=(query.get("search")) placeholder="Name, goal or id"; }
            (select("State", "state", query.get("state"), [("", "any")].into_iter().chain(states)))
            (select("Failures", "trouble", query.get("trouble"), [("", "any"), ("true", "with failures"), ("false", "without")]))
            button { "Filter" }
            a.button href=(visit.link("jobs", &[("bundle", CALL_BUNDLE)])) { "Model calls" }
            details open[has_more_filters] { summary { "More filters" } div.filters {
                label { "Bundle" input name="bundle" value=(query.get("bundle")) placeholder="any" size="12"; }
                label { "Label" input name="label" value=(query.get("label")) placeholder="NAME=VALUE" pattern=".+=.*" title="NAME=VALUE" size="12"; }
                label { "End user" input name="user" value=(query.get("user")) placeholder="any" size="10"; }
                label { "First day (UTC)" input type="date" name="from" value=(query.get("from")); }
                label { "Last day (UTC)" input type="date" name="to" value=(query.get("to")); }
                (tenant_field(visit, "all").await)
            } }
        }
        div #jobs { (render_loaded(&page, |page| html! {
            (rows(visit, page.rows.iter(), match (&page.next, is_filtered) {
                (Some(_), _) => "No match among these 10,000 jobs. Choose Older to search further.",
                (None, true) => "No job matches. Change or clear the filters.",
                (None, false) => "No jobs yet. Submit one with New job, or with `anthill run job.toml`.",
            }))
            nav.answers aria-label="Pages" {
                @if !query.get("before").is_empty() { a.button href=(visit.link_with_query("jobs", &[("before", "")])) { "Newest" } }
                @if let Some(next) = &page.next { a.button href=(visit.link_with_query("jobs", &[("before", next)])) { "Older" } }
            }
        })) }
    };
    PageContent::live("Jobs", content)
}

fn rows<'a>(visit: &Visit, jobs: impl Iterator<Item = &'a JobView>, if_empty: &str) -> Html {
    let rows = html! { @for JobView { row: job, is_queued, .. } in jobs {
        tr id=(job.job_id) {
            td.main {
                a href={ "jobs/" (job.job_id) } { (job.name) } " " (short_id(job.job_id))
                @if visit.me.tenant.is_none() { " " small.muted { (job.tenant) } }
                div.muted { @if let Some(key) = &job.conversation { "Chat " (shorten(key, 40)) ": " } (shorten(&job.goal, 110)) }
            }
            td { @if *is_queued { "queued" } @else { (status(job)) } }
            td.number { (count(job.tasks_succeeded)) " / " (count(job.tasks)) }
            td.number { (cost(&job.spent)) }
            td.number { (score(job.score.as_ref())) }
            td { (time(job.submitted_at)) }
        }
    } };
    table(
        &["Job", "State", "#Tasks", "#Cost", "#Score", "Submitted"],
        rows,
        if_empty,
    )
}

pub(super) fn status(job: &JobRow) -> Html {
    html! {
        (badge(job.status.as_str())) @if job.draft { " " (badge("draft")) }
        @if job.trouble.is_some() && job.status != JobStatus::Failed { " " span.badge.warn { "with failures" } }
        @if let Some(reason) = job.reason.filter(|_| job.status != JobStatus::Cancelled) { " " small.muted { (reason.to_string().replace('_', " ").replace(':', ": ")) } }
    }
}

/// Returns the jobs that an action applies to, and whether there may be more.
async fn affected_jobs(visit: &Visit, states: &[JobStatus]) -> Result<(Vec<JobView>, bool), UserError> {
    if !visit.query.get("job").is_empty() {
        let job_id: JobId = visit.query.get("job").parse().map_err(invalid_request)?;
        let job: JobView = visit.api.get(&format!("jobs/{job_id}"), &[]).await?;
        return Ok((
            Vec::from_iter(states.contains(&job.row.status).then_some(job)),
            false,
        ));
    }
    let mut jobs = Vec::new();
    let mut has_more = false;
    for state in states
        .iter()
        .filter(|state| ["", state.as_str()].contains(&visit.query.get("state")))
    {
        let page = matching_jobs(visit, state.as_str(), "", &BULK_JOBS_MAX.to_string()).await?;
        jobs.extend(page.rows);
        has_more |= page.next.is_some() || jobs.len() > BULK_JOBS_MAX;
    }
    jobs.truncate(BULK_JOBS_MAX);
    Ok((jobs, has_more))
}

pub(super) async fn confirm(visit: &Visit, verb: &str) -> Result<PageContent, UserError> {
    let (title, states, consequence, none): (_, &[_], _, _) = match verb {
        "cancel" => (
            "Cancel",
            &[JobStatus::Running, JobStatus::Paused],
            "A cancelled job cannot be resumed. Its writes are not undone.",
            "No running or paused job matches.",
        ),
        _ => (
            "Resume",
            &[JobStatus::Paused],
            "Each job continues within its budget. One that is still blocked pauses again.",
            "No paused job matches.",
        ),
    };
    let (jobs, has_more) = affected_jobs(visit, states).await?;
    let title = format!("{title} {}", count_with_noun(jobs.len() as u64, "job"));
    let ids = jobs.iter().map(|job| job.row.job_id.to_string());
    let back = match visit.query.get("job") {
        "" => visit.link_with_query("jobs", &[]),
        job_id => format!("jobs/{job_id}"),
    };
    let content = html! {
        h1 { (title) "?" }
        @if jobs.is_empty() { (empty(none)) a.button href=(back) { "Back" } } @else {
            p { (consequence) @if has_more { " More jobs may match: repeat this afterwards." } }
            (visit.form(&format!("jobs/{verb}"), html! {
                input type="hidden" name="jobs" value=(ids.collect::<Vec<_>>().join(" "));
                input type="hidden" name="then" value=(back);
                div.answers { button class=(if verb == "cancel" { "danger" } else { "primary" }) { (title) } a.button href=(back) { "Back" } }
            }))
            (rows(visit, jobs.iter().take(PREVIEW_JOBS), ""))
            @if jobs.len() > PREVIEW_JOBS { p.muted { "And " (jobs.len() - PREVIEW_JOBS) " more." } }
        }
    };
    Ok(PageContent::non_live(title, content))
}

pub(super) async fn new_job_form(visit: &Visit) -> PageContent {
    let bundles = visit.api.rows::<BundleRow>("bundles").await.unwrap_or_default();
    let content = html! {
        h1 { "New job" }
        (holds_notice(visit).await)
        form.card.column method="post" action="jobs/new" enctype="multipart/form-data" {
            (visit.csrf_field())
            input type="hidden" name="key" value=(sessions::random_secret());
            label { "Goal" textarea name="goal" rows="3" placeholder="What do these documents say about refunds?" {} }
            label {
                "Documents" input type="file" name="documents" multiple data-bytes-max=(upload::BYTES_MAX);
                small.muted { "Files, or one zip or tar archive, up to " (upload::BYTES_MAX >> 20) " MiB in all." }
            }
            label {
                "Rows" input type="file" name="rows" data-bytes-max=(upload::BYTES_MAX);
                small.muted { "Or a CSV, XLSX or JSON file, to run a role on each row." }
            }
            div.filters {
                label.wide { "Name (a-z, 0-9, - and _)" input name="name" placeholder="job" pattern="[a-z0-9_\\-]{1,63}" title="Lowercase letters, digits, - and _"; }
                label.wide { "Bundle" input name="bundle" placeholder="built-in brief" list="bundles"; }
                datalist #bundles { @for bundle in bundles.iter().filter(|bundle| bundle.is_in_use) { option value=(bundle.name) {} } }
                (tenant_field(visit, "default").await)
            }
            div.filters {
                label.wide { "Model" input name="model" placeholder="PROVIDER/NAME, or offline if empty"; }
                label.wide { "Budget in US dollars" input name="usd" type="number" min="0" step="any" placeholder="no limit"; }
            }
            label.choice { input type="checkbox" name="draft"; "Draft: record writes without executing them" }
            details {
                summary { "More" }
                label { "Folder on the daemon" input name="folder" placeholder="a name from serve.folders"; }
                label { "Further settings of a job file, as JSON" textarea.code name="settings" rows="3" spellcheck="false" placeholder=r#"{"params": {"words_max": 300}}"# {} }
            }
            button.primary { "Submit job" }
        }
    };
    PageContent::non_live("New job", content)
}
