//! Regime changes need votes from more than a third of the voters, discount only the evidence that drifted, and are not
//! triggered by chance.

use anthill_contracts::knowledge::signal::BundleClass;

use super::*;
use crate::beliefs::regime::{Electorate, Regime, ScopeRegimes};
use crate::beliefs::view::BeliefCache;
use crate::facts::fact::{EvidenceCell, EvidenceSums, ScopeCell, Stamp};
use crate::facts::fixed;
use crate::params::Params;

const SCOPE: ScopeId = ScopeId(1);
const NOW: u64 = 1_000_000_000;

fn signal(n: u8) -> SignalId {
    SignalId::from_bytes([n; 16])
}

fn origin(node: u64) -> FactOrigin {
    FactOrigin { tenant: 1, node }
}

/// A fleet of nine that has worked in the scope, of which the first so many vote for a new regime of signal 1.
fn voted(voters: u64) -> Replica {
    let mut replica = Replica::default();
    for node in 1..=9 {
        let cast = if node <= voters {
            vec![(signal(1), 200)]
        } else {
            Vec::new()
        };
        let cell = ScopeCell {
            stamp: Stamp { inc: 0, seq: 1 },
            at: NOW,
            slow: EvidenceSums {
                n: 20 << 16,
                ..EvidenceSums::default()
            },
            votes: cast,
            ..ScopeCell::default()
        };
        replica.merge(
            Fact::ScopeCell {
                origin: origin(node),
                scope: SCOPE,
                cell,
            },
            NOW,
        );
    }
    replica
}

fn regimes(replica: &Replica) -> ScopeRegimes {
    ScopeRegimes::compute(
        replica,
        SCOPE,
        NOW,
        &Params::default(),
        &Electorate {
            tenant: 1,
            trusted: |_| true,
        },
    )
}

#[test]
fn regime_change_needs_more_than_a_third() {
    for voters in 0..=3 {
        assert!(
            regimes(&voted(voters)).is_stable(),
            "{voters} of nine must not do"
        );
    }
    assert_eq!(regimes(&voted(4)).regime(signal(1)).drifts, 200);
}

#[test]
fn untrusted_votes_are_ignored() {
    let params = Params::default();
    let spammed = voted(4);
    let regimes = ScopeRegimes::compute(
        &spammed,
        SCOPE,
        NOW,
        &params,
        &Electorate {
            tenant: 1,
            trusted: |of: FactOrigin| of.node > 2,
        },
    );
    assert!(regimes.is_stable());
}

#[test]
fn large_tenant_cannot_change_another_tenants_regime() {
    // Nine nodes of ours, none of which votes, and ninety of theirs, which all do.
    let mut replica = voted(0);
    for node in 100..190 {
        let origin = FactOrigin { tenant: 2, node };
        let mut writer = FactWriter::new(origin, Stamp::default());
        writer.update_scope_cell(&mut replica, SCOPE, NOW, |cell| {
            cell.slow.n = 20 << 16;
            cell.votes = vec![(signal(1), 1)];
        });
    }
    let read_by = |tenant| {
        let electorate = Electorate {
            tenant,
            trusted: |_| true,
        };
        ScopeRegimes::compute(&replica, SCOPE, NOW, &Params::default(), &electorate).regime(signal(1))
    };
    assert_eq!(read_by(1).drifts, 0, "their nodes are many, but one tenant");
    assert_eq!(read_by(2).drifts, 1, "among themselves they may agree");
}

#[test]
fn fixed_quorum_bug_is_detected() {
    // Two of nine vote all the time. With a fixed quorum they make the fleet forget, which the first test forbids.
    let params = Params::default();
    let fooled = ScopeRegimes::with_quorum_of_two(&voted(2), SCOPE, NOW, &params, |_| true);
    assert_eq!(fooled.regime(signal(1)).drifts, 200);
    assert!(regimes(&voted(2)).is_stable());
}

