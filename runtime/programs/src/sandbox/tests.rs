//! Sandbox rules cover as few paths as possible, and the seccomp filter enforces what an older Landlock cannot.

use std::process::{Command, Stdio};

use anthill_kit::counterparts::missing;

use super::*;

#[test]
fn nested_paths_need_no_rule() {
    let folder = tempfile::tempdir().expect("a folder");
    let root = fs::canonicalize(folder.path()).expect("it is there");
    for path in ["a/b/c", "a-b", "d"] {
        fs::create_dir_all(root.join(path)).expect("a folder");
    }
    std::os::unix::fs::symlink("a/b", root.join("link")).expect("a link");
    let places = ["link", "d", "a/b/c", "a-b", "a", "missing"].map(|place| root.join(place));
    let expected = ["a", "a-b", "d"].map(|place| root.join(place));
    assert_eq!(outermost_paths(places.into_iter()), expected);
}

#[test]
fn enforced_restrictions_depend_on_the_kernel() {
    let check = |landlock, is_filtered, expected: [bool; 3]| {
        let SandboxEnforcement {
            files,
            network,
            signals,
        } = enforced_by(landlock, is_filtered);
        assert_eq!([files, network, signals], expected, "{landlock:?} {is_filtered}");
    };
    check(ABI::Unsupported, false, [false; 3]);
    check(ABI::Unsupported, true, [false, true, false]);
    check(ABI::V2, false, [false; 3]);
    check(ABI::V2, true, [true, true, false]);
    check(ABI::V3, false, [true, false, false]);
    check(TARGET_ABI, true, [true; 3]);
}

/// Before Linux 6.2 every program could empty every file of its user, because Landlock looks at nothing but how a file is
/// opened. Here the filter stands alone, so what it lets pass is done.
#[test]
fn filter_blocks_truncation_on_old_landlock() {
    let path = OsString::from("/usr/local/bin:/usr/bin:/bin");
    let python = crate::find_in_path("python3", Some(&path)).filter(|_| enforcement().network);
    let Some(python) = python else {
        missing("`python3` and seccomp");
        return;
    };
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("file");
    let is_emptied = |landlock, call: &str| {
        fs::write(&file, "text").expect("a file");
        let mut command = Command::new(&python);
        let script = format!("import os, sys\nfile = sys.argv[1]\n{call}");
        command.args(["-c", &script]).arg(&file).stderr(Stdio::null());
        let starter = SyscallFilter::new(&Permits::default(), landlock).and_then(SyscallFilter::into_starter);
        let starter = starter.expect("a thread");
        let (answer, answered) = sync_channel(1);
        starter.run(Box::new(move || drop(answer.send(command.status()))));
        let ended = answered.recv().expect("it answers");
        ended.expect("it can be started");
        fs::read(&file).expect("it is there").is_empty()
    };
    for call in [
        "os.truncate(file, 0)",
        "os.open(file, os.O_RDONLY | os.O_TRUNC)",
        "os.open(file, os.O_WRONLY | os.O_RDWR | os.O_TRUNC)",
    ] {
        assert!(!is_emptied(ABI::V2, call), "{call}");
        assert!(is_emptied(TRUNCATE_ABI, call), "Landlock sees to it: {call}");
    }
    for call in ["open(file, 'w')", "os.ftruncate(os.open(file, os.O_WRONLY), 0)"] {
        assert!(is_emptied(ABI::V2, call), "it may write there: {call}");
    }
}
