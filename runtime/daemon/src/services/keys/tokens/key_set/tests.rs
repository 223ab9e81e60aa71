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
fn the_newest_good_keys_count_for_a_day() {
    let mut known = KeySet::default();
    assert!(known.keys(START).is_empty());
    known.take(public_keys(listed(&[("a", 1)]).as_bytes()), START);
    let rotated = START + READ_EVERY;
    known.take(public_keys(listed(&[("b", 2), ("c", 3)]).as_bytes()), rotated);
    assert_eq!(ids(known.keys(rotated)), ["b", "c"]);
    known.take(Err("it is away".to_owned()), rotated + AGE_MAX);
    assert_eq!(known.trouble(), Some("it is away"));
    assert_eq!(ids(known.keys(rotated + AGE_MAX)), ["b", "c"]);
    assert!(known.keys(rotated + AGE_MAX + MOMENT).is_empty());
}

#[test]
fn a_provider_is_left_alone_between_two_questions() {
    let mut known = KeySet::default();
    assert!(known.may_ask(START) && !known.was_asked());
    for (answer, rest) in [
        (public_keys(listed(&[("a", 1)]).as_bytes()), READ_EVERY),
        (Err("it is away".to_owned()), ASK_EVERY),
    ] {
        known.take(answer, START);
        assert!(!known.may_ask(START + ASK_EVERY.saturating_sub(MOMENT)));
        assert!(known.may_ask(START + ASK_EVERY) && known.was_asked());
        assert_eq!(known.rest(), rest);
    }
}