#[test]
fn only_a_scope_vote_starts_a_new_era() {
    let mut replica = Replica::default();
    let mut writer = FactWriter::new(origin(1), Stamp::default());
    let mut vote_for = |votes: Vec<(SignalId, u8)>| {
        writer.update_scope_cell(&mut replica, SCOPE, NOW, |cell| {
            cell.slow.n = 20 << 16;
            cell.votes = votes;
            cell.votes.sort_unstable();
        });
        regimes(&replica)
    };
    let broken: Vec<(SignalId, u8)> = (1..=5).map(|n| (signal(n), n)).collect();
    assert_eq!(
        vote_for(broken.clone()).regime(signal(5)),
        Regime { drifts: 5, era: 0 }
    );
    let turned = vote_for([broken, vec![(scope_change_id(SCOPE), 1)]].concat());
    assert_eq!(turned.regime(signal(5)), Regime { drifts: 5, era: 1 });
    assert_eq!(turned.regime(signal(9)), Regime { drifts: 0, era: 1 });
    assert!(
        turned
            .drifted_signals()
            .all(|signal| signal != scope_change_id(SCOPE))
    );
    let params = Params::default();
    let held = EvidenceCell::default();
    let keep = |drifts, era| Regime { drifts, era }.weight(&held, &params);
    assert_eq!(keep(0, 0), fixed::ONE);
    assert_eq!(keep(1, 0), 0);
    assert_eq!(keep(0, 1), fixed::from_f64(params.sibling_keep));
    assert_eq!(keep(0, 2), fixed::from_f64(params.sibling_keep.powi(2)));
}

#[test]
fn discount_keeps_only_unexpected_recent_runs() {
    // Four of five earlier runs succeeded, where three of ten would have without the signal.
    let sums = |runs: f64, good: f64, adv: f64| EvidenceSums {
        n: u32::try_from(fixed::from_f64(runs)).expect("a few runs"),
        y: u32::try_from(fixed::from_f64(good)).expect("a few runs"),
        adv: fixed::from_f64(adv),
    };
    let params = Params::default();
    let cut = |(late, good): (f64, f64), regime: Regime| {
        let held = EvidenceCell {
            slow: sums(98.0 + late, 79.0 + good, 49.6),
            fast: sums(late, good, 0.0),
            ..EvidenceCell::default()
        };
        let cut = regime.discount(held, &params);
        assert!(regime.supersedes(&held) && !regime.supersedes(&cut));
        cut
    };
    let check = |late: (f64, f64), expected: [f64; 3]| {
        let left = cut(late, Regime { drifts: 1, era: 0 });
        assert_eq!(left.slow, left.fast, "nothing earlier is left");
        let EvidenceSums { n, y, adv } = left.slow;
        let found = [n.into(), y.into(), adv].map(fixed::to_f64);
        let is_near = found
            .iter()
            .zip(expected)
            .all(|(one, other)| (one - other).abs() < 1e-3);
        assert!(is_near, "{late:?}: {found:?}, expected {expected:?}");
    };
    check((10.0, 0.0), [8.0, 0.0, -2.4]);
    check((10.0, 8.0), [3.2, 1.6, 0.64]);
    check((10.0, 10.0), [2.0, 2.0, 1.4]);
    let turned = fixed::to_f64(cut((10.0, 0.0), Regime { drifts: 0, era: 1 }).slow.n.into());
    assert!(
        (turned - 8.0 - 98.0 * params.sibling_keep).abs() < 1e-2,
        "{turned}"
    );
}

#[test]
fn discounting_extreme_values_does_not_overflow() {
    let check = |slow: EvidenceSums, fast: EvidenceSums| {
        let absurd = EvidenceCell {
            slow,
            fast,
            ..EvidenceCell::default()
        };
        let cut = Regime { drifts: 0, era: 1 }.discount(absurd, &Params::default());
        assert!(cut.slow.n >= cut.fast.n, "{cut:?}");
    };
    for (n, adv) in [
        (u32::MAX, i64::MIN),
        (u32::MAX, i64::MAX),
        (1, i64::MIN),
        (0, i64::MAX),
    ] {
        let slow = EvidenceSums {
            n: u32::MAX,
            y: n,
            adv,
        };
        check(slow, EvidenceSums { n, y: 0, adv: !adv });
    }
    // More late failures than failures in all: each reader of that claim panicked.
    let sums = |runs: u32, good: u32| EvidenceSums {
        n: runs << 16,
        y: good << 16,
        adv: 0,
    };
    check(sums(1001, 1001), sums(1000, 990));
}

fn key(n: u8) -> CellKey {
    CellKey {
        signal: signal(n),
        scope: SCOPE,
        bundle: BundleClass::default(),
    }
}

/// A replica of one node that has used signal 1 so often with these outcomes, one run a minute.
fn lived(outcomes: impl IntoIterator<Item = bool>, params: &Params) -> (Replica, FactWriter, u64) {
    let mut replica = Replica::new(params);
    let mut writer = FactWriter::new(origin(1), Stamp::default());
    let mut now = NOW;
    for outcome in outcomes {
        now += 60_000;
        let y = if outcome { fixed::ONE } else { 0 };
        writer.update_cell(&mut replica, key(1), now, |cell| {
            cell.slow = cell.slow.with_run(y, y);
            cell.fast = cell.fast.with_run(y, y);
        });
        writer.update_scope_cell(&mut replica, SCOPE, now, |cell| {
            cell.slow = cell.slow.with_run(y, y);
        });
    }
    (replica, writer, now)
}

