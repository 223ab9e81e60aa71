//! Outages: bundle tools that have stopped responding. One node detects an outage and replicates it to all nodes of its
//! tenant.
//!
//! Only unanswered calls count: calls that were lost, timed out, or were turned away by a failing server. A
//! rejection is a response, and concerns only the call's arguments. An outage blocks calls without proof that
//! this improves runs, so a false alarm must be cheap. It expires after an hour or two and does not block a
//! tool that has just responded on this node, and each node probes with single calls to detect recovery
//! ([`crate::choice::guard::GuardEntry`]). An ordinary guard needs evidence first and would be too slow: by
//! the time enough runs have failed, all runs have.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::ScopePath;
use anthill_contracts::knowledge::signal::{OUTAGE_SCHEMA, Polarity, Signal, SignalBody};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::facts::dedup::signal_id;

/// The number of consecutive unanswered calls that make an outage.
pub const OUTAGE_THRESHOLD: u32 = 3;

/// Maximum number of tools whose health a node tracks.
const TOOLS_MAX: usize = 4096;

/// The time for which a successful call marks its tool as healthy, in milliseconds.
const HEALTHY_MS: u64 = 10 * 60 * 1000;

const HOUR_MS: u64 = 60 * 60 * 1000;

/// An outage of a tool.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Outage {
    /// The tool's name.
    pub tool: String,
    /// The hash of the tool's definition and its bundle's files. It changes when the tool is fixed in its bundle.
    pub address: Digest,
    /// The hour of detection, counted from the Unix epoch. It makes a later outage of the same tool a different signal.
    pub hour: u64,
}

impl Outage {
    /// Creates an outage that was detected at `now`.
    pub const fn new(tool: String, address: Digest, now: u64) -> Self {
        Self {
            tool,
            address,
            hour: now / HOUR_MS,
        }
    }

    /// Parses the outage from a signal. Returns `None` unless the signal has exactly the runtime's encoding,
    /// because each alternative encoding would be a separate signal that blocks the tool again.
    pub fn from_signal(signal: &Signal) -> Option<Self> {
        let outage: Self = match &signal.body {
            SignalBody::Action { schema, args } if schema == OUTAGE_SCHEMA => {
                serde_json::from_str(args).ok()?
            }
            _ => return None,
        };
        let id = signal_id(&outage.scope().ok()?, Polarity::Avoid, &outage.body());
        (id == signal.id).then_some(outage)
    }

    /// Returns the scope of the outage's signal, or an error if the tool's name is not valid in a scope.
    pub fn scope(&self) -> Result<ScopePath, String> {
        format!("tool/{}", self.tool).parse()
    }

    /// Returns the body of the outage's signal.
    pub fn body(&self) -> SignalBody {
        let Self { tool, address, hour } = self;
        SignalBody::Action {
            schema: OUTAGE_SCHEMA.to_owned(),
            args: json!({"tool": tool, "address": address, "hour": hour}).to_string(),
        }
    }

    /// Whether it was detected in the current hour or an adjacent one, which allows for clock skew between nodes.
    pub const fn is_recent(&self, now: u64) -> bool {
        self.hour.abs_diff(now / HOUR_MS) <= 1
    }
}

/// The outcome of a tool's latest calls.
#[derive(Debug, Clone, Copy)]
struct CallHealth {
    /// The number of unanswered calls since the last success.
    unanswered: u32,
    /// The time at which the last call ended.
    at: u64,
}

/// The health of the tools on this node, by tenant and tool digest.
#[derive(Debug, Clone, Default)]
pub struct ToolHealth {
    by_tool: BTreeMap<(u128, Digest), CallHealth>,
}

impl ToolHealth {
    /// Records a successful call.
    pub fn record_success(&mut self, tool: (u128, Digest), now: u64) {
        self.insert(
            tool,
            CallHealth {
                unanswered: 0,
                at: now,
            },
        );
    }

    /// Records an unanswered call. Returns `true` on every `OUTAGE_THRESHOLD`-th one in a row, which signals an outage.
    pub fn record_unanswered(&mut self, tool: (u128, Digest), now: u64) -> bool {
        let before = self.by_tool.get(&tool).map_or(0, |health| health.unanswered);
        let unanswered = before.saturating_add(1);
        self.insert(tool, CallHealth { unanswered, at: now });
        unanswered.is_multiple_of(OUTAGE_THRESHOLD)
    }

    /// Whether the tool's last call succeeded and is recent.
    pub fn is_healthy(&self, tool: (u128, Digest), now: u64) -> bool {
        let works =
            |health: &CallHealth| health.unanswered == 0 && now.saturating_sub(health.at) < HEALTHY_MS;
        self.by_tool.get(&tool).is_some_and(works)
    }

    /// Stores a tool's health. At the limit, evicts the least recently called tool.
    fn insert(&mut self, tool: (u128, Digest), health: CallHealth) {
        if self.by_tool.len() >= TOOLS_MAX && !self.by_tool.contains_key(&tool) {
            let stalest = self.by_tool.iter().min_by_key(|(_, health)| health.at);
            if let Some(stalest) = stalest.map(|(tool, _)| *tool) {
                self.by_tool.remove(&stalest);
            }
        }
        self.by_tool.insert(tool, health);
    }
}

#[cfg(test)]
mod tests;
