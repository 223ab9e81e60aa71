//! The clock port, which lets a simulation control time.
//!
//! There are two clocks, which must not be mixed. The wall clock is displayed to users and written to the journal. The
//! monotonic clock drives timeouts, leases and windows, so even a wall clock jump of a day changes no decision.

use std::fmt;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Milliseconds since the Unix epoch.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

const HOUR_MS: u64 = 3_600_000;

const DAY_MS: u64 = 24 * HOUR_MS;

impl Timestamp {
    /// Rounds down to the start of the hour.
    #[must_use]
    pub const fn start_of_hour(self) -> Self {
        Self(self.0 - self.0 % HOUR_MS)
    }

    /// Rounds down to the start of the day, in UTC.
    #[must_use]
    pub const fn start_of_day(self) -> Self {
        Self(self.0 - self.0 % DAY_MS)
    }

    /// Rounds down to the start of the month, in UTC.
    #[must_use]
    pub fn start_of_month(self) -> Self {
        let (_, _, day) = civil_date(self.0 / DAY_MS);
        Self(self.start_of_day().0 - (day - 1) * DAY_MS)
    }

    /// Formats the time for display, without seconds.
    pub fn to_minute(self) -> String {
        let text = self.to_string();
        format!("{}Z", text.get(..16).unwrap_or(&text))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let date = civil_date(self.0 / DAY_MS);
        let ms_of_day = self.0 % DAY_MS;
        let hour = ms_of_day / HOUR_MS;
        let minute = ms_of_day / 60_000 % 60;
        let second = ms_of_day / 1000 % 60;
        let ms = ms_of_day % 1000;
        let (year, month, day) = date;
        write!(
            f,
            "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z"
        )
    }
}

/// A source of wall clock time and monotonic time.
pub trait Clock: Send + Sync {
    /// Returns the wall clock time.
    fn now(&self) -> Timestamp;

    /// Returns the time since a fixed point in this process. It must never decrease.
    fn mono(&self) -> Duration;
}

/// The operating system's wall and monotonic clocks.
#[derive(Debug, Clone)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// Starts the monotonic clock at zero.
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the one place that reads the system's clocks"
    )]
    pub fn new() -> Self {
        Self {
            start: Instant::now(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the one place that reads the system's clocks"
    )]
    fn now(&self) -> Timestamp {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
    }

    fn mono(&self) -> Duration {
        self.start.elapsed()
    }
}

/// Converts days since 1970-01-01 to a year, month and day (Howard Hinnant, "chrono-compatible date algorithms").
fn civil_date(days: u64) -> (u64, u64, u64) {
    let shifted = days + 719_468;
    let era = shifted / 146_097;
    let day_of_era = shifted % 146_097;
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 {
        shifted_month + 3
    } else {
        shifted_month - 9
    };
    let year = year_of_era + era * 400 + u64::from(month <= 2);
    (year, month, day)
}

#[cfg(test)]
mod tests;
