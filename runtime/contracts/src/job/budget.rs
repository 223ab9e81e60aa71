//! Budget types: usage and limits in eight dimensions.
//!
//! [`Amount`] is a vector of counts, and [`BudgetLimits`] caps some of them. Arithmetic saturates: a `u64` overflow is a bug
//! elsewhere, and must not wrap around and reset the usage. Reserving, settling and releasing are implemented in
//! `anthill-scheduling`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// One dimension of a budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Dimension {
    /// Model input tokens.
    TokensIn,
    /// Model output tokens.
    TokensOut,
    /// Cost, in millionths of a US dollar.
    Usd,
    /// Tool calls.
    ToolCalls,
    /// Read-only tool calls, such as searches; these also count as tool calls.
    SearchSteps,
    /// Recorded steps: model responses and tool results.
    Steps,
    /// Wall time of the job in milliseconds, summed over all periods in which it was running.
    Wall,
    /// Agents started: one per attempt of a task that calls a model.
    Agents,
}

impl Dimension {
    /// All dimensions, in display order.
    pub const ALL: [Self; 8] = [
        Self::TokensIn,
        Self::TokensOut,
        Self::Usd,
        Self::ToolCalls,
        Self::SearchSteps,
        Self::Steps,
        Self::Wall,
        Self::Agents,
    ];

    /// Returns the name used in specs, reason codes and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::TokensIn => "tokens_in",
            Self::TokensOut => "tokens_out",
            Self::Usd => "usd",
            Self::ToolCalls => "tool_calls",
            Self::SearchSteps => "search_steps",
            Self::Steps => "steps",
            Self::Wall => "wall",
            Self::Agents => "agents",
        }
    }

    /// Formats a count in this dimension for display, with its unit.
    pub fn format_count(self, count: u64) -> String {
        match self {
            Self::Usd => Usd(count).to_string(),
            Self::Wall => Millis(count).to_string(),
            other => format!("{count} {other}"),
        }
    }
}

impl fmt::Display for Dimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Dimension {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL
            .into_iter()
            .find(|dimension| dimension.as_str() == text)
            .ok_or_else(|| format!("invalid budget dimension `{text}`"))
    }
}

/// Usage in each budget dimension.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Amount {
    /// Model input tokens.
    pub tokens_in: u64,
    /// Model output tokens.
    pub tokens_out: u64,
    /// Millionths of a US dollar.
    pub usd_micro: u64,
    /// Tool calls.
    pub tool_calls: u64,
    /// Recorded steps.
    pub steps: u64,
    /// Milliseconds of wall time.
    pub wall_ms: u64,
    /// Agents started.
    pub agents: u64,
    /// Read-only tool calls.
    pub search_steps: u64,
}

impl Amount {
    /// Builds an amount by calling `value` for each dimension.
    pub fn from_fn(value: impl Fn(Dimension) -> u64) -> Self {
        Self {
            tokens_in: value(Dimension::TokensIn),
            tokens_out: value(Dimension::TokensOut),
            usd_micro: value(Dimension::Usd),
            tool_calls: value(Dimension::ToolCalls),
            steps: value(Dimension::Steps),
            wall_ms: value(Dimension::Wall),
            agents: value(Dimension::Agents),
            search_steps: value(Dimension::SearchSteps),
        }
    }

    /// Zero in every dimension.
    pub const ZERO: Self = Self {
        tokens_in: 0,
        tokens_out: 0,
        usd_micro: 0,
        tool_calls: 0,
        steps: 0,
        wall_ms: 0,
        agents: 0,
        search_steps: 0,
    };

    /// Returns the count in one dimension.
    pub const fn get(&self, dimension: Dimension) -> u64 {
        match dimension {
            Dimension::TokensIn => self.tokens_in,
            Dimension::TokensOut => self.tokens_out,
            Dimension::Usd => self.usd_micro,
            Dimension::ToolCalls => self.tool_calls,
            Dimension::SearchSteps => self.search_steps,
            Dimension::Steps => self.steps,
            Dimension::Wall => self.wall_ms,
            Dimension::Agents => self.agents,
        }
    }

