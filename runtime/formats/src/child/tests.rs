//! Tests of the child process, which is this test program with a parser that fails on request.

use std::hint::black_box;

use super::*;

const CHILD: &str = "as-the-child";
const PATIENT: Duration = Duration::from_mins(2);

fn overflow(depth: usize) -> usize {
    let frame = black_box([depth; 1024]);
    if black_box(true) {
        overflow(depth + 1) + frame[0]
    } else {
        0
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the test inspects the child's environment"
)]
fn failing_parser(path: &str, bytes: &[u8]) -> Result<ExtractedText> {
    match path {
        "panic" => panic!("a defect"),
        "abort" => std::process::abort(),
        "stack" => drop(black_box(overflow(0).to_string())),
        "memory" => drop(black_box(Vec::<u8>::with_capacity(3 << 30))),
        "spin" => loop {
            std::hint::spin_loop();
        },
        "hang" => loop {
            std::thread::park();
        },
        "killed" => rustix::process::kill_process(rustix::process::getpid(), Signal::KILL).expect("a signal"),
        "confined" => {
            assert_eq!(std::env::vars_os().count(), 0);
            assert!(std::fs::File::open("/dev/null").is_err());
        }
        _ => {}
    }
    document::extract("note.eml", bytes)
}

fn command() -> Command {
    let mut command = Command::new(std::env::current_exe().expect("the test program"));
    command.args([
        "--exact",
        "child::tests::a_failing_parser_fails_one_document",
        CHILD,
    ]);
    command
}

/// Also the child's entry point.
#[test]
fn a_failing_parser_fails_one_document() {
    if std::env::args_os().any(|argument| argument == CHILD) {
        serve(1, failing_parser).expect("a parent");
        return;
    }
    let message = b"Subject: Keys\n\nReturn them.";
    let expected = document::extract("note.eml", message).expect("a message");
    let cases = [
        ("panic", PATIENT, Err(SkipReason::Damaged)),
        ("abort", PATIENT, Err(SkipReason::Damaged)),
        ("stack", PATIENT, Err(SkipReason::Damaged)),
        #[cfg(target_os = "linux")]
        ("memory", PATIENT, Err(SkipReason::UnpacksTooLarge)),
        ("spin", PATIENT, Err(SkipReason::ExtractionTimedOut)),
        (
            "hang",
            Duration::from_millis(50),
            Err(SkipReason::ExtractionTimedOut),
        ),
        ("killed", PATIENT, Err(SkipReason::ReaderFailed)),
        #[cfg(target_os = "linux")]
        ("confined", PATIENT, Ok(expected.clone())),
        ("sound", PATIENT, Ok(expected)),
    ];
    for (path, timeout, outcome) in cases {
        assert_eq!(supervise(command(), timeout, path, message), outcome, "{path}");
    }
}

#[test]
fn a_child_that_cannot_start_is_not_the_files_fault() {
    for program in ["/no/such/program", "false"] {
        assert_eq!(
            supervise(Command::new(program), PATIENT, "a.pdf", b""),
            Err(SkipReason::ReaderFailed)
        );
    }
}

#[test]
fn a_hanging_child_exits_when_its_parent_is_gone() {
    let (mut channel, theirs) = UnixStream::pair().expect("a socket");
    let mut child = command()
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::null())
        .spawn()
        .expect("a child");
    channel.read_exact(&mut [0]).expect("it is ready");
    send(&channel, b"hang")
        .and_then(|()| send(&channel, b""))
        .expect("a request");
    drop(channel);
    assert!(child.wait().expect("a status").success());
}

#[test]
fn a_panic_in_this_process_is_caught() {
    assert_eq!(
        parse_catching_panics(failing_parser, "panic", b""),
        Err(SkipReason::Damaged)
    );
}
