//! Validation and billing of the token counts that providers report.
//!
//! Servers omit counts or send zeros, fractions, strings, negative numbers and overflowed counters, and later stream
//! events may repeat a field as zero. None of this makes a call free: input and output are each charged as reported if
//! that is plausible, and otherwise at the reserved upper bound.

use anthill_contracts::job::budget::Amount;
use anthill_contracts::ports::model::{
    Billing, ModelReply, ModelRequest, Price, Rates, TokenCountSource, Usage,
};
use anthill_endpoint::survey;
use serde_json::Value;

use crate::estimate;

/// The factor by which a count may exceed the reserved upper bound and still be plausible. Providers add
/// their own prompts, and reasoning may be counted beyond the output limit.
const PLAUSIBLE_FACTOR_MAX: u64 = 16;

/// Extra tokens that a plausible count may have on top of the multiple allowed by `PLAUSIBLE_FACTOR_MAX`.
const PLAUSIBLE_SLACK_TOKENS: u64 = 65_536;

/// Tokens added to the plausibility bound if the provider may bill input that is not reflected in the request's
/// size, such as fetched files or search results.
const HIDDEN_TOKENS: u64 = 10_000_000;

/// The token counts reported so far for one response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ReportedUsage {
    /// Prompt tokens, including cached ones.
    pub(crate) tokens_in: Option<u64>,
    /// The part of `tokens_in` that was read from the cache.
    pub(crate) cached_in: Option<u64>,
    /// The part of `tokens_in` that was written to the cache.
    pub(crate) cache_written: Option<u64>,
    /// The part of `cache_written` that Anthropic caches for an hour.
    pub(crate) cache_written_long: Option<u64>,
    pub(crate) tokens_out: Option<u64>,
    /// The part of `tokens_out` that was reasoning.
    pub(crate) reasoning: Option<u64>,
    /// The sum of input and output, if the provider reports it.
    pub(crate) total: Option<u64>,
}

impl ReportedUsage {
    /// Merges later counts. They are cumulative, so the larger value wins, and a missing or zero field changes nothing.
    pub(crate) fn merge(&mut self, later: Self) {
        let larger = |old: &mut Option<u64>, new: Option<u64>| *old = (*old).max(new);
        larger(&mut self.tokens_in, later.tokens_in);
        larger(&mut self.cached_in, later.cached_in);
        larger(&mut self.cache_written, later.cache_written);
        larger(&mut self.tokens_out, later.tokens_out);
        larger(&mut self.cache_written_long, later.cache_written_long);
        larger(&mut self.reasoning, later.reasoning);
        larger(&mut self.total, later.total);
    }

    /// Returns the tokens that count towards the rate limit, if both input and output were reported. Cached tokens are
    /// excluded, because they are often exempt.
    pub(crate) fn rate_limit_tokens(self) -> Option<u64> {
        let tokens_in = self.tokens_in?.saturating_sub(self.cached_in.unwrap_or(0));
        Some(tokens_in.saturating_add(self.tokens_out?))
    }

    /// Parses the usage of either `OpenAI` protocol, under any of the field names that servers use.
    pub(crate) fn from_openai(usage: &Value) -> Self {
        let first = |names: &[&str]| {
            names
                .iter()
                .find_map(|name| read_count(usage, name).filter(|tokens| *tokens > 0))
        };
        let outputs = ["/completion_tokens", "/output_tokens"];
        // Some gateways follow Anthropic's convention, in which the prompt count excludes cached tokens.
        let cached = ["/cache_read_input_tokens", "/cache_creation_input_tokens"].map(|name| first(&[name]));
        let cached = cached.into_iter().flatten().fold(0, u64::saturating_add);
        let whole = |tokens: u64| {
            if cached > tokens {
                tokens.saturating_add(cached)
            } else {
                tokens
            }
        };
        Self {
            tokens_in: first(&["/prompt_tokens", "/input_tokens"]).map(whole),
            cached_in: first(&[
                "/prompt_tokens_details/cached_tokens",
                "/input_tokens_details/cached_tokens",
                "/prompt_cache_hit_tokens",
                "/cache_read_input_tokens",
            ]),
            cache_written: first(&[
                "/prompt_tokens_details/cache_write_tokens",
                "/input_tokens_details/cache_write_tokens",
                "/cache_creation_input_tokens",
            ]),
            tokens_out: outputs.iter().filter_map(|name| read_count(usage, name)).max(),
            cache_written_long: None,
            reasoning: first(&[
                "/completion_tokens_details/reasoning_tokens",
                "/output_tokens_details/reasoning_tokens",
            ]),
            total: first(&["/total_tokens"]),
        }
    }

    /// Drops the output and total counts, because they are not final if the response was interrupted.
    pub(crate) fn without_provisional_counts(self) -> Self {
        Self {
            tokens_out: None,
            total: None,
            ..self
        }
    }

