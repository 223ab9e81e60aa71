//! Prints the impact of a revocation.

use anthill_contracts::knowledge::report::RevocationImpact;

use crate::console::{CommandFailure, Console};
use crate::display;

/// Maximum number of lines per list in text output. `--json` has all entries.
const LINES_MAX: usize = 20;

pub(super) fn show(impact: &RevocationImpact, console: &mut Console) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(impact)?;
        return Ok(0);
    }
    console.line(format!(
        "{} revoked: {} directly, {} derived",
        display::count_with_noun(impact.revoked.len() as u64, "signal"),
        impact.named.len(),
        impact.revoked.len().saturating_sub(impact.named.len())
    ))?;
    let signals: Vec<String> = impact.revoked.iter().map(ToString::to_string).collect();
    print_list("", &signals, console)?;
    let tasks: Vec<String> = impact
        .tasks
        .iter()
        .map(|task| format!("{} of {}", task.task_id, task.job_id))
        .collect();
    print_list("affected tasks", &tasks, console)?;
    let artifacts: Vec<String> = impact
        .artifacts
        .iter()
        .map(|made| {
            format!(
                "{} `{}` version {} of {}",
                made.artifact_id, made.name, made.version, made.job_id
            )
        })
        .collect();
    print_list("artifacts of these tasks", &artifacts, console)?;
    let calls: Vec<String> = impact
        .tool_calls
        .iter()
        .map(|call| format!("{} `{}` of {}", call.call_id, call.tool, call.job_id))
        .collect();
    print_list("tool calls of these tasks", &calls, console)?;
    if impact.recalls > 0 {
        let recalls = display::count_with_noun(impact.recalls, "recall");
        console.line(format!("shown in {recalls} of external agents"))?;
    }
    if let Some(elsewhere) = &impact.elsewhere {
        console.line(format!(
            "on {}: {} of {} affected",
            display::count_with_noun(elsewhere.nodes, "other node"),
            display::count_with_noun(elsewhere.runs, "run"),
            display::count_with_noun(elsewhere.jobs, "job"),
        ))?;
        if !elsewhere.unanswered.is_empty() {
            let waiting = elsewhere.unanswered.iter();
            let waiting: Vec<String> = waiting
                .map(|node| format!("{node} will receive the revocation when it reconnects"))
                .collect();
            print_list("nodes that have not responded", &waiting, console)?;
        }
    }
    Ok(0)
}

fn print_list(head: &str, lines: &[String], console: &mut Console) -> Result<(), CommandFailure> {
    if !head.is_empty() {
        console.line(format!("{head}: {}", lines.len()))?;
    }
    truncate_lines(lines)
        .iter()
        .try_for_each(|line| console.line(line))
}

/// Returns the first lines, indented, followed by the number omitted.
fn truncate_lines(lines: &[String]) -> Vec<String> {
    let first = lines.iter().take(LINES_MAX);
    let mut shown: Vec<String> = first.map(|line| format!("  {line}")).collect();
    if lines.len() > LINES_MAX {
        let more = lines.len() - LINES_MAX;
        shown.push(format!("  and {more} more; `--json` lists them all"));
    }
    shown
}

#[cfg(test)]
mod tests;
