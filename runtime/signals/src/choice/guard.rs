//! Guards, which are learned warnings that the runtime enforces on tool calls, and the breakers that lift outdated
//! ones.
//!
//! Matching is a pure function of the call and its task. A guard's mode is computed from its signal's state
//! and never stored, so a guard stops applying as soon as its signal is revoked, quarantined or loses its
//! evidence. A blocking guard sees no more outcomes and could never be refuted, so it occasionally lets a
//! probe call through ([`Breaker`]). Probe results can lift the guard on this node, but do not change the
//! signal's evidence: they show how a call ended, whereas evidence measures how a run scored.
//!
//! An [outage](crate::choice::outage) is also a guard, against every call of one tool from any task. It may end at any
//! moment, so it is probed sooner.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{Guard, GuardMode, Predicate, ValueTest};
use anthill_contracts::long_integer::would_be_rounded;
use serde_json::Value;

use crate::choice::retrieval;

/// Maximum number of predicates, and of required task attributes, in a guard.
pub const CONDITIONS_MAX: usize = 8;

/// The time for which a guard blocks before it allows a probe, in milliseconds.
pub const COOL_DOWN_MS: u64 = 10 * 60 * 1000;

/// The initial cool-down of an outage. It doubles after each failed probe, up to [`COOL_DOWN_MS`].
pub const OUTAGE_COOL_DOWN_MS: u64 = 5_000;

/// One in this many matching calls probes a guard that has cooled down.
pub const PROBE_ONE_IN: u64 = 4;

/// The number of consecutive successful probes that lift a guard.
pub const PROBES_TO_LIFT: u32 = 3;

/// The parts of a tool call that guards inspect.
#[derive(Debug, Clone, Copy)]
pub struct GuardedCall<'a> {
    /// The tool's name.
    pub tool: &'a str,
    pub args: &'a Value,
    /// The kind of the calling task. If it is unknown, only outages match.
    pub scope: Option<&'a ScopePath>,
    /// The task's attributes. A guard that requires a missing attribute does not match.
    pub state: &'a BTreeMap<String, String>,
    /// For a bundle's tool, the hash of its definition and the bundle's files. An outage matches only calls with the same
    /// hash.
    pub address: Option<Digest>,
    /// Whether the tool has recently responded on this node.
    pub tool_is_healthy: bool,
    /// A pseudo-random number specific to this call, which decides whether it becomes a probe.
    pub probe_sample: u64,
    /// The time in milliseconds, from any monotonic clock.
    pub now: u64,
}

/// The guards' decision on a tool call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GuardVerdict {
    /// No guard matches.
    Pass,
    /// The call runs, and the advice appears only in the prompt.
    Advise {
        signal: SignalId,
        /// The evidence for the guard, as text.
        why: String,
    },
    /// The call runs, and its output includes the warning.
    Warn {
        signal: SignalId,
        /// The evidence for the guard, as text.
        why: String,
    },
    /// The call does not run.
    Block {
        signal: SignalId,
        /// The evidence for the guard, as text.
        why: String,
    },
    /// The call runs as a probe. Its outcome must be reported to the breakers of these guards.
    Probe {
        /// The guards that would have blocked the call, sorted by ID.
        signals: Vec<SignalId>,
    },
}

/// A guard that is in effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuardEntry {
    pub signal: SignalId,
    /// The kind of task that it applies to.
    pub scope: ScopePath,
    /// The conditions to match, including the attributes that the signal's trigger requires.
    pub guard: Guard,
    /// Whether it advises, warns or blocks.
    pub mode: GuardMode,
    /// The reasons for the mode, as human-readable text.
    pub evidence: String,
    /// The Unix time at which its signal was created, in milliseconds.
    pub since: u64,
    /// For an outage, the digest of the unresponsive tool. The entry then matches all calls of that tool.
    pub outage: Option<Digest>,
}

