//! Detection of title lines.

use super::{TITLE_BYTES_MAX, is_title};

#[test]
fn a_line_above_the_bound_is_no_title() {
    let is_underlined_title = |bytes: usize| is_title(&"x".repeat(bytes), bytes);
    assert!(is_underlined_title(TITLE_BYTES_MAX) && !is_underlined_title(TITLE_BYTES_MAX + 1));
}
