//! Records this process's invocation, so that the commands it prints can be pasted into a shell unchanged.
//!
//! A printed command repeats the program name as typed and the options for the data directory, the
//! configuration and the daemon. Without them it would look for the job in the wrong place. All suggested
//! commands are formatted here, including those in error messages. Documentation pages, such as the output of
//! `explain`, use the default program name.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;

/// The default program name.
const DEFAULT_PROGRAM: &str = "anthill";

pub const DATA_DIR: &str = "--data-dir";

pub const CONFIG: &str = "--config";

pub const POLICY: &str = "--policy";

pub const SERVER: &str = "--server";

/// Commands that use no data directory, and so are suggested without any global options.
const COMMANDS_WITHOUT_OPTIONS: [&str; 4] = ["demo", "help", "explain", "schema"];

/// Other commands that use no daemon: they work on local files or start their own node.
const COMMANDS_WITHOUT_SERVER: [&str; 13] = [
    "backup",
    "bench",
    "bundle check",
    "completions",
    "doctor",
    "eval run",
    "init",
    "node ca",
    "node join",
    "policy",
    "restore",
    "role",
    "serve",
];

/// Errors whose remedy is run on another machine, where this invocation's options do not apply.
static REMOTE_REMEDY_CODES: [&Code; 3] = [&codes::CALLER_UNKNOWN, &codes::FLEET_AWAY, &codes::JOIN_REFUSED];

/// The placeholder for a job's id in a remedy.
const JOB_PLACEHOLDER: &str = "JOB";

/// The parts of this process's invocation that a suggested command must repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CliInvocation {
    program: String,
    options: String,
    /// The `--server` option with its value, or empty.
    server: String,
}

impl Default for CliInvocation {
    fn default() -> Self {
        Self {
            program: DEFAULT_PROGRAM.to_owned(),
            options: String::new(),
            server: String::new(),
        }
    }
}

impl CliInvocation {
    /// Creates an invocation of `program` without options.
    pub fn of(program: &OsStr) -> Self {
        let program = Some(program).filter(|name| !name.is_empty());
        Self {
            program: program.map_or_else(|| DEFAULT_PROGRAM.to_owned(), shell_quote),
            options: String::new(),
            server: String::new(),
        }
    }

    /// Recovers as much of the invocation as possible from a command line that failed to parse.
    pub fn from_raw_args(words: &[OsString]) -> Self {
        let call = Self::of(
            words
                .first()
                .map_or(OsStr::new(DEFAULT_PROGRAM), OsString::as_os_str),
        );
        [DATA_DIR, CONFIG, POLICY, SERVER]
            .into_iter()
            .fold(call, |call, option| {
                let behind = words
                    .windows(2)
                    .find(|pair| pair[0] == option)
                    .map(|pair| pair[1].clone());
                let within = words.iter().find_map(|word| {
                    let value = word.to_str()?.strip_prefix(option)?.strip_prefix('=')?;
                    Some(OsString::from(value))
                });
                call.with(option, behind.or(within).as_deref().map(Path::new))
            })
    }

    /// Adds `option` if it has a value.
    #[must_use]
    pub fn with(mut self, option: &str, value: Option<&Path>) -> Self {
        if let Some(value) = value {
            // Without `=`, a value that starts with `-` would be parsed as an option.
            let is_option = value.as_os_str().as_encoded_bytes().starts_with(b"-");
            let value = shell_quote(value.as_os_str());
            let separator = if is_option { "=" } else { " " };
            let place = if option == SERVER {
                &mut self.server
            } else {
                &mut self.options
            };
            *place = format!("{place} {option}{separator}{value}");
        }
        self
    }

    /// Returns the full shell command for `words`, such as `job show ID`. It is valid in the current directory.
    pub fn command(&self, words: &str) -> String {
        let first = words.split(' ').next().unwrap_or_default();
        let options = (!COMMANDS_WITHOUT_OPTIONS.contains(&first)).then_some(&*self.options);
        let server = takes_server(words).then_some(&*self.server);
        let options = options.unwrap_or_default();
        let server = server.unwrap_or_default();
        format!("{} {words}{options}{server}", self.program)
    }

    /// Returns an error's message and remedy. Commands in them are adapted to this invocation, and the placeholder
    /// `JOB` is replaced with the job id that the message mentions, if any.
    pub fn message_and_remedy(&self, problem: &UserError) -> [String; 2] {
        if REMOTE_REMEDY_CODES.contains(&problem.code) {
            return [problem.message.clone(), problem.code.remedy.to_owned()];
        }
        let mut ids = problem
            .message
            .split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let job = ids.find(|word| word.parse::<JobId>().is_ok());
        [problem.message.as_str(), problem.code.remedy].map(|text| self.adapt_commands(text, job))
    }

    /// Adapts each command in `text`, written as `anthill WORDS` between backticks, to this invocation.
    pub fn text(&self, text: &str) -> String {
        self.adapt_commands(text, None)
    }

    fn adapt_commands(&self, text: &str, job: Option<&str>) -> String {
        let parts = text.split('`').enumerate().map(|(position, part)| {
            // Odd-numbered parts are between backticks.
            match part.strip_prefix("anthill ").filter(|_| position % 2 == 1) {
                Some(words) => self.command(&words.replace(JOB_PLACEHOLDER, job.unwrap_or(JOB_PLACEHOLDER))),
                None => part.to_owned(),
            }
        });
        parts.collect::<Vec<_>>().join("`")
    }
}

/// Whether a command uses a daemon if one is available. `words` may include the command's arguments.
pub fn takes_server(words: &str) -> bool {
    let begins = |command: &&str| {
        let rest = words.strip_prefix(*command);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    !COMMANDS_WITHOUT_OPTIONS
        .iter()
        .chain(&COMMANDS_WITHOUT_SERVER)
        .any(begins)
}

/// Formats a path as a shell argument.
pub fn quote_path(path: &Path) -> String {
    // A path that starts with `-` would be parsed as an option.
    let is_option = path.as_os_str().as_encoded_bytes().starts_with(b"-");
    let typed = if is_option {
        Cow::Owned(Path::new(".").join(path))
    } else {
        Cow::Borrowed(path)
    };
    shell_quote(typed.as_os_str())
}

/// Quotes an argument for the shell, if necessary.
fn shell_quote(word: &OsStr) -> String {
    let text = word.to_string_lossy();
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+=:,@%".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.into_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{CliInvocation as Call, quote_path as path};

#[doc(hidden)]
impl CliInvocation {
    pub fn typed(words: &[OsString]) -> Self {
        Self::from_raw_args(words)
    }

    pub fn told(&self, problem: &UserError) -> [String; 2] {
        self.message_and_remedy(problem)
    }
}

#[cfg(test)]
mod tests;
