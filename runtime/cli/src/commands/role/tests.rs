//! Tests of the display of a conversation.

use super::*;

#[test]
fn a_line_of_the_conversation_is_cut_above_the_bound() {
    let longest = "x".repeat(LINE_CHARS_MAX);
    assert_eq!(spoken('>', &longest), format!("> {longest}"));
    let cut = spoken('>', &format!("{longest}x"));
    assert_eq!(
        (cut.chars().count(), cut.ends_with('…')),
        (LINE_CHARS_MAX + 2, true)
    );
}
