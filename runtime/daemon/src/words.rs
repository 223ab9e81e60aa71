//! How amounts, times and states are written for people: the same way in tables, progress and summaries.

use std::borrow::Cow;

use anthill_contracts::job::budget::{Amount, Usd};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::Billing;

pub use anthill_text::figures::{count, counted, time};
pub use anthill_text::line::shortened;

/// Names of which one is meant: `a or b`.
pub fn either(names: &[impl ToString]) -> String {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    names.join(" or ")
}

/// A size in the largest unit that needs no fraction: `64 MiB`, `1 000 bytes`.
pub fn bytes(number: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let fitting = UNITS
        .iter()
        .find(|(size, _)| number >= *size && number.is_multiple_of(*size));
    match fitting {
        Some((size, unit)) => format!("{} {unit}", count(number / size)),
        None => counted(number, "byte"),
    }
}

/// Money and tokens of an amount, as far as there are any.
pub fn cost(amount: &Amount) -> String {
    let tokens = format!(
        "{} tokens in, {} out",
        count(amount.tokens_in),
        count(amount.tokens_out)
    );
    format!("{tokens}, {}", money(amount.usd_micro))
}

/// Every dimension of an amount that is not zero.
pub fn amount(amount: &Amount) -> String {
    let mut parts = vec![cost(amount)];
    for (number, noun) in [
        (amount.steps, "step"),
        (amount.tool_calls, "tool call"),
        (amount.search_steps, "search step"),
        (amount.agents, "agent"),
    ] {
        if number > 0 {
            parts.push(counted(number, noun));
        }
    }
    parts.join(", ")
}

/// Returns labelled lines that break a cost down: what caching did, and what was counted or booked at its upper bound.
pub fn billing(spent: &Amount, billing: &Billing) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    if billing.tokens_cached > 0 || billing.tokens_cache_written > 0 {
        let read = count(billing.tokens_cached);
        let written = count(billing.tokens_cache_written);
        let effect = match (
            billing.cache_saved_usd_micro,
            money(billing.cache_saved_usd_micro.unsigned_abs()),
        ) {
            (0, _) => String::new(),
            (1.., saved) => format!(", which saved {saved}"),
            (_, extra) => format!(", which cost {extra} more"),
        };
        lines.push(("cached", format!("{read} tokens read, {written} written{effect}")));
    }
    if !billing.at_bound.is_zero() {
        lines.push(("counted", cost(&spent.minus(billing.at_bound))));
        let bound = cost(&billing.at_bound);
        lines.push((
            "at most",
            format!("{bound}, for calls whose provider reported no usage"),
        ));
    }
    lines
}

/// A moment to the second.
pub fn moment(at: Timestamp) -> String {
    let text = at.to_string();
    text.get(..19).unwrap_or(&text).replace('T', " ")
}

/// A text whose characters cannot steer a terminal: names of files and words of models may hold anything. Line feeds and
/// tabs stay.
pub fn harmless(text: &str) -> Cow<'_, str> {
    replaced(text, |letter| steers(letter) && !matches!(letter, '\n' | '\t'))
}

/// A name on one line that cannot steer a terminal; what is no letter of a line is shown as in briefs.
pub fn name(text: &str) -> Cow<'_, str> {
    replaced(text, steers)
}

/// Control characters, and those that turn the direction of what follows.
fn steers(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn replaced(text: &str, is_foreign: impl Fn(char) -> bool) -> Cow<'_, str> {
    if text.chars().any(&is_foreign) {
        Cow::Owned(text.replace(is_foreign, "\u{fffd}"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Returns millionths of a dollar in cents, or below ten cents with two significant digits. JSON has the exact amount.
pub fn money(usd_micro: u64) -> String {
    let unit = 10_u64.pow(usd_micro.max(10).ilog10().min(5) - 1);
    let rounded = usd_micro.saturating_add(unit / 2) / unit * unit;
    let exact = Usd(rounded).to_string();
    format!(
        "${}{}",
        count(rounded / 1_000_000),
        &exact[exact.find('.').unwrap_or(exact.len())..]
    )
}

#[cfg(test)]
mod tests;
