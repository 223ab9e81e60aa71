//! The two compatibility guarantees: data stored by a release opens intact, and programs written against a release keep
//! working.
//!
//! `tests/compat/` holds each release's data and public surface; its README explains how to add a release.

mod data;
pub(crate) mod fixture;
mod newer;
mod prompts;
mod surface;
mod upgrade;

#[test]
fn approval_commands_can_still_be_matched_exhaustively() {
    use anthill::commands::ApprovalCommand::{Approve, Deny, List, Show};

    let words = ["anthill", "approval", "show", "one", "--json"];
    let arguments = anthill::commands::parse(words.map(Into::into)).expect("a command");
    let anthill::commands::CliCommand::Approval(command) = arguments.command else {
        panic!("another command");
    };
    let id = match command {
        List { .. } => None,
        Show { id } | Approve { id, .. } | Deny { id, .. } => Some(id),
    };
    assert_eq!(id.as_deref(), Some("one"));
    assert!(arguments.common.json);
}
