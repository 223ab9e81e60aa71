//! Detection of title lines.

use super::{TITLE_BYTES_MAX, is_title};

#[test]
fn overlong_line_is_not_a_title() {
    let is_underlined_title = |bytes: usize| is_title(&"x".repeat(bytes), bytes);
    assert!(is_underlined_title(TITLE_BYTES_MAX) && !is_underlined_title(TITLE_BYTES_MAX + 1));
}
