//! Guards: warnings that a program enforces on tool calls, and the breakers that lift those that no longer hold.
//!
//! Which call a guard matches is a pure question of the call and its task. How far a guard may go is a reading of its
//! signal, like everything else: it is never set. So a guard that a revocation, a quarantine or a loss of evidence has
//! reached stops by itself. A guard that blocks sees no more outcomes and could never be refuted; therefore it lets a
//! call through now and then ([`Breaker`]). What such probes show stays on this node: the book lifts the guard here,
//! and the signal's own evidence is left alone. Rejected: probes as evidence of the signal, for they tell how a call
//! ended and not how its run came out, and one weight would stand for both.
//!
//! An [outage](crate::choice::outage) is a guard, too: against every call of one tool, whatever task makes it. It may end at any
//! moment, so it is probed soon.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{Guard, GuardMode, Predicate, Test};
use serde_json::Value;

use crate::choice::retrieval;

/// Most predicates, and most values of the task, that a guard may ask for.
pub const CONDITIONS_MAX: usize = 8;

/// How long a guard blocks before it lets a call through to see whether it still holds, in milliseconds.
pub const COOL_DOWN_MS: u64 = 10 * 60 * 1000;

/// The same for an outage; twice as long after each probe that has failed, up to [`COOL_DOWN_MS`].
pub const OUTAGE_COOL_DOWN_MS: u64 = 5_000;

/// One in this many matching calls probes a guard that has cooled down.
pub const PROBE_ONE_IN: u64 = 4;

/// Probes in a row that must succeed until a guard is lifted.
pub const PROBES_TO_LIFT: u32 = 3;

/// A tool call, as far as guards look at it.
#[derive(Debug, Clone, Copy)]
pub struct GuardedCall<'a> {
    /// The tool.
    pub tool: &'a str,
    /// Its arguments.
    pub args: &'a Value,
    /// The kind of task that calls; a guard of a kind of task matches no call whose kind is unknown.
    pub scope: Option<&'a ScopePath>,
    /// Values of the task; a guard that asks for one that is unknown does not match.
    pub state: &'a BTreeMap<String, String>,
    /// What the tool is pinned by, where a bundle brings it; an outage matches no other call.
    pub address: Option<Digest>,
    /// Whether the tool has just answered on this node.
    pub works: bool,
    /// A number that belongs to the call and to nothing else; decides which call is a probe.
    pub chance: u64,
    /// Milliseconds; any clock that does not go back.
    pub now: u64,
}

/// What is to happen to a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GuardVerdict {
    /// No guard matches.
    Pass,
    /// It runs; the prompt says what there is to say.
    Advise {
        /// The guard's signal.
        signal: SignalId,
        /// The evidence.
        why: String,
    },
    /// It runs; its output carries the warning.
    Warn {
        /// The guard's signal.
        signal: SignalId,
        /// The evidence.
        why: String,
    },
    /// It does not run.
    Block {
        /// The guard's signal.
        signal: SignalId,
        /// The evidence.
        why: String,
    },
    /// It runs, and how it ends is told to the breakers of these guards.
    Probe {
        /// The guards that would have blocked it, in order of their ids.
        signals: Vec<SignalId>,
    },
}

/// A guard in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its signal.
    pub signal: SignalId,
    /// For which kind of task.
    pub scope: ScopePath,
    /// What it matches; the values that its signal's trigger requires are among its conditions.
    pub guard: Guard,
    /// How far it goes.
    pub mode: GuardMode,
    /// Why it goes that far, in words.
    pub evidence: String,
    /// When its signal was made, in milliseconds since 1970.
    pub since: u64,
    /// The tool that gives no answer, by what it is pinned by, where this is an outage. Then it matches all calls of that tool.
    pub outage: Option<Digest>,
}

impl Entry {
    /// How long it blocks until a call is let through.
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

/// The guards that are in force for a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GuardBook {
    by_tool: BTreeMap<String, Vec<Entry>>,
}