    /// Adds `other` in every dimension, saturating on overflow.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            tokens_in: self.tokens_in.saturating_add(other.tokens_in),
            tokens_out: self.tokens_out.saturating_add(other.tokens_out),
            usd_micro: self.usd_micro.saturating_add(other.usd_micro),
            tool_calls: self.tool_calls.saturating_add(other.tool_calls),
            steps: self.steps.saturating_add(other.steps),
            wall_ms: self.wall_ms.saturating_add(other.wall_ms),
            agents: self.agents.saturating_add(other.agents),
            search_steps: self.search_steps.saturating_add(other.search_steps),
        }
    }

    /// Subtracts `other` in every dimension, saturating at zero.
    #[must_use]
    pub const fn minus(self, other: Self) -> Self {
        Self {
            tokens_in: self.tokens_in.saturating_sub(other.tokens_in),
            tokens_out: self.tokens_out.saturating_sub(other.tokens_out),
            usd_micro: self.usd_micro.saturating_sub(other.usd_micro),
            tool_calls: self.tool_calls.saturating_sub(other.tool_calls),
            steps: self.steps.saturating_sub(other.steps),
            wall_ms: self.wall_ms.saturating_sub(other.wall_ms),
            agents: self.agents.saturating_sub(other.agents),
            search_steps: self.search_steps.saturating_sub(other.search_steps),
        }
    }

    /// Returns only the tokens and the cost, with all other dimensions set to zero.
    #[must_use]
    pub const fn model_usage(self) -> Self {
        Self {
            tokens_in: self.tokens_in,
            tokens_out: self.tokens_out,
            usd_micro: self.usd_micro,
            ..Self::ZERO
        }
    }

    /// Reduces a model call's reserved output tokens and cost until they fit the remaining budget, which `left` returns.
    /// Never reduces them below `floor`, even if `floor` itself does not fit.
    ///
    /// The cost is interpolated and rounded up, so it remains an upper bound for the lowered output limit.
    #[must_use]
    pub fn fit(self, floor: Option<Self>, mut left: impl FnMut(Dimension) -> Option<u64>) -> Self {
        let Some(floor) = floor.filter(|floor| floor.tokens_out < self.tokens_out) else {
            return self;
        };
        let span = self.minus(floor);
        let mut room =
            |dimension| left(dimension).map_or(u64::MAX, |left| left.saturating_sub(floor.get(dimension)));
        let tokens = u128::from(span.tokens_out);
        let dollars = u128::from(span.usd_micro);
        let affordable = (u128::from(room(Dimension::Usd)) * tokens).checked_div(dollars);
        // Round down to a multiple of 100 to keep the limit readable.
        let affordable = affordable
            .filter(|more| *more < tokens)
            .map(|more| more - more % 100);
        let more = affordable
            .unwrap_or(tokens)
            .min(room(Dimension::TokensOut).into());
        let narrow = |count: u128| u64::try_from(count).unwrap_or(u64::MAX);
        Self {
            tokens_out: floor.tokens_out + narrow(more),
            usd_micro: floor.usd_micro + narrow((more * dollars).div_ceil(tokens)),
            ..self
        }
    }

    /// Whether every count is zero.
    pub fn is_zero(&self) -> bool {
        *self == Self::ZERO
    }
}

/// Budget limits; an omitted dimension is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Limits")]
pub struct BudgetLimits {
    /// Maximum model input tokens.
    pub tokens_in: Option<u64>,
    /// Maximum model output tokens.
    pub tokens_out: Option<u64>,
    /// Maximum cost in US dollars (`0.50`). Requires the model's price to be known.
    pub usd: Option<Usd>,
    /// Maximum tool calls.
    pub tool_calls: Option<u64>,
    /// Maximum recorded steps.
    pub steps: Option<u64>,
    /// Maximum wall time (`"90s"`, `"10m"`).
    pub wall: Option<Millis>,
    /// Maximum agents started.
    pub agents: Option<u64>,
    /// Maximum read-only tool calls, such as searches.
    pub search_steps: Option<u64>,
}

