//! Token counts, prices and cost calculation.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::job::budget::Amount;

/// Source of token counts. Unreported tokens are charged at the reserved maximum, so a call is never free because its
/// provider reports no usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Counted")]
pub enum TokenCountSource {
    /// The provider reported both input and output tokens.
    #[default]
    Provider,
    /// The provider reported one count; the other is an upper bound.
    Partly,
    /// The provider reported no plausible counts; both are upper bounds.
    Bound,
}

impl TokenCountSource {
    /// Whether the provider reported both counts.
    pub const fn is_whole(&self) -> bool {
        matches!(self, Self::Provider)
    }

    /// Returns the name used in tables and serialized data.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Provider => "provider",
            Self::Partly => "partly",
            Self::Bound => "bound",
        }
    }
}

/// Tokens counted by the provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Tokens of the prompt, cached ones included.
    pub tokens_in: u64,
    /// Prompt tokens read from the provider's cache.
    pub cached_in: u64,
    /// Prompt tokens written to the provider's cache.
    #[serde(default)]
    pub cache_written: u64,
    /// Tokens of the answer.
    pub tokens_out: u64,
}

/// Breakdown of a cost: the effect of prompt caching, and the part for which no provider reported token
/// counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Billing {
    /// Input tokens read from the provider's cache.
    pub tokens_cached: u64,
    /// Input tokens written to the provider's cache.
    pub tokens_cache_written: u64,
    /// Millionths of a US dollar that caching saved. Negative if writes cost more than reads saved.
    pub cache_saved_usd_micro: i64,
    /// The part of the cost that was booked at its upper bound, because the provider reported no count for it.
    pub at_bound: Amount,
}

impl Billing {
    /// Returns the breakdown of a cost that was charged entirely at its upper bound.
    pub fn bound(cost: Amount) -> Self {
        Self {
            at_bound: cost.model_usage(),
            ..Self::default()
        }
    }

    /// Adds another breakdown.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            tokens_cached: self.tokens_cached.saturating_add(other.tokens_cached),
            tokens_cache_written: self
                .tokens_cache_written
                .saturating_add(other.tokens_cache_written),
            cache_saved_usd_micro: self
                .cache_saved_usd_micro
                .saturating_add(other.cache_saved_usd_micro),
            at_bound: self.at_bound.plus(other.at_bound),
        }
    }

    /// Whether no tokens were cached and no cost was charged at its upper bound.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The price of a model.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Price {
    /// The rates for prompts of ordinary length.
    pub rates: Rates,
    /// The rates for long prompts, as `(threshold, rates)`. They apply to the whole request if its prompt tokens exceed the
    /// threshold.
    pub long: Option<(u64, Rates)>,
}

/// Prices in millionths of a US dollar per million tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Rates {
    /// Input tokens that are neither read from nor written to the cache.
    pub input: u64,
    /// Output tokens.
    pub output: u64,
    /// Input tokens read from the cache.
    pub cache_read: u64,
    /// Input tokens written to the cache.
    pub cache_write: u64,
}

impl Price {
    /// Creates a price with one rate for all input tokens.
    pub const fn flat(input: u64, output: u64) -> Self {
        let rates = Rates {
            input,
            output,
            cache_read: input,
            cache_write: input,
        };
        Self { rates, long: None }
    }

    /// Returns the rates of a request whose prompt has this many tokens.
    pub const fn at(&self, prompt_tokens: u64) -> Rates {
        match self.long {
            Some((above, rates)) if prompt_tokens > above => rates,
            _ => self.rates,
        }
    }

    /// Returns an upper bound on the rates of any request with up to `prompt_tokens` prompt tokens, regardless of
    /// caching.
    pub fn max_rates(&self, prompt_tokens: u64) -> Rates {
        let short = self.rates;
        let long = self.at(prompt_tokens);
        let input = |rates: Rates| rates.input.max(rates.cache_read).max(rates.cache_write);
        Self::flat(input(short).max(input(long)), short.output.max(long.output)).rates
    }
}

impl Rates {
    /// Returns the cost of uncached tokens in millionths of a dollar, rounded up.
    pub fn cost(&self, tokens_in: u64, tokens_out: u64) -> u64 {
        self.cost_of(&Usage {
            tokens_in,
            tokens_out,
            ..Usage::default()
        })
    }

    /// Returns the cost of this usage in millionths of a dollar. Input and output are each rounded up.
    pub fn cost_of(&self, usage: &Usage) -> u64 {
        let times = |tokens: u64, rate: u64| u128::from(tokens) * u128::from(rate);
        let plain = usage.tokens_in.saturating_sub(usage.cached_in);
        let input = times(plain.saturating_sub(usage.cache_written), self.input)
            .saturating_add(times(usage.cached_in, self.cache_read))
            .saturating_add(times(usage.cache_written, self.cache_write));
        let sum = input.div_ceil(1_000_000) + times(usage.tokens_out, self.output).div_ceil(1_000_000);
        u64::try_from(sum).unwrap_or(u64::MAX)
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl Price {
    pub fn dearest(&self, prompt_tokens: u64) -> Rates {
        self.max_rates(prompt_tokens)
    }
}

#[cfg(test)]
mod tests;
