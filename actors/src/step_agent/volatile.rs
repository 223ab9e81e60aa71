//! Requests that differ between two runs of a program only in the current date and time.
//!
//! Such a request is answered from the record if a recorded write follows it, because that write was made on the recorded reply.
//! Without one it runs live. Other dates and ids have to be equal, because they may name another subject.

use std::sync::{Arc, LazyLock};

use anthill_contracts::digest::Digest;
use anthill_contracts::job::request::KeptRequest;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::Store;
use regex::{Captures, Regex};

use super::history::RequestReader;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// How long ago a program may have read the clock, in minutes.
const AGE_MINUTES_MAX: u64 = 5;

/// A date in ISO 8601, with or without a time.
static MOMENT: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"([0-9]{4}-[0-9]{2}-[0-9]{2})(?:[T ][0-9]{2}:([0-9]{2})(?::[0-9]{2}(?:\.[0-9]+)?)?)?";
    Regex::new(pattern).expect("it is a valid pattern")
});

/// Whether a moment is the present in some time zone. Zones differ by quarters of an hour.
fn is_now(moment: &Captures<'_>, now: Timestamp) -> bool {
    let days = [now.0.saturating_sub(DAY_MS / 2), now.0, now.0 + DAY_MS * 14 / 24];
    let minute = moment
        .get(2)
        .and_then(|minute| minute.as_str().parse::<u64>().ok());
    days.iter()
        .any(|day| Timestamp(*day).to_string().starts_with(&moment[1]))
        && minute.is_none_or(|minute| (now.0 / MINUTE_MS + 15 - minute % 15) % 15 <= AGE_MINUTES_MAX)
}

fn is_similar(recorded: &str, request: &str, now: Timestamp) -> bool {
    let mut moments = MOMENT.captures_iter(recorded).zip(MOMENT.captures_iter(request));
    MOMENT.split(recorded).eq(MOMENT.split(request))
        && moments.all(|(old, new)| old[0] == new[0] || is_now(&new, now))
}

/// Returns the step of the only recorded request among these that is similar to `request`.
pub(super) async fn find_similar(
    store: Arc<dyn Store>,
    (request, now): (&[u8], Timestamp),
    candidates: Vec<(u32, Digest)>,
) -> Option<u32> {
    let request = str::from_utf8(request).ok()?;
    let mut reader = RequestReader::new(store);
    let mut found = Vec::new();
    for (seq, body) in candidates {
        let recorded = KeptRequest::body(reader.read(body).await.ok()?, None).ok()?;
        found.extend(is_similar(str::from_utf8(&recorded).ok()?, request, now).then_some(seq));
    }
    <[u32; 1]>::try_from(found).ok().map(|[seq]| seq)
}

#[cfg(test)]
mod tests;
