//! Human-readable formatting of amounts, times and states, shared by tables, progress output and summaries.

use std::borrow::Cow;

use anthill_contracts::job::budget::{Amount, Usd};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::Billing;

pub use anthill_text::humanize::{count, count_with_noun, duration};
pub use anthill_text::line::shorten;

/// Joins alternatives as `a or b`.
pub fn join_with_or(names: &[impl ToString]) -> String {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    names.join(" or ")
}

/// Formats a size in the largest unit that needs no fraction: `64 MiB`, `1 000 bytes`.
pub fn bytes(number: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let fitting = UNITS
        .iter()
        .find(|(size, _)| number >= *size && number.is_multiple_of(*size));
    match fitting {
        Some((size, unit)) => format!("{} {unit}", count(number / size)),
        None => count_with_noun(number, "byte"),
    }
}

/// Formats the tokens and money of an amount.
pub fn cost(amount: &Amount) -> String {
    let tokens = format!(
        "{} tokens in, {} out",
        count(amount.tokens_in),
        count(amount.tokens_out)
    );
    format!("{tokens}, {}", money(amount.usd_micro))
}

/// Formats an amount's tokens and money, followed by its non-zero counts of steps, tool calls, search steps and agents.
pub fn amount(amount: &Amount) -> String {
    let mut parts = vec![cost(amount)];
    for (number, noun) in [
        (amount.steps, "step"),
        (amount.tool_calls, "tool call"),
        (amount.search_steps, "search step"),
        (amount.agents, "agent"),
    ] {
        if number > 0 {
            parts.push(count_with_noun(number, noun));
        }
    }
    parts.join(", ")
}

/// Returns labelled lines that break down a cost: the effect of caching, the part that providers counted, and the part
/// that was charged at its upper bound.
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

/// Formats a timestamp to the second.
pub fn timestamp(at: Timestamp) -> String {
    let text = at.to_string();
    text.get(..19).unwrap_or(&text).replace('T', " ")
}

/// Replaces characters that could control a terminal, since file names and model output may contain anything. Line
/// feeds and tabs are preserved.
pub fn sanitize_text(text: &str) -> Cow<'_, str> {
    replace_chars(text, |letter| {
        is_terminal_control(letter) && !matches!(letter, '\n' | '\t')
    })
}

/// Like [`sanitize_text`], but also replaces line feeds and tabs, so that the result is one line. As in briefs, the
/// replacement is U+FFFD.
pub fn sanitize_line(text: &str) -> Cow<'_, str> {
    replace_chars(text, is_terminal_control)
}

/// Whether a character is a control character or changes the text direction.
fn is_terminal_control(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn replace_chars(text: &str, is_foreign: impl Fn(char) -> bool) -> Cow<'_, str> {
    if text.chars().any(&is_foreign) {
        Cow::Owned(text.replace(is_foreign, "\u{fffd}"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Formats millionths of a dollar to the cent, or below ten cents to two significant digits. JSON output has the exact
/// amount.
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

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    count_with_noun as counted, duration as time, join_with_or as either, sanitize_line as name,
    sanitize_text as harmless, shorten as shortened, timestamp as moment,
};

#[cfg(test)]
mod tests;
