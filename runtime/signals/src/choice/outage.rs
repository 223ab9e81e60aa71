//! Outages: tools of bundles that give no answer any more, as one node finds it and tells all nodes of its tenant.
//!
//! What counts is a call without an answer: one that was lost, that took too long, or that a server in trouble has turned
//! away. A refusal is an answer; it says something of the call's arguments alone. An outage blocks without any proof that runs
//! do better by it, so a wrong one must cost little: it holds for an hour or two, does not stop a tool that has just answered
//! here, and each node lets single calls through to find out by itself when it is over ([`crate::choice::guard::Entry`]).
//! Rejected: a guard that has to prove itself like any other. By the time that enough runs have failed, all of them have.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::ScopePath;
use anthill_contracts::knowledge::signal::{OUTAGE_SCHEMA, Polarity, Signal, SignalBody};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::facts::dedup::signal_id;

/// Calls of a tool without an answer, one after the other, that make an outage.
pub const LOST_CALLS: u32 = 3;

/// Most tools of which a node knows how their last calls have ended.
const TOOLS_MAX: usize = 4096;

/// For how long an answer says that its tool works, in milliseconds.
const ANSWER_MS: u64 = 10 * 60 * 1000;

const HOUR_MS: u64 = 60 * 60 * 1000;

/// A tool that gives no answer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Outage {
    /// Its name.
    pub tool: String,
    /// What it is pinned by: one that was mended in its bundle is another tool.
    pub address: Digest,
    /// The hour since 1970 in which that was found. So the next outage of the same tool is another signal.
    pub hour: u64,
}

impl Outage {
    /// The outage of a tool that is found now.
    pub const fn found(tool: String, address: Digest, now: u64) -> Self {
        Self {
            tool,
            address,
            hour: now / HOUR_MS,
        }
    }

    /// The outage that a signal tells of as the runtime does; `None` for any other signal. Each further wording would be another
    /// signal, and block the tool anew.
    pub fn of(signal: &Signal) -> Option<Self> {
        let outage: Self = match &signal.body {
            SignalBody::Action { schema, args } if schema == OUTAGE_SCHEMA => {
                serde_json::from_str(args).ok()?
            }
            _ => return None,
        };
        let id = signal_id(&outage.scope().ok()?, Polarity::Avoid, &outage.body());
        (id == signal.id).then_some(outage)
    }

    /// The scope of its signal; an error where no scope can have the name of the tool.
    pub fn scope(&self) -> Result<ScopePath, String> {
        format!("tool/{}", self.tool).parse()
    }

    /// What a signal says that tells of it.
    pub fn body(&self) -> SignalBody {
        let Self { tool, address, hour } = self;
        SignalBody::Action {
            schema: OUTAGE_SCHEMA.to_owned(),
            args: json!({"tool": tool, "address": address, "hour": hour}).to_string(),
        }
    }

    /// Whether it was found in this hour or in the one before; clocks of nodes differ a little.
    pub const fn is_recent(&self, now: u64) -> bool {
        self.hour.abs_diff(now / HOUR_MS) <= 1
    }
}

/// How the last calls of a tool have ended.
#[derive(Debug, Clone, Copy)]
struct Health {
    /// Calls without an answer since the last one that went well.
    lost: u32,
    /// When the last call has ended.
    at: u64,
}

/// How the last calls of tools have ended on this node, by tenant and by what each tool is pinned by.
#[derive(Debug, Clone, Default)]
pub struct ToolHealth {
    by_tool: BTreeMap<(u128, Digest), Health>,
}

impl ToolHealth {
    /// A call has done what was asked.
    pub fn answered(&mut self, tool: (u128, Digest), now: u64) {
        self.note(tool, Health { lost: 0, at: now });
    }

    /// A call has got no answer. True where the tool counts as out of order by it.
    pub fn lost(&mut self, tool: (u128, Digest), now: u64) -> bool {
        let before = self.by_tool.get(&tool).map_or(0, |health| health.lost);
        let lost = before.saturating_add(1);
        self.note(tool, Health { lost, at: now });
        lost.is_multiple_of(LOST_CALLS)
    }

    /// Whether the last call has done what was asked, not long ago.
    pub fn works(&self, tool: (u128, Digest), now: u64) -> bool {
        let works = |health: &Health| health.lost == 0 && now.saturating_sub(health.at) < ANSWER_MS;
        self.by_tool.get(&tool).is_some_and(works)
    }

    /// Notes how a call has ended. Where there are too many tools, the one is forgotten that was called longest ago.
    fn note(&mut self, tool: (u128, Digest), health: Health) {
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
