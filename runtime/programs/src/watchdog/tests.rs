//! The watchdog sums a program's resource usage, reports exceeded limits, and finds processes that left the program's
//! group.

use super::*;

const STAT: &str = "71 (a (b) c) S 70 70 1 0 -1 4194304 1 0 0 0 100 50 30 20 20 0 3 0 12345 1000000 256 18446744073709551615 1";

fn process(id: i32, parent: i32, group: i32) -> ProcessStat {
    ProcessStat {
        id,
        parent,
        group,
        session: 1,
        is_zombie: false,
        start_ticks: 0,
        threads: 1,
        cpu_ticks: 0,
        pages: 0,
    }
}

#[test]
fn stat_is_parsed_for_any_process_name() {
    let expected = ProcessStat {
        threads: 3,
        start_ticks: 12345,
        cpu_ticks: 200,
        pages: 256,
        ..process(71, 70, 70)
    };
    assert_eq!(parse(STAT), Some(expected));
    let mut fields: Vec<&str> = STAT.split(' ').collect();
    let state = fields.iter().rposition(|field| *field == "S").expect("it sleeps");
    fields[state] = "Z";
    for (threads, is_zombie) in [("3", false), ("1", true)] {
        fields[state + 17] = threads;
        let read = parse(&fields.join(" "));
        assert_eq!(read.map(|process| process.is_zombie), Some(is_zombie));
    }
    assert_eq!(parse("71 (cut"), None);
}

#[test]
fn descendants_outside_the_group_belong_to_the_program() {
    let all = [
        process(10, 1, 10),
        process(11, 10, 10),
        process(12, 11, 12),
        process(13, 12, 13),
        process(20, 1, 20),
    ];
    assert_eq!(own(&BTreeSet::new(), &all), [10, 11, 12, 13]);
}

/// The ids of the processes that belong to the program with the group 10.
fn own(seen: &BTreeSet<ProcessIdentity>, all: &[ProcessStat]) -> Vec<i32> {
    let mut own: Vec<i32> = program_processes(10, seen, all)
        .iter()
        .map(|process| process.id)
        .collect();
    own.sort_unstable();
    own
}

#[test]
fn orphans_are_identified_from_the_previous_scan() {
    // The parent of 12 has ended, and 20 has the id of another process that was seen.
    let all = [
        process(10, 1, 10),
        process(12, 1, 12),
        process(13, 12, 12),
        process(20, 1, 20),
    ];
    let seen = BTreeSet::from([(12, 0), (20, 7)]);
    assert_eq!(own(&seen, &all), [10, 12, 13]);
}

/// A process that called itself by bytes that are no text was not seen at all.
#[cfg(target_os = "linux")]
#[test]
fn process_with_non_utf8_name_is_listed() {
    use std::os::unix::ffi::OsStrExt as _;

    let folder = tempfile::tempdir().expect("a folder");
    let program = folder.path().join(std::ffi::OsStr::from_bytes(b"\xff"));
    std::os::unix::fs::symlink("/bin/sh", &program).expect("a link");
    let mut command = std::process::Command::new(&program);
    let command = command
        .args(["-c", "read -r line"])
        .stdin(std::process::Stdio::piped());
    let mut child = command.spawn().expect("it can be started");
    let id = child.id().cast_signed();
    let is_seen = list_processes().iter().any(|process| process.id == id);
    child.kill().expect("it waits for a line");
    child.wait().expect("it has ended");
    assert!(is_seen);
}

