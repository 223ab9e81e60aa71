//! What a machine remembers of the past: restarts within the intensity's period.

use std::collections::VecDeque;
use std::time::Duration;

use crate::child_spec::Intensity;

/// The restarts of the last `period`.
#[derive(Debug, Clone, Default)]
pub(super) struct Restarts {
    times: VecDeque<Duration>,
}

impl Restarts {
    /// Notes one more restart, and says whether it is within the bound. Both ends of the window count, as in OTP.
    pub(super) fn admit(&mut self, now: Duration, intensity: Intensity) -> bool {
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
