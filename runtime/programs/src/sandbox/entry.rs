//! The entry point of a process that was started as a [launcher](super::launcher).

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

use super::launcher::{EXECUTABLE, FLAG, VIEW, launch};
use super::view::init;

/// Lets this executable act as a sandbox launcher, which an unprivileged process needs for host lists and for a
/// `SandboxView`. Call it first in `main`, with the process's arguments, before any thread starts.
///
/// Returns `None` in an ordinary process. In a launcher, it either executes the program or returns the exit code.
pub fn launch_if_requested(arguments: impl IntoIterator<Item = OsString>) -> Option<ExitCode> {
    let mut arguments = arguments.into_iter().skip(1);
    if arguments.next().is_none_or(|first| first != FLAG) {
        // `/proc/self/exe` still works after an upgrade has replaced the executable.
        EXECUTABLE.get_or_init(|| "/proc/self/exe".into());
        return None;
    }
    if let Ok(channel) = io::stdin().as_fd().try_clone_to_owned() {
        let mut channel = UnixStream::from(channel);
        let started = match arguments.collect::<Vec<_>>().as_slice() {
            [stage, plan, _, _, program @ ..] if stage == VIEW => init::run_outer(plan, program),
            [stage, plan, sockets, program @ ..] if stage == init::INNER_ARGUMENT => {
                init::run_inner(plan, sockets, program, &channel)
            }
            arguments => launch(arguments, &channel).map(|never| match never {}),
        };
        let error = match started {
            Ok(child) => {
                drop(channel);
                return Some(init::wait_for(&child).unwrap_or(ExitCode::FAILURE));
            }
            Err(error) => error,
        };
        let number = error.raw_os_error();
        let text = number.map_or_else(|| error.to_string(), |number| number.to_string());
        // The parent may be gone.
        let _ = channel.write_all(text.as_bytes());
    }
    Some(ExitCode::FAILURE)
}