impl GuardEntry {
    /// Returns the time for which the guard blocks before it allows a probe.
    pub fn cool_down_ms(&self, breaker: &Breaker) -> u64 {
        if self.outage.is_none() {
            return COOL_DOWN_MS;
        }
        let longer = 2_u64.saturating_pow(breaker.probes_failed);
        OUTAGE_COOL_DOWN_MS.saturating_mul(longer).min(COOL_DOWN_MS)
    }

    fn matches(&self, call: &GuardedCall<'_>) -> bool {
        if self.outage.is_some() {
            return call.address == self.outage;
        }
        call.scope
            .is_some_and(|scope| retrieval::is_within(scope, &self.scope))
            && matches(&self.guard, call.tool, call.args, call.state)
    }
}

/// The guards that are in effect for a tenant, indexed by tool.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GuardBook {
    by_tool: BTreeMap<String, Vec<GuardEntry>>,
}

impl GuardBook {
    pub fn new(entries: Vec<GuardEntry>) -> Self {
        let mut by_tool: BTreeMap<String, Vec<GuardEntry>> = BTreeMap::new();
        for entry in entries {
            by_tool.entry(entry.guard.tool.clone()).or_default().push(entry);
        }
        for entries in by_tool.values_mut() {
            entries.sort_by_key(|entry| entry.signal);
        }
        Self { by_tool }
    }

    /// Returns every guard, ordered by tool.
    pub fn entries(&self) -> impl Iterator<Item = &GuardEntry> {
        self.by_tool.values().flatten()
    }

    /// Returns the guards that match a call, sorted by signal ID.
    pub fn matching(&self, call: &GuardedCall<'_>) -> Vec<&GuardEntry> {
        let of_tool = self.by_tool.get(call.tool).into_iter().flatten();
        of_tool.filter(|entry| entry.matches(call)).collect()
    }

    /// Decides on a call. The strictest guard wins. A call that every blocking guard lets through is a probe for all of
    /// them.
    pub fn decide(&self, call: &GuardedCall<'_>, breakers: &mut Breakers) -> GuardVerdict {
        let matching = self.matching(call);
        let blocking: Vec<&GuardEntry> = matching
            .iter()
            .filter(|entry| entry.mode == GuardMode::Block)
            .copied()
            .collect();
        for entry in &blocking {
            breakers.init_outage(entry, call);
        }
        let mut closed = blocking.iter().filter(|entry| !breakers.allows(entry, call));
        if let Some(entry) = closed.next() {
            let signal = entry.signal;
            let why = entry.evidence.clone();
            for entry in &blocking {
                breakers.get_or_insert(entry.signal).record_block(call.now);
            }
            return GuardVerdict::Block { signal, why };
        }
        if !blocking.is_empty() {
            let signals: Vec<SignalId> = blocking.iter().map(|entry| entry.signal).collect();
            for signal in &signals {
                breakers.get_or_insert(*signal).start_probe(call.now);
            }
            return GuardVerdict::Probe { signals };
        }
        let strictest = matching.iter().rev().max_by_key(|entry| entry.mode);
        strictest.map_or(GuardVerdict::Pass, |entry| {
            let signal = entry.signal;
            let why = entry.evidence.clone();
            match entry.mode {
                GuardMode::Advise => GuardVerdict::Advise { signal, why },
                GuardMode::Warn | GuardMode::Block => GuardVerdict::Warn { signal, why },
            }
        })
    }
}

/// Tracks whether a blocking guard still applies. It blocks while closed (unlike a conventional circuit breaker), lets
/// single calls through while half-open, and lets all calls through once lifted.
///
/// It blocks for a [cool-down](GuardEntry::cool_down_ms). After that, one in [`PROBE_ONE_IN`] matching calls
/// is a probe, one at a time. For an outage the next call is a probe, and so is every call once the tool has
/// succeeded on this node. A failed probe closes the breaker for another cool-down. [`PROBES_TO_LIFT`]
/// consecutive successes lift the guard. Its calls then run, but each is still a probe, so the first failure
/// closes the breaker again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Breaker {
    /// The start of the current cool-down, or `None` if it has not blocked a call yet.
    pub blocked_since: Option<u64>,
    /// The start time of the probe in flight, if any.
    pub probing_since: Option<u64>,
    /// The number of consecutive successful probes.
    pub probes_ok: u32,
    /// The number of failed probes since the guard was last lifted. Concurrent failures of a lifted guard count as one.
    pub probes_failed: u32,
}

