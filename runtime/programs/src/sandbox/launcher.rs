//! The launcher: a second instance of this executable that isolates itself and then executes the program.
//!
//! An unprivileged process needs a user namespace to create a network namespace, and the kernel gives one only to a
//! single-threaded process. The launcher inherits Landlock from the thread that spawns it, and applies the seccomp
//! filter itself. It can also, or instead, give the program access to its [own process](super::own_process), or a
//! [view](super::view).
//!
//! Its standard input is a socket to the parent. It sends either one byte with descriptors (the pipe to the program's
//! input, and the proxy's listener if it created a namespace) or an error message. A successful `exec` closes the
//! socket, and a failed one reports its error number.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice, IoSliceMut, Read as _};
use std::mem::MaybeUninit;
use std::net::TcpListener;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use anthill_contracts::ports::program::{Network, Permits};
use landlock::ABI;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use tokio::process::{Child, ChildStdin};

use super::filter::SyscallFilter;
use super::{namespace, own_process};
use crate::spawn::retry_while_busy;

/// The first argument of a launcher. The rest are, in order: the Landlock ABI, `may.attributes`, whether to create a
/// namespace, the number of readable paths, those paths, the program's path, and the program's `argv`.
pub(super) const FLAG: &str = "--launch-isolated-program";

/// The second argument of a launcher that sets up a `SandboxView`. It is followed by the serialized `ViewPlan`.
pub(super) const VIEW: &str = "view";

/// The prefix added to the program's variables while they are in the launcher's environment. Without it, a bundle could
/// set `LD_PRELOAD` to run its code in the launcher before the launcher is isolated.
const ENV_PREFIX: &str = "ANTHILL_LAUNCH_";

/// The timeout for a launcher's reply.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The executable that can act as a launcher. Unset in an application that never calls [`launch_if_requested`](super::launch_if_requested).
pub(super) static EXECUTABLE: OnceLock<PathBuf> = OnceLock::new();

/// Starts one program through a launcher.
pub(crate) struct Launcher {
    path: &'static Path,
    settings: [String; 2],
    /// Whether the launcher creates a network namespace.
    isolates: bool,
    /// The paths to which the launcher restricts reading. If empty, it adds no restriction.
    readable: Vec<PathBuf>,
}

impl Launcher {
    /// Returns `None` if this executable cannot act as a launcher.
    pub(super) fn new(may: &Permits, landlock: ABI) -> Option<Self> {
        Some(Self {
            path: EXECUTABLE.get()?,
            settings: [(landlock as i32).to_string(), may.attributes.to_string()],
            isolates: false,
            readable: Vec::new(),
        })
    }

    /// Like [`Self::new`], but the launcher sets up a `SandboxView`. `plan` is the serialized `ViewPlan`.
    pub(super) fn for_view(plan: String, has_proxy: bool) -> Option<Self> {
        Some(Self {
            path: EXECUTABLE.get()?,
            settings: [VIEW.to_owned(), plan],
            isolates: has_proxy,
            readable: Vec::new(),
        })
    }

    /// Makes the launcher create a network namespace and apply the filter.
    pub(super) fn with_network_namespace(self) -> Self {
        Self {
            isolates: true,
            ..self
        }
    }

    /// Makes the launcher restrict reading to `readable` and the program's own statistics in `/proc/self`.
    pub(super) fn with_readable_paths(self, readable: Vec<PathBuf>) -> Self {
        Self { readable, ..self }
    }

    /// Returns the paths that the spawning thread must be allowed to read.
    pub(super) fn required_paths(&self) -> impl Iterator<Item = &Path> {
        let processes = (!self.readable.is_empty()).then_some(Path::new("/proc"));
        std::iter::once(self.path).chain(processes)
    }

    /// Spawns the program, which its bundle calls `name`. Also returns the proxy's listener if the launcher created a
    /// namespace.
    pub(super) fn spawn(&self, program: &Command, name: &str) -> io::Result<(Child, Option<TcpListener>)> {
        let (command, channel) = self.command(program, name)?;
        let mut child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()?;
        let mut descriptors = self.receive(channel)?.into_iter();
        let input = descriptors.next().map(|input| ChildStdin::from_std(input.into()));
        child.stdin = input.transpose()?;
        Ok((child, descriptors.next().map(TcpListener::from)))
    }

    fn receive(&self, channel: UnixStream) -> io::Result<Vec<OwnedFd>> {
        receive(channel, 1 + usize::from(self.isolates)).map_err(|error| {
            let is_of_view = self.settings[0] == VIEW && error.raw_os_error().is_none();
            if is_of_view { unsupported(error) } else { error }
        })
    }

    /// Checks that launching works by running an empty program.
    pub(super) fn check(&self) -> io::Result<()> {
        let (mut command, channel) = self.command(Command::new("/bin/sh").args(["-c", ":"]), "sh")?;
        let mut child = command.spawn()?;
        drop(command);
        let received = self.receive(channel);
        if received.is_err() {
            // It may have exited already.
            let _ = child.kill();
        }
        child.wait()?;
        received.map(drop)
    }

