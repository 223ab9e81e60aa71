//! The live supervision tree of each node, and the confirmation page for crashing an actor.

use anthill_api::actors::branch_prefixes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::actor_tree::{ActorKind, ActorRow, ActorTree, NodeTree};
use anthill_contracts::ports::identity::CallerRole;
use anthill_text::humanize::count;
use maud::{Html, html};

use crate::layout::PageContent;
use crate::visit::Visit;
use crate::widgets::{badge, message, render_loaded, table};

const COLUMNS: [&str; 7] = [
    "Actor",
    "Work",
    "State",
    "#Mailbox",
    "#Restarts",
    "Last cause",
    "",
];

pub(super) async fn page(visit: &Visit) -> PageContent {
    let tree = visit.api.get::<ActorTree>("tree", &[]).await;
    let content = html! {
        h1 { "Supervision tree" }
        p.muted { "The supervisors and actors that are alive now. A job that is paused or has ended has none." }
        div #actors { (render_loaded(&tree, |tree| html! { @for node in &tree.nodes { (node_tree(visit, node)) } })) }
    };
    PageContent::live("Supervision tree", content)
}

fn node_tree(visit: &Visit, node: &NodeTree) -> Html {
    let rows = html! { @for (branch, row) in branch_prefixes(&node.actors).into_iter().zip(&node.actors) { tr {
        td { span.branch { (branch) } (actor_name(row)) }
        td.text {
            @if let Some(strategy) = row.strategy { code { (strategy.as_str()) } " " }
            (row.assignment.as_deref().unwrap_or_default())
        }
        td { (badge(row.state.as_str())) }
        td.number { @if let Some(mailbox) = row.mailbox { (count(mailbox)) } }
        td.number { @if row.id.is_some() { (count(row.restarts.into())) } }
        td.text { (message(row.last_cause.as_deref().unwrap_or_default())) }
        td { @if let Some(id) = row.id.as_ref().filter(|_| row.can_crash() && visit.has_role(CallerRole::Operator)) {
            a href=(visit.link("tree/crash", &[("actor", id)])) { "Crash…" }
        } }
    } } };
    html! { section {
        (table(&COLUMNS, rows, &format!("Node {}: {}", node.name, node.error.as_deref().unwrap_or_default())))
        @if node.omitted > 0 { p.muted { (count(node.omitted)) " more jobs and agents are not shown." } }
    } }
}

fn actor_name(row: &ActorRow) -> Html {
    match (row.job_id, row.task_id) {
        (Some(job_id), Some(task_id)) => html! {
            a href={ "jobs/" (job_id) "/tasks/" (task_id) } { (row.role.as_ref().unwrap_or(&row.name)) }
            @if row.role.as_ref().is_some_and(|role| *role != row.name) { " " span.muted { (row.name) } }
        },
        (Some(job_id), None) if row.kind == ActorKind::Supervisor => {
            html! { a href={ "jobs/" (job_id) } { (row.name) } }
        }
        _ => html! { (row.name) },
    }
}

pub(super) fn confirm(visit: &Visit) -> Result<PageContent, UserError> {
    visit.require(CallerRole::Operator)?;
    let actor = visit.query.get("actor");
    let content = html! { div.card.column {
        h1 { "Crash " code { (actor) } "?" }
        p { "Its supervisor restarts it, or escalates if that exceeds its limit. Model calls in flight are lost and charged, and a write in flight may end up in doubt. The audit log records this." }
        (visit.form(&visit.link("tree/crash", &[]), html! {
            input type="hidden" name="actor" value=(actor);
            input type="hidden" name="then" value="tree";
            div.answers { button.danger { "Confirm" } a.button href="tree" { "Back" } }
        }))
    } };
    Ok(PageContent::non_live("Confirm", content))
}
