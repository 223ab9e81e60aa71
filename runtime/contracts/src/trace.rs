//! Where a call stands in a distributed trace, in the words of the W3C's Trace Context.
//!
//! Ids of spans follow from those of the job, its tasks and their steps. So an agent can pass on the span of a call that has
//! just begun, and what exports the journal finds the same span later, also after a crash. The way rejected was to draw ids and
//! to keep them: the journal would have to hold each of them.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{JobId, StepId, TaskId};

/// The header by which a server is told the span that calls it.
pub const TRACEPARENT: &str = "traceparent";

/// The variable by which a program is told the span that starts it.
pub const TRACEPARENT_VARIABLE: &str = "TRACEPARENT";

/// A span reference in W3C `traceparent` format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct TraceParent {
    /// Trace id.
    pub trace_id: u128,
    /// Span id.
    pub span_id: u64,
}

impl fmt::Display for TraceParent {
    /// The last field says that the span is recorded: every one of a job is.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-01", self.trace_id, self.span_id)
    }
}

impl FromStr for TraceParent {
    type Err = String;

    /// Reads what the standard allows and nothing else. Of a version that is newer than it, what this one knows counts.
    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (known, more) = text.split_at_checked(KNOWN_BYTES)?;
            let fields: Vec<&str> = known.split('-').collect();
            let [version, trace_id, span_id, flags] = fields[..] else {
                return None;
            };
            let is_whole = match number(version, 2)? {
                0 => more.is_empty(),
                0xff => false,
                _ => more.is_empty() || more.starts_with('-'),
            };
            number(flags, 2)?;
            let trace_id = number(trace_id, 32)?;
            let span_id = number(span_id, 16)?;
            let span_id = u64::try_from(span_id).ok()?;
            (is_whole && trace_id != 0 && span_id != 0).then_some(Self { trace_id, span_id })
        };
        read().ok_or_else(|| {
            "invalid `traceparent`: expected VERSION-TRACE-SPAN-FLAGS in hexadecimal (W3C Trace Context)"
                .to_owned()
        })
    }
}

/// Bytes of all fields that version 0 of the standard has.
const KNOWN_BYTES: usize = 55;

/// A number of exactly this many hexadecimal digits, in small letters.
fn number(digits: &str, count: usize) -> Option<u128> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let is_number = digits.len() == count && digits.bytes().all(is_digit);
    is_number.then(|| u128::from_str_radix(digits, 16).ok())?
}

impl TryFrom<String> for TraceParent {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<TraceParent> for String {
    fn from(parent: TraceParent) -> Self {
        parent.to_string()
    }
}

/// The trace that a job belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobTrace(u128);

impl JobTrace {
    /// That of the span which has asked for the job, else one of its own.
    pub fn new(job_id: JobId, asked_by: Option<&TraceParent>) -> Self {
        let own = || u128::from_be_bytes(hashed([b"trace", job_id.as_bytes(), &[]]));
        Self(asked_by.map_or_else(own, |parent| parent.trace_id))
    }

    /// The span of the job itself. One that goes on after it has ended has another span each time.
    pub fn job(self, job_id: JobId, ends: u32) -> TraceParent {
        self.span([b"job", job_id.as_bytes(), &ends.to_le_bytes()])
    }

    /// The span of a task that was begun anew this often. All attempts have the same: a program that is started again is told
    /// what it was told before.
    pub fn task(self, task_id: TaskId, times: u32) -> TraceParent {
        self.span([b"task", task_id.as_bytes(), &times.to_le_bytes()])
    }

    /// The span of a step: the call of a model or of a tool.
    pub fn step(self, step_id: StepId) -> TraceParent {
        self.span([b"step", step_id.as_bytes(), &[]])
    }

    /// The span of a request for which a job got no answer, after `before` others. It is not that of its step, which may be taken
    /// again.
    pub fn unanswered(self, job_id: JobId, before: u32) -> TraceParent {
        self.span([b"unanswered", job_id.as_bytes(), &before.to_le_bytes()])
    }

    fn span(self, parts: [&[u8]; 3]) -> TraceParent {
        TraceParent {
            trace_id: self.0,
            span_id: u64::from_be_bytes(hashed(parts)),
        }
    }
}

/// The first bytes of a hash. That all of them are 0, which the standard forbids, happens once in 2^64.
fn hashed<const N: usize>(parts: [&[u8]; 3]) -> [u8; N] {
    let digest = Digest::of_parts(parts);
    std::array::from_fn(|at| digest.as_bytes()[at])
}

#[cfg(test)]
mod tests;
