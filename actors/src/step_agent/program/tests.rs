//! Tests of the errors for a program that fails or violates the protocol.

use super::*;

#[test]
fn an_invalid_line_is_truncated_in_the_error() {
    let whole = "ä".repeat(LINE_CHARS_MAX);
    for line in [whole.clone(), format!("{whole}ä")] {
        let error = serde_json::from_str::<ProgramMessage>(&line).expect_err("it is no word");
        let told = invalid_line_message(line.as_bytes(), &error);
        assert!(told.starts_with(&format!("invalid line `{whole}`: ")), "{told}");
    }
}

#[test]
fn a_programs_failure_message_is_truncated() {
    let whole = "ä".repeat(DETAIL_CHARS_MAX);
    for detail in [whole.clone(), format!("{whole}ä")] {
        assert_eq!(truncate_detail(&detail), whole);
    }
}
