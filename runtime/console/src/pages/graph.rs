//! Draws a plan as a graph. Each node is placed one column to the right of its rightmost dependency.

use anthill_api::tree::{JobTaskTree, NodeTotals};
use anthill_contracts::job::budget::Usd;
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_text::line::shorten;
use maud::{Html, html};

use crate::visit::Visit;

const WIDTH: usize = 176;
const HEIGHT: usize = 68;
const GAP_X: usize = 44;
const GAP_Y: usize = 20;

/// Returns each dependency as the indexes of the earlier and the later node.
fn edges(plan: &Plan) -> Vec<(usize, usize)> {
    let mut edges = Vec::new();
    for (to, node) in plan.iter().enumerate() {
        let names = node.deps.iter().chain(&node.over).chain(&node.after);
        edges.extend(names.filter_map(|name| Some((plan.iter().position(|known| known.id == *name)?, to))));
    }
    edges.sort_unstable();
    edges.dedup();
    edges
}

/// Returns the top left corner of each node.
fn positions(nodes: usize, edges: &[(usize, usize)]) -> Vec<(usize, usize)> {
    let mut columns = vec![0; nodes];
    for _ in 0..nodes {
        for (from, to) in edges {
            columns[*to] = columns[*to].max(columns[*from] + 1);
        }
    }
    let row = |index: usize| {
        columns[..index]
            .iter()
            .filter(|column| **column == columns[index])
            .count()
    };
    (0..nodes)
        .map(|index| {
            (
                2 + columns[index] * (WIDTH + GAP_X),
                2 + row(index) * (HEIGHT + GAP_Y),
            )
        })
        .collect()
}

pub(super) fn plan(visit: &Visit, plan: &Plan, tree: Option<&JobTaskTree>) -> Html {
    let edges = edges(plan);
    let places = positions(plan.nodes.len(), &edges);
    let (right, bottom) = places
        .iter()
        .fold((0, 0), |(right, bottom), (x, y)| (right.max(*x), bottom.max(*y)));
    html! { div.scroll.padded tabindex="0" {
        svg.plan width=(right + WIDTH + 2) height=(bottom + HEIGHT + 2) role="group" aria-label="The plan's nodes, from first to last" {
            @for (from, to) in &edges {
                @let ((x1, y1), (x2, y2)) = ((places[*from].0 + WIDTH, places[*from].1 + HEIGHT / 2), (places[*to].0, places[*to].1 + HEIGHT / 2));
                // An edge that skips a column passes between the rows.
                @let detour = if x2 > x1 + GAP_X { format!("C{0} {y1} {0} {1} {2} {1}H{3}", x1 + GAP_X / 2, y1 + HEIGHT / 2 + GAP_Y / 2, x1 + GAP_X, x2 - GAP_X) } else { String::new() };
                @let y = if detour.is_empty() { y1 } else { y1 + HEIGHT / 2 + GAP_Y / 2 };
                path d=(format!("M{x1} {y1}{detour}C{0} {y} {0} {y2} {x2} {y2}m-6 -4l6 4l-6 4", x2.saturating_sub(GAP_X / 2))) {}
            }
            @for (node, (x, y)) in plan.iter().zip(&places) {
                a href={ (visit.link_with_query(&visit.path, &[("node", &node.id), ("from", "")])) "#task-list" } transform={ "translate(" (x) " " (y) ")" } {
                    (node_box(node, tree.and_then(|tree| tree.nodes.iter().find(|totals| totals.node == node.id))))
                }
            }
        }
    } }
}

fn node_box(node: &PlanNode, totals: Option<&NodeTotals>) -> Html {
    let state = match totals {
        Some(totals) if totals.failed > 0 => "failed",
        Some(totals) if totals.running > 0 => "running",
        Some(totals) if totals.succeeded == totals.tasks => "succeeded",
        _ => "pending",
    };
    let kind = node.role.as_ref().or(node.tool.as_ref()).map_or_else(
        || node.kind.as_str().to_owned(),
        |name| format!("{} · {name}", node.kind.as_str()),
    );
    html! {
        title { (node.id) ", " (kind) @if !node.deps.is_empty() { ", after " (node.deps.join(", ")) } }
        rect class=(state) width=(WIDTH) height=(HEIGHT) rx="8" {}
        text.name x="12" y="22" { (shorten(&node.id, 19)) }
        text x="12" y="39" { (shorten(&kind, 24)) }
        @if let Some(totals) = totals { text x="12" y="56" {
            (totals.succeeded) "/" (totals.tasks) " done · " @if totals.failed > 0 { (totals.failed) " failed" } @else { (Usd(totals.spent.usd_micro)) }
        } }
    }
}
