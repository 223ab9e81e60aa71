//! Polls a condition until a deadline, instead of sleeping for a fixed time.

use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};

/// The default timeout. It is far above what a busy machine needs, so that slowness does not cause spurious failures.
pub const WAIT_MAX: Duration = Duration::from_mins(3);

/// Minimum interval between polls.
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// Polls `look` until it returns `Some`. Panics after [`WAIT_MAX`].
#[track_caller]
pub fn wait_for<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    wait_up_to(WAIT_MAX, look).unwrap_or_else(|| panic!("waited {WAIT_MAX:?} in vain for {what}"))
}

/// Polls `look` until it returns `Some` or `time` has elapsed.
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

/// Sleeps, for cases in which elapsed time is the point, such as a lasting fault or a slow server. Use [`wait_for`] to
/// wait for a condition.
#[expect(clippy::disallowed_methods, reason = "no condition ends this wait")]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}
