//! Tests of the message printed after an approval is answered.

use super::*;
use crate::view::call::tests::refund;

#[test]
fn an_approver_learns_what_happens_next() {
    let check = |state, answered: u8, expected: &str| {
        let answer = CallAnswer::Approval(ApprovalId::from_bytes([answered; 16]), ApprovalVerdict::Approve);
        let outcome = answer.describe_outcome(&refund(state).row, &CliInvocation::default());
        assert!(outcome.contains(expected), "{outcome}");
    };
    let current = ApprovalId::from_bytes([3; 16]);
    check(
        CallState::Waiting,
        3,
        "has 1 of 2 approvals and waits for 1 more approver",
    );
    check(CallState::Waiting, 4, &format!("under the new ID {current}"));
    check(CallState::Allowed, 3, "is approved; job_");
    check(CallState::Denied, 3, "but is now denied: above 50");
}
