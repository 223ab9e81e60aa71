//! Well-behaved and misbehaving programs all terminate without harming the runtime.

use std::os::unix::process::CommandExt as _;
use std::time::Duration;

use anthill_contracts::digest::Blob;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::program::{ProcessEvent, ProgramExit, ProgramInput};

use super::*;
use crate::reaper::MARK;
use crate::running::{
    BUFFERED_BYTES_MAX, LINE_BYTES_MAX, OUTPUT_BYTES_MAX, SILENCE_MAX, STDERR_TAIL_BYTES_MAX,
};
use crate::spawn::{ATTEMPTS_MAX, retry_while_busy};

#[cfg(target_os = "linux")]
mod abuses;

/// Longest wait for something that takes milliseconds.
const PATIENCE: Duration = Duration::from_secs(20);

fn host(folder: &Path) -> ProgramHost {
    let variables = [("PATH", "/usr/local/bin:/usr/bin:/bin"), ("SECRET", "s3cr3t")];
    let environment = variables.map(|(name, value)| (name.to_owned(), OsString::from(value)));
    ProgramHost::new(folder.to_owned(), environment.into())
}

fn shell(script: &str) -> Program {
    Program::new(["sh", "-c", script].map(str::to_owned).into())
}

struct Started {
    process: Box<dyn Process>,
    folder: tempfile::TempDir,
}

fn start(program: &Program) -> Started {
    let folder = tempfile::tempdir().expect("a folder");
    let process = host(folder.path()).start(program, &ProgramFiles::default(), &Vec::new());
    Started {
        process: process.expect("it starts"),
        folder,
    }
}

async fn exchange(started: &mut Started, bytes: &str, is_last: bool) -> ProcessEvent {
    let told = ProgramInput {
        bytes: bytes.into(),
        is_last,
    };
    let heard = tokio::time::timeout(PATIENCE, started.process.exchange(told));
    heard.await.expect("it says something in time")
}

fn line(text: &str) -> ProcessEvent {
    ProcessEvent::Line(text.into())
}

fn code(code: i32) -> ProcessEvent {
    ProcessEvent::Ended(ProgramExit {
        code: Some(code),
        ..ProgramExit::default()
    })
}

/// Whether a process with this id is there and is no zombie.
fn lives(id: &str) -> bool {
    let status = fs::read_to_string(format!("/proc/{id}/stat"));
    status.is_ok_and(|status| !status.rsplit(") ").next().unwrap_or_default().starts_with('Z'))
}

