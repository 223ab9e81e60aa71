//! Tests of turning paths into valid section titles.

use super::{TITLE_CHARS_MAX, path_title};

#[test]
fn a_long_path_is_truncated_at_the_start() {
    let whole = "é".repeat(TITLE_CHARS_MAX);
    assert_eq!(path_title(&whole), whole);
    let cut = path_title(&format!("{whole}x"));
    assert!(cut.starts_with('…') && cut.ends_with('x'), "{cut}");
    assert_eq!(cut.chars().count(), TITLE_CHARS_MAX);
}
