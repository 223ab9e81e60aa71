//! The detail view of a call in the effect ledger, for a person who approves or resolves it.

use anthill_contracts::job::call::{Approval, CallState};
use anthill_contracts::ports::calls::{CallRow, CallView};
use anthill_contracts::ports::store::JobRow;

use crate::display;
use crate::invocation::CliInvocation;
use crate::view::escape;
use crate::view::fields::LabelledLines;

pub const LABEL_WIDTH: usize = 10;

/// Returns a human-readable label for a state.
pub const fn state_label(state: CallState) -> &'static str {
    match state {
        CallState::Waiting => "waiting for approval",
        CallState::InDoubt => "in doubt",
        CallState::Drafted => "drafted, not executed",
        other => other.as_str(),
    }
}

/// Returns the number of approvals given and required, such as `1 of 2`.
pub fn approval_count_label(approval: &Approval) -> String {
    format!("{} of {}", approval.approved_by.len(), approval.terms.quorum)
}

/// Returns the policy decision with its rule.
pub fn describe_decision(row: &CallRow) -> String {
    let decision = row.decision.as_str();
    match &row.rule {
        Some(rule) => format!("{decision}, by rule {}", escape::line(rule)),
        None => format!("{decision}, by default"),
    }
}

/// Returns the heading and every field of a call. The arguments come last, so that nothing scrolls them off the screen.
pub fn detail_lines(view: &CallView, job: &JobRow) -> Vec<String> {
    let row = &view.row;
    let mut fields = LabelledLines::default();
    fields.add("job", [format!("{} `{}`", job.job_id, job.name)]);
    fields.add("tenant", [row.tenant.to_string()]);
    fields.add("submitter", row.submitter.as_deref().map(escape::line));
    let item = row.label.as_deref().map(escape::quoted);
    let item = item.map_or_else(String::new, |item| format!(" on {item}"));
    fields.add("task", [format!("{}{item}", row.task_id)]);
    fields.add("role", row.role.as_deref().map(escape::line));
    fields.add("effect", [row.effect.as_str().to_owned()]);
    fields.add("key", [row.call_id.to_string()]);
    fields.add("undoes", row.undoes.map(|call_id| call_id.to_string()));
    fields.add("replays", row.replays.map(|call_id| call_id.to_string()));
    fields.add("policy", [describe_decision(row)]);
    fields.add(
        "message",
        (!row.detail.is_empty()).then(|| escape::line(&row.detail)),
    );
    if let Some(approval) = &row.approval {
        add_approval(&mut fields, approval);
    }
    fields.add("settled by", row.settled_by.as_deref().map(escape::line));
    let sends = display::count_with_noun(u64::from(row.sends), "time");
    fields.add("sent", (row.sends > 0).then(|| format!("at most {sends}")));
    fields.add("updated", [display::timestamp(row.updated_at)]);
    fields.add("result", view.result.as_deref().map(escape::line));
    if let Some(reason) = view.reason.as_deref().filter(|reason| !reason.trim().is_empty()) {
        // For a `tool` node or a compensation, the runtime wrote the reason, so it needs no warning.
        let is_agent = row.role.as_ref().is_none_or(|role| !role.starts_with("tool:"));
        let warning = is_agent.then(|| "the agent's own words, not verified:".to_owned());
        fields.add("reason", warning.into_iter().chain([escape::quoted(reason)]));
    } else {
        fields.add("reason", ["the agent gave none".to_owned()]);
        fields.add("goal", [escape::quoted(&job.goal)]);
    }
    fields.add("unedited", view.requested.iter().flat_map(escape::indented));
    fields.add("arguments", escape::indented(&view.arguments));
    let heading = format!("`{}`: {}", escape::line(&row.tool), state_label(row.state));
    std::iter::once(heading)
        .chain(fields.lines(LABEL_WIDTH))
        .collect()
}

fn add_approval(fields: &mut LabelledLines, approval: &Approval) {
    let names = |names: &[String]| (!names.is_empty()).then(|| escape::line(&names.join(", ")));
    let by = names(&approval.approved_by).map_or_else(String::new, |names| format!(", by {names}"));
    fields.add("approval", [approval.approval_id.to_string()]);
    fields.add("approved", [format!("{}{by}", approval_count_label(approval))]);
    fields.add("approvers", names(&approval.terms.approvers));
    fields.add(
        "expires",
        [format!("{} UTC", display::timestamp(approval.terms.expires_at))],
    );
}

/// Returns the commands that answer a call, if it waits for a person.
pub fn answer_commands(row: &CallRow, call: &CliInvocation) -> Vec<String> {
    let (id, forms) = match (row.state, &row.approval) {
        (CallState::Waiting, Some(approval)) => (
            approval.approval_id.to_string(),
            [
                ("approval approve", ""),
                ("approval approve", " --set NAME=VALUE"),
                ("approval deny", " --because TEXT"),
            ],
        ),
        (CallState::InDoubt, _) => (
            row.call_id.to_string(),
            [" --done", " --failed", " --retry"].map(|flag| ("effect resolve", flag)),
        ),
        _ => return Vec::new(),
    };
    let commands = forms.map(|(verb, flags)| call.command(&format!("{verb} {id}{flags}")));
    commands.into()
}

/// Returns the command that shows a call.
pub fn show_command(row: &CallRow, call: &CliInvocation) -> String {
    match row.approval.as_ref().filter(|_| row.state == CallState::Waiting) {
        Some(approval) => call.command(&format!("approval show {}", approval.approval_id)),
        None => call.command(&format!("effect show {}", row.call_id)),
    }
}

#[cfg(test)]
pub(crate) mod tests;

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    answer_commands as answers, approval_count_label as tally, describe_decision as decision,
    detail_lines as sheet, state_label as state,
};
