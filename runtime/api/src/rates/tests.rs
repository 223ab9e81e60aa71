//! Tests of per-caller rate limits and of evicting idle callers.

use super::*;

#[test]
fn only_the_caller_over_its_rate_must_wait() {
    let rates = CallerRateLimiter::new(1);
    let one = "one".to_owned();
    let other = "other".to_owned();
    for request in 0..BURST_SECONDS.get() {
        assert_eq!(rates.check(&one), Ok(()), "{request}");
    }
    assert_eq!([rates.check(&one), rates.check(&other)], [Err(1), Ok(())]);
}

#[test]
fn idle_callers_are_evicted() {
    // At this rate a caller has saved up everything again after a moment.
    let rates = CallerRateLimiter::new(1_000_000);
    for caller in 0..REQUESTS_PER_CLEANUP {
        assert_eq!(rates.check(&caller.to_string()), Ok(()));
    }
    assert!(rates.callers.len() < 1000, "{}", rates.callers.len());
}

#[test]
fn changing_the_display_name_does_not_reset_the_limit() {
    let rates = ReloadableRateLimiter::new(Arc::new(|| 1));
    let mut counted = (0..=BURST_SECONDS.get()).map(|number| rates.check(&format!("corp:7 (name {number})")));
    assert!(counted.any(|counted| counted.is_err()));
}