/// The state of a breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BreakerState {
    /// Blocks every call that the guard matches.
    Closed,
    /// Blocks, except for single probes that test whether the guard still applies.
    HalfOpen,
    /// Enough consecutive probes have succeeded. Calls run until one fails.
    Lifted,
}

impl BreakerState {
    /// Returns the label used in tables.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::HalfOpen => "half-open",
            Self::Lifted => "lifted",
        }
    }
}

impl Breaker {
    /// Returns the state at time `now`.
    pub fn state(&self, cool_down_ms: u64, now: u64) -> BreakerState {
        let has_cooled_down = |since: u64| now.saturating_sub(since) >= cool_down_ms;
        if self.is_lifted() {
            BreakerState::Lifted
        } else if self.blocked_since.is_some_and(has_cooled_down) {
            BreakerState::HalfOpen
        } else {
            BreakerState::Closed
        }
    }

    /// Whether it lets every call through.
    pub const fn is_lifted(&self) -> bool {
        self.probes_ok >= PROBES_TO_LIFT
    }

    /// Whether a call may run, either because the guard is lifted or as a probe.
    pub fn allows(&self, cool_down_ms: u64, chance: u64, now: u64) -> bool {
        let has_passed = |since: u64| now.saturating_sub(since) >= COOL_DOWN_MS;
        match self.state(cool_down_ms, now) {
            BreakerState::Closed => false,
            // A probe whose outcome is never reported must not keep the breaker closed forever.
            BreakerState::HalfOpen => {
                self.probing_since.is_none_or(has_passed) && chance.is_multiple_of(PROBE_ONE_IN)
            }
            BreakerState::Lifted => true,
        }
    }

    /// Records a blocked call. The cool-down starts with the first one.
    pub fn record_block(&mut self, now: u64) {
        self.blocked_since.get_or_insert(now);
    }

    /// Records that a probe was let through.
    pub const fn start_probe(&mut self, now: u64) {
        self.probing_since = Some(now);
    }

    /// Records the outcome of a probe.
    pub const fn end_probe(&mut self, ok: bool, now: u64) {
        let is_first = self.probing_since.is_some() || self.is_lifted();
        self.probing_since = None;
        if ok {
            self.probes_ok = self.probes_ok.saturating_add(1);
            if self.is_lifted() {
                self.probes_failed = 0;
            }
            return;
        }
        self.probes_ok = 0;
        self.blocked_since = Some(now);
        if is_first {
            self.probes_failed = self.probes_failed.saturating_add(1);
        }
    }
}

/// The breakers of a tenant's guards.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Breakers {
    by_signal: BTreeMap<SignalId, Breaker>,
}

impl Breakers {
    /// Returns a guard's breaker, inserting a closed one if it has none.
    pub fn get_or_insert(&mut self, signal: SignalId) -> &mut Breaker {
        self.by_signal.entry(signal).or_default()
    }

    /// Returns a guard's breaker, if it has blocked or probed.
    pub fn get(&self, signal: SignalId) -> Option<&Breaker> {
        self.by_signal.get(&signal)
    }

    /// Returns every breaker that has blocked or probed, in signal order.
    pub fn iter(&self) -> impl Iterator<Item = (SignalId, &Breaker)> {
        self.by_signal.iter().map(|(signal, breaker)| (*signal, breaker))
    }

    /// Drops the breakers of guards that are not in `book`.
    pub fn retain_guards_in(&mut self, book: &GuardBook) {
        let signals: BTreeSet<SignalId> = book.entries().map(|entry| entry.signal).collect();
        self.by_signal.retain(|signal, _| signals.contains(signal));
    }

