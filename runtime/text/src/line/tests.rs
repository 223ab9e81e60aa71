//! Truncated text ends with an ellipsis and fits its limit.

use super::*;

#[test]
fn a_text_is_cut_at_its_bound() {
    let check = |text: &str, expected: &str| assert_eq!(shortened(text, 3), expected, "{text:?}");
    check("", "");
    check(" äöü\n", "äöü");
    check("äöüß", "äö…");
    check("a  b\nc", "a …");
}
