//! Output over the limit is truncated and marked as truncated.

use super::*;

#[test]
fn output_within_the_limit_has_no_marker() {
    let mut capped = CappedToolOutput::default();
    assert_eq!(capped.push(&"a".repeat(OUTPUT_BYTES_MAX)), PushOutcome::Included);
    let output = capped.finish("unused");
    assert_eq!((output.text.len(), output.truncated), (OUTPUT_BYTES_MAX, false));
}

#[test]
fn first_overflowing_part_ends_the_output() {
    let mut capped = CappedToolOutput::default();
    assert_eq!(capped.push("first\n"), PushOutcome::Included);
    assert_eq!(capped.push(&"b".repeat(OUTPUT_BYTES_MAX)), PushOutcome::Full);
    assert_eq!(capped.push("late\n"), PushOutcome::Full);
    let output = capped.finish("ask for less");
    assert_eq!(
        output.text,
        format!(
            "first\n[cut: 6 of {} bytes shown; ask for less]\n",
            OUTPUT_BYTES_MAX + 11
        )
    );
    assert!(output.truncated && output.ok);
}
