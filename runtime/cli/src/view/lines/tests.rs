//! Tests of truncating the detail in a progress line.

use super::*;

#[test]
fn a_long_detail_is_truncated() {
    let line = |chars: usize| {
        format_note(&ProgressNote::Invalidated {
            task: "read".to_owned(),
            because: "x".repeat(chars),
        })
    };
    let whole = "x".repeat(DETAIL_CHARS_MAX);
    assert!(line(DETAIL_CHARS_MAX).ends_with(&format!("({whole})")));
    assert!(line(DETAIL_CHARS_MAX + 1).ends_with(&format!("({}…)", &whole[1..])));
}
