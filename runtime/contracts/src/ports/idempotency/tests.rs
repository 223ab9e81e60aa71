//! Tests of idempotency key validation.

use super::*;

#[test]
fn a_key_is_short_visible_ascii() {
    let check = |key: &str, is_valid| assert_eq!(check_key(key).is_ok(), is_valid, "{key:?}");
    check(&"k".repeat(KEY_CHARS_MAX), true);
    check(&"k".repeat(KEY_CHARS_MAX + 1), false);
    check("01J/~!", true);
    for key in ["", "a b", "a\n", "é"] {
        check(key, false);
    }
}
