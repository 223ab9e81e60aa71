//! Small HTML components that many pages share.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::{Amount, Usd};
use anthill_contracts::job::explanation::{JobExplanation, ReasonKind};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::{Hold, TenantRow, WorkScope};
use anthill_contracts::ports::store::JobScore;
use anthill_text::humanize::{count, count_with_noun};
use maud::{Html, html};

use crate::visit::Visit;

/// Maximum number of bytes of one text on a page.
pub(crate) const TEXT_BYTES_MAX: usize = 200_000;

/// Renders a message from the daemon, in which backticks enclose names and commands.
pub(crate) fn message(text: &str) -> Html {
    html! { @for (index, part) in text.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } } }
}

/// Like `message`, but capitalizes the first letter.
pub(crate) fn sentence(text: &str) -> Html {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    message(&text)
}

pub(crate) fn problem(problem: &UserError) -> Html {
    // Hide the remedies of these codes: they are written for the command line, and the messages already
    // explain what to do.
    let has_remedy = ![
        &codes::CALLER_UNKNOWN,
        &codes::CALLER_REFUSED,
        &codes::REQUEST_INVALID,
        &codes::INPUT_CHANGED,
    ]
    .contains(&problem.code);
    html! {
        div.problem role="alert" {
            p { (sentence(&problem.message)) " " span.muted { "(" (problem.code.id) ")" } }
            @if has_remedy { p.muted { (sentence(problem.code.remedy)) } }
        }
    }
}

/// Renders data, or the reason why it could not be loaded.
pub(crate) fn render_loaded<T>(data: &Result<T, UserError>, render: impl FnOnce(&T) -> Html) -> Html {
    data.as_ref().map_or_else(problem, render)
}

pub(crate) fn empty(text: &str) -> Html {
    html! { p.empty { (message(text)) } }
}

/// Renders a titled section. Its id lets live updates find it.
pub(crate) fn section(title: &str, content: Html) -> Html {
    html! { section id=(title.to_lowercase().replace(' ', "-")) { h2 { (title) } (content) } }
}

/// Renders a table, or `if_empty` if it has no rows. A heading that starts with `#` marks a numeric column.
pub(crate) fn table(columns: &[&str], rows: Html, if_empty: &str) -> Html {
    let rows = rows.into_string();
    if rows.is_empty() {
        return empty(if_empty);
    }
    let rows = Html::from_already_escaped(rows);
    html! {
        div.scroll tabindex="0" { table {
            thead { tr { @for column in columns { th.number[column.starts_with('#')] scope="col" { (column.trim_start_matches('#')) } } } }
            tbody { (rows) }
        } }
    }
}

/// Renders labelled statistics.
pub(crate) fn stats(figures: &[(&str, Html)]) -> Html {
    html! { dl.stats { @for (name, value) in figures { div { dt { (name) } dd { (value) } } } } }
}

pub(crate) fn badge(state: &str) -> Html {
    let tone = match state {
        "succeeded" | "active" | "up" | "here" | "accepted" | "ok" | "completed" | "corrected" => "good",
        "failed" | "quarantined" | "down" | "revoked" | "rejected" | "failing" | "rolled_back"
        | "aborted" => "bad",
        "paused" | "restarting" | "waiting" | "probation" | "draft" | "draining" | "unknown"
        | "incomplete" => "warn",
        "running" => "busy",
        _ => "plain",
    };
    html! { span class={ "badge " (tone) } { (state.replace('_', " ")) } }
}

/// Renders a time in UTC. The script replaces it with local time.
pub(crate) fn time(at: Timestamp) -> Html {
    let text = at.to_string();
    html! { time datetime=(text) { (text.get(..19).unwrap_or(&text).replace('T', " ")) " UTC" } }
}

