//! Server processes that run as an unprivileged user and do not outlive their test.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::finished::Finished;
use crate::wait::wait_for;

/// User and group id of `nobody`.
const NOBODY: u32 = 65534;

/// Runs a server beside a watcher. If standard input closes without a line, the test was killed, and the watcher cleans up.
const WATCHED: &str = r#"exec 3<&0 </dev/null
( (trap '' INT TERM; read -r _ <&3 || { kill -QUIT $$; sleep 2; kill -KILL $$; rm -rf "$0"; }) & )
exec "$@" 3<&-"#;

/// A running server. Dropping it stops the server without a checkpoint.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `shell` as the server `program`, with its log in `folder`.
    pub(super) fn start(mut shell: Command, folder: &Path, program: &[&OsStr]) -> Self {
        let log = folder.join("log");
        let file = File::options().create(true).append(true).open(&log);
        shell.args(["-c", WATCHED]).arg(folder).args(program);
        shell.stdin(Stdio::piped()).stdout(Stdio::null());
        let child = shell.stderr(file.expect("the log can be opened")).spawn();
        let child = child.expect("the server can be started");
        Self { child, log }
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until `is_ready` holds. Panics with the log if the server exits first.
    pub(super) fn wait_until(&mut self, mut is_ready: impl FnMut() -> bool) {
        wait_for("a server to start", || {
            let log = || std::fs::read_to_string(&self.log).unwrap_or_default();
            let status = self.child.try_wait().expect("a child can be waited for");
            assert!(status.is_none(), "the server has exited: {}", log());
            is_ready().then_some(())
        });
    }

    /// Sends a signal, and waits for the server to exit.
    pub(super) fn end(&mut self, signal: Signal) {
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.child), signal);
        }
        if let Some(mut watcher) = self.child.stdin.take() {
            let _ = watcher.write_all(b"\n");
        }
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end(Signal::QUIT);
    }
}

/// A command with an empty environment, which `PG*` variables of the developer cannot redirect.
pub(super) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", "/usr/bin:/bin").current_dir("/");
    command
}

/// Like [`command`], but runs as `nobody` if the test runs as root, which `PostgreSQL` rejects.
pub(super) fn unprivileged(program: impl AsRef<OsStr>) -> Command {
    let mut command = command(program);
    if geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

/// Gives a folder to the user of [`unprivileged`].
pub(super) fn hand_over(folder: &Path) {
    if geteuid().is_root() {
        run(command("chown")
            .args(["-R", &format!("{NOBODY}:{NOBODY}")])
            .arg(folder));
    }
}

/// Runs a command that must succeed, and returns its trimmed output.
#[track_caller]
pub(super) fn run(command: &mut Command) -> String {
    match command.output() {
        Ok(output) => Finished::new(output).ok().trim_end().to_owned(),
        Err(error) => panic!("cannot run {}: {error}", command.get_program().display()),
    }
}
