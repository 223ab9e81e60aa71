//! Tests of the signal tables: cell truncation and clamping of outcome differences.

use super::*;

#[test]
fn a_difference_of_outcomes_is_never_larger_than_all_of_one() {
    for (value, expected) in [(0.25, "+0.250"), (1.4, "+1.000"), (-1.01, "-1.000")] {
        assert_eq!(signed(value), expected);
    }
}

#[test]
fn what_a_signal_says_is_cut_above_the_bound() {
    let longest = "x".repeat(BODY_CHARS_MAX);
    assert_eq!(in_cell(&longest), longest);
    let cut = in_cell(&format!("{longest}x"));
    assert_eq!((cut.chars().count(), cut.ends_with('…')), (BODY_CHARS_MAX, true));
}