impl BudgetLimits {
    /// Returns the limit in one dimension, in the units of [`Amount`].
    pub fn get(&self, dimension: Dimension) -> Option<u64> {
        match dimension {
            Dimension::TokensIn => self.tokens_in,
            Dimension::TokensOut => self.tokens_out,
            Dimension::Usd => self.usd.map(|usd| usd.0),
            Dimension::ToolCalls => self.tool_calls,
            Dimension::SearchSteps => self.search_steps,
            Dimension::Steps => self.steps,
            Dimension::Wall => self.wall.map(|span| span.0),
            Dimension::Agents => self.agents,
        }
    }

    /// Builds limits by calling `limit` for each dimension.
    pub fn from_fn(limit: impl Fn(Dimension) -> Option<u64>) -> Self {
        Self {
            tokens_in: limit(Dimension::TokensIn),
            tokens_out: limit(Dimension::TokensOut),
            usd: limit(Dimension::Usd).map(Usd),
            tool_calls: limit(Dimension::ToolCalls),
            steps: limit(Dimension::Steps),
            wall: limit(Dimension::Wall).map(Millis),
            agents: limit(Dimension::Agents),
            search_steps: limit(Dimension::SearchSteps),
        }
    }

    /// Returns the first dimension in which `amount` exceeds its limit.
    pub fn exceeded_by(&self, amount: &Amount) -> Option<Dimension> {
        Dimension::ALL.into_iter().find(|dimension| {
            self.get(*dimension)
                .is_some_and(|limit| amount.get(*dimension) > limit)
        })
    }
}

/// An amount of money in millionths of a US dollar.
///
/// Human-readable formats serialize it as dollars (`0.5`); the journal stores the integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Usd(pub u64);

impl Usd {
    /// Converts dollars, rounding to the nearest millionth. Returns `None` if the value is negative, not finite or
    /// above one billion.
    pub fn from_dollars(dollars: f64) -> Option<Self> {
        if !(0.0..=1e9).contains(&dollars) {
            return None;
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the range is checked above"
        )]
        let micro = (dollars * 1e6).round() as u64;
        Some(Self(micro))
    }
}

impl fmt::Display for Usd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = self.0 / 1_000_000;
        let micro = format!("{:06}", self.0 % 1_000_000);
        write!(f, "${whole}.{:0<2}", micro.trim_end_matches('0'))
    }
}

impl Serialize for Usd {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_f64(self.0 as f64 / 1e6)
        } else {
            serializer.serialize_u64(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Usd {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u64::deserialize(deserializer).map(Self);
        }
        let dollars = f64::deserialize(deserializer)?;
        Self::from_dollars(dollars)
            .ok_or_else(|| de::Error::custom("invalid dollar amount: expected a number from 0 to 1000000000"))
    }
}

impl JsonSchema for Usd {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Usd".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({ "type": "number", "minimum": 0, "maximum": 1e9, "description": "US dollars" })
    }
}

/// A duration in milliseconds.
///
/// Human-readable formats serialize it as `"90s"` or `"1h 30m"`; the journal stores the integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Millis(pub u64);

impl Millis {
    /// Converts to a standard `Duration`.
    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl From<Duration> for Millis {
    fn from(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.duration()).fmt(f)
    }
}

impl Serialize for Millis {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_u64(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Millis {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u64::deserialize(deserializer).map(Self);
        }
        let text = String::deserialize(deserializer)?;
        let duration = humantime::parse_duration(&text).map_err(|error| {
            de::Error::custom(format!(
                "invalid duration `{text}`: expected a value such as `90s` or `10m` ({error})"
            ))
        })?;
        Ok(Self::from(duration))
    }
}

impl JsonSchema for Millis {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Span".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({ "type": "string", "description": "A duration, such as `90s`, `10m` or `1h 30m`." })
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::BudgetLimits as Limits;

#[doc(hidden)]
impl Dimension {
    pub fn in_words(self, count: u64) -> String {
        self.format_count(count)
    }
}

#[doc(hidden)]
impl Amount {
    #[must_use]
    pub const fn of_models(self) -> Self {
        self.model_usage()
    }
}

#[cfg(test)]
mod tests;
