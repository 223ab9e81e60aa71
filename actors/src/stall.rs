//! Finds agents that have stalled: they make the same calls with the same results, or hand in the same answer that was
//! refused for the same reasons.
//!
//! An agent may make a call twice with the same result; from the third time on the call is fruitless. A call that was
//! never made before takes one fruitless call off the count, and a known call with a new result clears the count, so
//! that an agent may wait for a change. The second fruitless call on the count ends the attempt. So an agent is stopped
//! when it makes one call for the fourth time, or two in turn in their third round, and never for looking at a list
//! between files. The choice rejected was to compare the last few calls with each other: one other call among them
//! would hide a loop.
//!
//! Only calls of models are counted: a program loops over data on purpose. Equal calls in one reply count as one,
//! because the model has not seen the result of the first when it asks for the others.
//!
//! The detector sees only what is on record, so an attempt that is read back from its record ends at the same step.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::tool::{ToolCall, canonical_json};
use anthill_text::line::shortened;

/// How often an agent may make a call with the same result before the call is fruitless.
pub const LOOKS_MAX: u32 = 2;

/// Most fruitless calls on the count.
pub const FRUITLESS_MAX: usize = 1;

/// How often the same answer may be refused for the same reasons.
pub const REFUSALS_MAX: u32 = 2;

/// Most characters of a call, and of the reasons for a refusal, that a message shows.
const SHOWN_CHARS_MAX: usize = 160;

/// What an agent has done so far, as far as it tells whether the agent has stalled.
#[derive(Debug, Clone, Default)]
pub struct StallDetector {
    calls: BTreeMap<Digest, Outcome>,
    /// The fruitless calls on the count, in words.
    fruitless: Vec<String>,
    /// How often each answer was refused for the same reasons.
    refused: BTreeMap<Digest, u32>,
}

/// How a call has ended.
#[derive(Debug, Clone, Copy)]
struct Outcome {
    result: Digest,
    /// How often in a row.
    times: u32,
}

impl StallDetector {
    /// Takes in that a tool call has ended with this result. Where the agent has stalled, answers with what it has
    /// repeated.
    pub fn called(&mut self, call: &ToolCall, result: &str) -> Option<String> {
        let args = canonical_json(&call.args);
        let key = Digest::of_parts([call.tool.as_bytes(), args.as_bytes()]);
        let result = Digest::of(result.as_bytes());
        let Some(known) = self.calls.get_mut(&key) else {
            self.calls.insert(key, Outcome { result, times: 1 });
            self.fruitless.pop();
            return None;
        };
        if known.result != result {
            *known = Outcome { result, times: 1 };
            self.fruitless.clear();
            return None;
        }
        known.times += 1;
        let times = known.times;
        if times <= LOOKS_MAX {
            return None;
        }
        let shown = shortened(&format!("{} {args}", call.tool), SHOWN_CHARS_MAX);
        self.fruitless.push(format!("`{shown}`"));
        (self.fruitless.len() > FRUITLESS_MAX).then(|| self.circle(times))
    }

    /// Takes in that an answer was refused. Where the agent has stalled, answers with what it has repeated.
    pub fn refused(&mut self, answer: &str, reasons: &str) -> Option<String> {
        let key = Digest::of_parts([answer.trim().as_bytes(), reasons.as_bytes()]);
        let times = self.refused.entry(key).or_default();
        *times += 1;
        let reasons = shortened(reasons, SHOWN_CHARS_MAX);
        (*times > REFUSALS_MAX).then(|| {
            format!("it gave the same answer {times} times, and it was rejected each time: {reasons}")
        })
    }

    fn circle(&self, times: u32) -> String {
        let mut calls = self.fruitless.clone();
        calls.sort();
        calls.dedup();
        match calls.as_slice() {
            [call] => format!("it made the call {call} {times} times, with the same result each time"),
            calls => format!(
                "it repeated the same sequence of calls with the same results: {}",
                calls.join(", ")
            ),
        }
    }
}

/// The end of a stalled attempt; `seen` is what the detector has said of it.
pub const fn failure(seen: String) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::Stalled,
        detail: seen,
        concerns_job: false,
    }
}

#[cfg(test)]
mod tests;
