//! Tests of the report of an agent that panics.

use super::*;

#[test]
fn a_panic_message_is_truncated() {
    let whole = "ä".repeat(PANIC_CHARS_MAX);
    for words in [whole.clone(), format!("{whole}ä")] {
        assert_eq!(panic_message(&words), format!("panicked: {whole}"));
    }
}
