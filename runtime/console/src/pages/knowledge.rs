//! The knowledge pages: the trend, the lesson list, and the history and revocation of one lesson.

use anthill_api::Page;
use anthill_api::trend::Trend;
use anthill_contracts::fault::UserError;
use anthill_contracts::knowledge::report::{
    KnowledgeStats, RelatedSignal, RevocationImpact, SignalDetails, SignalHistory, SignalRow,
};
use anthill_contracts::knowledge::signal::{FactOrigin, SignalBody, SignalState};
use anthill_contracts::ports::fleet::FleetNode;
use anthill_contracts::ports::identity::CallerRole;
use anthill_text::humanize::{count, count_with_noun};
use anthill_text::line::shorten;
use maud::{Html, html};

use super::benefit;
use super::chart::{self, gain};
use crate::layout::PageContent;
use crate::visit::Visit;
use crate::widgets::{
    badge, job_link, render_loaded, section, select, short_id, stats, table, tenant_field, time,
};

/// Maximum number of tasks that a confirmation page lists.
const PREVIEW_TASKS: usize = 50;

pub(super) fn signal_text(body: &SignalBody) -> String {
    match body {
        SignalBody::Text { text } => text.clone(),
        SignalBody::Action { schema, args } => format!("{schema}: {args}"),
    }
}

pub(super) async fn list(visit: &Visit) -> PageContent {
    let api = &visit.api;
    let query = &visit.query;
    let filter = ["state", "scope", "from"].map(|name| (name, query.get(name)));
    let (totals, trend, page) = tokio::join!(
        api.get::<KnowledgeStats>("knowledge/stats", &[]),
        api.get::<Trend>("knowledge/trend", &[]),
        api.get::<Page<SignalRow>>("knowledge/signals", &filter),
    );
    let states = SignalState::ALL.map(|state| (state.as_str(), state.as_str()));
    let tenant = tenant_field(visit, "default").await;
    let content = html! {
        h1 { "Knowledge" }
        (section("Lessons", html! {
            @if let Ok(KnowledgeStats { stats: totals, .. }) = &totals {
                p.muted { (count(totals.signals.get("active").copied().unwrap_or(0))) " of " (count(totals.signals.values().sum())) " are active." }
            }
            form.filters action="knowledge" {
                label.wide { "Scope" input name="scope" value=(query.get("scope")) placeholder="any, or one such as read/markdown"; }
                (select("State", "state", query.get("state"), [("", "any")].into_iter().chain(states)))
                (tenant)
                button { "Filter" }
            }
            (render_loaded(&page, |page| html! {
                @let (own, strategies): (Vec<_>, Vec<_>) = page.rows.iter().partition(|row| row.body.text().is_some());
                (lessons(visit, &own))
                @if !strategies.is_empty() { details { summary { "Strategies and guards (" (strategies.len()) "), most of them built in" } (lessons(visit, &strategies)) } }
                @if let Some(next) = &page.next { a.button href=(visit.link_with_query("knowledge", &[("from", next)])) { "Next" } }
            }))
        }))
        h2 { "Does learning pay?" }
        (render_loaded(&totals, |totals| benefit::report(visit, &totals.benefit)))
        (render_loaded(&trend, chart::job_costs))
    };
    PageContent::live("Knowledge", content)
}

fn lessons(visit: &Visit, rows: &[&SignalRow]) -> Html {
    let rows = html! { @for row in rows { tr id=(row.signal) {
        td.main { a href=(visit.link(&format!("knowledge/{}", row.signal), &[])) { (shorten(&signal_text(&row.body), 160)) } div.muted { (row.scope) " · " (row.source) } }
        td { (badge(row.state.as_str())) @if row.pinned { " " (badge("pinned")) } }
        td.number { (format!("{:.0}", row.runs)) }
        td.number { (gain((row.runs > 0.0 || row.gain.mean.abs() > 0.0005).then_some(&row.gain))) }
    } } };
    let columns = ["Lesson", "State", "#Runs", "#Gain in points, 95 % interval"];
    table(
        &columns,
        rows,
        "No lesson matches. Jobs add lessons as their work is checked.",
    )
}

async fn signal_history(visit: &Visit, signal: &str) -> Result<SignalHistory, UserError> {
    Ok(visit
        .api
        .get::<SignalDetails>(&format!("knowledge/signals/{signal}"), &[])
        .await?
        .life)
}

