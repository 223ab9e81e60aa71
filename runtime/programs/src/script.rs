//! Inspection of a script's `#!` line: its interpreter, and problems that keep it from running.
//!
//! The kernel reports a missing interpreter as if the script itself were missing, so the real cause is determined here.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// The number of bytes that Linux reads of a `#!` line.
const HEAD_BYTES: u64 = 256;

/// Interpreters that treat a carriage return as part of a command.
const SHELLS: [&str; 6] = ["ash", "bash", "dash", "ksh", "sh", "zsh"];

const CRLF_PROBLEM: &str = "the script has CR LF line endings; save it with LF";

/// The result of inspecting a script.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ScriptInfo {
    /// The interpreter in the `#!` line, if any.
    pub(crate) interpreter: Option<PathBuf>,
    /// A problem with the script that would explain why the program fails.
    pub(crate) problem: Option<String>,
}

impl ScriptInfo {
    /// Inspects an executable file. If it is a shell, inspects the script text in `operand` instead. `find` searches `PATH`.
    pub(crate) fn inspect(executable: &Path, operand: Option<&[u8]>, find: impl Fn(&str) -> PathBuf) -> Self {
        if is_shell(executable) {
            let error = operand.filter(|text| first_line(text).ends_with(b"\r"));
            return Self {
                interpreter: None,
                problem: error.map(|_| CRLF_PROBLEM.to_owned()),
            };
        }
        let mut head = Vec::new();
        // Opening a pipe would block.
        if crate::is_executable(executable) {
            let _ = File::open(executable).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
        }
        Self::parse(&head, find)
    }

    fn parse(head: &[u8], find: impl Fn(&str) -> PathBuf) -> Self {
        let line = String::from_utf8_lossy(first_line(head));
        if line.starts_with("\u{feff}#!") {
            return Self::with_problem(
                "the script has a byte order mark before `#!`; save it without one".to_owned(),
            );
        }
        let Some(command) = line.strip_prefix("#!") else {
            return Self::default();
        };
        let mut words = command.split([' ', '\t']).filter(|word| !word.is_empty());
        let (name, interpreter) = match words.next() {
            Some(env) if env.ends_with("/env") && Path::new(env).exists() => {
                match words.find(|word| !word.starts_with('-') && !word.contains('=')) {
                    Some(name) if !name.contains('/') => (name, find(name)),
                    _ => return Self::default(),
                }
            }
            Some(name) if name.starts_with('/') => (name, name.into()),
            _ => return Self::default(),
        };
        if name.ends_with('\r') || (line.ends_with('\r') && is_shell(&interpreter)) {
            return Self::with_problem(CRLF_PROBLEM.to_owned());
        }
        if !interpreter.is_absolute() || !interpreter.exists() {
            return Self::with_problem(format!(
                "the interpreter `{}` in the script's first line was not found; install it or change that line",
                name.escape_debug()
            ));
        }
        Self {
            interpreter: Some(interpreter),
            problem: None,
        }
    }

    const fn with_problem(error: String) -> Self {
        Self {
            interpreter: None,
            problem: Some(error),
        }
    }
}

fn first_line(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == b'\n').next().unwrap_or_default()
}

fn is_shell(path: &Path) -> bool {
    SHELLS.iter().any(|shell| path.ends_with(shell))
}

#[cfg(test)]
mod tests;
