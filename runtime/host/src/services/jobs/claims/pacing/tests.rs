//! Claims are spread, prompt after a failover, and rare while jobs cannot be placed.

use anthill_contracts::ports::operations::Period;

use super::*;

fn nodes(count: u64) -> BTreeSet<NodeId> {
    (0..count).map(|number| NodeId::new(number, 1)).collect()
}

#[test]
fn node_claims_its_share_then_all_then_backs_off() {
    let mut pace = ClaimPacer::default();
    for (at_ms, live, expected) in [
        (0, 3, Some(ClaimPortion::FairShare)),
        (300, 3, Some(ClaimPortion::FairShare)),
        (600, 3, Some(ClaimPortion::All)),
        (2_900, 3, Some(ClaimPortion::All)),
        (3_200, 3, None),
        (3_900, 3, Some(ClaimPortion::All)),
        // A job that no node can run must not delay a failover.
        (4_000, 2, Some(ClaimPortion::FairShare)),
        (4_100, 1, Some(ClaimPortion::All)),
    ] {
        let portion = pace.portion(Duration::from_millis(at_ms), &nodes(live));
        assert_eq!(portion, expected, "at {at_ms} ms");
    }
}

#[test]
fn a_free_slot_lifts_the_backoff() {
    let mut pace = ClaimPacer::default();
    let late = Duration::from_secs(10);
    for now in [Duration::ZERO, late] {
        assert!(pace.portion(now, &nodes(2)).is_some());
    }
    assert_eq!(pace.portion(late, &nodes(2)), None);
    pace.skip_backoff();
    assert_eq!(pace.portion(late, &nodes(2)), Some(ClaimPortion::All));
}

#[test]
fn shares_level_the_load() {
    assert_eq!([0, 4, 20].map(|own| fair_share(own, 31, 3)), [11, 7, 0]);
}

#[test]
fn the_hour_changes_when_the_period_of_a_budget_ends() {
    for end in Period::ALL.map(|period| period.end(Timestamp(30 * HOUR_MS + 1)).0) {
        let [before, at, after] = [end - 1, end, end + 1].map(|at| hours_since_epoch(Timestamp(at)));
        assert!(before != at && at == after, "{end}");
    }
}