async fn dies(id: &str) {
    let waiting = async {
        while lives(id) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let ended = tokio::time::timeout(PATIENCE, waiting).await;
    assert!(ended.is_ok(), "the process {id} is left over");
}

#[tokio::test]
async fn program_exchanges_data_line_by_line() {
    let mut program = start(&shell(
        "while read -r line; do echo \"<$line>\"; done; printf end; exit 3",
    ));
    assert_eq!(exchange(&mut program, "one\ntwo\n", false).await, line("<one>"));
    assert_eq!(exchange(&mut program, "", false).await, line("<two>"));
    assert_eq!(exchange(&mut program, "three\n", true).await, line("<three>"));
    assert_eq!(exchange(&mut program, "", true).await, line("end"));
    assert_eq!(exchange(&mut program, "", true).await, code(3));
}

#[tokio::test]
async fn unread_stdin_does_not_block_output() {
    let mut program = start(&shell("echo first; sleep 0.05; echo second"));
    let much = "x".repeat(1024 * 1024);
    assert_eq!(exchange(&mut program, &much, false).await, line("first"));
    assert_eq!(exchange(&mut program, "", false).await, line("second"));
    assert_eq!(exchange(&mut program, "", false).await, code(0));
}

#[tokio::test]
async fn exit_message_includes_stderr() {
    let mut program = start(&shell("echo it is broken >&2; kill -TERM $$"));
    let ProcessEvent::Ended(exit) = exchange(&mut program, "", true).await else {
        panic!("it ends");
    };
    assert_eq!(exit.describe(), "signal 15: it is broken");
}

#[tokio::test]
async fn endless_line_is_rejected() {
    let mut program = start(&shell("tr '\\0' x < /dev/zero"));
    let heard = exchange(&mut program, "", false).await;
    assert_eq!(heard, ProcessEvent::TooMuch(LINE_BYTES_MAX));
}

#[tokio::test]
async fn line_length_is_limited() {
    let whole = usize::try_from(LINE_BYTES_MAX - 1).expect("it fits into memory");
    let table = [
        (whole, ProcessEvent::Line(vec![b'x'; whole])),
        (whole + 1, ProcessEvent::TooMuch(LINE_BYTES_MAX)),
    ];
    for (bytes, expected) in table {
        let mut program = start(&shell(&format!("head -c {bytes} /dev/zero | tr '\\0' x; echo")));
        let heard = exchange(&mut program, "", true).await;
        // Neither is shown: a line of this length would bury the message.
        assert!(heard == expected, "a line of {bytes} bytes and its end");
    }
}

#[tokio::test]
async fn total_output_is_limited() {
    let lines = OUTPUT_BYTES_MAX / LINE_BYTES_MAX;
    let bytes = LINE_BYTES_MAX - 1;
    let longest = format!("head -c {bytes} /dev/zero | tr '\\0' x; echo");
    let mut program = start(&shell(&format!(
        "for line in $(seq {lines}); do {longest}; done; echo"
    )));
    for line in 0..lines {
        let heard = exchange(&mut program, "", true).await;
        assert!(
            matches!(heard, ProcessEvent::Line(_)),
            "line {line} is within the bound"
        );
    }
    let heard = exchange(&mut program, "", true).await;
    assert_eq!(heard, ProcessEvent::TooMuch(OUTPUT_BYTES_MAX));
}

#[tokio::test]
async fn long_stderr_is_truncated_to_its_tail() {
    let whole = "x".repeat(STDERR_TAIL_BYTES_MAX);
    for complaint in [whole.clone(), format!("a{whole}")] {
        let mut program = start(&shell(&format!("printf %s {complaint} >&2")));
        let ProcessEvent::Ended(exit) = exchange(&mut program, "", true).await else {
            panic!("it ends");
        };
        assert_eq!(exit.complaint, whole);
    }
}

#[test]
fn busy_executable_is_retried_up_to_the_limit() {
    let start = |busy: u32| {
        let mut tries = 0;
        let started = retry_while_busy(|| {
            tries += 1;
            if tries > busy {
                Ok(())
            } else {
                Err(io::ErrorKind::ExecutableFileBusy.into())
            }
        });
        started.map_err(|error| error.kind())
    };
    assert_eq!(start(ATTEMPTS_MAX - 1), Ok(()));
    assert_eq!(start(ATTEMPTS_MAX), Err(io::ErrorKind::ExecutableFileBusy));
}

#[tokio::test]
async fn drop_kills_program_and_children_that_ignore_signals() {
    let script = "trap '' HUP INT TERM; (trap '' HUP INT TERM; sleep 1000) & echo $!; echo $$; wait";
    let mut program = start(&shell(script));
    let mut ids = Vec::new();
    for _ in 0..2 {
        let ProcessEvent::Line(id) = exchange(&mut program, "", false).await else {
            panic!("it says its id");
        };
        ids.push(String::from_utf8(id).expect("a number"));
    }
    assert!(ids.iter().all(|id| lives(id)));
    drop(program);
    for id in &ids {
        dies(id).await;
    }
}

#[tokio::test]
async fn output_written_after_exit_is_read() {
    let script = "(sleep 0.3; seq 1 3; sleep 0.3; echo last) & exit 0";
    let mut program = start(&shell(script));
    for expected in ["1", "2", "3", "last"] {
        assert_eq!(exchange(&mut program, "", true).await, line(expected));
    }
    assert_eq!(exchange(&mut program, "", true).await, code(0));
}

#[tokio::test]
async fn secrets_are_redacted_from_stderr() {
    // The second one is longer than what is kept of it, and cut off within a value.
    for complaint in ["the key $SECRET is wrong", &"${SECRET}".repeat(1000)] {
        let mut program = shell(&format!("echo \"{complaint}\" >&2; exit 3"));
        program.env = vec!["SECRET".to_owned()];
        let ProcessEvent::Ended(exit) = exchange(&mut start(&program), "", true).await else {
            panic!("it ends");
        };
        assert!(exit.complaint.contains("[SECRET]"), "{exit:?}");
        // Every piece of the value that tells anything has a digit, and its variable's name has none.
        assert!(!exit.complaint.contains('3'), "{exit:?}");
    }
}

/// A setting that is hidden tears JSON apart: `{"all_good": true}` became `{"all_good": [CI]}`.
#[tokio::test]
async fn only_variables_named_like_secrets_are_redacted() {
    let settings = [("CI", "true"), ("STAGE", "test-1"), ("REGISTRY_KEYS", "true")];
    let secrets = [("API_KEY", "s3cr3t-1"), ("db_password", "s3cr3t-2")];
    let path = [("PATH", "/usr/local/bin:/usr/bin:/bin")];
    let variables = settings.iter().chain(&secrets).chain(&path);
    let environment = variables.map(|(name, value)| ((*name).to_owned(), OsString::from(value)));
    let folder = tempfile::tempdir().expect("a folder");
    let host = ProgramHost::new(folder.path().to_owned(), environment.collect());
    let said = r#"{"all_good": true, "stage": "test-1"}"#;
    let mut program = shell(&format!("echo '{said}'; echo $API_KEY; echo $db_password"));
    program.env = settings
        .iter()
        .chain(&secrets)
        .map(|(name, _)| (*name).to_owned())
        .collect();
    let process = host.start(&program, &ProgramFiles::default(), &Vec::new());
    let mut started = Started {
        process: process.expect("it starts"),
        folder,
    };
    for expected in [said, "[API_KEY]", "[db_password]"] {
        assert_eq!(exchange(&mut started, "", true).await, line(expected));
    }
}

/// Each line was looked at by itself, and told a part that was too short to be known or stood elsewhere in its group.
#[tokio::test]
async fn secret_spanning_several_lines_is_redacted() {
    let long = "s3cr3t-".repeat(12);
    let variables = [
        ("PATH", "/usr/local/bin:/usr/bin:/bin"),
        ("LINES_KEY", "a1b2\nc3d4\ne5f6"),
        ("LONG_KEY", long.as_str()),
    ];
    let environment = variables.map(|(name, value)| (name.to_owned(), OsString::from(value)));
    let folder = tempfile::tempdir().expect("a folder");
    let host = ProgramHost::new(folder.path().to_owned(), environment.into());
    let mut program = shell("echo \"$LINES_KEY\"; echo; printf %s \"user:$LONG_KEY\" | base64; printf end");
    program.env = ["LINES_KEY", "LONG_KEY"].map(str::to_owned).into();
    let process = host.start(&program, &ProgramFiles::default(), &Vec::new());
    let mut started = Started {
        process: process.expect("it starts"),
        folder,
    };
    for expected in ["[LINES_KEY]", "", "dXNlcjp[LONG_KEY]0=", "end"] {
        assert_eq!(exchange(&mut started, "", true).await, line(expected));
    }
    assert_eq!(exchange(&mut started, "", true).await, code(0));
}

#[tokio::test]
async fn buffering_for_redaction_is_bounded() {
    for (bytes, is_heard) in [(BUFFERED_BYTES_MAX, false), (BUFFERED_BYTES_MAX + 1, true)] {
        // The end of the line counts, too.
        let script = format!("head -c {} /dev/zero | tr '\\0' x; echo; sleep 100", bytes - 1);
        let mut program = shell(&script);
        program.env = vec!["SECRET".to_owned()];
        let mut started = start(&program);
        let told = ProgramInput {
            bytes: Vec::new(),
            is_last: true,
        };
        let patience = if is_heard {
            PATIENCE
        } else {
            Duration::from_millis(500)
        };
        let heard = tokio::time::timeout(patience, started.process.exchange(told)).await;
        assert_eq!(heard.is_ok(), is_heard, "{bytes} bytes");
    }
}

#[tokio::test]
async fn cut_off_partial_line_marks_output_incomplete() {
    let script = "(printf total:; echo still here >&2; sleep 1000) & exit 0";
    let mut program = start(&shell(script));
    assert_eq!(exchange(&mut program, "", true).await, line("total:"));
    let ProcessEvent::Ended(exit) = exchange(&mut program, "", true).await else {
        panic!("nothing more is heard");
    };
    assert!(exit.is_cut, "{exit:?}");
}

#[tokio::test]
async fn leftover_child_cannot_keep_stdout_open() {
    let mut program = start(&shell("sleep 1000 & echo $!"));
    let ProcessEvent::Line(id) = exchange(&mut program, "", true).await else {
        panic!("it says the id of its child");
    };
    let clock = SystemClock::new();
    let ProcessEvent::Ended(exit) = exchange(&mut program, "", true).await else {
        panic!("it has ended");
    };
    assert!(exit.is_cut && exit.code == Some(0), "{exit:?}");
    assert!(
        clock.mono() >= SILENCE_MAX,
        "it was cut off after {:?}",
        clock.mono()
    );
    dies(std::str::from_utf8(&id).expect("a number")).await;
}

#[tokio::test]
async fn program_inherits_only_requested_variables() {
    let mut program = shell("env | cut -d= -f1 | grep -vE '^(PWD|_|SHLVL|OLDPWD)$' | sort | tr '\\n' ' '");
    assert_eq!(
        exchange(&mut start(&program), "", true).await,
        line("ANTHILL_KEEPER GIT_CONFIG_NOSYSTEM GIT_CONFIG_PARAMETERS HOME JAVA_TOOL_OPTIONS PATH TMPDIR ")
    );
    program.env = vec!["SECRET".to_owned(), "UNKNOWN".to_owned()];
    assert_eq!(
        exchange(&mut start(&program), "", true).await,
        line(
            "ANTHILL_KEEPER GIT_CONFIG_NOSYSTEM GIT_CONFIG_PARAMETERS HOME JAVA_TOOL_OPTIONS PATH SECRET TMPDIR "
        )
    );
}

#[tokio::test]
async fn bundle_files_are_extracted_and_repaired() {
    let folder = tempfile::tempdir().expect("a folder");
    let script = Blob::new(&b"#!/bin/sh\ncat programs/data/words.txt\n"[..]);
    let words = Blob::new(&b"hello\n"[..]);
    let files = [("programs/say", script), ("programs/data/words.txt", words)];
    let files = ProgramFiles::new(files.map(|(path, blob)| (path.to_owned(), blob)).into());
    let host = host(folder.path());
    let say = async || {
        let program = Program::new(vec!["programs/say".to_owned()]);
        let mut process = host.start(&program, &files, &Vec::new()).expect("it starts");
        process.exchange(ProgramInput::default()).await
    };
    assert_eq!(say().await, line("hello"));
    let laid_out = bundle_dirs::materialize(folder.path(), &files).expect("it is there");
    fs::remove_file(laid_out.join("programs/data/words.txt")).expect("it can be deleted");
    assert_eq!(say().await, line("hello"), "a file that is gone is written anew");
    let entries = fs::read_dir(folder.path()).expect("it is there").flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    // The folder of a program goes a moment after it.
    let left: Vec<String> = names.filter(|name| !name.starts_with("scratch-")).collect();
    assert_eq!(left.len(), 1, "nothing unfinished is left: {left:?}");
    // Others run in the folder while a file is mended.
    fs::write(laid_out.join("programs/notes"), "mine").expect("it can be written");
    fs::remove_file(laid_out.join("programs/say")).expect("it can be deleted");
    fs::write(laid_out.join("programs/say"), "#!/bin/sh\necho changed\n").expect("it can be written");
    assert_eq!(
        say().await,
        line("hello"),
        "a file that was changed is written anew"
    );
    assert!(laid_out.join("programs/notes").exists(), "nothing else goes away");
}

/// They piled up, one folder for each version of each bundle that had ever run.
#[tokio::test]
async fn unused_bundle_files_are_removed() {
    let folder = tempfile::tempdir().expect("a folder");
    let host = host(folder.path());
    assert_eq!(host.remove_unused().ok(), Some((0, 0)));
    let unfinished = folder.path().join(".b3-0-1/programs");
    fs::create_dir_all(&unfinished).expect("it can be made");
    fs::write(unfinished.join("say"), "half").expect("it can be written");
    let start = || {
        let started = host.start(&shell("read -r line"), &ProgramFiles::default(), &Vec::new());
        started.expect("it starts")
    };
    let running = start();
    for unused in [host.unused_bundle_dirs(), host.remove_unused()] {
        assert_eq!(unused.ok(), Some((1, 4)), "a killed process has left it");
    }
    assert_eq!(host.remove_unused().ok(), Some((0, 0)), "a program runs there");
    drop(running);
    assert_eq!(host.remove_unused().ok(), Some((0, 0)), "it was used until now");
    assert_eq!(host.remove_unused().ok(), Some((1, 0)));
    drop(start());
}

/// The tasks of a new bundle begin together, and each of them finds that nothing is laid out yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_first_starts_all_find_their_files() {
    let folder = tempfile::tempdir().expect("a folder");
    let files = (0..50).map(|number| {
        let script = Blob::new(&b"#!/bin/sh\nls programs | wc -l\n"[..]);
        (format!("programs/{number}"), script)
    });
    let files = Arc::new(ProgramFiles::new(files.collect()));
    let host = Arc::new(host(folder.path()));
    let mut starts = tokio::task::JoinSet::new();
    for number in 0..8 {
        let host = Arc::clone(&host);
        let files = Arc::clone(&files);
        starts.spawn(async move {
            let program = Program::new(vec![format!("programs/{number}")]);
            let mut process = host.start(&program, &files, &Vec::new()).expect("it starts");
            process.exchange(ProgramInput::default()).await
        });
    }
    for heard in starts.join_all().await {
        let ProcessEvent::Line(count) = heard else {
            panic!("it says how many files there are: {heard:?}");
        };
        assert_eq!(count.trim_ascii(), b"50");
    }
}

