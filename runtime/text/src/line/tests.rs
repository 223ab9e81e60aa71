//! Truncated text ends with an ellipsis and fits its limit.

use super::*;

#[test]
fn text_is_truncated_at_its_limit() {
    let check = |text: &str, expected: &str| assert_eq!(shorten(text, 3), expected, "{text:?}");
    check("", "");
    check(" äöü\n", "äöü");
    check("äöüß", "äö…");
    check("a  b\nc", "a …");
}
