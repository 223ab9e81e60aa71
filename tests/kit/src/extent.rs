//! Sizes of the long tests: a short seeded form by default and in `.ci/run`, and the full and long forms in `.ci/long`.
//!
//! The short form still checks what the test's name claims. Prefer it to ignoring a test, because tests that
//! do not run go stale. A test that has no short form and takes ten seconds of CPU or so may be ignored with the reason
//! `slow: run by .ci/long`.

use std::time::Duration;

/// The environment variable that selects a larger form: `full` or `long`.
const VARIABLE: &str = "ANTHILL_TESTS";

/// Returns `usual` by default, and `full` in a full or long run.
pub fn extent<T>(usual: T, full: T) -> T {
    match asked() {
        Asked::Usual => usual,
        Asked::Full | Asked::Long => full,
    }
}

/// Like [`extent`], but with a separate value for long runs.
pub fn endurance<T>([usual, full, long]: [T; 3]) -> T {
    match asked() {
        Asked::Usual => usual,
        Asked::Full => full,
        Asked::Long => long,
    }
}

/// Asserts that something took less than `limit`, in a long run only: other runs share the machine and are not optimized.
#[track_caller]
pub fn check_speed(what: &str, took: Duration, limit: Duration) {
    if matches!(asked(), Asked::Long) {
        assert!(took < limit, "{what} took {took:?}; the limit is {limit:?}");
    }
}

enum Asked {
    Usual,
    Full,
    Long,
}

#[expect(
    clippy::disallowed_methods,
    reason = "this is the edge of the test binaries, where their environment is read"
)]
fn asked() -> Asked {
    match std::env::var(VARIABLE).as_deref() {
        Ok("full") => Asked::Full,
        Ok("long") => Asked::Long,
        Ok(other) if !other.is_empty() => {
            panic!("invalid {VARIABLE} `{other}`: expected `full`, `long` or nothing")
        }
        _ => Asked::Usual,
    }
}
