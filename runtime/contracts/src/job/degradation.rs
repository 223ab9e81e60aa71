//! Degradation levels, which let work continue with fewer resources instead of stopping.
//!
//! Levels are cumulative, so one number selects all measures. A separate switch per measure is not used, because an
//! operator in a hurry would have to know which of sixteen combinations helps.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

/// A degradation level. Each level includes the restrictions of the lower ones. Serialized as its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum DegradationLevel {
    /// Normal operation, without restrictions.
    #[default]
    Usual,
    /// Each job runs half as many agents concurrently.
    FewerAgents,
    /// Workers start with the smallest model on their list, and their tasks are not escalated to a larger one.
    SmallModels,
    /// Worker prompts are limited to half their normal size.
    ShortPrompts,
    /// Models are not offered tools that access the network. Programs still get these tools, because they
    /// cannot work without them.
    OwnSources,
}

impl DegradationLevel {
    /// All levels, indexed by number.
    pub const ALL: [Self; 5] = [
        Self::Usual,
        Self::FewerAgents,
        Self::SmallModels,
        Self::ShortPrompts,
        Self::OwnSources,
    ];

    /// Returns the next higher level, saturating at the highest.
    #[must_use]
    pub fn higher(self) -> Self {
        Self::try_from(u8::from(self) + 1).unwrap_or(self)
    }

    /// Returns the next lower level, saturating at the lowest.
    #[must_use]
    pub fn lower(self) -> Self {
        Self::try_from(u8::from(self).saturating_sub(1)).unwrap_or(self)
    }

    /// Describes, for display, the restriction that this level adds to the lower ones.
    pub const fn description(self) -> &'static str {
        match self {
            Self::Usual => "normal operation",
            Self::FewerAgents => "half as many concurrent agents",
            Self::SmallModels => "the smallest models",
            Self::ShortPrompts => "half-length prompts",
            Self::OwnSources => "no network tools",
        }
    }
}

impl TryFrom<u8> for DegradationLevel {
    type Error = String;

    fn try_from(number: u8) -> Result<Self, String> {
        let known = Self::ALL.get(usize::from(number)).copied();
        known.ok_or_else(|| format!("invalid level {number}: expected 0 to {}", Self::ALL.len() - 1))
    }
}

impl From<DegradationLevel> for u8 {
    fn from(level: DegradationLevel) -> Self {
        level as Self
    }
}

impl JsonSchema for DegradationLevel {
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

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::DegradationLevel as Level;

#[doc(hidden)]
impl DegradationLevel {
    pub const fn meaning(self) -> &'static str {
        self.description()
    }
}

#[cfg(test)]
mod tests;