#[tokio::test]
async fn missing_program_is_a_job_level_failure() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = Program::new(vec!["no-such-program".to_owned()]);
    let refused = host(folder.path())
        .start(&program, &ProgramFiles::default(), &Vec::new())
        .err();
    let failure = refused.expect("it cannot start");
    assert!(failure.concerns_job);
    assert!(
        failure
            .detail
            .starts_with("`no-such-program` cannot be started: "),
        "{failure:?}"
    );
}

#[tokio::test]
async fn reaper_kills_programs_when_the_runtime_dies() {
    let keeper = Reaper::new(std::env::temp_dir());
    let mut ids = Vec::new();
    let mut children = Vec::new();
    for _ in 0..3 {
        keeper.ensure_running().expect("it watches");
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "trap '' TERM; sleep 1000 & wait"]);
        let child = command
            .process_group(0)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let child = child.expect("a shell");
        keeper
            .register(rustix::process::Pid::from_child(&child))
            .expect("the keeper takes it");
        ids.push(child.id().to_string());
        children.push(child);
    }
    let second: i32 = ids[1].parse().expect("a number");
    keeper.kill_group(rustix::process::Pid::from_raw(second).expect("it is not 0"));
    dies(&ids[1]).await;
    assert!(lives(&ids[0]) && lives(&ids[2]));
    // What the operating system does with the keeper's input when this process is killed.
    drop(keeper);
    dies(&ids[0]).await;
    dies(&ids[2]).await;
    for mut child in children {
        child.wait().expect("it has ended");
    }
}

