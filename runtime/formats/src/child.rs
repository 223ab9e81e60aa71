//! Runs each extraction in a child process, so that a parser's crash, hang or memory use fails one document only.
//!
//! The child's standard input is a socket. The child sends one byte once its limits apply, receives the path and the file, and
//! sends the result. It exits when the socket closes, so it cannot outlive its parent.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::panic;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use anthill_contracts::job::attachment::PreparedAttachment;
use anthill_contracts::job::document::SkipReason;
use anthill_contracts::job::table_source::SheetLayout;
use anthill_contracts::ports::extractor::{ExtractedText, Extractor};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

use crate::document;
use crate::kind::{self, DocumentFormat};
use crate::limits::{self, MEMORY_BYTES_MAX, MIB, Result, WALL_PER_CPU, damaged};

/// The flag that starts a child process, and the parser that the flag selects. The CPU limit in seconds follows the flag.
const TEXT: (&str, Parser) = ("--extract-document-text", document::extract);
const CELLS: (&str, Parser) = ("--extract-workbook-cells", crate::office::read_cells);
const ATTACHMENT: (&str, Parser) = ("--prepare-attachment", crate::attachment::prepare);

/// Maximum time for a child to start and to accept the file.
const START_TIMEOUT: Duration = Duration::from_mins(2);

const STACK_BYTES: usize = 16 * MIB;

/// The executable that can act as a child. Unset in an application that never calls [`extract_if_requested`].
static EXECUTABLE: OnceLock<PathBuf> = OnceLock::new();

type Parser = fn(&str, &[u8]) -> Result<ExtractedText>;

/// Extracts each document in a child process of this executable, or in this process if it never called [`extract_if_requested`].
///
/// [`SkipReason::ReaderFailed`] means that the machine could not run the child; a retry may succeed.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct ChildExtractor;

impl ChildExtractor {
    pub const fn new() -> Self {
        Self
    }
}

impl Extractor for ChildExtractor {
    fn recognizes(&self, path: &str, bytes: &[u8]) -> bool {
        DocumentFormat::detect(path, bytes).is_some()
    }

    fn extract(&self, path: &str, bytes: &[u8]) -> Result<ExtractedText> {
        extract_in_child(TEXT, path, bytes)
    }

    fn sheets(&self, bytes: &[u8]) -> Result<Vec<(SheetLayout, String)>> {
        crate::office::split_sheets(extract_in_child(CELLS, "", bytes)?)
    }

    fn attachment(&self, bytes: &[u8]) -> Result<PreparedAttachment> {
        serde_json::from_str(&extract_in_child(ATTACHMENT, "", bytes)?.text).map_err(damaged)
    }
}

fn extract_in_child((flag, parser): (&str, Parser), path: &str, bytes: &[u8]) -> Result<ExtractedText> {
    let Some(executable) = EXECUTABLE.get() else {
        return parse_catching_panics(parser, path, bytes);
    };
    let cpu_seconds = limits::cpu_seconds_max(bytes.len());
    let mut command = Command::new(executable);
    command.arg0("anthill").args([flag, &cpu_seconds.to_string()]);
    supervise(
        command,
        Duration::from_secs(cpu_seconds * WALL_PER_CPU),
        path,
        bytes,
    )
}

