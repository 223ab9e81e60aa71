//! The sliding window that enforces the restart intensity.

use std::collections::VecDeque;
use std::time::Duration;

use crate::child_spec::Intensity;

/// The times of the restarts within the last `period`.
#[derive(Debug, Clone, Default)]
pub(super) struct RestartWindow {
    times: VecDeque<Duration>,
}

impl RestartWindow {
    /// Records a restart and returns `true`, unless it would exceed the limit. As in OTP, the window includes both
    /// ends.
    pub(super) fn try_record(&mut self, now: Duration, intensity: Intensity) -> bool {
        while self
            .times
            .front()
            .is_some_and(|&time| time + intensity.period < now)
        {
            self.times.pop_front();
        }
        if self.times.len() >= usize::try_from(intensity.restarts).unwrap_or(usize::MAX) {
            return false;
        }
        self.times.push_back(now);
        true
    }
}