    /// Creates the breaker for an outage that is new to this node. The cool-down counts from the outage's
    /// detection. If that was long ago, the breaker starts out lifted: calls run until one goes unanswered.
    fn init_outage(&mut self, entry: &GuardEntry, call: &GuardedCall<'_>) {
        if entry.outage.is_none() || self.by_signal.contains_key(&entry.signal) {
            return;
        }
        // `since` may be in the future: it may come from another node's clock, or this node's clock may have
        // been adjusted after the process started.
        let since = entry.since.min(call.now);
        let is_old = call.now - since >= COOL_DOWN_MS;
        let breaker = Breaker {
            blocked_since: Some(since),
            probes_ok: if is_old { PROBES_TO_LIFT } else { 0 },
            ..Breaker::default()
        };
        self.by_signal.insert(entry.signal, breaker);
    }

    fn allows(&self, entry: &GuardEntry, call: &GuardedCall<'_>) -> bool {
        let is_outage = entry.outage.is_some();
        let chance = if is_outage { 0 } else { call.probe_sample };
        let breaker = self.get(entry.signal);
        // No outage blocks a tool that responds on this node, whichever node reported it.
        (is_outage && call.tool_is_healthy)
            || breaker.is_some_and(|breaker| breaker.allows(entry.cool_down_ms(breaker), chance, call.now))
    }
}

/// Whether all of a guard's conditions hold for a call of `tool` with `args`, from a task with the attributes `state`.
pub fn matches(guard: &Guard, tool: &str, args: &Value, state: &BTreeMap<String, String>) -> bool {
    guard.tool == tool
        && guard
            .state
            .iter()
            .all(|(key, value)| state.get(key) == Some(value))
        && guard
            .when
            .iter()
            .all(|predicate| predicate_holds(predicate, args))
}

/// Validates a guard. An invalid guard cannot be contributed, and is not enforced if it comes from another node.
pub fn validate(guard: &Guard) -> Result<(), String> {
    if guard.tool.is_empty() {
        return Err("a guard must name a tool".to_owned());
    }
    if guard.when.len() > CONDITIONS_MAX || guard.state.len() > CONDITIONS_MAX {
        return Err(format!(
            "a guard can have at most {CONDITIONS_MAX} predicates and {CONDITIONS_MAX} task values"
        ));
    }
    for Predicate { at, is } in &guard.when {
        if !at.is_empty() && !at.starts_with('/') {
            return Err(format!("invalid JSON pointer `{at}`: must start with `/`"));
        }
        if let ValueTest::Equals(value) = is
            && serde_json::from_str::<Value>(value).is_err()
        {
            return Err(format!(
                "invalid JSON `{value}`: expected a JSON value; strings must be quoted"
            ));
        }
    }
    Ok(())
}

fn predicate_holds(predicate: &Predicate, args: &Value) -> bool {
    let Some(value) = args.pointer(&predicate.at) else {
        return false;
    };
    let text = value.as_str();
    let long_integer = text.filter(|text| would_be_rounded(text));
    match &predicate.is {
        ValueTest::Present => !value.is_null(),
        ValueTest::Equals(expected) if long_integer == Some(expected.trim()) => true,
        ValueTest::Above(_) if let Some(digits) = long_integer => !digits.starts_with('-'),
        ValueTest::Equals(expected) => {
            serde_json::from_str::<Value>(expected).is_ok_and(|expected| expected == *value)
        }
        ValueTest::Prefix(prefix) => text.is_some_and(|text| text.starts_with(prefix.as_str())),
        ValueTest::Contains(part) => text.is_some_and(|text| text.contains(part.as_str())),
        ValueTest::Above(bound) => is_above(value, *bound),
        ValueTest::LongerThan(bound) => {
            let length = text.map(|text| text.chars().count());
            let length = length.or_else(|| value.as_array().map(Vec::len));
            length.is_some_and(|length| length as u64 > *bound)
        }
    }
}

fn is_above(value: &Value, bound: i64) -> bool {
    if let Some(value) = value.as_i64() {
        return value > bound;
    }
    // An integer that does not fit an `i64` is greater than any `i64`.
    value.is_u64() || value.as_f64().is_some_and(|value| value > bound as f64)
}

#[cfg(test)]
mod tests;
