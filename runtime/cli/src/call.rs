//! How this program was called, so that every command that it prints can be typed as it stands.
//!
//! A printed command names the program as it was typed, the data directory, the configuration and the daemon: without
//! them it would look for a job somewhere else. Everything that tells a person what to do next asks here, the words of
//! errors too. Pages of documentation, such as those of `explain`, call the program by its own name.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;

/// The name of the program where it was not called by another one.
const PROGRAM: &str = "anthill";

/// The option that names the data directory.
pub const DATA_DIR: &str = "--data-dir";

/// The option that names the configuration.
pub const CONFIG: &str = "--config";

/// The option that names the policy file.
pub const POLICY: &str = "--policy";

/// The option that names a daemon.
pub const SERVER: &str = "--server";

/// Commands that look at no data directory and take no options of one.
const WITHOUT_OPTIONS: [&str; 4] = ["demo", "help", "explain", "schema"];

/// Further commands that ask no daemon: they look at files of this machine, or work on a node of their own.
const WITHOUT_SERVER: [&str; 13] = [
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

/// Codes of what is mended on another machine: commands that are typed there have no option of this call.
static ELSEWHERE: [&Code; 3] = [&codes::CALLER_UNKNOWN, &codes::FLEET_AWAY, &codes::JOIN_REFUSED];

/// What stands for a job's id in a remedy.
const JOB: &str = "JOB";

/// The call of this process, as far as another one has to repeat it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    program: String,
    options: String,
    /// The option that names a daemon, where one was named.
    server: String,
}

impl Default for Call {
    fn default() -> Self {
        Self {
            program: PROGRAM.to_owned(),
            options: String::new(),
            server: String::new(),
        }
    }
}

impl Call {
    /// The call of a program by this name.
    pub fn of(program: &OsStr) -> Self {
        let program = Some(program).filter(|name| !name.is_empty());
        Self {
            program: program.map_or_else(|| PROGRAM.to_owned(), quoted),
            options: String::new(),
            server: String::new(),
        }
    }

    /// The call of a command line that could not be read, with its options as far as they can be made out.
    pub fn typed(words: &[OsString]) -> Self {
        let call = Self::of(words.first().map_or(OsStr::new(PROGRAM), OsString::as_os_str));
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

    /// The same call with an option and its value, where it was given.
    #[must_use]
    pub fn with(mut self, option: &str, value: Option<&Path>) -> Self {
        if let Some(value) = value {
            // A value that begins like an option would be taken for one.
            let is_option = value.as_os_str().as_encoded_bytes().starts_with(b"-");
            let value = quoted(value.as_os_str());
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

    /// The command of these words, such as `job show ID`, for a shell in the current folder.
    pub fn command(&self, words: &str) -> String {
        let first = words.split(' ').next().unwrap_or_default();
        let options = Some(&*self.options).filter(|_| !WITHOUT_OPTIONS.contains(&first));
        let server = Some(&*self.server).filter(|_| takes_server(words));
        let options = options.unwrap_or_default();
        let server = server.unwrap_or_default();
        format!("{} {words}{options}{server}", self.program)
    }

    /// What has happened, and what a person can do about it: commands in both as they are typed here, with the job that
    /// the message names.
    pub fn told(&self, problem: &UserError) -> [String; 2] {
        if ELSEWHERE.contains(&problem.code) {
            return [problem.message.clone(), problem.code.remedy.to_owned()];
        }
        let mut ids = problem
            .message
            .split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let job = ids.find(|word| word.parse::<JobId>().is_ok());
        [problem.message.as_str(), problem.code.remedy].map(|text| self.text_about(text, job))
    }

    /// A text whose commands, each between backticks as `anthill WORDS`, are as they are typed here.
    pub fn text(&self, text: &str) -> String {
        self.text_about(text, None)
    }

    fn text_about(&self, text: &str, job: Option<&str>) -> String {
        let parts = text.split('`').enumerate().map(|(position, part)| {
            // Every other part stands between backticks.
            match part.strip_prefix("anthill ").filter(|_| position % 2 == 1) {
                Some(words) => self.command(&words.replace(JOB, job.unwrap_or(JOB))),
                None => part.to_owned(),
            }
        });
        parts.collect::<Vec<_>>().join("`")
    }
}

/// Whether a command asks a daemon where there is one. Arguments may follow its words.
pub fn takes_server(words: &str) -> bool {
    let begins = |command: &&str| {
        let rest = words.strip_prefix(*command);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    !WITHOUT_OPTIONS.iter().chain(&WITHOUT_SERVER).any(begins)
}

/// A path as an argument of a command that is typed in a shell.
pub fn path(path: &Path) -> String {
    // One that begins like an option would be taken for one.
    let is_option = path.as_os_str().as_encoded_bytes().starts_with(b"-");
    let typed = if is_option {
        Cow::Owned(Path::new(".").join(path))
    } else {
        Cow::Borrowed(path)
    };
    quoted(typed.as_os_str())
}

/// A word as a shell takes it for one.
fn quoted(word: &OsStr) -> String {
    let text = word.to_string_lossy();
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+=:,@%".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.into_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests;