fn short() -> Params {
    Params {
        slow_half_life_ms: 64 * 24 * 60_000,
        fast_half_life_ms: 24 * 60_000,
        ..Params::default()
    }
}

#[test]
fn drift_is_voted_once_and_old_evidence_discounted() {
    let params = short();
    let before = std::iter::repeat_n(true, 200);
    let (mut replica, mut writer, now) = lived(before.chain(std::iter::repeat_n(false, 12)), &params);
    let mut view = BeliefCache::compute(&replica, origin(1), now, &params);
    let reader = ReadContext {
        view: &view,
        bundle: BundleClass::default(),
        now,
        params: &params,
    };
    assert!(vote(&mut replica, &mut writer, &reader, SCOPE, [signal(1)]).is_some());
    assert!(
        vote(&mut replica, &mut writer, &reader, SCOPE, [signal(1)]).is_none(),
        "it has voted"
    );
    view.refresh(&replica, SCOPE, now, &params);
    let reader = ReadContext {
        view: &view,
        bundle: BundleClass::default(),
        now,
        params: &params,
    };
    let read = |replica: &Replica| reader.reader(replica).slow_evidence(signal(1), SCOPE);
    let uncut = read(&replica);
    let late = replica
        .cell(&key(1), origin(1))
        .expect("it was written")
        .fast_at(now, &params);
    assert!(discount_cell(&mut replica, &mut writer, &reader, SCOPE, signal(1)).is_some());
    assert!(
        discount_cell(&mut replica, &mut writer, &reader, SCOPE, signal(1)).is_none(),
        "it is cut"
    );
    let cut = replica.cell(&key(1), origin(1)).expect("it was cut");
    assert!(
        cut.slow == cut.fast && cut.slow.n > late.n / 5 && cut.slow.y < late.y / 50,
        "of what it has done of late the failures stay: {cut:?}"
    );
    assert_eq!(read(&replica), uncut, "it was read so before it was cut");
    assert!(
        read(&replica).mean().expect("it has runs") < 0.1,
        "and speaks against it"
    );
    assert!(!has_drifted(&reader.reader(&replica), signal(1), SCOPE));
}

#[test]
fn seconding_a_vote_discounts_drifted_evidence() {
    let params = short();
    let (mut replica, mut writer, now) = lived(std::iter::repeat_n(true, 200), &params);
    for node in 2..=3 {
        let mut other = FactWriter::new(origin(node), Stamp::default());
        other.update_scope_cell(&mut replica, SCOPE, now, |cell| {
            cell.slow.n = 20 << 16;
            cell.votes = vec![(signal(1), 1)];
        });
    }
    let view = BeliefCache::compute(&replica, origin(1), now, &params);
    let reader = ReadContext {
        view: &view,
        bundle: BundleClass::default(),
        now,
        params: &params,
    };
    let before = replica.cell(&key(1), origin(1)).expect("it was written");
    assert_eq!(confirm_votes(&mut replica, &mut writer, &reader).len(), 1);
    let cut = replica.cell(&key(1), origin(1)).expect("it was cut");
    assert_eq!(cut.regime, 1);
    assert!(cut.slow.n < before.slow.n / 4, "only the late runs are left");
    assert!(
        confirm_votes(&mut replica, &mut writer, &reader).is_empty(),
        "nothing is left to do"
    );
}

#[test]
fn recent_sibling_drift_temporarily_lowers_the_threshold() {
    // Eleven failures where one run in ten fails differ by 3.1: too little in a calm scope, enough beside a fresh
    // break.
    let params = short();
    let outcomes = (0..211).map(|run| run < 200 && run % 10 != 0);
    let (mut replica, mut writer, now) = lived(outcomes, &params);
    let read = |replica: &Replica, at: u64, ask: &dyn Fn(&EvidenceReader<'_>) -> bool| {
        let view = BeliefCache::compute(replica, origin(1), at, &params);
        let reader = ReadContext {
            view: &view,
            bundle: BundleClass::default(),
            now: at,
            params: &params,
        };
        ask(&reader.reader(replica))
    };
    let is_broken = |reading: &EvidenceReader<'_>| has_drifted(reading, signal(1), SCOPE);
    let is_cut = |reading: &EvidenceReader<'_>| {
        was_recently_discounted(
            reading.fast_evidence(signal(2), SCOPE),
            reading.slow_evidence(signal(2), SCOPE),
        )
    };
    assert!(!read(&replica, now, &is_broken), "nothing has broken here");
    let late = EvidenceSums {
        n: 10 << 16,
        y: 1 << 16,
        adv: -(4 << 16),
    };
    writer.update_cell(&mut replica, key(2), now, |cell| {
        cell.slow = late;
        cell.fast = late;
        cell.regime = 1;
    });
    writer.update_scope_cell(&mut replica, SCOPE, now, |cell| cell.votes = vec![(signal(2), 1)]);
    assert!(read(&replica, now, &is_broken), "signal 2 has just broken");
    assert!(read(&replica, now, &is_cut));
    let later = now + 6 * params.fast_half_life_ms;
    assert!(!read(&replica, later, &is_cut), "that was long ago");
}

