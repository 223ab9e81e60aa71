//! Detects stalled agents, which repeat the same calls with the same results, or resubmit an answer that was rejected
//! for the same reasons.
//!
//! A call may return the same result twice; each further repetition increments the fruitless count. A new
//! call decrements the count. A known call with a new result resets it, so that an agent can poll for a
//! change. The attempt ends when the count reaches two. An agent is therefore stopped on the fourth identical
//! call, or in the third round of two alternating calls, but not for listing a directory again between file
//! reads. Comparing only the last few calls is not enough, because one different call among them would hide a
//! loop.
//!
//! Only a model's calls are counted, because a program loops over data on purpose. Identical calls in one reply count
//! once, because the model requested them all before seeing a result.
//!
//! The detector sees only journaled steps, so a replayed attempt ends at the same step.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::tool::{ToolCall, canonical_json};
use anthill_text::line::shorten;

/// The number of times that a call may return the same result before it counts as fruitless.
pub const SAME_RESULTS_MAX: u32 = 2;

/// Maximum number of repeated calls that may count as fruitless. One more ends the attempt as stalled.
pub const FRUITLESS_MAX: usize = 1;

/// The number of times that one answer may be rejected for the same reasons.
pub const REJECTIONS_MAX: u32 = 2;

/// Maximum length of a call, or of rejection reasons, quoted in a message.
const SHOWN_CHARS_MAX: usize = 160;

/// Tracks an agent's calls and rejected answers to detect a stall.
#[derive(Debug, Clone, Default)]
pub struct StallDetector {
    calls: BTreeMap<Digest, LastCallResult>,
    /// Descriptions of the calls that currently count as fruitless.
    fruitless: Vec<String>,
    /// The number of rejections of each combination of answer and reasons.
    rejections: BTreeMap<Digest, u32>,
}

/// The latest result of a call.
#[derive(Debug, Clone, Copy)]
struct LastCallResult {
    result: Digest,
    /// The number of consecutive calls with this result.
    times: u32,
}

impl StallDetector {
    /// Records a tool call's result. If the agent has stalled, returns a description of the repetition.
    pub fn record_call(&mut self, call: &ToolCall, result: &str) -> Option<String> {
        let args = canonical_json(&call.args);
        let key = Digest::of_parts([call.tool.as_bytes(), args.as_bytes()]);
        let result = Digest::of(result.as_bytes());
        let Some(known) = self.calls.get_mut(&key) else {
            self.calls.insert(key, LastCallResult { result, times: 1 });
            self.fruitless.pop();
            return None;
        };
        if known.result != result {
            *known = LastCallResult { result, times: 1 };
            self.fruitless.clear();
            return None;
        }
        known.times += 1;
        let times = known.times;
        if times <= SAME_RESULTS_MAX {
            return None;
        }
        let shown = shorten(&format!("{} {args}", call.tool), SHOWN_CHARS_MAX);
        self.fruitless.push(format!("`{shown}`"));
        (self.fruitless.len() > FRUITLESS_MAX).then(|| self.describe_loop(times))
    }

    /// Records that an answer was rejected. If the agent has stalled, returns a description of the repetition.
    pub fn record_rejection(&mut self, answer: &str, reasons: &str) -> Option<String> {
        let key = Digest::of_parts([answer.trim().as_bytes(), reasons.as_bytes()]);
        let times = self.rejections.entry(key).or_default();
        *times += 1;
        let reasons = shorten(reasons, SHOWN_CHARS_MAX);
        (*times > REJECTIONS_MAX).then(|| {
            format!("it gave the same answer {times} times, and it was rejected each time: {reasons}")
        })
    }

    fn describe_loop(&self, times: u32) -> String {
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

/// Returns the failure of a stalled attempt. `seen` is the detector's description.
pub const fn stall_failure(seen: String) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::Stalled,
        detail: seen,
        concerns_job: false,
    }
}

#[cfg(test)]
mod tests;
