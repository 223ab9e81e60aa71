//! A running program: its input, output, resource limits and exit.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::program::{
    ModelEndpoint, OutputFilter, Permits, Process, ProcessEvent, ProgramExit, ProgramInput,
};
use anthill_text::redact::Redactor;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout};
use tokio::task::JoinSet;
use tokio::time::Sleep;

use crate::bundle_dirs::BundleDirGuard;
use crate::hint::FailureAdvisor;
use crate::proxy::Proxy;
use crate::reaper::Reaper;
use crate::scratch::ProgramScratchDir;
use crate::traces::ProcessTraces;
use crate::watchdog::{KillReason, Watchdog};

/// Maximum length of an output line, including the newline.
pub(crate) const LINE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Maximum total size of a program's output.
pub(crate) const OUTPUT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Maximum size of the retained tail of the error output.
pub(crate) const STDERR_TAIL_BYTES_MAX: usize = 2 * 1024;

/// Maximum size of the output that is buffered to redact multi-line secrets. A larger buffer is flushed. If a flush
/// splits a secret, the secret's lines are redacted one by one, and its short lines are missed.
pub(crate) const BUFFERED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The time that a program has to exit after closing its output.
const EXIT_GRACE: Duration = Duration::from_secs(2);

/// The interval for checking whether a silent program has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the descendants of an exited program may keep its output pipe open without writing, before they are killed.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(crate) const OPEN_FILES_MAX: u64 = 1024;

/// The resources and helpers that a running program owns.
pub(crate) struct ProgramResources {
    pub(crate) reaper: Arc<Reaper>,
    pub(crate) watchdog: Arc<Watchdog>,
    /// Removes the program's secrets from its output.
    pub(crate) redactor: Redactor,
    pub(crate) advisor: FailureAdvisor,
    /// Protects the bundle directory from removal.
    pub(crate) folder: BundleDirGuard,
    pub(crate) scratch: ProgramScratchDir,
    /// Directories besides `scratch` that count towards the disk limit.
    pub(crate) workspace: Vec<PathBuf>,
    pub(crate) tasks: JoinSet<()>,
    pub(crate) traces: ProcessTraces,
    /// Set only for a program with a host list.
    pub(crate) proxy: Option<Proxy>,
}

/// A running program and its pipes.
pub(crate) struct SandboxedProcess {
    group: ProcessGroupGuard,
    child: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
    errors: Option<ChildStderr>,
    pending_input: ProgramInput,
    /// The incomplete current line of output.
    line: Vec<u8>,
    /// Complete lines that are buffered for redaction.
    buffered: Vec<u8>,
    /// Redacted lines that are ready to return.
    redacted_lines: VecDeque<Vec<u8>>,
    output_bytes: u64,
    stderr_tail: Vec<u8>,
    /// Whether the start of the error output was discarded.
    is_stderr_truncated: bool,
    redactor: Redactor,
    advisor: FailureAdvisor,
    /// Recognizes a line that is complete except for its newline.
    is_whole: fn(&[u8]) -> bool,
    /// Whether the program has exited. Its descendants may still hold its output open.
    has_ended: bool,
    /// Whether those descendants were killed after [`SILENCE_MAX`] without output.
    is_cut: bool,
    /// The limit for which the program was killed, if any.
    excess: KillReason,
    /// Maximum size of a file that the program may write.
    disk_mib: u32,
    /// This field and the following ones must be dropped after `group`.
    _folder: BundleDirGuard,
    _tasks: JoinSet<()>,
    scratch: ProgramScratchDir,
}

/// A process group that is killed on drop.
struct ProcessGroupGuard {
    id: Pid,
    reaper: Arc<Reaper>,
    watchdog: Arc<Watchdog>,
    proxy: Option<Proxy>,
    /// Whether the group has been killed. After that, its ID may be reused by another process group.
    is_killed: bool,
}

impl ProcessGroupGuard {
    /// Whether the group leader has exited. It is not reaped, so its ID cannot be reused.
    fn has_leader_exited(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        !matches!(waitid(WaitId::Pid(self.id), options), Ok(None))
    }

    fn kill(&mut self) {
        if !std::mem::replace(&mut self.is_killed, true) {
            // Processes that left the group are killed later, but dropping the proxy cuts off their network
            // access at once.
            self.proxy = None;
            self.watchdog.forget(self.id);
            self.reaper.kill_group(self.id);
        }
    }
}

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The result of waiting on a program's pipes.
enum PipeEvent {
    StdinWritten(io::Result<usize>),
    StdoutRead(io::Result<usize>),
    StderrRead(io::Result<usize>),
    /// The idle timer expired.
    Silence,
}