    /// Returns the usage to charge and the source of its counts. `is_silent` means that the response has no
    /// text, reasoning or calls, in which case zero output tokens is plausible.
    pub(crate) fn billable_usage(self, request: &ModelRequest, is_silent: bool) -> (Usage, TokenCountSource) {
        let bound_in = estimate::prompt_tokens_max(request);
        let bound_out = u64::from(request.answer_tokens_max);
        let hidden = if request.raw.as_deref().is_some_and(survey::has_hidden_input) {
            HIDDEN_TOKENS
        } else {
            0
        };
        let is_believed = |tokens, bound: u64| is_plausible(tokens, bound.saturating_add(hidden));
        let counted_in = self.tokens_in.filter(|tokens| is_believed(*tokens, bound_in));
        let counted_out = self
            .tokens_out
            .filter(|tokens| is_believed(*tokens, bound_out) || (*tokens == 0 && is_silent));
        let total = self
            .total
            .filter(|tokens| is_believed(*tokens, bound_in.saturating_add(bound_out)));
        let tokens_in = counted_in.or_else(|| remainder(total, counted_out));
        // Some providers include reasoning only in the total. It is billed as output.
        let tokens_out = counted_out.max(remainder(total, counted_in));
        let (tokens_in, tokens_out, counted) = match (tokens_in, tokens_out, total) {
            (Some(tokens_in), Some(tokens_out), _) => (tokens_in, tokens_out, TokenCountSource::Provider),
            // The split is unknown, so attribute as much as possible to output, which costs more.
            (None, None, Some(total)) => {
                let tokens_out = bound_out.min(total);
                (total - tokens_out, tokens_out, TokenCountSource::Partly)
            }
            (None, None, None) => (bound_in, bound_out, TokenCountSource::Bound),
            (tokens_in, tokens_out, _) => (
                tokens_in.unwrap_or(bound_in),
                tokens_out.unwrap_or(bound_out),
                TokenCountSource::Partly,
            ),
        };
        let cached_in = self.cached_in.filter(|tokens| *tokens <= tokens_in).unwrap_or(0);
        let usage = Usage {
            tokens_in,
            cached_in,
            cache_written: self.cache_written.unwrap_or(0).min(tokens_in - cached_in),
            tokens_out,
        };
        (usage, counted)
    }

    /// Returns a reply that contains only the usage and cost of an attempt.
    pub(crate) fn bill(self, request: &ModelRequest, is_silent: bool, price: Option<Price>) -> ModelReply {
        let (mut usage, counted) = self.billable_usage(request, is_silent);
        let bound = |tokens: u64, bound: u64| {
            if counted.is_whole() || tokens != bound {
                0
            } else {
                tokens
            }
        };
        let bound_in = bound(usage.tokens_in, estimate::prompt_tokens_max(request));
        let bound_out = bound(usage.tokens_out, request.answer_tokens_max.into());
        let price = price.unwrap_or_default();
        let mut rates = price.at(usage.tokens_in);
        if bound_in > 0 {
            rates = price.max_rates(bound_in);
            usage.cached_in = 0;
            usage.cache_written = 0;
        }
        // A write to the one-hour cache costs twice the input price.
        let long = Rates {
            input: rates.input.saturating_mul(2).saturating_sub(rates.cache_write),
            ..rates
        };
        let written_long = self.cache_written_long.unwrap_or(0).min(usage.cache_written);
        let raw = request.raw.as_deref();
        if raw.is_some_and(survey::writes_long_cache) {
            rates.cache_write = rates.cache_write.saturating_mul(2);
        }
        let uncounted = raw
            .filter(|_| bound_in > 0)
            .map_or(0, survey::extra_prompt_charges);
        let extra = long
            .cost(written_long, 0)
            .saturating_add(rates.cost(bound_in * uncounted, 0));
        let usd_micro = rates.cost_of(&usage).saturating_add(extra);
        let uncached = rates.cost(usage.tokens_in, usage.tokens_out);
        ModelReply {
            usage,
            counted,
            cost: Amount {
                usd_micro,
                ..estimate::cost(&usage, None)
            },
            billing: Billing {
                tokens_cached: usage.cached_in,
                tokens_cache_written: usage.cache_written,
                cache_saved_usd_micro: uncached.checked_signed_diff(usd_micro).unwrap_or_default(),
                at_bound: Amount {
                    tokens_in: bound_in,
                    tokens_out: bound_out,
                    usd_micro: rates.cost(bound_in * (1 + uncounted), bound_out).min(usd_micro),
                    ..Amount::ZERO
                },
            },
            model: request.model.name().to_owned(),
            ..ModelReply::default()
        }
    }
}

/// Reads the count at `pointer` from a number or a string. Returns `None` if it is missing, negative or not numeric.
pub(crate) fn read_count(object: &Value, pointer: &str) -> Option<u64> {
    parse_count(object.pointer(pointer)?)
}

fn parse_count(value: &Value) -> Option<u64> {
    match value {
        Value::Number(number) => number.as_u64().or_else(|| round_up(number.as_f64()?)),
        Value::String(text) => {
            let text = text.trim();
            text.parse().ok().or_else(|| round_up(text.parse().ok()?))
        }
        _ => None,
    }
}

/// Rounds a fractional token count up.
fn round_up(number: f64) -> Option<u64> {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is finite and not negative, and what is too large becomes the largest one, which is not believed"
    )]
    (number.is_finite() && number >= 0.0).then(|| number.ceil() as u64)
}

/// Whether a count is plausible: not zero, and not far above `bound`.
const fn is_plausible(tokens: u64, bound: u64) -> bool {
    tokens > 0
        && tokens
            <= bound
                .saturating_mul(PLAUSIBLE_FACTOR_MAX)
                .saturating_add(PLAUSIBLE_SLACK_TOKENS)
}

fn remainder(total: Option<u64>, part: Option<u64>) -> Option<u64> {
    let rest = total?.checked_sub(part?)?;
    (rest > 0).then_some(rest)
}

#[cfg(test)]
mod tests;
