//! State transitions of single signals, on hand-made facts.

use anthill_contracts::knowledge::signal::{BundleClass, SignalBody, Trigger, Visibility};
use anthill_contracts::ports::clock::Timestamp;

use super::*;
use crate::facts::fact::{
    EvidenceCell, EvidenceSums, Fact, ScopeCell, ScopeId, Stamp, TombstoneReason, TombstoneTarget,
};
use crate::facts::writer::FactWriter;

const NOW: u64 = 1_700_000_000_000;

/// A replica, one signal of tenant 1 in it, and how often its facts have been written.
struct Stage {
    replica: Replica,
    params: Params,
    signal: Signal,
    seq: u64,
}

fn node(tenant: u128, node: u64) -> FactOrigin {
    FactOrigin { tenant, node }
}

fn signal(name: &str, parents: Vec<SignalId>) -> Signal {
    Signal {
        id: SignalId::of_parts(&[name.as_bytes()]),
        scope: "read/html".parse().expect("a path"),
        polarity: Polarity::Do,
        body: SignalBody::Action {
            schema: name.to_owned(),
            args: "{}".to_owned(),
        },
        tokens: 10,
        trigger: Trigger::default(),
        parents,
        author: node(1, 1),
        born_in: None,
        created: Timestamp(NOW),
        bundle: BundleClass::default(),
        share: Visibility::Tenant,
        source: String::new(),
    }
}

impl Stage {
    fn new() -> Self {
        let params = Params::default();
        let mut stage = Self {
            replica: Replica::new(&params),
            params,
            signal: signal("advice", Vec::new()),
            seq: 0,
        };
        let fact = Fact::Signal {
            stamp: stage.stamp(),
            signal: Box::new(stage.signal.clone()),
        };
        stage.replica.merge(fact, NOW);
        stage
    }

    fn stamp(&mut self) -> Stamp {
        self.seq += 1;
        Stamp {
            inc: 1,
            seq: self.seq,
        }
    }

    /// An origin has so many runs with the signal behind it, each this much better than without.
    fn used(&mut self, origin: FactOrigin, runs: u32, uplift: f64, harm: u8) {
        let sums = EvidenceSums {
            n: runs << 16,
            y: runs << 15,
            adv: fixed::from_f64(uplift * f64::from(runs)),
        };
        let scope = ScopeId::from_path(&self.signal.scope);
        let key = CellKey {
            signal: self.signal.id,
            scope,
            bundle: BundleClass::default(),
        };
        let cell = EvidenceCell {
            stamp: self.stamp(),
            at: NOW,
            slow: sums,
            harm,
            total: runs,
            ..EvidenceCell::default()
        };
        self.replica.merge(Fact::Cell { origin, key, cell }, NOW);
        self.works(origin, runs);
    }

    /// An origin has so many runs in the scope.
    fn works(&mut self, origin: FactOrigin, runs: u32) {
        let cell = ScopeCell {
            stamp: self.stamp(),
            at: NOW,
            slow: EvidenceSums {
                n: runs << 16,
                ..EvidenceSums::default()
            },
            ..ScopeCell::default()
        };
        let scope = ScopeId::from_path(&self.signal.scope);
        self.replica.merge(Fact::ScopeCell { origin, scope, cell }, NOW);
    }

    fn seen_by(&self, own: FactOrigin, now: u64) -> SignalStatus {
        let view = BeliefCache::compute(&self.replica, own, now, &self.params);
        compute_status(&self.replica, &view, self.signal.id, now, &self.params)
    }

    fn state(&self) -> SignalState {
        self.seen_by(node(1, 1), NOW).state
    }
}

#[test]
fn signal_activates_once_two_origins_confirm_it() {
    let mut stage = Stage::new();
    assert_eq!(stage.state(), SignalState::Probation);
    stage.works(node(1, 2), 20);
    stage.used(node(1, 1), 20, 0.3, 0);
    let standing = stage.seen_by(node(1, 1), NOW);
    assert_eq!(standing.state, SignalState::Probation, "it is not confirmed yet");
    assert_eq!(standing.reasons.last(), Some(&StateReason::Origins(1)));
    stage.used(node(1, 2), 2, 0.3, 0);
    assert_eq!(stage.state(), SignalState::Active);
}

#[test]
fn activation_requires_a_minimum_of_runs() {
    let mut stage = Stage::new();
    stage.used(node(1, 1), 4, 0.5, 0);
    stage.used(node(1, 2), 3, 0.5, 0);
    assert_eq!(stage.state(), SignalState::Probation);
    stage.used(node(1, 2), 4, 0.5, 0);
    assert_eq!(stage.state(), SignalState::Active);
}

#[test]
fn single_node_activates_signals_from_its_own_runs() {
    let mut stage = Stage::new();
    stage.used(node(1, 1), 7, 0.3, 0);
    assert_eq!(stage.state(), SignalState::Probation);
    stage.used(node(1, 1), 8, 0.3, 0);
    let standing = stage.seen_by(node(1, 1), NOW);
    assert_eq!(standing.state, SignalState::Active);
    assert_eq!(standing.reasons.last(), Some(&StateReason::SingleOrigin));
    // A newcomer does not throw back what was learned before it has worked for a while itself.
    stage.works(node(1, 2), 7);
    assert_eq!(stage.state(), SignalState::Active);
    stage.works(node(1, 2), 8);
    assert_eq!(stage.state(), SignalState::Probation);
}

