//! Tests of the report of an agent that panics.

use super::*;

#[test]
fn the_words_of_a_panic_are_cut_at_the_bound() {
    let whole = "ä".repeat(PANIC_CHARS_MAX);
    for words in [whole.clone(), format!("{whole}ä")] {
        assert_eq!(words_of(&words), format!("panicked: {whole}"));
    }
}