pub(super) async fn lesson(visit: &Visit, signal: &str) -> Result<PageContent, UserError> {
    let life = signal_history(visit, signal).await?;
    let nodes = visit.api.rows::<FleetNode>("nodes").await.unwrap_or_default();
    let node = |origin: &FactOrigin| match nodes
        .iter()
        .find(|node| u64::from_str_radix(&node.node, 16) == Ok(origin.node))
    {
        _ if *origin == FactOrigin::BUILTIN => "built in".to_owned(),
        Some(node) => node.name.clone(),
        None => format!("{:x}", origin.node),
    };
    let evidence = html! { @for row in &life.exposures { tr {
        td.text { (row.origins.iter().map(node).collect::<Vec<_>>().join(", ")) }
        td { (row.scope) }
        td.number { (count(row.exposures)) }
        td.number { (gain(Some(&row.gain))) }
        td.number { (gain(row.against_control.as_ref())) }
    } } };
    let relatives = |title: &str, all: &[RelatedSignal]| {
        html! { div.card {
            h3 { (title) }
            @if all.is_empty() { p.muted { "None." } } @else { ul { @for relative in all { li {
                a href=(visit.link(&format!("knowledge/{}", relative.signal), &[])) { @match &relative.body { Some(body) => (signal_text(body)), None => (short_id(relative.signal)) } }
            } } } }
        } }
    };
    let content = html! {
        div.heading {
            h1 { "Lesson " (badge(life.row.state.as_str())) }
            @if visit.has_role(CallerRole::Operator) && (visit.me.tenant.is_none() || life.author != FactOrigin::BUILTIN) { a.button href=(visit.link(&format!("knowledge/{signal}/revoke"), &[])) { "Revoke…" } }
        }
        blockquote.goal { (signal_text(&life.row.body)) }
        p.muted { code.id { (life.row.signal) } " · scope " (life.row.scope) " · source " (life.row.source) @for reason in &life.reasons { " · " (reason) } }
        (stats(&[
            ("Gain in points, 95 % interval", gain((life.row.runs > 0.0 || life.row.gain.mean.abs() > 0.0005).then_some(&life.row.gain))),
            ("Against runs without it", gain(life.measured.as_ref())),
            ("Runs shown it", html! { (count(life.row.exposures)) }),
            ("Born on node", html! { (node(&life.author)) @if life.author != FactOrigin::BUILTIN { small.muted { (time(life.created)) } } @if let Some(job_id) = life.born_in { small { (job_link(job_id)) } } }),
        ]))
        (section("Where it was used", table(&["Nodes", "Scope", "#Runs", "#Gain", "#Against control"], evidence, "No run has reported an outcome with this lesson yet.")))
        (section("Lineage", html! { div.pair { (relatives("Derived from", &life.parents)) (relatives("Lessons derived from it", &life.children)) } }))
    };
    Ok(PageContent::live("Lesson", content))
}

pub(super) async fn confirm(visit: &Visit, signal: &str) -> Result<PageContent, UserError> {
    let life = signal_history(visit, signal).await?;
    // A lesson may be in use in several tenants, so this query ignores the selected tenant.
    let reach: RevocationImpact = visit
        .api
        .for_tenant("")
        .get(&format!("knowledge/signals/{signal}/reach"), &[])
        .await?;
    let back = visit.link(&format!("knowledge/{signal}"), &[]);
    let number = |number: usize| html! { (count(number as u64)) };
    let tasks = html! { @for task in reach.tasks.iter().take(PREVIEW_TASKS) { tr {
        td { (job_link(task.job_id)) }
        td { a href={ "jobs/" (task.job_id) "/tasks/" (task.task_id) } { "task " (short_id(task.task_id)) } }
        td.number { (reach.tool_calls.iter().filter(|call| call.task_id == task.task_id).count()) }
    } } };
    let content = html! {
        h1 { "Revoke this lesson?" }
        blockquote.goal { (signal_text(&life.row.body)) }
        p { "It and every lesson derived from it are taken out of use on all nodes. This cannot be undone. The work that it has influenced stays as it is:" }
        (stats(&[
            ("Lessons revoked", number(reach.revoked.len())),
            ("Tasks that were shown them", number(reach.tasks.len())),
            ("Their artifacts", number(reach.artifacts.len())),
            ("Their tool calls", number(reach.tool_calls.len())),
            ("Recalls by outside agents", html! { (count(reach.recalls)) }),
        ]))
        @if let Some(elsewhere) = &reach.elsewhere { p {
            "On " (count_with_noun(elsewhere.nodes, "other node")) ": " (count_with_noun(elsewhere.runs, "run")) " in " (count_with_noun(elsewhere.jobs, "job")) "."
            @if !elsewhere.unanswered.is_empty() { " Unknown, because they did not respond: " (elsewhere.unanswered.join(", ")) "." }
        } } @else if visit.me.tenant.is_some() { p.muted { "These figures cover the runs on this node." } }
        (visit.form(&visit.path, html! {
            input type="hidden" name="then" value=(back);
            div.answers { button.danger { "Revoke " (count_with_noun(reach.revoked.len() as u64, "lesson")) } a.button href=(back) { "Back" } }
        }))
        @if !reach.tasks.is_empty() { (section("Affected tasks", table(&["Job", "Task", "#Tool calls"], tasks, ""))) }
        @if reach.tasks.len() > PREVIEW_TASKS { p.muted { "And " (reach.tasks.len() - PREVIEW_TASKS) " more." } }
    };
    Ok(PageContent::non_live("Revoke", content))
}