impl GuardBook {
    /// A book of these guards.
    pub fn new(entries: Vec<Entry>) -> Self {
        let mut by_tool: BTreeMap<String, Vec<Entry>> = BTreeMap::new();
        for entry in entries {
            by_tool.entry(entry.guard.tool.clone()).or_default().push(entry);
        }
        for entries in by_tool.values_mut() {
            entries.sort_by_key(|entry| entry.signal);
        }
        Self { by_tool }
    }

    /// Every guard, by tool.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.by_tool.values().flatten()
    }

    /// The guards that match a call, in order of their signals' ids.
    pub fn matching(&self, call: &GuardedCall<'_>) -> Vec<&Entry> {
        let of_tool = self.by_tool.get(call.tool).into_iter().flatten();
        of_tool.filter(|entry| entry.matches(call)).collect()
    }

    /// What is to happen to a call. The strictest guard decides; a call that all blocking guards let through probes all
    /// of them.
    pub fn verdict(&self, call: &GuardedCall<'_>, breakers: &mut Breakers) -> GuardVerdict {
        let matching = self.matching(call);
        let blocking: Vec<&Entry> = matching
            .iter()
            .filter(|entry| entry.mode == GuardMode::Block)
            .copied()
            .collect();
        for entry in &blocking {
            breakers.meet(entry, call);
        }
        let mut closed = blocking.iter().filter(|entry| !breakers.is_open(entry, call));
        if let Some(entry) = closed.next() {
            let signal = entry.signal;
            let why = entry.evidence.clone();
            for entry in &blocking {
                breakers.of(entry.signal).block(call.now);
            }
            return GuardVerdict::Block { signal, why };
        }
        if !blocking.is_empty() {
            let signals: Vec<SignalId> = blocking.iter().map(|entry| entry.signal).collect();
            for signal in &signals {
                breakers.of(*signal).begin_probe(call.now);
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

/// Whether a guard still holds: closed it blocks, half-open it lets single calls through, lifted it lets all through.
///
/// It blocks for a [cool-down](Entry::cool_down_ms); from then on one in [`PROBE_ONE_IN`] matching calls is a probe, one at a
/// time; of an outage the next call is, and all are once the tool has done what was asked. A probe that fails closes it for
/// another cool-down. After [`PROBES_TO_LIFT`] that succeed in a row the guard is lifted: its calls run, and each is still a probe,
/// so the first that fails closes the guard again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Breaker {
    /// Since when it blocks; `None` where it has not blocked a call yet.
    pub blocked_since: Option<u64>,
    /// Since when a probe is under way.
    pub probing_since: Option<u64>,
    /// Probes in a row that have succeeded.
    pub probes_ok: u32,
    /// Probes that have failed since it was lifted last. Calls of a lifted one that fail together are one.
    pub probes_failed: u32,
}

/// Where a breaker stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BreakerState {
    /// It blocks every call that its guard matches.
    Closed,
    /// It blocks, but for single calls that show whether the guard still holds.
    HalfOpen,
    /// Enough of these have succeeded in a row: calls run until one of them fails.
    Lifted,
}

impl BreakerState {
    /// The word used in tables.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::HalfOpen => "half-open",
            Self::Lifted => "lifted",
        }
    }
}

impl Breaker {
    /// Where it stands.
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

    /// Whether this call may run, be it that the guard is lifted or that the call is a probe.
    pub fn is_open(&self, cool_down_ms: u64, chance: u64, now: u64) -> bool {
        let has_passed = |since: u64| now.saturating_sub(since) >= COOL_DOWN_MS;
        match self.state(cool_down_ms, now) {
            BreakerState::Closed => false,
            // A probe that is not heard of any more must not keep the guard closed for ever.
            BreakerState::HalfOpen => {
                self.probing_since.is_none_or(has_passed) && chance.is_multiple_of(PROBE_ONE_IN)
            }
            BreakerState::Lifted => true,
        }
    }

    /// It has blocked a call; the cool-down counts from the first.
    pub fn block(&mut self, now: u64) {
        self.blocked_since.get_or_insert(now);
    }

