//! Retry backoff for a job that pauses because its provider is unavailable. It is derived from the journal, so it
//! survives restarts and failovers.

use anthill_contracts::job::budget::Amount;
use serde::{Deserialize, Serialize};

/// The delay after the first pause. It doubles with each further pause.
const FIRST_WAIT_MS: u64 = 2_000;

/// Maximum delay between retries.
const WAIT_MS_MAX: u64 = 5 * 60_000;

/// Maximum number of consecutive retries, which limits the growth of the journal.
const RETRIES_MAX: u32 = 100;

/// Maximum number of consecutive retries that were charged for failed requests.
const PAID_RETRIES_MAX: u32 = 2;

/// Counts the pauses for a provider outage since the job's last step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProviderRetries {
    pauses: u32,
    /// The number of retries that used tokens.
    paid: u32,
    /// The job's total steps at the latest outage pause. `tokens` holds its total tokens at that time.
    steps: u64,
    tokens: u64,
}

impl ProviderRetries {
    /// Returns the state after another pause. `spent` is the job's total spending.
    ///
    /// The counts restart if the job has completed a step since the last pause, or had no retries left. A failed
    /// request does not count as a step.
    pub(super) fn after_pause(self, spent: Amount) -> Self {
        let tokens = spent.tokens_in.saturating_add(spent.tokens_out);
        let first = Self {
            pauses: 1,
            paid: 0,
            steps: spent.steps,
            tokens,
        };
        if spent.steps > self.steps || self.wait_ms().is_none() {
            return first;
        }
        Self {
            pauses: self.pauses + 1,
            paid: self.paid + u32::from(tokens > self.tokens),
            ..first
        }
    }

    /// Returns the delay before the next retry. Returns `None` before the first pause, and if a person must resume the
    /// job.
    pub(super) fn wait_ms(self) -> Option<u64> {
        let doublings = self.pauses.checked_sub(1)?;
        let wait_ms = FIRST_WAIT_MS.saturating_mul(2_u64.saturating_pow(doublings));
        (self.pauses <= RETRIES_MAX && self.paid < PAID_RETRIES_MAX).then_some(wait_ms.min(WAIT_MS_MAX))
    }
}

#[cfg(test)]
mod tests;