/// A program that had just begun was in no list yet when the runtime died, and one in a session of its own is in no group.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn reaper_finds_unregistered_processes_by_marker() {
    let keeper = Reaper::new(std::env::temp_dir());
    let mark = keeper.ensure_running().expect("it watches");
    let start = |mark: &str| {
        let mut command = std::process::Command::new("sleep");
        let command = command.arg("30").env(MARK, mark).process_group(0);
        command.spawn().expect("it can be started")
    };
    let mut children = [start(&mark), start(&format!("1{mark}"))];
    let ids = children.each_ref().map(|child| child.id().to_string());
    drop(keeper);
    dies(&ids[0]).await;
    assert!(lives(&ids[1]), "it is in the care of another keeper");
    for child in &mut children {
        let _ = child.kill();
        child.wait().expect("it has ended");
    }
}

/// A process that has left its group and thrown its mark away still has a parent.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn reaper_finds_unmarked_processes_that_left_their_group() {
    let keeper = Reaper::new(std::env::temp_dir());
    keeper.ensure_running().expect("it watches");
    let mut command = std::process::Command::new("sh");
    // The second one's parent is in the group, and has lost its own.
    let script =
        "env -i timeout 99 sleep 98 & echo $!; (env -i sh -c 'timeout 99 sleep 98 & echo $!; wait' &); wait";
    let child = command
        .args(["-c", script])
        .process_group(0)
        .stdout(Stdio::piped())
        .spawn();
    let mut child = child.expect("a shell");
    let group = rustix::process::Pid::from_child(&child);
    keeper.register(group).expect("the keeper takes it");
    let said = io::BufReader::new(child.stdout.take().expect("it is piped"));
    let ids: Vec<String> = io::BufRead::lines(said)
        .take(2)
        .map(|id| id.expect("an id"))
        .collect();
    for id in &ids {
        leaves(id, &group.to_string()).await;
    }
    drop(keeper);
    for id in &ids {
        dies(id).await;
    }
    child.wait().expect("it has ended");
}