    /// It has let a call through.
    pub const fn begin_probe(&mut self, now: u64) {
        self.probing_since = Some(now);
    }

    /// A call that it let through has ended.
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
    /// The breaker of a guard; a new one is closed.
    pub fn of(&mut self, signal: SignalId) -> &mut Breaker {
        self.by_signal.entry(signal).or_default()
    }

    /// The breaker of a guard that has blocked or probed.
    pub fn get(&self, signal: SignalId) -> Option<&Breaker> {
        self.by_signal.get(&signal)
    }

    /// Every breaker that has blocked or probed, by guard.
    pub fn iter(&self) -> impl Iterator<Item = (SignalId, &Breaker)> {
        self.by_signal.iter().map(|(signal, breaker)| (*signal, breaker))
    }

    /// Forgets the breakers of guards that are not in this book.
    pub fn keep(&mut self, book: &GuardBook) {
        let signals: BTreeSet<SignalId> = book.entries().map(|entry| entry.signal).collect();
        self.by_signal.retain(|signal, _| signals.contains(signal));
    }

    /// Begins the breaker of an outage of which this node hears for the first time. It blocks from when the outage was found.
    /// Where that is long ago it is lifted, so that one call without an answer closes it.
    fn meet(&mut self, entry: &Entry, call: &GuardedCall<'_>) {
        if entry.outage.is_none() || self.by_signal.contains_key(&entry.signal) {
            return;
        }
        // Another node's clock may be ahead, and so may this node's own, which was set since the process began.
        let since = entry.since.min(call.now);
        let is_old = call.now - since >= COOL_DOWN_MS;
        let breaker = Breaker {
            blocked_since: Some(since),
            probes_ok: if is_old { PROBES_TO_LIFT } else { 0 },
            ..Breaker::default()
        };
        self.by_signal.insert(entry.signal, breaker);
    }

    fn is_open(&self, entry: &Entry, call: &GuardedCall<'_>) -> bool {
        let is_outage = entry.outage.is_some();
        let chance = if is_outage { 0 } else { call.chance };
        let breaker = self.get(entry.signal);
        // A tool that answers here is stopped by no outage, whichever node tells of it.
        (is_outage && call.works)
            || breaker.is_some_and(|breaker| breaker.is_open(entry.cool_down_ms(breaker), chance, call.now))
    }
}

/// Whether a guard matches a call of this tool with these arguments by a task with these values: all of its conditions
/// hold.
pub fn matches(guard: &Guard, tool: &str, args: &Value, state: &BTreeMap<String, String>) -> bool {
    guard.tool == tool
        && guard
            .state
            .iter()
            .all(|(key, value)| state.get(key) == Some(value))
        && guard.when.iter().all(|predicate| holds(predicate, args))
}

/// What is wrong with a guard; a wrong one is not contributed, and not enforced where it comes from elsewhere.
pub fn check(guard: &Guard) -> Result<(), String> {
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
        if let Test::Equals(value) = is
            && serde_json::from_str::<Value>(value).is_err()
        {
            return Err(format!(
                "invalid JSON `{value}`: expected a JSON value; strings must be quoted"
            ));
        }
    }
    Ok(())
}

fn holds(predicate: &Predicate, args: &Value) -> bool {
    let Some(value) = args.pointer(&predicate.at) else {
        return false;
    };
    let text = value.as_str();
    match &predicate.is {
        Test::Present => !value.is_null(),
        Test::Equals(expected) => {
            serde_json::from_str::<Value>(expected).is_ok_and(|expected| expected == *value)
        }
        Test::Prefix(prefix) => text.is_some_and(|text| text.starts_with(prefix.as_str())),
        Test::Contains(part) => text.is_some_and(|text| text.contains(part.as_str())),
        Test::Above(bound) => is_above(value, *bound),
        Test::LongerThan(bound) => {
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
    // A whole number that is none of the signed ones lies above all of them.
    value.is_u64() || value.as_f64().is_some_and(|value| value > bound as f64)
}

#[cfg(test)]
mod tests;
