//! Reads `LiteLLM`'s `model_prices_and_context_window.json`.

use std::collections::BTreeMap;

use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::Usd;
use serde_json::Value;

use super::table::{FORMAT, PriceTable, PriceTableEntry, TableError};
use crate::config::{LongContextPrice, PriceConfig};

/// `LiteLLM`'s names for the prices of input, output, cache reads and cache writes.
const RATES: [&str; 4] = [
    "input_cost_per_token",
    "output_cost_per_token",
    "cache_read_input_token_cost",
    "cache_creation_input_token_cost",
];

/// The prices in the order of [`RATES`], per million tokens.
type Tier = [Option<Usd>; 4];

impl PriceTable {
    /// Converts `LiteLLM`'s table, skipping entries that are not language models or have no token price.
    pub fn from_litellm(json: &str, date: String) -> Result<Self, TableError> {
        let listed: BTreeMap<String, Value> = serde_json::from_str(json)?;
        let mut models = BTreeMap::new();
        for (key, fields) in &listed {
            let Some((provider, entry)) = fields["litellm_provider"].as_str().zip(parse_entry(fields)) else {
                continue;
            };
            // Vertex's models are filed by family, as in `vertex_ai-anthropic_models`.
            let provider = if provider.starts_with("vertex_ai-") {
                "vertex_ai"
            } else {
                provider
            };
            // For a hosted model, zero usually means that the price is unknown.
            let is_free = matches!(provider, "ollama" | "lemonade") || key.ends_with("free");
            if entry.price.usd_per_million_out == Usd(0) && !is_free {
                continue;
            }
            // Some models are listed with and without their provider; the full name wins.
            if key
                .strip_prefix(provider)
                .is_some_and(|rest| rest.starts_with('/'))
            {
                models.insert(key.clone(), entry);
            } else {
                models.entry(format!("{provider}/{key}")).or_insert(entry);
            }
        }
        models.retain(|name, _| name.parse::<ModelName>().is_ok());
        if models.is_empty() {
            return Err(TableError::Empty);
        }
        Ok(Self {
            format: FORMAT,
            date,
            models,
        })
    }
}

fn parse_entry(fields: &Value) -> Option<PriceTableEntry> {
    if !matches!(fields["mode"].as_str(), None | Some("chat" | "responses")) {
        return None;
    }
    let tiers = parse_tiers(fields);
    let mut tiers = tiers.iter();
    let (_, [input, output, read, write]) = tiers.next()?;
    // Merge the long-context tiers into one, with the lowest threshold and the highest prices.
    let mut long: Option<(u64, Tier)> = None;
    for (above, tier) in tiers {
        let (_, dearest) = long.get_or_insert((*above, [*input, *output, None, None]));
        *dearest = std::array::from_fn(|rate| dearest[rate].max(tier[rate]));
    }
    let tokens = |name: &str| {
        u32::try_from(fields[name].as_u64()?)
            .ok()
            .filter(|tokens| *tokens > 0)
    };
    Some(PriceTableEntry {
        changes: BTreeMap::new(),
        price: PriceConfig {
            usd_per_million_in: (*input)?,
            usd_per_million_out: (*output)?,
            usd_per_million_cache_read: *read,
            usd_per_million_cache_write: *write,
            long_context: long.and_then(|(above_tokens, [input, output, read, write])| {
                Some(LongContextPrice {
                    above_tokens,
                    usd_per_million_in: input?,
                    usd_per_million_out: output?,
                    usd_per_million_cache_read: read,
                    usd_per_million_cache_write: write,
                })
            }),
        },
        context_tokens: tokens("max_input_tokens"),
        output_tokens_max: tokens("max_output_tokens"),
        vision: fields["supports_vision"].as_bool(),
    })
}

/// Returns the price tiers, keyed by the prompt length above which they apply. `LiteLLM` encodes them as key suffixes
/// or as a list of ranges.
fn parse_tiers(fields: &Value) -> BTreeMap<u64, Tier> {
    let mut tiers = BTreeMap::from([(0, parse_tier(fields, ""))]);
    for key in fields.as_object().into_iter().flat_map(|fields| fields.keys()) {
        let suffix = RATES
            .iter()
            .find_map(|rate| key.strip_prefix(rate))
            .unwrap_or_default();
        let thousands = suffix
            .strip_prefix("_above_")
            .and_then(|rest| rest.strip_suffix("k_tokens"));
        if let Some(thousands) = thousands.and_then(|number| number.parse::<u32>().ok()) {
            tiers.insert(u64::from(thousands) * 1000, parse_tier(fields, suffix));
        }
    }
    for range in fields["tiered_pricing"].as_array().into_iter().flatten() {
        if let Some(above) = crate::remote::usage::read_count(range, "/range/0") {
            tiers.insert(above, parse_tier(range, ""));
        }
    }
    tiers
}

fn parse_tier(fields: &Value, suffix: &str) -> Tier {
    let rate = |name: &str| Usd::from_dollars(fields[format!("{name}{suffix}")].as_f64()? * 1e6);
    let [input, output, read, write] = RATES.map(rate);
    // Some entries list only the surcharge for a cache write, or 0 if there is none, so charge at least the
    // input price.
    let write = write.map(|write| write.max(input.unwrap_or(write)));
    // Output counts include reasoning, which some models price higher.
    [
        input,
        output.map(|output| output.max(rate("output_cost_per_reasoning_token").unwrap_or(output))),
        read,
        write,
    ]
}
