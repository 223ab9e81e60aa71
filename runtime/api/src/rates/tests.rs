//! Tests of per-caller rate limits and of evicting idle callers.

use super::*;

#[test]
fn a_caller_that_has_used_up_its_requests_waits_for_the_next_one() {
    let rates = Rates::new(1);
    let one = "one".to_owned();
    let other = "other".to_owned();
    for request in 0..SAVED_SECONDS.get() {
        assert_eq!(rates.count(&one), Ok(()), "{request}");
    }
    assert_eq!([rates.count(&one), rates.count(&other)], [Err(1), Ok(())]);
}

#[test]
fn silent_callers_are_forgotten() {
    // At this rate a caller has saved up everything again after a moment.
    let rates = Rates::new(1_000_000);
    for caller in 0..REQUESTS_UNTIL_FORGOTTEN {
        assert_eq!(rates.count(&caller.to_string()), Ok(()));
    }
    assert!(rates.callers.len() < 1000, "{}", rates.callers.len());
}

#[test]
fn a_new_display_name_gets_no_new_requests() {
    let rates = LiveRates::new(Arc::new(|| 1));
    let mut counted = (0..=SAVED_SECONDS.get()).map(|number| rates.count(&format!("corp:7 (name {number})")));
    assert!(counted.any(|counted| counted.is_err()));
}
