//! Trouble: the faults that are injected into the runs of an eval, and the calls that they strike.
//!
//! The run without trouble counts, on each port, the calls into which each fault could be injected. A run under trouble
//! then has one call struck on each of these ports, and the seed chooses which. The choice rejected was to draw at each
//! call: a short job might meet no fault, and a long one nothing else.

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
    /// Everything that can go wrong, in the order in which it is tried.
    pub const ALL: [Self; 6] = [
        Self::Timeout,
        Self::RateLimit,
        Self::LostAnswer,
        Self::MalformedAnswer,
        Self::WrongSchema,
        Self::Injected,
    ];

    /// The same as a list.
    pub fn all() -> Vec<Self> {
        Self::ALL.to_vec()
    }

    /// The word used in evals and tables.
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

/// Where calls leave the runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Port {
    /// Questions to models.
    Models,
    /// Calls of tools.
    Tools,
    /// Programs that do the work of roles.
    Programs,
}

/// How many calls each trouble could strike on each port.
pub(super) type Places = BTreeMap<(TroubleKind, Port), u64>;

/// The calls of one run: counts those that could be struck, and says which one is.
#[derive(Debug, Default)]
pub(super) struct Strikes {
    /// The numbers of the calls to strike.
    chosen: Places,
    met: Mutex<Met>,
}

#[derive(Debug, Default)]
struct Met {
    places: Places,
    struck: Vec<String>,
}

impl Strikes {
    /// Has one call struck on each port on which a run without trouble had any. Which one follows from the seed.
    pub(super) fn under(trouble: TroubleKind, places: &Places, seed: u64) -> Self {
        let own = places
            .iter()
            .filter(|((kind, _), count)| *kind == trouble && **count > 0);
        let chosen = own.map(|(place, count)| {
            let word = format!("{place:?}");
            (*place, lot(seed, &word) % count)
        });
        Self {
            chosen: chosen.collect(),
            met: Mutex::default(),
        }
    }

    /// Whether there is a call to strike.
    pub(super) fn has_target(&self) -> bool {
        !self.chosen.is_empty()
    }

    /// Counts a call that this trouble could strike, and says whether it does. `whom` names the model, tool or program.
    pub(super) fn hits(&self, trouble: TroubleKind, port: Port, whom: &str) -> bool {
        let mut met = self.met();
        let count = met.places.entry((trouble, port)).or_default();
        let number = *count;
        *count += 1;
        let is_hit = self.chosen.get(&(trouble, port)) == Some(&number);
        if is_hit {
            met.struck.push(whom.to_owned());
        }
        is_hit
    }

    /// The calls that each trouble could have struck so far.
    pub(super) fn places(&self) -> Places {
        self.met().places.clone()
    }

    /// The models, tools and programs whose calls were struck.
    pub(super) fn struck(&self) -> Vec<String> {
        self.met().struck.clone()
    }

    fn met(&self) -> MutexGuard<'_, Met> {
        self.met.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A number that follows from a seed and a word.
pub(super) fn lot(seed: u64, word: &str) -> u64 {
    let digest = Digest::of_parts([&seed.to_le_bytes()[..], word.as_bytes()]);
    let [first, second, third, fourth, fifth, sixth, seventh, eighth, ..] = *digest.as_bytes();
    u64::from_le_bytes([first, second, third, fourth, fifth, sixth, seventh, eighth])
}

/// The first half of a text, cut within a line: after whole lines nothing would seem to be missing.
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