/// Kernels that keep no program from signalling others cannot tell whose a process is.
#[cfg(target_os = "linux")]
#[test]
fn leftovers_are_found_by_marker_or_previous_scan() {
    use std::os::unix::process::ExitStatusExt as _;

    let mut children = ["one.", "another.", "another.", "another."].map(|mark| {
        let mut command = std::process::Command::new("sleep");
        let command = command.arg("30").env(crate::reaper::MARK, mark);
        command.spawn().expect("it can be started")
    });
    let processes = list_processes();
    let [_, seen, reused, _] = children.each_ref().map(|child| {
        let is_it = |process: &&ProcessStat| process.id == child.id().cast_signed();
        processes.iter().find(is_it).expect("it lives").identity()
    });
    let program = WatchedProgram {
        group: Pid::from_child(&children[0]),
        may: Permits::default(),
        written: vec![PathBuf::new()],
        free_bytes: OnceLock::new(),
        excess: KillReason::default(),
        traces: ProcessTraces {
            mark: "one.".to_owned(),
            insider: None,
        },
        seen: Mutex::new(BTreeSet::from([seen, (reused.0, reused.1 + 1)])),
        foreign: Mutex::default(),
    };
    let suspects = leftover_candidates(&processes);
    let killed = kill_leftovers(&program, &suspects, &read_marks(&suspects));
    let mut ends = children.each_mut().map(|child| {
        // The end of those that were killed comes first: a second signal changes nothing.
        let _ = kill_process(Pid::from_child(child), Signal::TERM);
        child.wait().expect("it is a child").signal()
    });
    ends.sort_unstable();
    assert_eq!(killed, 2);
    assert_eq!(ends, [Some(9), Some(9), Some(15), Some(15)]);
}

#[test]
fn usage_exactly_at_the_limit_is_allowed() {
    let may = Permits {
        memory_mib: 1,
        processes: 2,
        cpu_seconds: 3,
        ..Permits::default()
    };
    let most = ProgramUsage {
        threads: 2,
        cpu_ticks: 3 * clock_ticks_per_second(),
        memory: MIB,
    };
    let too_much = |taken| exceeded_limit(taken, &may, || taken.memory);
    assert_eq!(too_much(most), None);
    for (taken, expected) in [
        (
            ProgramUsage { threads: 3, ..most },
            "more than 2 processes and threads",
        ),
        (
            ProgramUsage {
                cpu_ticks: most.cpu_ticks + 1,
                ..most
            },
            "more than 3 s of CPU time",
        ),
        (
            ProgramUsage {
                memory: MIB + 1,
                ..most
            },
            "more than 1 MiB of memory",
        ),
    ] {
        assert_eq!(too_much(taken).as_deref(), Some(expected));
    }
    let shared = ProgramUsage {
        memory: 2 * MIB,
        ..most
    };
    assert_eq!(
        exceeded_limit(shared, &may, || MIB),
        None,
        "what is shared counts once"
    );
}

/// One that made itself undumpable had no limit on its memory.
#[test]
fn unreadable_memory_usage_falls_back_to_page_count() {
    let process = ProcessStat {
        pages: 3,
        ..process(71, 70, 70)
    };
    let check = |rollup: io::Result<&str>, expected| {
        let told = format!("{rollup:?}");
        assert_eq!(
            proportional_memory(&process, rollup.map(str::to_owned)),
            expected,
            "{told}"
        );
    };
    check(Ok("Rss:  12 kB\nPss:  5 kB\nPss_Anon:  4 kB\n"), 5 * 1024);
    check(
        Err(io::ErrorKind::PermissionDenied.into()),
        3 * page_size() as u64,
    );
    check(Err(io::ErrorKind::NotFound.into()), 0);
}

#[test]
fn file_size_and_count_limits_are_enforced() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("one"), vec![1; 2 * 1024 * 1024]).expect("a file");
    fs::write(folder.path().join("two"), "").expect("a file");
    let too_much =
        |mib_max, files_max| exceeded_disk_limit(&[folder.path().to_owned()], 0, mib_max, files_max, || 0);
    assert_eq!(
        too_much(1, FILES_MAX).as_deref(),
        Some("more than 1 MiB in files")
    );
    assert_eq!(too_much(3, 1).as_deref(), Some("more than 1 files"));
    assert_eq!(too_much(3, 2), None);
}
