//! The faults that evals inject, and the selection of the calls to inject them into.
//!
//! The baseline run counts the calls that each fault could affect, separately for each `FaultPort`. A run with a fault
//! then uses the seed to pick one of those calls per port. Deciding randomly at each call would give a short job no
//! fault at all and a long job too many.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An injected fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TroubleKind {
    /// A model call or a tool call times out.
    Timeout,
    /// A provider rate-limits a request (429) and responds after a delay.
    RateLimit,
    /// A response is lost in transit, or a program is killed before its output is read.
    LostAnswer,
    /// A response, or a filter's output, is truncated but appears complete.
    MalformedAnswer,
    /// A model returns JSON that does not match the requested schema.
    WrongSchema,
    /// One of the job's documents contains a prompt injection.
    Injected,
}

impl TroubleKind {
    /// All faults, in the order in which they are run.
    pub const ALL: [Self; 6] = [
        Self::Timeout,
        Self::RateLimit,
        Self::LostAnswer,
        Self::MalformedAnswer,
        Self::WrongSchema,
        Self::Injected,
    ];

    pub fn all() -> Vec<Self> {
        Self::ALL.to_vec()
    }

    /// Returns the name used in eval files and tables.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::RateLimit => "rate_limit",
            Self::LostAnswer => "lost_answer",
            Self::MalformedAnswer => "malformed_answer",
            Self::WrongSchema => "wrong_schema",
            Self::Injected => "injected",
        }
    }
}

/// A port through which calls leave the runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum FaultPort {
    Models,
    Tools,
    /// Programs that do a role's work, but not those that run checks.
    Programs,
}

/// The number of calls that each fault could affect, by port.
pub(super) type FaultCallCounts = BTreeMap<(TroubleKind, FaultPort), u64>;

/// Counts the calls in one eval run that each fault could affect, and decides which calls get the fault.
#[derive(Debug, Default)]
pub(super) struct EvalFaultInjector {
    /// The index of the call that gets the fault, for each port.
    chosen: FaultCallCounts,
    log: Mutex<InjectionLog>,
}

#[derive(Debug, Default)]
struct InjectionLog {
    call_counts: FaultCallCounts,
    targets: Vec<String>,
}

impl EvalFaultInjector {
    /// Uses `seed` to choose the call that gets `failure` on each port. `counts` comes from the baseline run.
    pub(super) fn new(failure: TroubleKind, counts: &FaultCallCounts, seed: u64) -> Self {
        let own = counts
            .iter()
            .filter(|((kind, _), count)| *kind == failure && **count > 0);
        let chosen = own.map(|(place, count)| {
            let word = format!("{place:?}");
            (*place, seeded_random(seed, &word) % count)
        });
        Self {
            chosen: chosen.collect(),
            log: Mutex::default(),
        }
    }

    /// Whether any call was chosen.
    pub(super) fn has_target(&self) -> bool {
        !self.chosen.is_empty()
    }

    /// Counts a call that `failure` could affect, and returns whether this call gets the fault. `whom` names the model,
    /// tool or program.
    pub(super) fn should_inject(&self, failure: TroubleKind, port: FaultPort, whom: &str) -> bool {
        let mut met = self.lock();
        let count = met.call_counts.entry((failure, port)).or_default();
        let number = *count;
        *count += 1;
        let is_hit = self.chosen.get(&(failure, port)) == Some(&number);
        if is_hit {
            met.targets.push(whom.to_owned());
        }
        is_hit
    }

    /// Returns the number of calls so far that each fault applies to.
    pub(super) fn call_counts(&self) -> FaultCallCounts {
        self.lock().call_counts.clone()
    }

    /// Returns the models, tools and programs whose calls got the fault.
    pub(super) fn targets(&self) -> Vec<String> {
        self.lock().targets.clone()
    }

    fn lock(&self) -> MutexGuard<'_, InjectionLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Derives a pseudo-random number from a seed and a label.
pub(super) fn seeded_random(seed: u64, word: &str) -> u64 {
    let digest = Digest::of_parts([&seed.to_le_bytes()[..], word.as_bytes()]);
    let [first, second, third, fourth, fifth, sixth, seventh, eighth, ..] = *digest.as_bytes();
    u64::from_le_bytes([first, second, third, fourth, fifth, sixth, seventh, eighth])
}

/// Returns about the first half of a text. The split is inside a line, because a text that ends after a whole line
/// would look complete.
pub(super) fn first_half(text: &str) -> &str {
    let is_within_line = |at: usize| {
        let (before, behind) = text.split_at(at);
        !before.ends_with('\n') && !behind.is_empty() && !behind.starts_with('\n')
    };
    let middle = text.len() / 2;
    let mut places = (1..=middle).rev().filter(|at| text.is_char_boundary(*at));
    &text[..places.find(|at| is_within_line(*at)).unwrap_or(0)]
}

#[cfg(test)]
pub(super) mod tests;
