//! Each limit, tested at its maximum and one above.

use std::collections::BTreeMap;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::FactOrigin;

use super::*;
use crate::facts::codec::tests::signal;

/// Checks some signal after a change.
fn changed(change: impl FnOnce(&mut Signal)) -> Result<(), FactDecodeError> {
    let mut signal = signal(&mut fastrand::Rng::with_seed(1), FactOrigin::default());
    change(&mut signal);
    signal.id = dedup::signal_id(&signal.scope, signal.polarity, &signal.body);
    check_signal(&signal)
}

#[test]
fn signal_with_an_oversized_field_is_rejected() {
    for (more, expected) in [(0, Ok(())), (1, Err(FactDecodeError::TooLarge))] {
        let text = |most: usize| "x".repeat(most + more);
        let action = |schema: String, args: String| {
            changed(|signal| signal.body = SignalBody::Action { schema, args })
        };
        let requiring =
            |require: BTreeMap<String, String>| changed(|signal| signal.trigger.require = require);
        let names = (0..REQUIRE_MAX + more).map(|place| (place.to_string(), String::new()));
        let parents = vec![SignalId::from_bytes([1; 16]); PARENTS_MAX + more];
        let checked = [
            action(text(NAME_BYTES_MAX), String::new()),
            action(String::new(), text(ARGS_BYTES_MAX)),
            requiring(BTreeMap::from([(text(NAME_BYTES_MAX), String::new())])),
            requiring(BTreeMap::from([(String::new(), text(VALUE_BYTES_MAX))])),
            requiring(names.collect()),
            changed(|signal| signal.trigger.terms = vec![1; TERMS_MAX + more]),
            changed(|signal| signal.parents = parents),
            changed(|signal| signal.source = text(VALUE_BYTES_MAX)),
        ];
        assert_eq!(checked, [expected; 8]);
    }
}

#[test]
fn out_of_range_advantage_is_rejected() {
    let n: u32 = 3 << 16;
    let most = i64::from(n) * ADVANTAGE_MAX + ROUNDING_TOLERANCE;
    for sign in [1, -1] {
        let of = |adv: i64| {
            check_sums(&EvidenceSums {
                n,
                y: 0,
                adv: sign * adv,
            })
        };
        assert_eq!(
            (of(most), of(most + 1)),
            (Ok(()), Err(FactDecodeError::Impossible))
        );
    }
}

#[test]
fn too_many_successes_are_rejected() {
    let n: u32 = 3 << 16;
    let (above, below) = OUTCOME_MAX;
    let most = u32::try_from((i64::from(n) * above + ROUNDING_TOLERANCE) / below).expect("a few runs");
    assert_eq!(check_outcome_sum(n, most), Ok(()));
    assert_eq!(check_outcome_sum(n, most + 1), Err(FactDecodeError::Impossible));
}

#[test]
fn out_of_range_timestamp_is_rejected() {
    let created = |at: u64| changed(|signal| signal.created.0 = at);
    assert_eq!(created(AT_MAX), Ok(()));
    assert_eq!(created(AT_MAX + 1), Err(FactDecodeError::Impossible));
}
