//! A handle to a running program: read its output so far, send signals and wait for it to exit.

use std::io::Read;
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::finished::Finished;
use crate::wait::{wait_for, wait_up_to};

/// Timeout for one command.
const COMMAND_TIME_MAX: Duration = Duration::from_mins(5);

/// A child process whose output is read continuously, so that a full pipe cannot block it. It is killed on drop.
#[derive(Debug)]
pub struct Running {
    child: Child,
    out: Stream,
    err: Stream,
}

impl Running {
    /// Spawns `command` with no standard input.
    pub fn start(command: &mut Command) -> Self {
        Self::start_with_input(command, Stdio::null())
    }

    /// Spawns `command` with `input` as its standard input.
    pub fn start_with_input(command: &mut Command, input: Stdio) -> Self {
        command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the program can be started");
        let out = Stream::new(child.stdout.take().expect("the output stream is piped"));
        let err = Stream::new(child.stderr.take().expect("the error stream is piped"));
        Self { child, out, err }
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the stdout output so far.
    pub fn stdout(&self) -> String {
        self.out.text()
    }

    /// Returns the stderr output so far.
    pub fn stderr(&self) -> String {
        self.err.text()
    }

    /// Whether the process has exited.
    pub fn has_ended(&mut self) -> bool {
        self.child
            .try_wait()
            .expect("a child can be waited for")
            .is_some()
    }

    /// Waits until stdout contains `part`.
    #[track_caller]
    pub fn wait_for_output(&self, part: &str) {
        wait_for(part, || self.stdout().contains(part).then_some(()));
    }

    /// Waits until stderr contains `part`.
    #[track_caller]
    pub fn wait_for_error(&self, part: &str) {
        wait_for(part, || self.stderr().contains(part).then_some(()));
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).expect("an own child can be signalled");
    }

    /// Sends `SIGINT`, as Ctrl-C does.
    pub fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    /// Suspends the process with `SIGSTOP`.
    pub fn stop_short(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process with `SIGCONT`.
    pub fn go_on(&self) {
        self.signal(Signal::CONT);
    }

    /// Kills the process with `SIGKILL`, and returns its output.
    pub fn kill(mut self) -> Finished {
        self.child.kill().expect("an own child can be killed");
        self.end()
    }

    /// Waits for the process to exit. On timeout, panics and kills it.
    #[track_caller]
    pub fn end(mut self) -> Finished {
        let ended = wait_up_to(COMMAND_TIME_MAX, || self.has_ended().then_some(()));
        assert!(
            ended.is_some(),
            "the program did not end within {COMMAND_TIME_MAX:?}\nstdout: {}\nstderr: {}",
            self.stdout(),
            self.stderr()
        );
        let status = self.child.wait().expect("a child can be waited for");
        Finished::new(Output {
            status,
            stdout: self.out.close(),
            stderr: self.err.close(),
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.has_ended() {
            // A child that ended in between is what is wanted.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// One output stream of a child, read by a dedicated thread.
#[derive(Debug)]
pub(crate) struct Stream {
    bytes: Arc<Mutex<Vec<u8>>>,
    reader: Option<JoinHandle<()>>,
}

impl Stream {
    /// Starts reading `pipe`.
    pub(crate) fn new(mut pipe: impl Read + Send + 'static) -> Self {
        let bytes = Arc::<Mutex<Vec<u8>>>::default();
        let shared = Arc::clone(&bytes);
        let read = move || {
            let mut window = [0; 16 * 1024];
            while let Ok(length @ 1..) = pipe.read(&mut window) {
                let mut all = shared.lock().unwrap_or_else(PoisonError::into_inner);
                all.extend_from_slice(&window[..length]);
            }
        };
        let reader = Builder::new().name("kit-stream".to_owned()).spawn(read);
        Self {
            bytes,
            reader: Some(reader.expect("a thread can be started")),
        }
    }

    /// Returns the text read so far.
    pub(crate) fn text(&self) -> String {
        let bytes = self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn close(&mut self) -> Vec<u8> {
        if let Some(reader) = self.reader.take() {
            reader.join().expect("reading does not panic");
        }
        std::mem::take(&mut self.bytes.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