impl SandboxedProcess {
    pub(crate) fn new(mut child: Child, may: &Permits, belongings: ProgramResources) -> io::Result<Self> {
        let ProgramResources {
            reaper,
            watchdog,
            redactor,
            advisor,
            folder,
            scratch,
            workspace,
            tasks,
            traces,
            proxy,
        } = belongings;
        let id = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let id = id.ok_or_else(|| io::Error::other("it has already exited"))?;
        limit(id, may);
        let written = workspace.into_iter().chain([scratch.path().to_owned()]);
        let excess = watchdog.watch(id, may, written.collect(), traces);
        let group = ProcessGroupGuard {
            id,
            reaper,
            watchdog,
            proxy,
            is_killed: false,
        };
        group.reaper.register(id)?;
        let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self {
            group,
            input: child.stdin.take(),
            output: BufReader::new(output),
            errors: child.stderr.take(),
            child,
            pending_input: ProgramInput::default(),
            line: Vec::new(),
            buffered: Vec::new(),
            redacted_lines: VecDeque::new(),
            output_bytes: 0,
            stderr_tail: Vec::new(),
            is_stderr_truncated: false,
            redactor,
            advisor,
            has_ended: false,
            is_cut: false,
            is_whole: |_| false,
            excess,
            disk_mib: may.disk_mib,
            _folder: folder,
            _tasks: tasks,
            scratch,
        })
    }

    async fn next_output(&mut self) -> ProcessEvent {
        let mut buffer = [0; 4096];
        // Only standard output resets this timer. Error output does not.
        let mut silence = Box::pin(tokio::time::sleep(self.idle_timeout()));
        loop {
            if let Some(heard) = self.next_line() {
                return heard;
            }
            if self.is_cut {
                return self.drain_or_exit().await;
            }
            match self.next_event(&mut buffer, silence.as_mut()).await {
                PipeEvent::StdinWritten(Ok(bytes)) => drop(self.pending_input.bytes.drain(..bytes)),
                // The program closed its input, which is not an error.
                PipeEvent::StdinWritten(Err(_)) => self.input = None,
                PipeEvent::StdoutRead(Ok(0) | Err(_)) => return self.drain_or_exit().await,
                PipeEvent::Silence if self.has_ended => {
                    self.is_cut = true;
                    self.group.kill();
                }
                PipeEvent::Silence if (self.is_whole)(&self.line) => return self.take_line(),
                PipeEvent::Silence => {
                    self.has_ended = self.group.has_leader_exited();
                    silence.set(tokio::time::sleep(self.idle_timeout()));
                }
                PipeEvent::StdoutRead(Ok(_)) => silence.set(tokio::time::sleep(self.idle_timeout())),
                PipeEvent::StderrRead(Ok(0) | Err(_)) => self.errors = None,
                PipeEvent::StderrRead(Ok(bytes)) => self.record_stderr(&buffer[..bytes]),
            }
        }
    }

    /// Returns how long to wait for output before checking on the program.
    const fn idle_timeout(&self) -> Duration {
        if self.has_ended {
            SILENCE_MAX
        } else {
            EXIT_POLL_INTERVAL
        }
    }

    /// Returns the next complete line, or `None` if more output must be read first.
    fn next_line(&mut self) -> Option<ProcessEvent> {
        loop {
            if let Some(line) = self.redacted_lines.pop_front() {
                return Some(ProcessEvent::Line(line));
            }
            let buffered = self.output.buffer();
            let (taken, is_whole) = match buffered.iter().position(|byte| *byte == b'\n') {
                Some(end) => (end + 1, true),
                None => (buffered.len(), false),
            };
            self.line.extend_from_slice(&buffered[..taken]);
            self.output.consume(taken);
            self.output_bytes += taken as u64;
            if self.line.len() as u64 > LINE_BYTES_MAX {
                return Some(ProcessEvent::TooMuch(LINE_BYTES_MAX));
            }
            if self.output_bytes > OUTPUT_BYTES_MAX {
                return Some(ProcessEvent::TooMuch(OUTPUT_BYTES_MAX));
            }
            if !is_whole {
                return None;
            }
            if !self.buffers_lines() {
                self.line.pop();
                return Some(self.take_line());
            }
            self.buffered.append(&mut self.line);
            if self.buffered.len() > BUFFERED_BYTES_MAX {
                self.flush_buffered();
            }
        }
    }

    /// Whether output lines are buffered until the program exits, to redact multi-line secrets. Buffering starts only
    /// once the program has all its input, because until then it may be waiting for a reply to its output.
    const fn buffers_lines(&self) -> bool {
        self.pending_input.is_last && self.redactor.match_bytes_max() > 0
    }

    /// Redacts the buffered lines and queues them to be returned.
    fn flush_buffered(&mut self) {
        let held = std::mem::take(&mut self.buffered);
        let clean = self.redactor.redact_bytes(&held);
        let lines = clean.strip_suffix(b"\n").unwrap_or(&clean);
        self.redacted_lines = lines.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
    }

    /// Takes the current line, with secrets redacted.
    fn take_line(&mut self) -> ProcessEvent {
        let line = std::mem::take(&mut self.line);
        ProcessEvent::Line(match self.redactor.redact_bytes(&line) {
            Cow::Borrowed(_) => line,
            Cow::Owned(clean) => clean,
        })
    }

    async fn next_event(&mut self, buffer: &mut [u8], silence: Pin<&mut Sleep>) -> PipeEvent {
        if self.pending_input.is_last && self.pending_input.bytes.is_empty() {
            self.input = None;
        }
        let input = &mut self.input;
        let to_tell = &self.pending_input.bytes;
        let errors = &mut self.errors;
        let telling = async {
            match input {
                Some(input) if !to_tell.is_empty() => input.write(to_tell).await,
                _ => std::future::pending().await,
            }
        };
        let complaining = async {
            match errors {
                Some(errors) => errors.read(buffer).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            told = telling => PipeEvent::StdinWritten(told),
            said = self.output.fill_buf() => PipeEvent::StdoutRead(said.map(<[u8]>::len)),
            complained = complaining => PipeEvent::StderrRead(complained),
            () = silence => PipeEvent::Silence,
        }
    }

    /// Called after the output pipe has closed. Returns the next buffered line, or the exit event if none is left.
    async fn drain_or_exit(&mut self) -> ProcessEvent {
        if self.buffers_lines() {
            self.buffered.append(&mut self.line);
        }
        if !self.buffered.is_empty() {
            self.flush_buffered();
        }
        if let Some(line) = self.redacted_lines.pop_front() {
            return ProcessEvent::Line(line);
        }
        if !self.line.is_empty() {
            return self.take_line();
        }
        if let Some(mut errors) = self.errors.take() {
            let reading = async {
                let mut buffer = [0; 4096];
                while let Ok(bytes @ 1..) = errors.read(&mut buffer).await {
                    self.record_stderr(&buffer[..bytes]);
                }
            };
            // Another process may hold the pipe open and keep writing.
            let _ = tokio::time::timeout(EXIT_GRACE, reading).await;
        }
        let ended = tokio::time::timeout(EXIT_GRACE, self.child.wait()).await;
        self.group.kill();
        // A program that closed its output but kept running gets no status, so that the kill above is not reported as
        // its signal.
        let status = ended.ok().and_then(Result::ok);
        let excess = self.excess.get().cloned();
        let excess = excess.or_else(|| self.file_size_violation(status));
        // A program that exceeded a limit does not succeed by exiting before it is killed.
        let status = match status {
            Some(status) if status.success() && excess.is_some() => {
                Some(ExitStatus::from_raw(Signal::KILL.as_raw()))
            }
            other => other,
        };
        let exit = ProgramExit {
            code: status.and_then(|status| status.code()),
            signal: status.and_then(|status| status.signal()),
            excess,
            is_cut: self.is_cut,
            complaint: self.redacted_stderr(),
            hint: None,
        };
        let hint = self.advisor.hint_for_exit(&exit);
        ProcessEvent::Ended(ProgramExit { hint, ..exit })
    }

    /// Describes the violation if the program wrote a file above the size limit. The kernel normally kills the program
    /// with `SIGXFSZ`. But the limit is set just after the program starts, so a fast program can write the file first.
    fn file_size_violation(&self, status: Option<ExitStatus>) -> Option<String> {
        let is_told = status.and_then(|status| status.signal()) == Some(Signal::XFSZ.as_raw());
        let bytes_max = u64::from(self.disk_mib) * 1024 * 1024;
        (is_told || self.scratch.has_file_over(bytes_max))
            .then(|| format!("more than {} MiB in a file", self.disk_mib))
    }

    fn record_stderr(&mut self, bytes: &[u8]) {
        self.advisor.record_stderr(bytes);
        self.stderr_tail.extend_from_slice(bytes);
        let kept = STDERR_TAIL_BYTES_MAX + self.redactor.match_bytes_max();
        let surplus = self.stderr_tail.len().saturating_sub(kept);
        self.is_stderr_truncated |= surplus > 0;
        self.stderr_tail.drain(..surplus);
    }

    /// Returns the tail of the error output, with secrets redacted.
    fn redacted_stderr(&self) -> String {
        let mut text = String::from_utf8_lossy(&self.redactor.redact_bytes(&self.stderr_tail)).into_owned();
        if self.is_stderr_truncated {
            // The truncation may have cut off the start of a secret, whose rest would not be recognized, so
            // drop enough text to cover it.
            let begin = text.ceil_char_boundary(self.redactor.match_bytes_max().min(text.len()));
            text.drain(..begin);
        }
        crate::java::without_notice(&text)
    }
}

