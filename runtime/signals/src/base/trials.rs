//! Tracks the runs in flight that are trying a new action. Such an action is shown to one run at a time.

use std::collections::BTreeMap;

use anthill_contracts::id::{ReceiptId, SignalId};

/// The time after which an unfinished run no longer counts as in flight.
pub(super) const TRIAL_MS_MAX: u64 = 60 * 60 * 1000;

/// For each signal on trial, the last run that was shown it, and when.
#[derive(Default)]
pub(super) struct Trials(BTreeMap<SignalId, (ReceiptId, u64)>);

impl Trials {
    pub(super) fn start(&mut self, signal: SignalId, receipt_id: ReceiptId, now: u64) {
        self.0.insert(signal, (receipt_id, now));
    }

    pub(super) fn end(&mut self, signal: SignalId, receipt_id: ReceiptId) {
        if self.0.get(&signal).is_some_and(|(run, _)| *run == receipt_id) {
            self.0.remove(&signal);
        }
    }

    /// Returns whether another run is trying the signal.
    pub(super) fn is_tried_elsewhere(&self, signal: SignalId, but: ReceiptId) -> bool {
        self.0.get(&signal).is_some_and(|(run, _)| *run != but)
    }

    pub(super) fn expire(&mut self, now: u64) {
        self.0
            .retain(|_, (_, since)| now.saturating_sub(*since) < TRIAL_MS_MAX);
    }
}
