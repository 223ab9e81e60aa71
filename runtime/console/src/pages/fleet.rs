//! The fleet: holds, nodes, leases, workers, budgets, providers, triggers and webhooks.

use anthill_contracts::codes;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::{Amount, BudgetLimits, Usd};
use anthill_contracts::ports::fleet::FleetNode;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::inspection::{DaemonActivity, TriggerStatus, WebhookStatus};
use anthill_contracts::ports::operations::{DaemonHealth, Degradation, Hold, TenantRow, WorkScope};
use anthill_text::humanize::count;
use maud::{Html, html};

use super::switches;
use crate::layout::PageContent;
use crate::site::url_with_query;
use crate::visit::Visit;
use crate::widgets::{badge, cost, empty, job_link, message, render_loaded, section, sentence, table, time};

/// Maximum number of leases that are listed.
const LEASES_MAX: usize = 25;

pub(super) async fn page(visit: &Visit) -> PageContent {
    let api = &visit.api;
    let (health, holds, levels, nodes, tenants, activity) = tokio::join!(
        api.get::<DaemonHealth>("health", &[]),
        api.rows::<Hold>("holds"),
        api.rows::<Degradation>("levels"),
        api.rows::<FleetNode>("nodes"),
        api.rows::<TenantRow>("tenants"),
        api.get::<DaemonActivity>("activity", &[]),
    );
    let switches = if visit.has_role(CallerRole::Operator) {
        switches::forms(visit).await
    } else {
        html! {}
    };
    let content = html! {
        h1 { "Fleet" }
        div #health { (render_loaded(&health, |health| html! {
            p.muted { (badge(if health.hindrances.is_empty() { "ok" } else { "failing" })) " anthill " (health.version) }
            @for text in health.hindrances.iter().chain(&health.warnings) { div.problem { p { (sentence(text)) } } }
        })) }
        (section("Holds and levels", html! { (switches) (render_loaded(&holds.and_then(|holds| Ok((holds, levels?))), |(holds, levels)| restrictions(visit, holds, levels))) }))
        (section("Tenants", render_loaded(&tenants, |tenants| budgets(tenants))))
        (section("Nodes", match &nodes {
            Err(problem) if problem.code == &codes::FLEET_NONE => empty("This daemon runs alone. To share lessons with others, see `anthill node --help`."),
            nodes => render_loaded(nodes, |nodes| nodes_table(nodes)),
        }))
        div.pair {
            (section("Leases", render_loaded(&activity, leases)))
            (section("Providers", render_loaded(&activity, providers)))
        }
        (section("Workers", render_loaded(&activity, workers)))
        @if let Ok(DaemonActivity { triggers: Some(all), webhooks: Some(endpoints), .. }) = &activity {
            (section("Triggers", triggers(all)))
            (section("Webhooks", webhooks(endpoints)))
        }
    };
    PageContent::live("Fleet", content)
}

fn restrictions(visit: &Visit, holds: &[Hold], levels: &[Degradation]) -> Html {
    let row = |scope: &WorkScope, tenant: Option<&TenantId>, what: Html, action: &str, name: &str| {
        let tenant = tenant.map_or("", TenantId::as_str);
        let least = if matches!(scope, WorkScope::Job(_)) {
            CallerRole::Developer
        } else {
            CallerRole::Operator
        };
        html! { tr {
            td { code { (scope) } }
            td { (if tenant.is_empty() { "all" } else { tenant }) }
            td.main { (what) }
            td { @if visit.has_role(least) && (visit.me.tenant.is_none() || !tenant.is_empty()) {
                a href=(url_with_query(action, &[("scope", &scope.to_string()), ("tenant", tenant), ("level", "0")])) { (name) }
            } }
        } }
    };
    let rows = html! {
        @for hold in holds { (row(&hold.scope, hold.tenant.as_ref(), html! { "Hold by " (hold.by) ", " (time(hold.since)) div.muted { (hold.because) } }, "fleet/lift", "Lift…")) }
        @for set in levels { (row(&set.scope, set.tenant.as_ref(), html! { "Level " (u8::from(set.level)) " by " (set.by) ", " (time(set.since)) div.muted { (set.because) } }, "fleet/degrade", "Clear…")) }
    };
    table(
        &["Scope", "Tenant", "Restriction", "Action"],
        rows,
        "Nothing is paused or degraded.",
    )
}

