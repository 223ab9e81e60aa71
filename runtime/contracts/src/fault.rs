//! Error classification and user-facing errors.
//!
//! A [`FaultKind`] determines whether the runtime retries, notifies a person, restarts a component or stops the node. A
//! [`UserError`] is an error as a person sees it: one line with a stable code and a remedy. `anthill explain CODE`
//! prints its page.

use std::borrow::Cow;
use std::error::Error;
use std::{fmt, io};

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::codes::{self, Code};
use crate::job::task::ReasonCode;

/// `ENFILE` and `EMFILE`: the system or this process has too many open files. The numbers are the same on Linux, macOS
/// and the BSDs.
const OUT_OF_DESCRIPTORS: [i32; 2] = [23, 24];

/// Whether an error, or any error in its source chain, was caused by too many open files.
pub fn is_out_of_descriptors(error: &(dyn Error + 'static)) -> bool {
    let code = error
        .downcast_ref::<io::Error>()
        .and_then(io::Error::raw_os_error);
    code.is_some_and(|code| OUT_OF_DESCRIPTORS.contains(&code))
        || error.source().is_some_and(is_out_of_descriptors)
}

/// The class of an error, which determines how the runtime reacts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FaultKind {
    /// A retry may succeed.
    Transient,
    /// A policy, a budget or invalid input prevents the operation. A person must change something.
    Refused,
    /// The component itself is broken, and its supervisor restarts it.
    Defect,
    /// The node stops, because continuing would endanger acknowledged data.
    Fatal,
}

/// The reason why an agent could not complete its task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentFailure {
    pub reason: ReasonCode,
    /// A short, human-readable description.
    pub detail: String,
    /// Whether every other task would fail in the same way. If so, the job pauses instead of failing each task.
    pub concerns_job: bool,
}

impl AgentFailure {
    /// Creates a failure caused by a bug in the runtime.
    pub fn defect(detail: impl Into<String>) -> Self {
        Self {
            reason: ReasonCode::Defect,
            detail: detail.into(),
            concerns_job: true,
        }
    }
}

/// Error codes for problems on the host machine. Their messages may reveal local paths and other tenants' data.
static HOST_FAILURE_CODES: [&Code; 11] = [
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

/// A user-facing error with a stable code, a one-line message and a remedy.
#[derive(Clone, PartialEq, Eq)]
pub struct UserError {
    /// The stable code, such as `AH0105`.
    pub code: &'static Code,
    /// A one-line description, in lowercase and without a final period.
    pub message: String,
}

impl UserError {
    /// Creates an error. Runs of whitespace in `message`, including line breaks, become single spaces.
    pub fn new(code: &'static Code, message: impl fmt::Display) -> Self {
        let message = message
            .to_string()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        Self { code, message }
    }

    /// Redacts the error for remote callers. The message of a host failure is replaced by its code's title.
    #[must_use]
    pub fn for_callers(self) -> Self {
        if HOST_FAILURE_CODES.contains(&self.code) {
            return self.in_short();
        }
        self
    }

    /// Replaces the message with the code's title.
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

/// Delegates to `Display`, because an error returned from `main` is printed with `Debug`.
impl fmt::Debug for UserError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error for UserError {}

/// An error in machine-readable form.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WrittenError")]
struct UserErrorRepr {
    /// Stable error code.
    code: String,
    /// One-line error message.
    message: String,
}

impl Serialize for UserError {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let written = UserErrorRepr {
            code: self.code.id.to_owned(),
            message: self.message.clone(),
        };
        written.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for UserError {
    /// An unknown code, such as one from a newer release, is preserved in the message.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let UserErrorRepr { code, message } = UserErrorRepr::deserialize(deserializer)?;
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
        UserErrorRepr::json_schema(generator)
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::FaultKind as Fault;

#[cfg(test)]
mod tests;
