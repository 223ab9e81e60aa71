//! The state machine of one schedule. It does no I/O.
//!
//! A scheduled time is stored as queued before its job is submitted, and serves as the job's idempotency key. After a
//! crash, or with a second leader, the submission is therefore repeated without starting a second job.

use std::collections::VecDeque;

use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::config::{CronSchedule, Overlap};

/// Maximum number of queued times; further ones are skipped.
const QUEUED_MAX: usize = 100;

/// The stored state of a schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Timetable {
    /// The expression and time zone that `until` refers to.
    schedule: String,
    /// Every scheduled time up to this one was queued or skipped.
    until: Timestamp,
    pub(super) queued: VecDeque<Timestamp>,
    pub(super) last_job: Option<JobId>,
    /// The reason why the first queued job could not be started.
    pub(super) problem: Option<String>,
}

impl Timetable {
    /// Returns whether [`Self::advance`] would change anything.
    pub(super) fn is_due(&self, schedule: &CronSchedule, now: Timestamp) -> bool {
        self.schedule != schedule.text || schedule.after(self.until).is_some_and(|instant| instant <= now)
    }

    /// If the next scheduled time has passed, queues or skips it. Returns `true` if it was skipped. Several missed times
    /// count as one.
    pub(super) fn advance(
        &mut self,
        schedule: &CronSchedule,
        overlap: Overlap,
        is_busy: bool,
        now: Timestamp,
    ) -> bool {
        if self.schedule != schedule.text {
            (self.schedule, self.until) = (schedule.text.clone(), self.until.max(now));
        }
        let Some(instant) = schedule.after(self.until).filter(|instant| *instant <= now) else {
            return false;
        };
        self.until = now;
        let has_room = match overlap {
            Overlap::Skip => !is_busy && self.queued.is_empty(),
            Overlap::Queue => self.queued.len() < QUEUED_MAX,
        };
        self.queued.extend(has_room.then_some(instant));
        !has_room
    }
}

#[cfg(test)]
mod tests;
