//! Tests of the display of a conversation.

use super::*;

#[test]
fn a_long_conversation_line_is_truncated() {
    let longest = "x".repeat(LINE_CHARS_MAX);
    assert_eq!(format_transcript_line('>', &longest), format!("> {longest}"));
    let cut = format_transcript_line('>', &format!("{longest}x"));
    assert_eq!(
        (cut.chars().count(), cut.ends_with('…')),
        (LINE_CHARS_MAX + 2, true)
    );
}
