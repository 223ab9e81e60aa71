//! Support for crash tests: reruns this test binary as a child process that writes until it is killed.

use std::fmt::Display;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Runs one ignored test of this binary as a child process, which writes to `dir` until it is killed. Returns the child, and
/// an iterator over the writes that it [acknowledges](acknowledge). The iterator ends when the child exits.
pub(crate) fn start_writer(test: &str, dir: &Path) -> (Child, impl Iterator<Item = String>) {
    let mut child = Command::new(std::env::current_exe().expect("this binary"))
        .args([test, "--exact", "--ignored", "--nocapture"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    let mut stdin = child.stdin.take().expect("its input");
    writeln!(stdin, "{}", dir.display()).expect("it is told where");
    let lines = BufReader::new(child.stdout.take().expect("its output")).lines();
    let acks = lines
        .map_while(Result::ok)
        .filter_map(|line| line.strip_prefix("ack ").map(str::to_owned));
    (child, acks)
}

/// Returns the directory to write to. Called in the child process.
pub(crate) fn told_dir() -> PathBuf {
    let mut dir = String::new();
    std::io::stdin().read_line(&mut dir).expect("where to write");
    PathBuf::from(dir.trim())
}

/// Reports to the parent that this write was acknowledged. Called in the child process.
pub(crate) fn acknowledge(write: &dyn Display) {
    let mut out = std::io::stdout().lock();
    // The test runner may have begun a line.
    writeln!(out, "\nack {write}")
        .and_then(|()| out.flush())
        .expect("the test listens");
}