/// Allows [`ChildExtractor`] to start this executable as its child. Call it first in `main`, with the process's
/// arguments.
///
/// Returns `None` in an ordinary process, and the exit code in a child.
pub fn extract_if_requested(arguments: impl IntoIterator<Item = OsString>) -> Option<ExitCode> {
    let mut arguments = arguments.into_iter().skip(1);
    let Some((_, parser)) = arguments.next().and_then(|first| {
        [TEXT, CELLS, ATTACHMENT]
            .into_iter()
            .find(|(flag, _)| first == *flag)
    }) else {
        // The link still works after an upgrade has replaced the file.
        let link = PathBuf::from("/proc/self/exe");
        if let Ok(executable) = link.metadata().map(|_| link).or_else(|_| std::env::current_exe()) {
            EXECUTABLE.get_or_init(|| executable);
        }
        return None;
    };
    let cpu_seconds = arguments
        .next()
        .and_then(|seconds| seconds.to_str()?.parse().ok());
    Some(match cpu_seconds.map(|seconds| serve(seconds, parser)) {
        Some(Ok(())) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

fn parse_catching_panics(parser: Parser, path: &str, bytes: &[u8]) -> Result<ExtractedText> {
    panic::catch_unwind(|| parser(path, bytes)).map_err(damaged)?
}

fn supervise(command: Command, timeout: Duration, path: &str, bytes: &[u8]) -> Result<ExtractedText> {
    run(command, timeout, path, bytes).unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to run the text extraction process");
        Err(SkipReason::ReaderFailed)
    })
}

/// Runs one child. The outer error is a failure of the machine, and the inner one a problem with the document.
fn run(
    mut command: Command,
    timeout: Duration,
    path: &str,
    bytes: &[u8],
) -> io::Result<Result<ExtractedText>> {
    let (mut channel, theirs) = UnixStream::pair()?;
    channel.set_read_timeout(Some(START_TIMEOUT))?;
    channel.set_write_timeout(Some(START_TIMEOUT))?;
    let mut child = command
        .env_clear()
        // Ctrl-C in a terminal must not look like a crash of the parser.
        .process_group(0)
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    // Close this process's copy of the child's end of the socket, which the command holds.
    drop(command);
    let response = channel
        .read_exact(&mut [0])
        .and_then(|()| send(&channel, path.as_bytes()))
        .and_then(|()| send(&channel, bytes))
        .and_then(|()| channel.set_read_timeout(Some(timeout)))
        .map(|()| receive(&channel));
    // A child that has already died keeps its exit status.
    let _ = child.kill();
    let ended = child.wait_with_output()?;
    let error = match response? {
        Ok(response) => return rmp_serde::from_slice(&response).map_err(io::Error::other),
        Err(error) => error,
    };
    let is_timeout = matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut);
    let crashes = [
        Signal::ABORT,
        Signal::SEGV,
        Signal::BUS,
        Signal::ILL,
        Signal::TRAP,
    ];
    let signal = ended.status.signal().and_then(Signal::from_named_raw);
    if is_timeout || signal == Some(Signal::XCPU) {
        Ok(Err(SkipReason::ExtractionTimedOut))
    } else if kind::contains(&ended.stderr, b"memory allocation of") {
        Ok(Err(SkipReason::UnpacksTooLarge))
    } else if signal.is_some_and(|signal| crashes.contains(&signal)) {
        Ok(Err(SkipReason::Damaged))
    } else {
        Err(io::Error::other(ended.status.to_string()))
    }
}

/// Runs the child's side, and returns when the parent closes the socket.
fn serve(cpu_seconds: u64, parser: Parser) -> io::Result<()> {
    let mut channel = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let responses = channel.try_clone()?;
    panic::set_hook(Box::new(|_| {}));
    lower_limit(Resource::Core, 0)?;
    lower_limit(Resource::Cpu, cpu_seconds)?;
    lower_limit(Resource::Data, MEMORY_BYTES_MAX)?;
    // A parser needs no file or socket.
    lower_limit(Resource::Nofile, 0)?;
    channel.write_all(&[0])?;
    let path = String::from_utf8_lossy(&receive(&channel)?).into_owned();
    let bytes = receive(&channel)?;
    let work = move || {
        let outcome = parse_catching_panics(parser, &path, &bytes);
        drop(bytes);
        send(&responses, &rmp_serde::to_vec(&outcome).unwrap_or_default())
    };
    // Never joined: the process must exit with its parent even if the parser hangs.
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(work)?;
    io::copy(&mut channel, &mut io::sink()).map(drop)
}

/// Lowers a resource limit, unless it is already lower. The hard CPU limit is unchanged, so that the kernel sends
/// `SIGXCPU` and not `SIGKILL`.
fn lower_limit(resource: Resource, value: u64) -> io::Result<()> {
    let before = getrlimit(resource);
    let current = Some(before.current.map_or(value, |current| current.min(value)));
    let maximum = if resource == Resource::Cpu {
        before.maximum
    } else {
        current
    };
    match setrlimit(resource, Rlimit { current, maximum }) {
        // Ignore the error, because macOS rejects a data limit below the address space that is already
        // mapped.
        Err(rustix::io::Errno::INVAL) if cfg!(target_os = "macos") => Ok(()),
        outcome => Ok(outcome?),
    }
}

fn send(mut channel: &UnixStream, bytes: &[u8]) -> io::Result<()> {
    channel.write_all(&(bytes.len() as u64).to_le_bytes())?;
    channel.write_all(bytes)
}

fn receive(mut channel: &UnixStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 8];
    channel.read_exact(&mut length)?;
    let length = u64::from_le_bytes(length).min(MEMORY_BYTES_MAX);
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    channel.read_exact(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
