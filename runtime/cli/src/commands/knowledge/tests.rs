//! Tests of the signal tables: cell truncation and clamping of outcome differences.

use super::*;

#[test]
fn outcome_difference_is_clamped_to_one() {
    for (value, expected) in [(0.25, "+0.250"), (1.4, "+1.000"), (-1.01, "-1.000")] {
        assert_eq!(format_gain(value), expected);
    }
}

#[test]
fn long_signal_text_is_truncated() {
    let longest = "x".repeat(BODY_CHARS_MAX);
    assert_eq!(shorten_for_cell(&longest), longest);
    let cut = shorten_for_cell(&format!("{longest}x"));
    assert_eq!((cut.chars().count(), cut.ends_with('…')), (BODY_CHARS_MAX, true));
}
