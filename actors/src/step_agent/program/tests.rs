//! Tests of the errors for a program that fails or violates the protocol.

use super::*;

#[test]
fn a_line_that_is_no_word_is_shown_up_to_the_bound() {
    let whole = "ä".repeat(LINE_CHARS_MAX);
    for line in [whole.clone(), format!("{whole}ä")] {
        let error = serde_json::from_str::<Word>(&line).expect_err("it is no word");
        let told = no_word(line.as_bytes(), &error);
        assert!(told.starts_with(&format!("invalid line `{whole}`: ")), "{told}");
    }
}

#[test]
fn what_a_program_says_of_its_failure_is_cut_at_the_bound() {
    let whole = "ä".repeat(DETAIL_CHARS_MAX);
    for detail in [whole.clone(), format!("{whole}ä")] {
        assert_eq!(shortened(&detail), whole);
    }
}
