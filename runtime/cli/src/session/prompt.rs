//! Terminal prompts that are answered with one line.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use anthill_contracts::fault::UserError;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::getpgrp;
use rustix::termios::{QueueSelector, tcflush, tcgetpgrp};

use crate::display;
use crate::os_signals::OsSignals;

/// Interval between checks for input. Input is polled because an OS signal could not cancel a blocking read.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Length at which a terminal may silently drop the rest of a line; Linux allows 4095 bytes, and macOS 1023.
const LINE_BYTES_MAX: usize = if cfg!(target_os = "linux") { 4095 } else { 1023 };

/// The terminal on standard input and standard error.
pub(super) struct Prompt {
    signals: OsSignals,
}

impl Prompt {
    /// Returns the terminal, if there is one and this process is in its foreground.
    pub(super) fn open() -> Result<Option<Self>, UserError> {
        let is_foreground = tcgetpgrp(io::stdin()).is_ok_and(|group| group == getpgrp());
        if !is_foreground || !io::stderr().is_terminal() {
            return Ok(None);
        }
        let signals = OsSignals::listen()?;
        Ok(Some(Self { signals }))
    }

    /// Asks a question and returns the answer; `None` after an OS signal or the end of input. Anything typed before the
    /// question is discarded.
    pub(super) async fn ask(&mut self, question: &str) -> Option<String> {
        loop {
            tcflush(io::stdin(), QueueSelector::IFlush).ok()?;
            write!(io::stderr(), "{question} ").ok()?;
            let line = tokio::select! {
                biased;
                () = self.signals.next() => None,
                line = read_line() => line,
            };
            match line {
                Some(line) if line.len() >= LINE_BYTES_MAX => {
                    print_line("the line is too long for a terminal");
                }
                Some(line) => return Some(String::from_utf8_lossy(&line).trim().to_owned()),
                None => {
                    print_line("");
                    return None;
                }
            }
        }
    }
}

/// Prints a line on standard error.
pub(super) fn print_line(text: &str) {
    // If the terminal is gone, the next question fails too.
    let _ = writeln!(io::stderr(), "{}", display::sanitize_text(text));
}

/// Reads a line without its terminator. Bypasses the buffer of `Stdin`, which would retain typed-ahead input.
async fn read_line() -> Option<Vec<u8>> {
    let stdin = io::stdin();
    let mut line = Vec::new();
    loop {
        let ready = poll(
            &mut [PollFd::new(&stdin, PollFlags::IN)],
            Some(&Timespec::default()),
        );
        if !ready.is_ok_and(|count| count > 0) {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let mut byte = [0_u8];
        match (rustix::io::read(&stdin, &mut byte), byte) {
            (Ok(1), [b'\n' | b'\r']) => return Some(line),
            (Ok(1), [byte]) => line.push(byte),
            _ => return None,
        }
    }
}
