//! Tests of the size limits on a worker's output.

use super::*;

#[test]
fn work_is_kept_up_to_the_bound() {
    let event = |bytes: usize| {
        event_of(Ok(vec![0; bytes]), crate::testing::roles(), |_| {
            AgentEvent::Finished
        })
    };
    assert!(matches!(event(WORK_BYTES_MAX), Ok(AgentEvent::Finished)));
    let violations = event(WORK_BYTES_MAX + 1).expect_err("it is too long");
    assert_eq!(violations[0].reason, ReasonCode::ContractViolation);
}

#[test]
fn a_text_is_short_up_to_the_bound() {
    let text = |bytes: usize| Value::String("x".repeat(bytes));
    assert!(is_short(&text(SHORT_BYTES_MAX)));
    assert!(!is_short(&text(SHORT_BYTES_MAX + 1)));
}
