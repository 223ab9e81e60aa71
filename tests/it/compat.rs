//! The two compatibility promises: data that a release stored opens whole, and programs written against a release keep working.
//!
//! `tests/compat/` holds what each release wrote and offered; its README explains how to add one.

mod data;
pub(crate) mod fixture;
mod newer;
mod prompts;
mod surface;
mod upgrade;

#[test]
fn a_program_can_still_match_the_approval_commands_exhaustively() {
    use anthill::commands::ApprovalCommand::{Approve, Deny, List, Show};

    let words = ["anthill", "approval", "show", "one", "--json"];
    let arguments = anthill::commands::parse(words.map(Into::into)).expect("a command");
    let anthill::commands::Command::Approval(command) = arguments.command else {
        panic!("another command");
    };
    let id = match command {
        List { .. } => None,
        Show { id } | Approve { id, .. } | Deny { id, .. } => Some(id),
    };
    assert_eq!(id.as_deref(), Some("one"));
    assert!(arguments.common.json);
}