/// Sets the per-process resource limits. The watchdog enforces the limits on a program's total usage.
#[cfg(target_os = "linux")]
pub(crate) fn limit(program: Pid, may: &Permits) {
    use rustix::process::{Resource, Rlimit, getrlimit, prlimit};

    const MIB: u64 = 1024 * 1024;
    /// Headroom above the memory limit, so that the watchdog normally acts first and can report the limit.
    const UNWATCHED: u64 = 4096 * MIB;
    let limits = [
        (Resource::Core, 0),
        // A fallback for the watchdog. The extra second lets the watchdog act first, because it can report
        // which limit was exceeded.
        (Resource::Cpu, u64::from(may.cpu_seconds) + 1),
        (Resource::Nofile, OPEN_FILES_MAX),
        // This limit counts all of the user's processes and threads, so add the machine's current total as an
        // upper bound on the others.
        (
            Resource::Nproc,
            crate::watchdog::system_task_count() + u64::from(may.processes),
        ),
        (Resource::Fsize, u64::from(may.disk_mib) * MIB),
        // A process that grows faster than the watchdog polls must not take the machine down.
        (Resource::Data, u64::from(may.memory_mib) * MIB + UNWATCHED),
    ];
    for (resource, most) in limits {
        let most = getrlimit(resource)
            .maximum
            .map_or(most, |maximum| maximum.min(most));
        let limit = Rlimit {
            current: Some(most),
            maximum: Some(most),
        };
        // A process that has already exited needs no limit.
        let _ = prlimit(Some(program), resource, limit);
    }
    // If memory runs out anyway, the kernel kills the program instead of the daemon.
    let _ = std::fs::write(
        format!("/proc/{}/oom_score_adj", program.as_raw_nonzero()),
        "1000",
    );
}

