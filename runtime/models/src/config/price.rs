//! Prices as written in the configuration.

use anthill_contracts::job::budget::Usd;
use anthill_contracts::ports::model::{Price, Rates};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The price of a model, in US dollars.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PriceConfig {
    /// Dollars per million input tokens.
    pub usd_per_million_in: Usd,
    /// Dollars per million output tokens.
    pub usd_per_million_out: Usd,
    /// Dollars per million input tokens read from the cache. Default: the input price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usd_per_million_cache_read: Option<Usd>,
    /// Dollars per million input tokens written to the cache. Default: 1.25 times the input price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usd_per_million_cache_write: Option<Usd>,
    /// Prices for a whole request whose prompt is long. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub long_context: Option<LongContextPrice>,
}

/// The price of a request with a long prompt, in US dollars.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LongContextPrice {
    /// Prompt length in tokens above which these prices apply.
    pub above_tokens: u64,
    /// Dollars per million input tokens.
    pub usd_per_million_in: Usd,
    /// Dollars per million output tokens.
    pub usd_per_million_out: Usd,
    /// Dollars per million input tokens read from the cache. Default: the input price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usd_per_million_cache_read: Option<Usd>,
    /// Dollars per million input tokens written to the cache. Default: 1.25 times the input price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usd_per_million_cache_write: Option<Usd>,
}

impl From<PriceConfig> for Price {
    fn from(price: PriceConfig) -> Self {
        let long = price.long_context.map(|long| {
            let cache = [long.usd_per_million_cache_read, long.usd_per_million_cache_write];
            (
                long.above_tokens,
                rates(long.usd_per_million_in, long.usd_per_million_out, cache),
            )
        });
        let cache = [
            price.usd_per_million_cache_read,
            price.usd_per_million_cache_write,
        ];
        Self {
            rates: rates(price.usd_per_million_in, price.usd_per_million_out, cache),
            long,
        }
    }
}

/// Builds the rates. Omitted cache prices err on the high side: no discount for reads, and the vendors' typical 25%
/// surcharge for writes.
fn rates(Usd(input): Usd, Usd(output): Usd, [read, write]: [Option<Usd>; 2]) -> Rates {
    Rates {
        input,
        output,
        cache_read: read.map_or(input, |usd| usd.0),
        cache_write: write.map_or(input + input.div_ceil(4), |usd| usd.0),
    }
}
