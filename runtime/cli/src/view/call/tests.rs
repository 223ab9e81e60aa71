//! A call as an approver sees it.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ApprovalId, TaskId, ToolCallId};
use anthill_kit::jobs::job_row;
use serde_json::json;

use super::*;

/// Returns a refund that has one of two approvals.
pub(crate) fn refund(state: CallState) -> CallView {
    let job = job_row();
    let terms = json!({ "binding": Digest::of(b""), "quorum": 2, "approvers": [], "expires_at": 86_400_000 });
    let view = json!({
        "call_id": ToolCallId::from_bytes([1; 16]), "job_id": job.job_id, "position": 0, "tenant": job.tenant,
        "task_id": TaskId::from_bytes([2; 16]), "tool": "refund", "effect": "irreversible", "state": state,
        "detail": "above 50", "decision": "ask", "rule": "large", "arguments_digest": Digest::of(b""),
        "approval": { "approval_id": ApprovalId::from_bytes([3; 16]), "terms": terms, "approved_by": ["ann"] },
        "sends": 0, "at": 0, "updated_at": 0, "arguments": { "amount": 80, "order": "7" },
    });
    serde_json::from_value(view).expect("a call")
}

#[test]
fn an_agent_cannot_add_lines_or_hide_arguments() {
    let mut view = refund(CallState::Waiting);
    let long = "x".repeat(100_000);
    view.arguments["note"] = json!(format!("\u{202e}{long}"));
    view.reason = Some("fine\n  approved   2 of 2\u{1b}[8m".to_owned());
    let lines = detail_lines(&view, &job_row());
    let approved: Vec<_> = lines
        .iter()
        .filter(|line| line.starts_with("  approved"))
        .collect();
    assert_eq!(approved, ["  approved   1 of 2, by ann"]);
    assert!(!lines.concat().contains(['\n', '\u{1b}', '\u{202e}']));
    assert!(lines.concat().contains(&format!("\"\\u202e{long}\"")));
}

#[test]
fn the_goal_is_shown_if_the_agent_gave_no_reason() {
    let shown = detail_lines(&refund(CallState::Waiting), &job_row()).join("\n");
    let expected = format!("the agent gave none\n  goal       \"{}\"", job_row().goal);
    assert!(shown.contains(&expected), "{shown}");
}