/// Waits until a process is in another group than this one.
#[cfg(target_os = "linux")]
async fn leaves(id: &str, group: &str) {
    let is_in_it = || {
        let status = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        let fields = status.rsplit(") ").next().unwrap_or_default();
        fields.split(' ').nth(2) == Some(group)
    };
    while is_in_it() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Somebody may end the shell that watches: the next program has another one, which knows of those that live.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn killed_reaper_is_replaced() {
    let keeper = Reaper::new(std::env::temp_dir());
    let mark = keeper.ensure_running().expect("it watches");
    let mut command = std::process::Command::new("sleep");
    let mut child = command.arg("30").process_group(0).spawn().expect("it starts");
    keeper
        .register(rustix::process::Pid::from_child(&child))
        .expect("it is taken in");
    let watching = keeper.shell_pid().expect("it watches");
    rustix::process::kill_process(watching, rustix::process::Signal::KILL).expect("it lives");
    dies(&watching.as_raw_nonzero().to_string()).await;
    assert_eq!(keeper.ensure_running().expect("another one watches"), mark);
    drop(keeper);
    dies(&child.id().to_string()).await;
    child.wait().expect("it has ended");
}

#[tokio::test]
async fn oversized_file_is_reported_on_exit() {
    for (bytes, excess) in [
        (1 << 20, None),
        ((1 << 20) + 1, Some("more than 1 MiB in a file")),
    ] {
        let mut program =
            shell("mkdir $TMPDIR/a; ln -s /bin/sh $TMPDIR/link; echo $TMPDIR/a/file; read -r go");
        program.may.disk_mib = 1;
        let mut started = start(&program);
        let ProcessEvent::Line(path) = exchange(&mut started, "", false).await else {
            panic!("it names a file");
        };
        // The file is sparse, so the warden does not count it.
        let file = fs::File::create(&*String::from_utf8_lossy(&path)).expect("a file");
        file.set_len(bytes).expect("a size");
        let ProcessEvent::Ended(exit) = exchange(&mut started, "go\n", true).await else {
            panic!("it ends");
        };
        assert_eq!(exit.excess.as_deref(), excess);
        assert_eq!(exit.code == Some(0), excess.is_none());
    }
}