/// Renders a text with its line breaks, up to a limit.
pub(crate) fn text(text: &str) -> Html {
    let (shown, rest) = text.split_at(text.floor_char_boundary(TEXT_BYTES_MAX));
    html! {
        // HTML parsers drop the first line break of a `pre`.
        pre tabindex="0" { "\n" (shown) }
        @if !rest.is_empty() { p.muted { (count_with_noun(rest.len() as u64, "more byte")) " not shown." } }
    }
}

pub(crate) fn cost(amount: &Amount) -> Html {
    html! { (Usd(amount.usd_micro)) " " small.muted { (count(amount.tokens_in + amount.tokens_out)) " tokens" } }
}

pub(crate) fn score(score: Option<&JobScore>) -> Html {
    let Some(score) = score.filter(|score| score.tasks() > 0) else {
        return html! { span.muted { "not scored" } };
    };
    {
        html! { ((score.with.sum_milli + score.control.sum_milli + score.unaided.sum_milli + 5 * score.tasks()) / score.tasks() / 10) " %" }
    }
}

/// Renders the end of an id, which is its random part.
pub(crate) fn short_id(id: impl ToString) -> Html {
    let id = id.to_string();
    html! { code.id title=(id) { "…" (id[id.floor_char_boundary(id.len().saturating_sub(8))..]) } }
}

pub(crate) fn job_link(job_id: JobId) -> Html {
    html! { a href={ "jobs/" (job_id) } { "job " (short_id(job_id)) } }
}

/// Whether the home page shows a card for a job that is blocked for this kind of reason.
pub(crate) const fn has_inbox_card(kind: ReasonKind) -> bool {
    matches!(
        kind,
        ReasonKind::Approval | ReasonKind::InDoubt | ReasonKind::Question | ReasonKind::JobBudget
    )
}

pub(crate) fn reasons(why: &JobExplanation) -> Html {
    html! {
        ul.reasons { @for reason in &why.reasons { li {
            p { (sentence(&reason.text)) @if let Some(since) = reason.since.filter(|_| reason.kind != ReasonKind::Ended) { span.muted { " · since " (time(since)) } } }
            // Omit the remedy, which is a CLI command, if the home page has a card for this reason.
            @if let Some(remedy) = reason.remedy.as_ref().filter(|_| !has_inbox_card(reason.kind)) { p.muted { (sentence(remedy)) } }
        } } }
    }
}

/// Renders a labelled drop-down list of `(value, text)` options.
pub(crate) fn select<'a>(
    label: &str,
    name: &str,
    chosen: &str,
    options: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Html {
    html! { label { (label) select name=(name) { @for (value, text) in options { option value=(value) selected[value == chosen] { (text) } } } } }
}

/// Renders the tenant selector for a person with access to all tenants. `unchosen` is its placeholder.
pub(crate) async fn tenant_field(visit: &Visit, unchosen: &str) -> Html {
    if visit.me.tenant.is_some() {
        return html! {};
    }
    let tenants: Vec<TenantRow> = visit.api.for_tenant("").rows("tenants").await.unwrap_or_default();
    html! {
        label { "Tenant" input name="tenant" value=(visit.api.tenant) placeholder=(unchosen) list="tenant-names" size="12"; }
        datalist #tenant-names { @for row in &tenants { option value=(row.tenant) {} } }
    }
}

/// Renders a notice of the holds that are in effect, other than those on single jobs.
pub(crate) async fn holds_notice(visit: &Visit) -> Html {
    let mut holds: Vec<Hold> = visit.api.rows("holds").await.unwrap_or_default();
    holds.retain(|hold| !matches!(hold.scope, WorkScope::Job(_)));
    html! { @if !holds.is_empty() { p.banner #holds {
        @if holds.iter().any(|hold| hold.scope == WorkScope::Draft) { "Draft mode is on: new jobs record their writes without executing them. " }
        "On hold: " @for hold in &holds { code { (hold.scope) } @if let Some(tenant) = &hold.tenant { " for " (tenant) } " · " }
        a href="fleet" { "See Fleet" }
    } } }
}
