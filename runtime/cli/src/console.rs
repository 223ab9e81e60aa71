//! Program output: results on standard output, and errors on standard error.
//!
//! A closed pipe (`anthill job list | head`) ends a command silently. Any other write failure, such as a full disk or a
//! read-only descriptor, is an error, even for `--help`. Colours are disabled if the stream is not a terminal or
//! `NO_COLOR` is set.

use std::io::{self, IsTerminal as _, Write};

use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
use rustix::fs::{OFlags, fcntl_getfl};
use serde::Serialize;
use serde_json::json;

use crate::display;

/// The reason why a command ended early.
#[derive(Debug)]
pub enum CommandFailure {
    UserError(UserError),
    /// The reader of standard output has closed the pipe.
    ReaderGone,
}

impl From<UserError> for CommandFailure {
    fn from(problem: UserError) -> Self {
        Self::UserError(problem)
    }
}

impl From<io::Error> for CommandFailure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Self::ReaderGone
        } else {
            let message = format!("cannot write to standard output: {error}");
            Self::UserError(UserError::new(&codes::STDOUT_NOT_WRITABLE, message))
        }
    }
}

impl From<anthill_contracts::ports::store::StoreError> for CommandFailure {
    fn from(error: anthill_contracts::ports::store::StoreError) -> Self {
        Self::UserError(error.into())
    }
}

impl CommandFailure {
    /// Converts the failure into a [`UserError`], for callers that treat a closed pipe as an error.
    pub fn into_problem(self) -> UserError {
        match self {
            Self::UserError(problem) => problem,
            Self::ReaderGone => UserError::new(
                &codes::STDOUT_NOT_WRITABLE,
                "standard output was closed by its reader",
            ),
        }
    }

    /// Whether the failure came from writing to standard output, for whatever reason.
    pub fn is_of_output(&self) -> bool {
        match self {
            Self::ReaderGone => true,
            Self::UserError(problem) => problem.code == &codes::STDOUT_NOT_WRITABLE,
        }
    }
}

/// A command's standard output, as text or as JSON.
pub struct Console {
    json: bool,
    out: Box<dyn Write>,
}

impl Console {
    /// Creates a console that writes to standard output.
    pub fn standard(json: bool) -> Self {
        let out: Box<dyn Write> = match CheckedStdout::open() {
            CheckedStdout::Open(out) if json => Box::new(out),
            CheckedStdout::Open(out) => Box::new(anstream::AutoStream::auto(out)),
            rejected @ CheckedStdout::ReadOnly => Box::new(rejected),
        };
        Self { json, out }
    }

    pub const fn is_json(&self) -> bool {
        self.json
    }

    /// Prints a line of text, replacing characters that could control the terminal.
    pub fn line(&mut self, text: impl std::fmt::Display) -> Result<(), CommandFailure> {
        Ok(writeln!(
            self.out,
            "{}",
            display::sanitize_text(&text.to_string())
        )?)
    }

    /// Prints `begin` in `colour`, followed by `rest`. `colour` is a trusted escape sequence and is not sanitized.
    pub fn coloured(&mut self, colour: &str, begin: &str, rest: &str) -> Result<(), CommandFailure> {
        let begin = display::sanitize_text(begin);
        let rest = display::sanitize_text(rest);
        Ok(writeln!(self.out, "{colour}{begin}\u{1b}[0m{rest}")?)
    }

    /// Writes bytes unchanged and flushes them.
    pub fn bytes(&mut self, bytes: &[u8]) -> Result<(), CommandFailure> {
        self.out.flush()?;
        // `self.out` removes control characters unless it is a terminal.
        let mut raw = CheckedStdout::open();
        raw.write_all(bytes)?;
        Ok(raw.flush()?)
    }

    /// Pretty-prints one JSON document.
    pub fn document(&mut self, value: &impl Serialize) -> Result<(), CommandFailure> {
        self.json_with(value, serde_json::to_string_pretty)
    }

    /// Prints one JSON object on one line and flushes it.
    pub fn object(&mut self, value: &impl Serialize) -> Result<(), CommandFailure> {
        self.json_with(value, serde_json::to_string)?;
        Ok(self.out.flush()?)
    }

    fn json_with<T: Serialize>(
        &mut self,
        value: &T,
        encode: impl Fn(&T) -> serde_json::Result<String>,
    ) -> Result<(), CommandFailure> {
        let text = encode(value).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        // Not sanitized: JSON has its own escapes, and its values must not change.
        Ok(writeln!(self.out, "{text}")?)
    }
}

/// Standard output, wrapped so that writing to a read-only descriptor fails. The standard library would treat such a
/// descriptor as closed and silently discard the writes.
enum CheckedStdout {
    Open(io::Stdout),
    ReadOnly,
}

