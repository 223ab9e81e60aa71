//! An endpoint's durable position in all journals.
//!
//! Journals have no common order, so the position is a time. A frame can be committed later than its timestamp, or by a
//! node whose clock is slow. The position therefore trails the scans by [`MARGIN`], and the cursor lists the messages
//! that were handled within that margin.

use std::collections::VecDeque;
use std::time::Duration;

use anthill_contracts::ports::clock::Timestamp;
use serde::{Deserialize, Serialize};

/// How far the cursor lags behind the scans. It advances to a scan's start time only after scans have succeeded without
/// interruption for this long.
const MARGIN: Duration = Duration::from_mins(1);

/// Maximum number of entries in `WebhookCursor::handled`, so that it fits in a row. A restart resends any that were dropped.
const HANDLED_MAX: usize = 1500;

/// The stored position and state of an endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct WebhookCursor {
    /// Every event before this time was delivered or has a stored retry.
    pub(super) until: Timestamp,
    /// The events after `until` that were already handled. Each entry is the event's time and the hash of its id.
    pub(super) handled: VecDeque<(Timestamp, u64)>,
    /// The reason why the last delivery failed.
    pub(super) problem: Option<String>,
    /// The hash of the endpoint's URL, if that URL responded with 410 Gone.
    pub(super) gone: Option<u64>,
}

impl WebhookCursor {
    pub(super) fn has_handled(&self, id: u64) -> bool {
        self.handled.iter().any(|(_, known)| *known == id)
    }

    pub(super) fn add_handled(&mut self, at: Timestamp, id: u64) {
        if self.handled.len() >= HANDLED_MAX {
            self.handled.pop_front();
        }
        self.handled.push_back((at, id));
    }

    pub(super) fn advance(&mut self, until: Timestamp) {
        self.until = until;
        self.handled.retain(|(at, _)| *at >= until);
    }
}

/// The start times of the latest scans, by the monotonic clock and the wall clock.
#[derive(Default)]
pub(super) struct ScanHistory(VecDeque<(Duration, Timestamp)>);

impl ScanHistory {
    /// Records a scan whose events were all handled, and advances the cursor.
    pub(super) fn record_success(&mut self, start: (Duration, Timestamp), cursor: &mut WebhookCursor) {
        self.0.push_back(start);
        while let Some((_, at)) = self.0.pop_front_if(|(mono, _)| *mono + MARGIN <= start.0) {
            cursor.advance(at);
        }
        // If the clock was set back, the position follows it.
        cursor.until = cursor.until.min(start.1);
    }

    /// Records that the store was unavailable. The cursor then waits for a full `MARGIN` again, so that writes delayed by
    /// the outage have time to arrive.
    pub(super) fn record_interruption(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests;
