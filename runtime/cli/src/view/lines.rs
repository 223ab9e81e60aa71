//! Prints progress as lines: one for each `ProgressNote`, or one JSON object for each event.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use serde_json::{Value, json};

use crate::console::{CommandFailure, Console};
use crate::display;
use crate::view::escape;
use crate::view::progress::{ProgressHeader, ProgressNote, TaskEnd};

/// The maximum length of a detail in a line.
const DETAIL_CHARS_MAX: usize = 200;

/// Prints each event of a frame as one JSON object.
pub fn print_json_events(frame: &Frame, console: &mut Console) -> Result<(), CommandFailure> {
    for event in &frame.events {
        let value = serde_json::to_value(event).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        // The journal wraps the fields in an object keyed by the event's kind. Here the kind is a field of its own.
        let fields = match value {
            Value::Object(tagged) => tagged
                .into_iter()
                .next()
                .map_or(Value::Null, |(_, fields)| fields),
            other => other,
        };
        console.object(&json!({
            "job_id": frame.job_id,
            "seq": frame.seq,
            "at": frame.at,
            "event": event.kind(),
            "fields": super::legacy_fields::with_legacy_fields(fields),
        }))?;
    }
    Ok(())
}

pub(super) fn format_note(note: &ProgressNote) -> String {
    let short = |text: &str| display::shorten(text, DETAIL_CHARS_MAX);
    match note {
        ProgressNote::Submitted(ProgressHeader { job_id, name, model }) if model.is_empty() => {
            format!("{job_id} `{name}` started")
        }
        ProgressNote::Submitted(ProgressHeader { job_id, name, model }) => {
            format!("{job_id} `{name}` started with {model}")
        }
        ProgressNote::Resumed { job_id, epoch } => format!("{job_id} resumed, epoch {epoch}"),
        ProgressNote::Planned { nodes, author } => plan_line(nodes, author),
        ProgressNote::PlanRefused { reasons } => format!("plan rejected: {}", reasons.join("; ")),
        ProgressNote::Expanded { node, items } => {
            format!("{node}: {}", display::count_with_noun(*items, "item"))
        }
        ProgressNote::Skipped { node, detail } => format!("{node}: skipped ({detail})"),
        ProgressNote::Replanned { nodes, reason } => {
            let reason = display::shorten(reason, DETAIL_CHARS_MAX);
            let new = if nodes.is_empty() { "" } else { "; new: " };
            format!("plan changed: {reason}{new}{}", nodes.join(", "))
        }
        ProgressNote::Invalidated { task, because } => {
            let because = display::shorten(because, DETAIL_CHARS_MAX);
            format!("{task}: invalidated, running again ({because})")
        }
        ProgressNote::Rejected {
            task,
            reasons,
            is_last,
        } => {
            let reasons: Vec<String> = reasons.iter().map(ToString::to_string).collect();
            let what = if *is_last {
                "rejected"
            } else {
                "returned for revision"
            };
            format!("{task}: {what} ({})", reasons.join(", "))
        }
        ProgressNote::Escalated { task, from, reason } => {
            let what = if *reason == ReasonCode::Stalled {
                format!("{from} stalled")
            } else {
                format!("output of {from} rejected ({reason})")
            };
            format!("{task}: {what}, escalating to a larger model")
        }
        ProgressNote::Retried { task, detail, reason } => {
            let what = match reason {
                None => "restarting",
                Some(_) => "stalled, restarting",
            };
            format!("{task}: {what} ({})", short(detail))
        }
        ProgressNote::Asked {
            task,
            question,
            about,
        } => {
            let about = about
                .iter()
                .map(|(node, output)| format!("; {node}: {}", short(output)));
            let about = about.collect::<Vec<_>>().concat();
            escape::line(&format!("{task}: asks: {}{about}", short(question)))
        }
        ProgressNote::Answered { task, answer, by } => {
            let by = by.as_deref().unwrap_or("the plan's default, after the timeout");
            format!("{task}: answered: {} (by {by})", short(answer))
        }
        ProgressNote::Call { task, text, .. } => format!("{task}: {text}"),
        ProgressNote::Compensating => "undoing the job's writes, the latest first".to_owned(),
        ProgressNote::Table(text) => format!("table: {text}"),
        ProgressNote::Rows(rows, spent) => format!(
            "rows: {}/{}, {} failed, {}",
            rows.ended(),
            rows.total.unwrap_or(0),
            rows.failed,
            display::cost(spent)
        ),
        ProgressNote::TaskEnded(end) => task_end_line(end),
        ProgressNote::Exhausted(dimension) => format!("budget: {dimension} limit reached"),
    }
}

fn task_end_line(end: &TaskEnd) -> String {
    let (position, total) = end.position;
    let place = match total {
        Some(1) => String::new(),
        Some(total) => format!(" {position}/{total}"),
        None => format!(" {position}"),
    };
    let mut parts = vec![format!("{}{place}: {}", end.task, end.status)];
    if let Some(reason) = end.reason {
        parts.push(format!(" ({reason})"));
    }
    if let Some(model) = &end.model {
        parts.push(format!(" with {model}"));
    }
    if end.reused {
        parts.push(", reused".to_owned());
    } else if end.status == TaskStatus::Succeeded && !end.spent.is_zero() {
        parts.push(format!(", {}", display::cost(&end.spent)));
    }
    if !end.detail.is_empty() {
        parts.push(format!(": {}", display::shorten(&end.detail, DETAIL_CHARS_MAX)));
    }
    parts.concat()
}

/// Formats a plan as one line, and names the plan's author if a model wrote it.
fn plan_line(nodes: &[String], author: &str) -> String {
    let nodes = nodes.join(" -> ");
    if author == "spec" || author.starts_with("template:") {
        return format!("plan: {nodes}");
    }
    format!("plan: {nodes} (by {author})")
}

#[cfg(test)]
mod tests;
