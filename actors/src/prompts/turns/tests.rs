//! Tests of the feedback that a model gets about its violations.

use anthill_contracts::job::task::ReasonCode;

use super::*;

#[test]
fn a_long_violation_is_truncated() {
    let reason = ReasonCode::ContractViolation;
    let whole = "ä".repeat(DETAIL_CHARS_MAX);
    for detail in [whole.clone(), format!("{whole}ä")] {
        let told = format_violation(&Violation { reason, detail }, crate::testing::roles());
        let shown = told
            .strip_prefix("contract_violation: ")
            .expect("the reason comes first");
        assert_eq!(shown.chars().count(), DETAIL_CHARS_MAX);
    }
}

#[test]
fn violations_over_the_limit_are_only_counted() {
    let told = |count: usize| {
        let flaw = Violation {
            reason: ReasonCode::ContractViolation,
            detail: "wrong".to_owned(),
        };
        let Message::User { text, .. } =
            rejection_message(&vec![flaw; count], crate::testing::roles(), false)
        else {
            panic!("it is told as a user's turn");
        };
        (
            text.matches(": wrong").count(),
            text.contains("and 1 more of this kind"),
        )
    };
    assert_eq!(told(VIOLATIONS_MAX), (VIOLATIONS_MAX, false));
    assert_eq!(told(VIOLATIONS_MAX + 1), (VIOLATIONS_MAX, true));
}

#[test]
fn fence_names_are_cached_per_result() {
    let names = FenceNames::default();
    // Each result is dropped before the next one is made, which may come to lie in its place.
    for text in ["one", "two", "one"] {
        let output = Arc::new(ToolOutput::failure(text));
        assert_eq!(names.name_for(&output), fence::name(text));
        assert_eq!(names.name_for(&output), fence::name(text), "it is kept");
    }
}