#[test]
fn nodes_of_one_tenant_cannot_confirm_for_another() {
    let mut stage = Stage::new();
    for many in 1..=40 {
        stage.used(node(1, many), 30, 0.5, 0);
    }
    assert_eq!(stage.state(), SignalState::Active, "in its own tenant");
    let foreign = stage.seen_by(node(2, 1), NOW);
    assert_eq!(foreign.state, SignalState::Probation);
    assert_eq!(foreign.reasons.last(), Some(&StateReason::Tenants(1)));
    // Forty nodes count for as little as one tenant may, so two runs of ours are heard beside them.
    assert!(foreign.posterior.runs <= 8.01, "{:?}", foreign.posterior);
    stage.used(node(2, 1), 2, 0.3, 0);
    assert_eq!(stage.seen_by(node(2, 1), NOW).state, SignalState::Active);
}

#[test]
fn worse_signals_are_quarantined_sooner() {
    for (uplift, expected) in [(-0.5, 6), (-0.35, 10), (-0.2, 22), (-0.1, 74)] {
        let mut stage = Stage::new();
        let mut runs = [0_u32; 3];
        let mut total = 0;
        while stage.state() != SignalState::Quarantined {
            let place = total % runs.len();
            runs[place] += 1;
            total += 1;
            stage.used(node(1, place as u64 + 1), runs[place], uplift, 0);
            assert!(total < 100, "{uplift} is never quarantined");
        }
        assert!(
            total.abs_diff(expected) <= 1,
            "{uplift}: {total} instead of {expected}"
        );
    }
}

#[test]
fn quarantine_for_remote_harm_needs_a_quorum() {
    let mut stage = Stage::new();
    for other in 2..=6 {
        stage.used(node(1, other), 10, 0.3, 0);
    }
    stage.used(node(1, 6), 10, 0.3, 200);
    assert_eq!(
        stage.state(),
        SignalState::Active,
        "one that cries wolf is no quorum of five"
    );
    stage.used(node(1, 5), 10, 0.3, 1);
    let standing = stage.seen_by(node(1, 1), NOW);
    assert_eq!(standing.state, SignalState::Quarantined);
    assert!(matches!(
        standing.reasons[0],
        StateReason::Harmed { origins: 2, .. }
    ));
    // What a node has seen itself needs no quorum.
    let mut stage = Stage::new();
    for other in 1..=6 {
        stage.used(node(1, other), 10, 0.3, if other == 1 { 2 } else { 0 });
    }
    assert_eq!(stage.state(), SignalState::Quarantined);
    assert_eq!(stage.seen_by(node(1, 2), NOW).state, SignalState::Active);
}

#[test]
fn evidence_and_quarantine_decay() {
    let mut stage = Stage::new();
    stage.used(node(1, 1), 8, -0.4, 0);
    assert_eq!(stage.state(), SignalState::Quarantined);
    let week = stage.params.slow_half_life_ms;
    assert_eq!(
        stage.seen_by(node(1, 1), NOW + 3 * week).state,
        SignalState::Probation
    );
    assert_eq!(
        stage.seen_by(node(1, 1), NOW + 12 * week).state,
        SignalState::Retired
    );
}

#[test]
fn tombstone_quarantines_regardless_of_evidence() {
    let mut stage = Stage::new();
    stage.used(node(1, 1), 30, 0.5, 0);
    let mut writer = FactWriter::new(node(1, 9), Stamp::default());
    let target = TombstoneTarget::Signal(stage.signal.id);
    writer.write_tombstone(&mut stage.replica, target, TombstoneReason::Quarantine, NOW);
    let standing = stage.seen_by(node(1, 1), NOW);
    assert_eq!(
        (standing.state, standing.reasons[0]),
        (SignalState::Quarantined, StateReason::Revoked)
    );
}

#[test]
fn a_new_signal_is_tried_by_few_of_many_nodes() {
    let mut stage = Stage::new();
    for many in 1..=100 {
        stage.works(node(1, many), 10);
        stage.works(node(2, many), 10);
    }
    let seats = |waiting| {
        let nodes = (1..=100).map(|many| node(1, many));
        nodes
            .filter(|own| may_start_trial(&stage.replica, &stage.signal, *own, waiting))
            .count()
    };
    assert_eq!(seats(0), PROBATION_NODES_MAX);
    assert_eq!(seats(1), 0, "one run of a node at a time");
}

#[test]
fn signal_is_quarantined_at_the_incident_limit() {
    let harm = u8::try_from(HARM_MAX).expect("a few incidents");
    for (incidents, is_quarantined) in [(harm - 1, false), (harm, true)] {
        // Seen by the reader itself, or by the one other origin that works here.
        for (own, others) in [(incidents, 0), (0, incidents)] {
            let mut stage = Stage::new();
            stage.used(node(1, 1), 10, 0.3, own);
            stage.used(node(1, 2), 10, 0.3, others);
            let judged = stage.state();
            assert_eq!(
                judged == SignalState::Quarantined,
                is_quarantined,
                "{own} and {others}: {judged:?}"
            );
        }
    }
}
