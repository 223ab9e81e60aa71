//! Trace and span IDs for distributed tracing, following W3C Trace Context.
//!
//! Span IDs are derived from the IDs of the job, its tasks and their steps. An agent can therefore propagate the span
//! of a call that has just started, and the journal's exporter computes the same span later, even after a crash. Random
//! IDs are not used, because the journal would have to store each of them.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{JobId, StepId, TaskId};

/// The HTTP header that passes the calling span to a server.
pub const TRACEPARENT: &str = "traceparent";

/// The environment variable that passes the parent span to a program.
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
    /// Always sets the sampled flag, because every span of a job is recorded.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-01", self.trace_id, self.span_id)
    }
}

impl FromStr for TraceParent {
    type Err = String;

    /// Parses strictly according to the standard. For a newer version of the format, only the fields of version 0 are
    /// read.
    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (known, more) = text.split_at_checked(VERSION_0_BYTES)?;
            let fields: Vec<&str> = known.split('-').collect();
            let [version, trace_id, span_id, flags] = fields[..] else {
                return None;
            };
            let is_whole = match parse_hex(version, 2)? {
                0 => more.is_empty(),
                0xff => false,
                _ => more.is_empty() || more.starts_with('-'),
            };
            parse_hex(flags, 2)?;
            let trace_id = parse_hex(trace_id, 32)?;
            let span_id = parse_hex(span_id, 16)?;
            let span_id = u64::try_from(span_id).ok()?;
            (is_whole && trace_id != 0 && span_id != 0).then_some(Self { trace_id, span_id })
        };
        read().ok_or_else(|| {
            "invalid `traceparent`: expected VERSION-TRACE-SPAN-FLAGS in hexadecimal (W3C Trace Context)"
                .to_owned()
        })
    }
}

const VERSION_0_BYTES: usize = 55;

fn parse_hex(digits: &str, count: usize) -> Option<u128> {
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
    /// Joins the trace of `asked_by`, the span that submitted the job. Without one, derives a new trace from the job's ID.
    pub fn new(job_id: JobId, asked_by: Option<&TraceParent>) -> Self {
        let own = || u128::from_be_bytes(hash_prefix([b"trace", job_id.as_bytes(), &[]]));
        Self(asked_by.map_or_else(own, |parent| parent.trace_id))
    }

    /// Returns the span of the job itself. `ends` is the number of times that the job has ended before, so a job that is
    /// resumed after ending gets a new span.
    pub fn job(self, job_id: JobId, ends: u32) -> TraceParent {
        self.span([b"job", job_id.as_bytes(), &ends.to_le_bytes()])
    }

    /// Returns the span of a task. `times` is the number of times that the task has been reopened. All attempts share the
    /// span, so a restarted program receives the same one as before.
    pub fn task(self, task_id: TaskId, times: u32) -> TraceParent {
        self.span([b"task", task_id.as_bytes(), &times.to_le_bytes()])
    }

    /// Returns the span of a step: a model call or a tool call.
    pub fn step(self, step_id: StepId) -> TraceParent {
        self.span([b"step", step_id.as_bytes(), &[]])
    }

    /// Returns the span of a model request that received no response. `before` is the number of earlier such
    /// requests in the job. The step's span is not used, because the step may be retried.
    pub fn unanswered(self, job_id: JobId, before: u32) -> TraceParent {
        self.span([b"unanswered", job_id.as_bytes(), &before.to_le_bytes()])
    }

    fn span(self, parts: [&[u8]; 3]) -> TraceParent {
        TraceParent {
            trace_id: self.0,
            span_id: u64::from_be_bytes(hash_prefix(parts)),
        }
    }
}

/// Returns the first `N` bytes of the hash of `parts`. An all-zero ID, which the standard forbids, has a
/// probability of at most 2^-64 and is not handled.
fn hash_prefix<const N: usize>(parts: [&[u8]; 3]) -> [u8; N] {
    let digest = Digest::of_parts(parts);
    std::array::from_fn(|at| digest.as_bytes()[at])
}

#[cfg(test)]
mod tests;
