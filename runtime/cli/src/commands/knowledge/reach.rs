//! Prints the impact of a revocation.

use anthill_contracts::knowledge::report::Reach;

use crate::console::{Console, Failure};
use crate::words;

/// Maximum number of lines per list in text output. `--json` has all entries.
const LINES_MAX: usize = 20;

pub(super) fn show(reach: &Reach, console: &mut Console) -> Result<u8, Failure> {
    if console.is_json() {
        console.document(reach)?;
        return Ok(0);
    }
    console.line(format!(
        "{} revoked: {} directly, {} derived",
        words::counted(reach.revoked.len() as u64, "signal"),
        reach.named.len(),
        reach.revoked.len().saturating_sub(reach.named.len())
    ))?;
    let signals: Vec<String> = reach.revoked.iter().map(ToString::to_string).collect();
    lines("", &signals, console)?;
    let tasks: Vec<String> = reach
        .tasks
        .iter()
        .map(|task| format!("{} of {}", task.task_id, task.job_id))
        .collect();
    lines("affected tasks", &tasks, console)?;
    let artifacts: Vec<String> = reach
        .artifacts
        .iter()
        .map(|made| {
            format!(
                "{} `{}` version {} of {}",
                made.artifact_id, made.name, made.version, made.job_id
            )
        })
        .collect();
    lines("artifacts of these tasks", &artifacts, console)?;
    let calls: Vec<String> = reach
        .tool_calls
        .iter()
        .map(|call| format!("{} `{}` of {}", call.call_id, call.tool, call.job_id))
        .collect();
    lines("tool calls of these tasks", &calls, console)?;
    if reach.recalls > 0 {
        let recalls = words::counted(reach.recalls, "recall");
        console.line(format!("shown in {recalls} of external agents"))?;
    }
    if let Some(elsewhere) = &reach.elsewhere {
        console.line(format!(
            "on {}: {} of {} affected",
            words::counted(elsewhere.nodes, "other node"),
            words::counted(elsewhere.runs, "run"),
            words::counted(elsewhere.jobs, "job"),
        ))?;
        if !elsewhere.unanswered.is_empty() {
            let waiting = elsewhere.unanswered.iter();
            let waiting: Vec<String> = waiting
                .map(|node| format!("{node} will receive the revocation when it reconnects"))
                .collect();
            lines("nodes that have not responded", &waiting, console)?;
        }
    }
    Ok(0)
}

fn lines(head: &str, lines: &[String], console: &mut Console) -> Result<(), Failure> {
    if !head.is_empty() {
        console.line(format!("{head}: {}", lines.len()))?;
    }
    shown(lines).iter().try_for_each(|line| console.line(line))
}

/// Returns the first lines, indented, followed by the number omitted.
fn shown(lines: &[String]) -> Vec<String> {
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
