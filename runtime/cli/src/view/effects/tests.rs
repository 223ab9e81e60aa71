//! Tests of the effects in a job's summary.

use serde_json::json;

use super::*;
use crate::view::call::tests::refund;

fn shown(effects: &Effects) -> String {
    let fields = effects.fields(JobId::new(1, 1), &CliInvocation::default());
    fields.lines(8).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_job_without_effects_prints_nothing() {
    assert_eq!(shown(&Effects::default()), "");
}

#[test]
fn a_draft_lists_whole_arguments() {
    let mut view = refund(CallState::Drafted);
    view.arguments = json!("x".repeat(2 * ARGUMENTS_CHARS_MAX));
    let expected = format!(
        "refund {}\n             policy: ask, by rule large",
        view.arguments
    );
    let shown = shown(&Effects {
        draft: true,
        calls: vec![view],
        ..Effects::default()
    });
    assert!(shown.starts_with("  draft    no write was executed"), "{shown}");
    assert!(shown.ends_with(&expected), "{shown}");
}

#[test]
fn waiting_calls_above_the_limit_are_counted() {
    for (waiting, has_more) in [(WAITING_MAX, false), (WAITING_MAX + 1, true)] {
        let mut effects = Effects::default();
        effects.counts.waiting = waiting as u64;
        assert_eq!(
            shown(&effects).contains("1 more: anthill approval list"),
            has_more
        );
    }
}
