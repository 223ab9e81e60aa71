//! Tests of deriving a verdict from a check program's exit, and of exits that give none.

use std::sync::atomic::{AtomicU32, Ordering};

use super::*;

fn told(code: i32, said: &str) -> Option<(Vec<String>, Option<u32>)> {
    let exit = ProgramExit {
        code: Some(code),
        ..ProgramExit::default()
    };
    let verdict = parse_verdict(&exit, said.as_bytes()).ok()?;
    let details = verdict.violations.into_iter().map(|flaw| flaw.detail);
    Some((details.collect(), verdict.score_milli))
}

fn details(expected: &[&str]) -> Vec<String> {
    expected.iter().map(|detail| (*detail).to_owned()).collect()
}

#[test]
fn exit_code_gives_the_verdict_and_output_the_reasons() {
    assert_eq!(told(0, ""), Some((vec![], None)));
    assert_eq!(told(0, "all is well"), Some((vec![], None)));
    assert_eq!(
        told(1, "no title\n\n  too long \n"),
        Some((details(&["no title", "too long"]), None))
    );
    assert_eq!(told(1, ""), Some((details(&["it gave no reason"]), None)));
    let json = r#"[{"code": "sum", "message": "is 4, not 5", "at": "/total"}, {"message": "odd"}]"#;
    assert_eq!(
        told(1, json),
        Some((details(&["sum: is 4, not 5 (at /total)", "odd"]), None))
    );
    assert_eq!(told(0, r#"{"score": 0.75}"#), Some((vec![], Some(750))));
    assert_eq!(
        told(1, r#"{"score": 0.5, "violations": [{"message": "odd"}]}"#),
        Some((details(&["odd"]), Some(500)))
    );
}

#[test]
fn a_broken_check_gives_no_verdict() {
    assert_eq!(told(2, "no title"), None);
    assert_eq!(told(127, ""), None);
    assert_eq!(told(0, r#"{"score": 7}"#), None);
    let traceback = ProgramExit {
        code: Some(1),
        complaint: "NameError: name 'x' is not defined".to_owned(),
        ..ProgramExit::default()
    };
    assert!(
        parse_verdict(&traceback, b"").is_err(),
        "it stopped at an error of its own"
    );
    assert!(
        parse_verdict(&ProgramExit::default(), b"").is_err(),
        "a signal ended it"
    );
}

#[test]
fn objections_are_limited_in_number_and_length() {
    let whole = "ä".repeat(OBJECTION_CHARS_MAX);
    let said = format!("{whole}ä\n").repeat(OBJECTIONS_MAX + 1);
    assert_eq!(told(1, &said), Some((vec![whole; OBJECTIONS_MAX], None)));
}

#[tokio::test]
async fn killed_check_is_retried_up_to_the_limit() {
    for kills in [TRIES_MAX - 1, TRIES_MAX] {
        let starts = AtomicU32::new(0);
        let ended = retry_if_killed(|| {
            let is_killed = starts.fetch_add(1, Ordering::SeqCst) < kills;
            let exit = ProgramExit {
                signal: is_killed.then_some(9),
                ..ProgramExit::default()
            };
            Box::pin(async move { Ok((exit, Vec::new())) })
        });
        let (exit, _) = ended.await.expect("it can be started");
        assert_eq!(exit.signal.is_some(), kills == TRIES_MAX);
        assert_eq!(starts.load(Ordering::SeqCst), TRIES_MAX);
    }
}

/// Says these lines, and ends.
struct Says(Vec<Vec<u8>>);

impl Process for Says {
    fn exchange(&mut self, _: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        let line = self.0.pop();
        let heard = line.map_or_else(|| ProcessEvent::Ended(ProgramExit::default()), ProcessEvent::Line);
        Box::pin(std::future::ready(heard))
    }

    fn complaint(&mut self) -> String {
        String::new()
    }
}

#[tokio::test]
async fn check_output_is_limited() {
    // The end of the line counts, too.
    for (bytes, is_heard) in [(OUTPUT_BYTES_MAX - 1, true), (OUTPUT_BYTES_MAX, false)] {
        let mut process = Says(vec![vec![b'x'; bytes]]);
        let heard = collect_output(&mut process, Vec::new()).await;
        assert_eq!(heard.is_ok(), is_heard, "a line of {bytes} bytes");
    }
}
