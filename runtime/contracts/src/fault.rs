//! What went wrong, who must act, and what they can do.
//!
//! A [`Fault`] answers one question for the runtime: retry, tell a human, restart, or stop the node. A [`UserError`] is
//! a fault as a person sees it: one line with a stable code and a remedy; `anthill explain CODE` shows its page.

use std::borrow::Cow;
use std::error::Error;
use std::{fmt, io};

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::codes::{self, Code};
use crate::job::task::ReasonCode;

/// `ENFILE` and `EMFILE`: the whole machine, or this process, has as many files open as it may. Linux, macOS and the
/// BSDs have the same numbers.
const OUT_OF_DESCRIPTORS: [i32; 2] = [23, 24];

/// Whether an error comes from too many open files, however deep the operating system's own error lies in it.
pub fn is_out_of_descriptors(error: &(dyn Error + 'static)) -> bool {
    let code = error
        .downcast_ref::<io::Error>()
        .and_then(io::Error::raw_os_error);
    code.is_some_and(|code| OUT_OF_DESCRIPTORS.contains(&code))
        || error.source().is_some_and(is_out_of_descriptors)
}

/// What the runtime does about an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fault {
    /// It may work when tried again.
    Transient,
    /// Policy, a budget or wrong input forbids it; a human must change something.
    Refused,
    /// The part itself is broken; its supervisor restarts it.
    Defect,
    /// The node cannot go on without risk to what it has acknowledged; it stops.
    Fatal,
}

/// Why an agent could not do its work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentFailure {
    /// The reason code.
    pub reason: ReasonCode,
    /// For people, shortened.
    pub detail: String,
    /// Whether every other task would meet the same: the job pauses instead of failing task by task.
    pub concerns_job: bool,
}

impl AgentFailure {
    /// The runtime itself is at fault.
    pub fn defect(detail: impl Into<String>) -> Self {
        Self {
            reason: ReasonCode::Defect,
            detail: detail.into(),
            concerns_job: true,
        }
    }
}

/// Codes of trouble with the machine: what is said of it names paths, and perhaps the work of any tenant.
static OF_MACHINE: [&Code; 11] = [
    &codes::DATA_CORRUPT,
    &codes::DATA_MISSING,
    &codes::DATA_NOT_WRITABLE,
    &codes::DATA_TOO_NEW,
    &codes::DESCRIPTORS_EXHAUSTED,
    &codes::DISK_FULL,
    &codes::FLEET_INVALID,
    &codes::JOURNAL_GONE,
    &codes::KNOWLEDGE_DAMAGED,
    &codes::KNOWLEDGE_NOT_KEPT,
    &codes::STORE_STOPPED,
];

/// An error for a person: a stable code, one line, and what to do about it.
#[derive(Clone, PartialEq, Eq)]
pub struct UserError {
    /// The stable code, such as `AH0105`.
    pub code: &'static Code,
    /// What happened, in one line, lower case, without a full stop.
    pub message: String,
}

impl UserError {
    /// A problem with this code and message. Line breaks in the message become spaces.
    pub fn new(code: &'static Code, message: impl fmt::Display) -> Self {
        let message = message
            .to_string()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        Self { code, message }
    }

    /// The error as callers elsewhere may read it: of trouble with the machine they are told the kind alone.
    #[must_use]
    pub fn for_callers(self) -> Self {
        if OF_MACHINE.contains(&self.code) {
            return self.in_short();
        }
        self
    }

    /// The error without what its message says beyond the code.
    #[must_use]
    pub fn in_short(self) -> Self {
        Self::new(self.code, self.code.title)
    }
}

impl fmt::Display for UserError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} (remedy: {})",
            self.code.id, self.message, self.code.remedy
        )
    }
}

/// The same as its display, because a `main` that returns it prints this form.
impl fmt::Debug for UserError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error for UserError {}

/// An error in machine-readable form.
#[derive(Serialize, Deserialize, JsonSchema)]
struct WrittenError {
    /// Stable error code.
    code: String,
    /// One-line error message.
    message: String,
}

impl Serialize for UserError {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let written = WrittenError {
            code: self.code.id.to_owned(),
            message: self.message.clone(),
        };
        written.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for UserError {
    /// A code of a newer program is kept in the message.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let WrittenError { code, message } = WrittenError::deserialize(deserializer)?;
        Ok(match codes::find(&code) {
            Some(code) => Self { code, message },
            None => Self::new(&codes::ANSWER_UNKNOWN, format!("{code}: {message}")),
        })
    }
}

impl JsonSchema for UserError {
    fn schema_name() -> Cow<'static, str> {
        "UserError".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        WrittenError::json_schema(generator)
    }
}

#[cfg(test)]
mod tests;
