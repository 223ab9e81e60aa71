//! Tests of caching an issuer's keys and of limiting how often they are fetched.

use super::super::jwk::public_keys;
use super::super::testing::listed;
use super::*;

const START: Duration = Duration::from_secs(100);
const MOMENT: Duration = Duration::from_millis(1);

fn ids(keys: &[PublicKey]) -> Vec<&str> {
    keys.iter().filter_map(|key| key.id.as_deref()).collect()
}

#[test]
fn last_fetched_keys_stay_valid_for_a_day() {
    let mut known = KeySet::default();
    assert!(known.keys(START).is_empty());
    known.apply_fetch(public_keys(listed(&[("a", 1)]).as_bytes()), START);
    let rotated = START + REFRESH_INTERVAL;
    known.apply_fetch(public_keys(listed(&[("b", 2), ("c", 3)]).as_bytes()), rotated);
    assert_eq!(ids(known.keys(rotated)), ["b", "c"]);
    known.apply_fetch(Err("it is away".to_owned()), rotated + AGE_MAX);
    assert_eq!(known.last_error(), Some("it is away"));
    assert_eq!(ids(known.keys(rotated + AGE_MAX)), ["b", "c"]);
    assert!(known.keys(rotated + AGE_MAX + MOMENT).is_empty());
}

#[test]
fn key_fetches_are_rate_limited() {
    let mut known = KeySet::default();
    assert!(known.may_fetch(START) && !known.was_attempted());
    for (answer, rest) in [
        (public_keys(listed(&[("a", 1)]).as_bytes()), REFRESH_INTERVAL),
        (Err("it is away".to_owned()), FETCH_INTERVAL_MIN),
    ] {
        known.apply_fetch(answer, START);
        assert!(!known.may_fetch(START + FETCH_INTERVAL_MIN.saturating_sub(MOMENT)));
        assert!(known.may_fetch(START + FETCH_INTERVAL_MIN) && known.was_attempted());
        assert_eq!(known.refresh_delay(), rest);
    }
}
