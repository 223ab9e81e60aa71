//! Tests that retries stay within their budget, however many requests fail.

use std::time::Duration;

use super::{RETRIES_MIN, RetryBudget};

/// The retries that are allowed in five minutes of which each second has this many requests, all of which fail.
fn repeated(requests_per_second: u32) -> u32 {
    let mut budget = RetryBudget::default();
    let mut retries = 0;
    for second in 0..300 {
        let now = Duration::from_secs(second);
        for _ in 0..requests_per_second {
            budget.record_request(now);
            while budget.try_acquire(now) {
                retries += 1;
            }
        }
    }
    retries
}

#[test]
fn about_a_tenth_of_requests_are_retried() {
    let requests = 300 * 100;
    let retries = repeated(100);
    assert!(
        retries <= requests / 10 + RETRIES_MIN && retries > requests / 20,
        "{retries} retries of {requests} requests"
    );
}

#[test]
fn the_minimum_retry_allowance_refills() {
    let mut budget = RetryBudget::default();
    budget.record_request(Duration::ZERO);
    let allowed = |budget: &mut RetryBudget, second| {
        (0..100)
            .filter(|_| budget.try_acquire(Duration::from_secs(second)))
            .count()
    };
    assert_eq!(allowed(&mut budget, 5), RETRIES_MIN as usize);
    assert_eq!(allowed(&mut budget, 59), 0);
    assert_eq!(allowed(&mut budget, 60), RETRIES_MIN as usize);
}
