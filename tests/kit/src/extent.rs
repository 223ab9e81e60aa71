//! How much the long tests do: a short seeded form by default and in `.ci/run`, and the full and long forms in `.ci/long`.
//!
//! A test that does less by default still does what its name says. Leaving tests out by default was rejected: what is not
//! run rots.

use std::time::Duration;

/// The variable that asks for more: `full` or `long`.
const VARIABLE: &str = "ANTHILL_TESTS";

/// The usual extent of a long test, or the full one where that is asked for.
pub fn extent<T>(usual: T, full: T) -> T {
    match asked() {
        Asked::Usual => usual,
        Asked::Full | Asked::Long => full,
    }
}

/// The same for a test that can go on as long as somebody waits for it.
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
