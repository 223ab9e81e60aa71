//! Matching of a program's requests that differ between two runs only in the current date and time.
//!
//! Other dates must be equal, because they may refer to a different subject.

use std::sync::LazyLock;

use anthill_contracts::id::JobId;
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

/// How the timestamps of two otherwise equal texts differ, from the most to the least certainly harmless.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimeChange {
    /// The time of day has advanced, by no more than the job's age.
    Clock,
    /// The recorded date or time may have been current, but may also be a subject, such as yesterday's sales.
    Ambiguous,
    /// The recorded timestamp is from before the job. It is a subject, or was read when the process started.
    Stale,
}

/// The time from a job's submission until now, in which its recorded requests were made.
#[derive(Debug, Clone, Copy)]
pub(super) struct JobPeriod {
    pub(super) start: Timestamp,
    pub(super) now: Timestamp,
}

impl JobPeriod {
    /// Returns a job's period. A child job's ID has no time, so its period starts in 1970.
    pub(super) fn of(job_id: JobId, now: Timestamp) -> Self {
        let time = job_id.as_bytes()[..6].iter();
        let start = Timestamp(time.fold(0, |ms, byte| ms << 8 | u64::from(*byte)));
        Self { start, now }
    }

    /// Whether a timestamp's date, if it has one, is a day of this period in some time zone.
    fn contains_date(self, moment: &str) -> bool {
        let [first, last] = [
            self.start.0.saturating_sub(DAY_MS / 2),
            self.now.0 + DAY_MS * 14 / 24,
        ]
        .map(|at| date_components(&Timestamp(at).to_string()));
        let [one, two, three] = date_components(moment)[..] else {
            return date_components(moment).is_empty();
        };
        let orders = [[one, two, three], [three, one, two], [three, two, one]];
        orders
            .iter()
            .any(|date| date[1] <= 12 && (&first[..3]..=&last[..3]).contains(&&date[..]))
    }

    /// Classifies the change from a recorded timestamp to a current one. Returns `None` if no clock can explain it.
    fn classify(self, old: &Captures<'_>, new: &Captures<'_>) -> Option<TimeChange> {
        let age_minutes = self.now.0.saturating_sub(self.start.0) / MINUTE_MS + 2 * AGE_MINUTES_MAX;
        if let Some(seconds) = unix_seconds(old) {
            let is_recent = (self.now.0 / 1000).abs_diff(seconds) <= age_minutes * 60;
            return Some(if is_recent {
                TimeChange::Clock
            } else {
                TimeChange::Stale
            });
        }
        let times = minute_of_half_day(&old[0]).zip(minute_of_half_day(&new[0]));
        let has_advanced = times.map(|(old, new)| (new + 720 - old) % 720 <= age_minutes);
        let date = date_components(&old[0]);
        match has_advanced {
            _ if date.is_empty() => has_advanced?.then_some(TimeChange::Ambiguous),
            Some(true) if date == date_components(&new[0]) => Some(TimeChange::Clock),
            Some(true) | None if self.contains_date(&old[0]) => Some(TimeChange::Ambiguous),
            _ => Some(TimeChange::Stale),
        }
    }
}

fn unix_seconds(moment: &Captures<'_>) -> Option<u64> {
    moment.name("unix")?.as_str().parse().ok()
}

/// Returns a timestamp's time of day on a 12-hour clock, in minutes.
fn minute_of_half_day(moment: &str) -> Option<u64> {
    COMPONENT.captures_iter(moment).find_map(|part| {
        let minute: u64 = part.get(1)?.as_str().parse().ok()?;
        let hour: u64 = part[0].split(':').next()?.parse().ok()?;
        Some((hour * 60 + minute) % 720)
    })
}

/// Whether a timestamp is the current time in some time zone. Zone offsets are multiples of 15 minutes.
fn is_now(moment: &Captures<'_>, now: Timestamp) -> bool {
    if let Some(seconds) = unix_seconds(moment) {
        return (now.0 / 1000).abs_diff(seconds) <= AGE_MINUTES_MAX * 60;
    }
    let minute = minute_of_half_day(&moment[0]);
    JobPeriod { start: now, now }.contains_date(&moment[0])
        && minute.is_none_or(|minute| (now.0 / MINUTE_MS + 15 - minute % 15) % 15 <= AGE_MINUTES_MAX)
}

/// Compares two texts. Returns `None` unless they are equal except where `request` has the current time.
pub(super) fn time_change(recorded: &str, request: &str, period: JobPeriod) -> Option<TimeChange> {
    if !TIMESTAMP.split(recorded).eq(TIMESTAMP.split(request)) {
        return None;
    }
    let moments = TIMESTAMP
        .captures_iter(recorded)
        .zip(TIMESTAMP.captures_iter(request));
    let mut changed = moments.filter(|(old, new)| old[0] != new[0]);
    changed.try_fold(TimeChange::Clock, |worst, (old, new)| {
        let change = period.classify(&old, &new).filter(|_| is_now(&new, period.now))?;
        Some(worst.max(change))
    })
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
