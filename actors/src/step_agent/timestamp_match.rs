//! Matching of a program's requests that differ between two runs only in the current date and time.
//!
//! Other dates must be equal, because they may refer to a different subject.

use std::sync::LazyLock;

use anthill_contracts::ports::clock::Timestamp;
use regex::{Captures, Regex};
use serde_json::Value;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// Maximum age of a timestamp that still counts as the current time, in minutes.
const AGE_MINUTES_MAX: u64 = 5;

const MONTHS: &str = "january february march april may june july august september october november december";

/// Matches a Unix time, a time of day with seconds, or a numeric or English date with an optional weekday and time of day.
static TIMESTAMP: LazyLock<Regex> = LazyLock::new(|| {
    let months: Vec<_> = MONTHS.split(' ').flat_map(|name| [name, &name[..3]]).collect();
    let month = format!("(?:{})", months.join("|"));
    let weekday = "(?:mon|tues?|wed(?:nes)?|thu(?:rs)?|fri|sat(?:ur)?|sun)(?:day)?,? ";
    let day = r"\d\d?(?:st|nd|rd|th)?";
    let dates = format!(
        r"\d{{4}}[-/]\d\d[-/]\d\d|\d\d?[./]\d\d?[./]\d{{4}}|(?:{month} +{day}|{day} {month})(?: {TIME_OF_DAY})?,? \d{{4}}"
    );
    let pattern = format!(
        r"(?i-u)(?:{weekday})?(?:{dates})(?:(?:T|,? (?:at )?){TIME_OF_DAY})?|\d\d?:\d\d:\d\d(?:\.\d+)?|(?<unix>\d{{10}})\d*(?:\.\d+)?"
    );
    Regex::new(&pattern).expect("it is a valid pattern")
});

const TIME_OF_DAY: &str = r"\d\d?:(\d\d)(?::\d\d(?:\.\d+)?)?(?: ?[ap]m\b)?";

/// Matches one component of a timestamp: a time of day, a number or a word.
static COMPONENT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(&format!(r"(?i-u){TIME_OF_DAY}|\d+|[a-z]{{3,}}")).expect("it is a valid pattern")
});

/// Returns the year, month and day of a timestamp, in the order in which they are written.
fn date_components(moment: &str) -> Vec<u32> {
    let numbers = COMPONENT.find_iter(moment).filter_map(|part| {
        let part = part.as_str().to_ascii_lowercase();
        let month = (1..)
            .zip(MONTHS.split(' '))
            .find(|(_, name)| name.starts_with(&part));
        month.map(|(number, _)| number).or_else(|| part.parse().ok())
    });
    numbers.collect()
}

/// Whether a timestamp is the current time in some time zone. Zone offsets are multiples of 15 minutes.
fn is_now(moment: &Captures<'_>, now: Timestamp) -> bool {
    if let Some(seconds) = moment.name("unix").and_then(|unix| unix.as_str().parse().ok()) {
        return (now.0 / 1000).abs_diff(seconds) <= AGE_MINUTES_MAX * 60;
    }
    let date = date_components(&moment[0]);
    let is_day = |at: u64| {
        matches!(date_components(&Timestamp(at).to_string())[..], [year, month, day, ..]
            if date == [year, month, day] || date == [month, day, year] || date == [day, month, year])
    };
    let minute = COMPONENT
        .captures_iter(&moment[0])
        .find_map(|part| part.get(1)?.as_str().parse::<u64>().ok());
    let zones = [now.0.saturating_sub(DAY_MS / 2), now.0, now.0 + DAY_MS * 14 / 24];
    (date.is_empty() || zones.into_iter().any(is_day))
        && minute.is_none_or(|minute| (now.0 / MINUTE_MS + 15 - minute % 15) % 15 <= AGE_MINUTES_MAX)
}

/// Whether two texts are equal, except where `request` has the current time.
pub(super) fn is_similar(recorded: &str, request: &str, now: Timestamp) -> bool {
    let mut moments = TIMESTAMP
        .captures_iter(recorded)
        .zip(TIMESTAMP.captures_iter(request));
    TIMESTAMP.split(recorded).eq(TIMESTAMP.split(request))
        && moments.all(|(old, new)| old[0] == new[0] || is_now(&new, now))
}

/// Returns a copy of a value in which every timestamp is replaced by a placeholder.
pub(super) fn mask_timestamps(value: &Value) -> Value {
    match value {
        Value::String(text) => TIMESTAMP.replace_all(text, "<time>").into(),
        Value::Array(items) => items.iter().map(mask_timestamps).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| (name.clone(), mask_timestamps(field)))
            .collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests;