#[test]
fn random_noise_is_not_drift() {
    let params = short();
    let mut rng = fastrand::Rng::with_seed(7);
    for rate in [0.1, 0.5, 0.9, 0.97] {
        let (mut replica, mut writer, mut now) = lived([], &params);
        for run in 0..4_000 {
            now += 60_000;
            let y = if rng.f64() < rate { fixed::ONE } else { 0 };
            writer.update_cell(&mut replica, key(1), now, |cell| {
                cell.slow = cell.slow.with_run(y, 0);
                cell.fast = cell.fast.with_run(y, 0);
            });
            let view = BeliefCache::empty(origin(1));
            let reader = ReadContext {
                view: &view,
                bundle: BundleClass::default(),
                now,
                params: &params,
            };
            assert!(
                !has_drifted(&reader.reader(&replica), signal(1), SCOPE),
                "rate {rate}, run {run}"
            );
        }
    }
}

#[test]
fn rare_failures_are_not_drift() {
    // Two failures in six where one in ten is usual: 5.7 plain standard errors of the long sample, yet one chance in
    // ten.
    assert!(deviation_z_score((6.0, 4.0), (400.0, 360.0)) < 2.0);
    assert!(deviation_z_score((12.0, 0.0), (400.0, 360.0)) > 5.0);
}

#[test]
fn vote_limit_never_evicts_the_scope_vote() {
    let turn = signal(100);
    let mut votes = vec![(turn, 1)];
    for n in 0..20 {
        insert_vote(&mut votes, (signal(n), 1 + n % 3), turn);
    }
    assert_eq!(votes.len(), VOTES_MAX);
    assert!(votes.contains(&(turn, 1)));
    assert!(
        votes.iter().any(|(voted, _)| *voted == signal(19)),
        "the newest stays"
    );
}

/// A node that has used five signals: each succeeded in nine of ten runs, and then failed so often, all at the same
/// time.
fn turned_world(failures: u32, params: &Params) -> (Replica, FactWriter, u64) {
    let mut replica = Replica::new(params);
    let mut writer = FactWriter::new(origin(1), Stamp::default());
    let mut now = NOW;
    for run in 0..400 + failures {
        for n in 1..=5 {
            now += 12_000;
            let y = if run < 400 && run % 10 != 0 { fixed::ONE } else { 0 };
            writer.update_cell(&mut replica, key(n), now, |cell| {
                cell.slow = cell.slow.with_run(y, y);
                cell.fast = cell.fast.with_run(y, y);
            });
            writer.update_scope_cell(&mut replica, SCOPE, now, |cell| {
                cell.slow = cell.slow.with_run(y, y);
            });
        }
    }
    (replica, writer, now)
}

#[test]
fn scope_change_is_voted_once_after_drift() {
    let params = short();
    let (mut replica, mut writer, now) = turned_world(8, &params);
    let era_after_a_vote = |replica: &mut Replica, writer: &mut FactWriter| {
        let view = BeliefCache::compute(replica, origin(1), now, &params);
        let reader = ReadContext {
            view: &view,
            bundle: BundleClass::default(),
            now,
            params: &params,
        };
        vote(replica, writer, &reader, SCOPE, (1..=5).map(signal));
        regimes(replica).regime(signal(9)).era
    };
    assert_eq!(
        era_after_a_vote(&mut replica, &mut writer),
        0,
        "nothing had broken before"
    );
    writer.update_scope_cell(&mut replica, SCOPE, now, |cell| cell.votes = vec![(signal(1), 1)]);
    let late = replica.cell(&key(1), origin(1)).expect("it was written").fast;
    writer.update_cell(&mut replica, key(1), now, |cell| {
        cell.slow = late;
        cell.regime = 1;
    });
    for _ in 0..3 {
        assert_eq!(era_after_a_vote(&mut replica, &mut writer), 1);
    }
}
