//! Runs the real binary in a pseudo-terminal, so that tests can send keys and read the screen.
//!
//! The screen emulation covers only what full-screen views need: cursor positioning, clearing and text. Searching the
//! raw output would not work, because a redraw writes only the characters that changed.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::{AsFd, OwnedFd};
use std::process::{Child, Command};

use rustix::fs::{Mode, OFlags, open};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{InputModes, LocalModes, OutputModes, Winsize, tcgetattr, tcsetwinsize};

use crate::running::Stream;
use crate::wait::wait_for;

/// The escape sequences that enter and leave the alternate screen.
const TAKEN: [&str; 2] = ["\u{1b}[?1049h", "\u{1b}[?1049l"];

/// A program running in a terminal. It is killed on drop.
#[derive(Debug)]
pub struct Terminal {
    child: Child,
    keyboard: File,
    /// The program's side of the pseudo-terminal, used to inspect the modes that it sets.
    line: OwnedFd,
    before: Modes,
    out: Stream,
    size: (u16, u16),
}

/// A terminal's input, output and local modes.
type Modes = (InputModes, OutputModes, LocalModes);

impl Terminal {
    /// Starts a program in a terminal of `(columns, rows)`. The command must start a session whose controlling terminal
    /// is its standard input, as `setsid --ctty` does.
    pub fn start(mut command: Command, size: (u16, u16)) -> Self {
        let person = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal can be made");
        fcntl_setfd(&person, FdFlags::CLOEXEC).expect("an own descriptor can be kept");
        grantpt(&person).expect("an own terminal can be used");
        unlockpt(&person).expect("an own terminal can be used");
        let (columns, rows) = size;
        let window = Winsize {
            ws_row: rows,
            ws_col: columns,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        tcsetwinsize(&person, window).expect("an own terminal has any size");
        let name = ptsname(&person, Vec::new()).expect("a terminal has a name");
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let line = open(name.as_c_str(), flags, Mode::empty()).expect("an own terminal can be opened");
        let before = modes(&line);
        let end = || line.try_clone().expect("a descriptor can be copied");
        let child = command.stdin(end()).stdout(end()).stderr(end()).spawn();
        let keyboard = File::from(person);
        Self {
            child: child.expect("the program can be started"),
            before,
            out: Stream::new(keyboard.try_clone().expect("a descriptor can be copied")),
            keyboard,
            line,
            size,
        }
    }

    /// Sends keystrokes to the program.
    pub fn press(&mut self, keys: &str) {
        let sent = self.keyboard.write_all(keys.as_bytes());
        sent.expect("a terminal takes keys");
    }

    pub fn signal(&self, signal: Signal) {
        let sent = kill_process(Pid::from_child(&self.child), signal);
        sent.expect("an own child can be signalled");
    }

    /// Returns the current screen contents.
    pub fn screen(&self) -> String {
        drawn(&self.out.text(), self.size)
    }

    /// Waits until the screen contains `part`.
    #[track_caller]
    pub fn wait_for(&self, part: &str) {
        wait_for(part, || self.screen().contains(part).then_some(()));
    }

    /// Waits for the program to exit. Returns its exit code and whether it restored the terminal.
    #[track_caller]
    pub fn end(mut self) -> (Option<i32>, bool) {
        let ended = wait_for("the end of the program", || {
            self.child.try_wait().expect("a child can be waited for")
        });
        wait_for("its last words", || {
            self.out.text().contains(TAKEN[1]).then_some(())
        });
        let text = self.out.text();
        let [taken, given_back] = TAKEN.map(|word| text.rfind(word));
        (
            ended.code(),
            taken < given_back && modes(&self.line) == self.before,
        )
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // A child that has ended is what is wanted.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn modes(line: impl AsFd) -> Modes {
    let modes = tcgetattr(line).expect("it is a terminal");
    (modes.input_modes, modes.output_modes, modes.local_modes)
}

/// Renders the output `written` on a screen of this size.
fn drawn(written: &str, (columns, rows): (u16, u16)) -> String {
    let empty = vec![vec![' '; usize::from(columns)]; usize::from(rows)];
    let mut cells = empty.clone();
    let mut row = 0;
    let mut column = 0;
    let mut rest = written;
    while let Some(letter) = rest.chars().next() {
        if let Some(behind) = rest.strip_prefix("\u{1b}[") {
            let end = behind.find(|letter: char| matches!(letter, '@'..='~'));
            let (numbers, after) = behind.split_at(end.unwrap_or(behind.len()));
            if after.starts_with('H') {
                let mut places = numbers.split(';').map(|number| number.parse().unwrap_or(1));
                let mut next = || places.next().unwrap_or(1_usize).saturating_sub(1);
                row = next();
                column = next();
            } else if after.starts_with('J') {
                cells.clone_from(&empty);
            }
            rest = after.get(1..).unwrap_or_default();
            continue;
        }
        if let Some(cell) = cells.get_mut(row).and_then(|line| line.get_mut(column)) {
            *cell = letter;
        }
        column += 1;
        rest = &rest[letter.len_utf8()..];
    }
    let lines = cells.into_iter().map(|line| line.into_iter().collect::<String>());
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests;