    /// Returns the launcher's command and the parent's end of the socket. The command holds the other end until it is dropped.
    fn command(&self, program: &Command, name: &str) -> io::Result<(Command, UnixStream)> {
        let (ours, theirs) = UnixStream::pair()?;
        let path = program.get_program();
        let variables = program.get_envs().filter_map(|(name, value)| {
            let mut prefixed = OsString::from(ENV_PREFIX);
            prefixed.push(name);
            Some((prefixed, value?))
        });
        let mut command = Command::new(self.path);
        command
            .arg(FLAG)
            .args(&self.settings)
            .args([self.isolates.to_string(), self.readable.len().to_string()])
            .args(&self.readable)
            .args([path, if name.contains('/') { path } else { name.as_ref() }])
            .args(program.get_args())
            .env_clear()
            .envs(variables)
            .current_dir(program.get_current_dir().unwrap_or(Path::new("/")))
            .process_group(0)
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Ok((command, ours))
    }
}

/// Returns the error for a `SandboxView` that cannot be set up. Its kind, `Unsupported`, tells the caller that the
/// program could still run without the view.
pub(super) fn unsupported(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, cause)
}

pub(super) fn launch(arguments: &[OsString], channel: &UnixStream) -> io::Result<Infallible> {
    let [landlock, attributes, isolates, count, rest @ ..] = arguments else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let count = count.to_string_lossy().parse().map_err(io::Error::other)?;
    let Some((readable, program)) = rest.split_at_checked(count) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let landlock: i32 = landlock.to_string_lossy().parse().map_err(io::Error::other)?;
    let may = Permits {
        network: Network::All(true),
        attributes: attributes == "true",
        ..Permits::default()
    };
    let isolate = || {
        namespace::gain_privilege()?;
        let listener = namespace::enter()?;
        SyscallFilter::new(&may, landlock.into())?.apply()?;
        io::Result::Ok(listener)
    };
    let listener = (isolates == "true").then(isolate).transpose();
    let listener = listener.map_err(namespace::isolation_error)?;
    let _kept_open = (count > 0)
        .then(|| own_process::restrict_reads(readable))
        .transpose()?;
    let mut command = prepare(program, listener, channel)?;
    retry_while_busy(|| Err(command.exec()))
}

/// Sends the stdin pipe and any `listener` to the parent, and returns the command for `program`, which is a
/// path followed by `argv`.
pub(super) fn prepare(
    program: &[OsString],
    listener: Option<TcpListener>,
    channel: &UnixStream,
) -> io::Result<Command> {
    let [path, name, arguments @ ..] = program else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let (input, writer) = io::pipe()?;
    let descriptors = std::iter::once(writer.into()).chain(listener.map(OwnedFd::from));
    send(channel, &descriptors.collect::<Vec<_>>())?;
    #[expect(
        clippy::disallowed_methods,
        reason = "a launcher has no configuration, and only passes these on"
    )]
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.as_bytes().strip_prefix(ENV_PREFIX.as_bytes())?;
        Some((OsStr::from_bytes(name).to_owned(), value))
    });
    let mut command = Command::new(path);
    command
        .arg0(name)
        .args(arguments)
        .env_clear()
        .envs(variables)
        .stdin(input);
    Ok(command)
}

fn send(channel: &UnixStream, descriptors: &[OwnedFd]) -> io::Result<()> {
    let descriptors: Vec<_> = descriptors.iter().map(OwnedFd::as_fd).collect();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(channel, &[IoSlice::new(b"\n")], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Waits until the launcher has executed the program, and returns the `count` descriptors that it sent.
fn receive(mut channel: UnixStream, count: usize) -> io::Result<Vec<OwnedFd>> {
    channel.set_read_timeout(Some(TIMEOUT))?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut first = [0];
    let received = rustix::io::retry_on_intr(|| {
        let data = &mut [IoSliceMut::new(&mut first)];
        recvmsg(&channel, data, &mut control, RecvFlags::CMSG_CLOEXEC)
    });
    let lost = |error: io::Error| io::Error::other(format!("the launcher did not respond: {error}"));
    let mut text = first[..received.map_err(|error| lost(error.into()))?.bytes].to_vec();
    let descriptors: Vec<OwnedFd> = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(descriptors)) => descriptors.collect(),
        _ => Vec::new(),
    };
    channel.read_to_end(&mut text).map_err(lost)?;
    match String::from_utf8_lossy(&text).trim() {
        "" if descriptors.len() == count => Ok(descriptors),
        "" => Err(lost(io::ErrorKind::UnexpectedEof.into())),
        error => Err(error
            .parse()
            .map_or_else(|_| io::Error::other(error), io::Error::from_raw_os_error)),
    }
}

#[cfg(test)]
mod tests;
