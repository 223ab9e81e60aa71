//! Waiting without sleeping: a condition, looked at again and again until a deadline.

use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};

/// Longest wait; far above what a busy machine needs, because a test that gives up early is a test that lies.
pub const WAIT_MAX: Duration = Duration::from_mins(3);

/// Shortest time between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// Looks until there is an answer.
#[track_caller]
pub fn wait_for<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    wait_up_to(WAIT_MAX, look).unwrap_or_else(|| panic!("waited {WAIT_MAX:?} in vain for {what}"))
}

/// Looks until there is an answer or the time is up.
pub fn wait_up_to<T>(time: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let clock = SystemClock::new();
    loop {
        let began = clock.mono();
        if let Some(answer) = look() {
            return Some(answer);
        }
        let ended = clock.mono();
        let left = time.saturating_sub(ended);
        if left.is_zero() {
            return None;
        }
        // Looks that take long leave some time to what is waited for, which may need the same processor.
        let pause = ended.saturating_sub(began).clamp(LOOK_EVERY, 25 * LOOK_EVERY);
        std::thread::park_timeout(pause.min(left));
    }
}

/// Lets time pass where that is the point: a fault lasts, or a server is slow. Use [`wait_for`] to wait for something.
#[expect(clippy::disallowed_methods, reason = "no condition ends this wait")]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}
