//! Tests of shortening long attempts, and of extracting lessons from multi-line answers.

use super::*;

#[test]
fn a_long_attempt_keeps_its_start_its_errors_and_its_end() {
    let filler = "tool: drei Flüge gefunden\n".repeat(400);
    let attempt =
        format!("Book it.\n{filler}tool: Error: the amount is wrong\n{filler}I gave up, ana@example.org.");
    let shown = excerpt(&attempt);
    assert!(shown.starts_with("Book it.") && shown.ends_with("I gave up, [email]."));
    assert!(shown.contains("Error: the amount is wrong") && shown.len() < 8100);
}

#[test]
fn a_lesson_includes_the_block_it_introduces() {
    let code = "Use cents:\n```sql\nSELECT total_cents\n```";
    for (answer, lesson) in [
        (&*format!("{code}\nHope this helps!"), Some(code)),
        ("Here is the lesson:\n\nUse cents.", Some("Use cents.")),
        (
            "To pay:\n1. Log in.\n2. Confirm.\n\nBye!",
            Some("To pay:\n1. Log in.\n2. Confirm."),
        ),
        ("The query becomes:", None),
        ("Lesson: None.", None),
        ("", None),
    ] {
        assert_eq!(parse_lesson(answer).map(|(_, text)| text).as_deref(), lesson);
    }
}
