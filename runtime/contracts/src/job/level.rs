//! Levels at which work goes on with less than usual, so that it slows down instead of stopping.
//!
//! One number says all of it, and each level does what the ones before it do as well. The way rejected was a switch for each
//! measure: an operator in a hurry would have to know which of sixteen mixtures helps.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

/// With how much less than usual work is done; people and journals write its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum Level {
    /// With all that there is.
    #[default]
    Usual,
    /// Each job has half as many agents at work at once.
    FewerAgents,
    /// Workers begin with the smallest model of their list, and no larger one takes their tasks over.
    SmallModels,
    /// Prompts of workers hold at most half as much.
    ShortPrompts,
    /// Models at work are offered no tool that reaches the network. Programs keep theirs: they could not do without.
    OwnSources,
}

impl Level {
    /// Every level, by its number.
    pub const ALL: [Self; 5] = [
        Self::Usual,
        Self::FewerAgents,
        Self::SmallModels,
        Self::ShortPrompts,
        Self::OwnSources,
    ];

    /// The next higher one; the highest is the last.
    #[must_use]
    pub fn higher(self) -> Self {
        Self::try_from(u8::from(self) + 1).unwrap_or(self)
    }

    /// The next lower one.
    #[must_use]
    pub fn lower(self) -> Self {
        Self::try_from(u8::from(self).saturating_sub(1)).unwrap_or(self)
    }

    /// What it changes beside what the levels before it do, for people.
    pub const fn meaning(self) -> &'static str {
        match self {
            Self::Usual => "normal operation",
            Self::FewerAgents => "half as many concurrent agents",
            Self::SmallModels => "the smallest models",
            Self::ShortPrompts => "half-length prompts",
            Self::OwnSources => "no network tools",
        }
    }
}

impl TryFrom<u8> for Level {
    type Error = String;

    fn try_from(number: u8) -> Result<Self, String> {
        let known = Self::ALL.get(usize::from(number)).copied();
        known.ok_or_else(|| format!("invalid level {number}: expected 0 to {}", Self::ALL.len() - 1))
    }
}

impl From<Level> for u8 {
    fn from(level: Level) -> Self {
        level as Self
    }
}

impl JsonSchema for Level {
    fn schema_name() -> Cow<'static, str> {
        "Level".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({
            "type": "integer",
            "minimum": 0,
            "maximum": Self::ALL.len() - 1,
            "description": "Degradation level: 0 normal operation, 1 half as many concurrent agents, 2 \
                            the smallest models, 3 half-length prompts, 4 no network tools."
        })
    }
}

#[cfg(test)]
mod tests;