#[cfg(not(target_os = "linux"))]
const fn limit(_: Pid, _: &Permits) {}

impl Process for SandboxedProcess {
    fn exchange(&mut self, input: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        self.pending_input.bytes.extend_from_slice(&input.bytes);
        self.pending_input.is_last |= input.is_last;
        Box::pin(async {
            let heard = self.next_output().await;
            if let ProcessEvent::Line(line) = &heard {
                self.advisor.record_stdout_line(line);
            }
            heard
        })
    }

    fn serve_models(&mut self, models: ModelEndpoint) {
        if let Some(endpoint) = self
            .group
            .proxy
            .as_ref()
            .and_then(|proxy| proxy.endpoint.as_ref())
        {
            endpoint.connect(models);
        }
    }

    fn accept_unterminated(&mut self, is_whole: fn(&[u8]) -> bool) {
        self.is_whole = is_whole;
    }

    fn clear_complaint(&mut self) {
        self.complaint();
        self.stderr_tail.clear();
        self.is_stderr_truncated = false;
    }

    fn reset_output_count(&mut self) {
        self.output_bytes = 0;
    }

    fn output_filter(&self) -> Option<OutputFilter> {
        let redactor = Some(self.redactor.clone()).filter(|redactor| redactor.match_bytes_max() > 0)?;
        Some(Arc::new(move |bytes| redactor.redact_bytes(bytes).into_owned()))
    }

    fn hint(&self, failure: &str) -> Option<String> {
        self.advisor.hint_for_failure(failure)
    }

    fn complaint(&mut self) -> String {
        let mut buffer = [0; 4096];
        // Read what is waiting in the pipe, up to a limit in case the program keeps writing.
        for _ in 0..32 {
            let Some(errors) = &mut self.errors else { break };
            match errors.read(&mut buffer).now_or_never() {
                Some(Ok(bytes @ 1..)) => self.record_stderr(&buffer[..bytes]),
                _ => break,
            }
        }
        self.redacted_stderr()
    }
}
