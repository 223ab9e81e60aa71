//! Tests of the size limits on a worker's output.

use super::*;

#[test]
fn oversized_work_is_a_contract_violation() {
    let event = |bytes: usize| {
        final_event(Ok(vec![0; bytes]), crate::testing::roles(), |_| {
            AgentEvent::Finished
        })
    };
    assert!(matches!(event(WORK_BYTES_MAX), Ok(AgentEvent::Finished)));
    let violations = event(WORK_BYTES_MAX + 1).expect_err("it is too long");
    assert_eq!(violations[0].reason, ReasonCode::ContractViolation);
}

#[test]
fn text_counts_as_short_up_to_the_limit() {
    let text = |bytes: usize| Value::String("x".repeat(bytes));
    assert!(is_short_text(&text(SHORT_BYTES_MAX)));
    assert!(!is_short_text(&text(SHORT_BYTES_MAX + 1)));
}