fn budgets(tenants: &[TenantRow]) -> Html {
    let usage = |spent: &Amount, limits: &BudgetLimits| {
        html! { td.number {
            (cost(spent))
            @let all = [(spent.usd_micro, limits.usd.map(|usd| (usd.0, Usd::to_string(&usd)))), (spent.tokens_in, limits.tokens_in.map(|most| (most, format!("{} in", count(most))))), (spent.tokens_out, limits.tokens_out.map(|most| (most, format!("{} out", count(most)))))];
            @for (used, limit) in all { @if let Some((most, text)) = limit {
                small.muted { meter value=(used) max=(most) high=(most / 5 * 4) optimum="0" aria-label={ "Used of " (text) } {} " of " (text) }
            } }
        } }
    };
    let rows = html! { @for row in tenants { tr {
        td { a href=(url_with_query("jobs", &[("tenant", row.tenant.as_str())])) { (row.tenant) } }
        td.number { (count(row.jobs)) }
        td.number { (count(row.agents)) " " small.muted { (count(row.waiting)) " queued" } }
        (usage(&row.hour, &row.budget.hour)) (usage(&row.today, &row.budget.day)) (usage(&row.month, &row.budget.month))
    } } };
    table(
        &[
            "Tenant",
            "#Jobs",
            "#Agents",
            "#This hour",
            "#Today",
            "#This month",
        ],
        rows,
        "No tenant has a job, a budget or costs this month.",
    )
}

fn nodes_table(nodes: &[FleetNode]) -> Html {
    let rows = html! { @for node in nodes { tr {
        td.main { (node.name) " " small.muted { (node.address) } @if let Some(problem) = &node.problem { div.muted { (problem) } } }
        td {
            (badge(&format!("{:?}", node.state).to_lowercase()))
            @if let Some(cluster) = &node.cluster { @if cluster.is_leader { " " (badge("leader")) } @if cluster.is_draining { " " (badge("draining")) } }
        }
        td { @match &node.cluster { Some(cluster) => { "held, " (cluster.jobs) " of " (cluster.jobs_max) " jobs" }, None => span.muted { "none" } } }
        td.number { @match node.lag { Some(lag) => (count(lag)), None => span.muted { "unknown" } } }
        td { (node.version) }
    } } };
    table(
        &["Node", "Link", "Cluster lease", "#Facts behind", "Version"],
        rows,
        "No node is known yet.",
    )
}

fn leases(activity: &DaemonActivity) -> Html {
    let rows = html! { @for lease in activity.leases.iter().take(LEASES_MAX) {
        tr { td { (job_link(lease.job_id)) } td { (lease.tenant) } td { (if lease.node.is_empty() { "this daemon" } else { &lease.node }) } }
    } };
    html! {
        (table(&["Job", "Tenant", "Node"], rows, "No node owns a job now."))
        @if activity.leases.len() > LEASES_MAX { p.muted { "And " (activity.leases.len() - LEASES_MAX) " more." } }
    }
}

fn providers(activity: &DaemonActivity) -> Html {
    let rows = html! { @for provider in &activity.providers { tr {
        td { (provider.name) }
        td.text { @match provider.failing_since {
            Some(since) => { (badge("failing")) " since " (time(since)) div.muted { (provider.problem.as_deref().unwrap_or_default()) } },
            None => "no outage seen",
        } }
    } } };
    table(
        &["Provider", "State on this node"],
        rows,
        "No provider is configured. Add one under `[models.providers]`.",
    )
}

fn workers(activity: &DaemonActivity) -> Html {
    let rows = html! { @for group in &activity.workers { tr {
        td { (group.role) } td { (group.tenant) } @for number in [group.polling, group.leased, group.queued] { td.number { (count(number)) } }
    } } };
    html! {
        @if !activity.unanswered.is_empty() { div.problem { p { "Incomplete, because these nodes did not respond: " (activity.unanswered.join(", ")) "." } } }
        (table(&["Role", "Tenant", "#Workers polling", "#Tasks leased", "#Tasks queued"], rows, "No worker is connected. Start one with the Python or TypeScript SDK."))
    }
}

fn triggers(all: &[TriggerStatus]) -> Html {
    let rows = html! { @for trigger in all { tr {
        td.main { (trigger.name) @if let Some(problem) = &trigger.problem { div { (badge("failing")) " " (message(problem)) } } }
        td { code { @match &trigger.schedule { Some(schedule) => (schedule), None => { "POST /hooks/" (trigger.name) } } } }
        td { @for at in &trigger.next { div { (time(*at)) } } }
        td { @if let Some(job_id) = trigger.last_job { (job_link(job_id)) } @if trigger.queued > 0 { " " small.muted { (trigger.queued) " queued" } } }
    } } };
    table(
        &["Trigger", "When", "Next times", "Last scheduled job"],
        rows,
        "No trigger is configured. Add one under `[serve.triggers]`.",
    )
}

fn webhooks(all: &[WebhookStatus]) -> Html {
    let rows = html! { @for endpoint in all { tr {
        td { (endpoint.name) }
        td.main { @match &endpoint.problem { Some(problem) => { (badge("failing")) " " (message(problem)) }, None => (badge("ok")) } }
        td.number { (count(endpoint.retrying)) @if endpoint.retrying >= 1000 { "+" } }
    } } };
    table(
        &["Endpoint", "State", "#Retrying"],
        rows,
        "No endpoint is configured. Add one under `[serve.webhooks]`.",
    )
}
