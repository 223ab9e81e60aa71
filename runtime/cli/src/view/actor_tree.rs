//! Renders the live supervision tree as text.

use anthill_api::actors::branch_prefixes;
use anthill_contracts::ports::actor_tree::{ActorRow, NodeTree};

use crate::display;

/// Renders the trees under one heading. Lines are truncated to `width` characters.
pub(crate) fn render_lines(nodes: &[NodeTree], has_ids: bool, width: usize) -> Vec<String> {
    let named: Vec<Vec<(String, &ActorRow)>> = nodes.iter().map(named_rows).collect();
    let widths = named.iter().flatten().map(|(name, _)| name.chars().count());
    let left = widths.max().unwrap_or(0).max("ACTOR".len());
    let mut lines = vec![format!(
        "{:left$}  {:10} MAIL RESTARTS  {}",
        "ACTOR",
        "STATE",
        if has_ids { "ID" } else { "WORK" }
    )];
    for (node, rows) in nodes.iter().zip(named) {
        for (name, row) in rows {
            let mailbox = row.mailbox.map_or_else(String::new, display::count);
            let restarts = row
                .id
                .as_ref()
                .map_or_else(String::new, |_| display::count(row.restarts.into()));
            let state = row.state.as_str();
            lines.push(format!(
                "{name:left$}  {state:10} {mailbox:>4} {restarts:>8}  {}",
                last_column(row, has_ids)
            ));
            if let Some(cause) = &row.last_cause {
                let trunk: String = name.chars().take(2 * row.depth).collect();
                lines.push(format!(
                    "{}  last cause: {cause}",
                    trunk.replace('├', "│").replace('└', " ")
                ));
            }
        }
        lines.extend(
            node.error
                .iter()
                .map(|error| format!("node {}: {error}", node.name)),
        );
        if node.omitted > 0 {
            lines.push(format!(
                "and {} more; `anthill tree JOB` shows one job",
                display::count(node.omitted)
            ));
        }
    }
    lines
        .iter()
        .map(|line| truncate(&display::sanitize_line(line.trim_end()), width))
        .collect()
}

fn named_rows(node: &NodeTree) -> Vec<(String, &ActorRow)> {
    let rows = branch_prefixes(&node.actors).into_iter().zip(&node.actors);
    let named = rows.map(
        |(branch, row)| match row.role.as_ref().filter(|role| **role != row.name) {
            Some(role) => (format!("{branch}{role} {}", row.name), row),
            None => (format!("{branch}{}", row.name), row),
        },
    );
    named.collect()
}

fn last_column(row: &ActorRow, has_ids: bool) -> String {
    if has_ids {
        return row.id.clone().unwrap_or_default();
    }
    let strategy = row.strategy.map(|strategy| format!("[{}]", strategy.as_str()));
    let parts: Vec<String> = strategy.into_iter().chain(row.assignment.clone()).collect();
    parts.join(" ")
}

fn truncate(line: &str, width: usize) -> String {
    if line.chars().count() <= width {
        return line.to_owned();
    }
    line.chars().take(width.saturating_sub(1)).chain(['…']).collect()
}

/// Returns the columns and rows of the terminal on standard output, if it is one.
pub(crate) fn terminal_size() -> Option<(usize, usize)> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    (size.ws_col > 0).then(|| (size.ws_col.into(), size.ws_row.into()))
}
