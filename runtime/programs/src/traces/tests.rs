//! An `Insider` thread must not exist outside a program's sandbox, because it could then signal every process of the
//! user.

use std::process::{Command, Stdio};

use super::*;

#[test]
fn no_insider_is_created_outside_a_sandbox() {
    let mut command = Command::new("sleep");
    let child = command.arg("30").stdin(Stdio::null()).spawn();
    let mut child = child.expect("it can be started");
    let is_there = Insider::for_current_thread(Pid::from_child(&child)).is_some();
    child.kill().expect("it lives");
    child.wait().expect("it has ended");
    assert!(!is_there);
}

#[test]
fn this_process_is_never_killed_by_an_insider() {
    let (asked, asking) = sync_channel(1);
    let (reply, replied) = sync_channel(1);
    let request = InsiderRequest {
        processes: vec![getpid()],
        signal: Some(Signal::KILL),
        reply,
    };
    asked.send(request).expect("there is room");
    drop(asked);
    InsiderLoop { requests: asking }.run();
    assert_eq!(replied.recv(), Ok(Vec::new()));
}