impl CheckedStdout {
    fn open() -> Self {
        let out = io::stdout();
        let flags = fcntl_getfl(&out).unwrap_or(OFlags::WRONLY);
        if flags & OFlags::RWMODE == OFlags::RDONLY {
            Self::ReadOnly
        } else {
            Self::Open(out)
        }
    }
}

impl Write for CheckedStdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Open(out) => out.write(bytes),
            Self::ReadOnly => Err(io::Error::other("the stream is read-only")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Open(out) => out.flush(),
            Self::ReadOnly => Ok(()),
        }
    }
}

/// Writes bytes unchanged to standard output, without a [`Console`].
pub fn write_raw(bytes: &[u8]) -> Result<(), CommandFailure> {
    let mut out = CheckedStdout::open();
    out.write_all(bytes)?;
    Ok(out.flush()?)
}

/// Prints text rendered by clap, in colour if the stream supports it.
pub fn print_styled(text: &clap::builder::StyledStr) -> Result<(), CommandFailure> {
    match CheckedStdout::open() {
        CheckedStdout::Open(out) => write!(anstream::AutoStream::auto(out), "{}", text.ansi())?,
        mut rejected @ CheckedStdout::ReadOnly => write!(rejected, "{text}")?,
    }
    Ok(())
}

/// The prefixes that identify advice at the end of a message.
const ADVICE_PREFIXES: [&str; 14] = [
    "add ",
    "check ",
    "choose ",
    "create ",
    "did you mean ",
    "pass ",
    "put ",
    "remove ",
    "rename ",
    "run ",
    "set ",
    "specify ",
    "start ",
    "use ",
];

/// Splits a message into a problem and one remedy. If the message ends with advice, that advice is the remedy, because
/// it is more specific than `remedy` (the error code's general one).
fn split_remedy<'a>(code: &Code, message: &'a str, remedy: &str) -> (&'a str, String) {
    let clauses = message
        .match_indices([':', ';'])
        .filter_map(|(at, _)| Some((&message[..at], message[at + 1..].strip_prefix(' ')?)));
    let mut advised = clauses.filter(|(problem, rest)| {
        problem.matches('`').count() % 2 == 0 && ADVICE_PREFIXES.iter().any(|word| rest.starts_with(word))
    });
    // Only messages with these codes are entirely anthill's own. Others may quote programs, servers or
    // providers, whose text must not be presented as our advice.
    let is_own = [
        &codes::SPEC_VALUE,
        &codes::USAGE,
        &codes::CONFIG_INVALID,
        &codes::REQUEST_INVALID,
        &codes::NODE_DIRECTORY,
        &codes::DATABASE_UNAVAILABLE,
        &codes::DATABASE_UNUSABLE,
    ]
    .contains(&code);
    // Do not split if the first part is too short to describe a problem (such as a bare key name), or if
    // there are several pieces of advice, which indicate several problems.
    if let Some((problem, advice)) = advised.next()
        && is_own
        && problem.split(' ').count() > 3
        && !problem.ends_with("was not loaded")
        && advised.next().is_none()
    {
        return (problem, advice.to_owned());
    }
    let remedy = match remedy
        .strip_prefix("fix the reported ")
        .map(|rest| rest.split_once("; "))
    {
        Some(Some((_, advice))) if code != &codes::REQUEST_INVALID => advice.to_owned(),
        Some(_) if !remedy.contains(',') => format!("see `anthill explain {}`", code.id),
        _ => remedy.to_owned(),
    };
    (message, remedy)
}

/// Prints an error and its remedy: on two lines in a terminal, and otherwise on one, as text or as JSON.
pub fn print_error(code: &Code, [message, remedy]: &[String; 2], json: bool) {
    let line = if json {
        json!({ "error": { "code": code.id, "message": message, "remedy": remedy } }).to_string()
    } else if message.contains("(remedy: ") {
        display::sanitize_line(&format!("error: {}: {message}", code.id)).into_owned()
    } else if io::stderr().is_terminal() {
        let (message, remedy) = split_remedy(code, message, remedy);
        format!(
            "error: {}: {}\n  remedy: {}",
            code.id,
            display::sanitize_line(message),
            display::sanitize_line(&remedy)
        )
    } else {
        display::sanitize_line(&format!("error: {}: {message} (remedy: {remedy})", code.id)).into_owned()
    };
    // If standard error is closed, only the exit code can report the failure.
    let _ = writeln!(io::stderr().lock(), "{line}");
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    CommandFailure as Failure, print_error as report, print_styled as rendered, write_raw as raw,
};

#[cfg(test)]
mod tests;
