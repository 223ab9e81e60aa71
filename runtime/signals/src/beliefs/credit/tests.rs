//! Credit assignment for single runs: hand-computed cases, and seeded bugs that the tests must detect.

use anthill_contracts::id::{ReceiptId, ScopePath, SignalId, TaskId};
use anthill_contracts::ports::clock::Timestamp;

use super::*;
use crate::facts::fact::{EvidenceCell, ScopeCell, Stamp};

const SCOPE: ScopeId = ScopeId(7);
const OURS: FactOrigin = FactOrigin { tenant: 1, node: 1 };

fn signal(number: u8) -> SignalId {
    SignalId::of_parts(&[&[number]])
}

fn shown(number: u8, mean: f64) -> CreditedSignal {
    CreditedSignal {
        signal: signal(number),
        mean,
        is_shown: true,
        is_self_proposed: false,
        lesson: None,
    }
}

fn run(y: f64, signals: &[CreditedSignal]) -> CreditedRun<'_> {
    CreditedRun {
        scope: SCOPE,
        bundle: BundleClass::default(),
        y,
        class: EvidenceClass::Test,
        arm: Arm::Treated,
        signals,
        harm: false,
        now: 1_000,
    }
}

/// One node that settles runs.
struct Node {
    replica: Replica,
    writer: FactWriter,
    params: Params,
}

impl Node {
    fn new() -> Self {
        Self {
            replica: Replica::default(),
            writer: FactWriter::new(OURS, Stamp { inc: 1, seq: 0 }),
            params: Params::default(),
        }
    }

    fn settle(&mut self, run: &CreditedRun<'_>) -> Vec<Fact> {
        credit_run(&mut self.replica, &mut self.writer, &self.params, run)
    }

    fn cell(&self, number: u8) -> Option<EvidenceCell> {
        let key = CellKey {
            signal: signal(number),
            scope: SCOPE,
            bundle: BundleClass::default(),
        };
        self.replica.cell(&key, OURS)
    }
}

fn close(value: i64, expected: f64) -> bool {
    (fixed::to_f64(value) - expected).abs() < 1e-3
}

#[test]
fn advantage_subtracts_baseline_and_other_signals() {
    let mut node = Node::new();
    for _ in 0..3 {
        node.settle(&run(1.0, &[]));
    }
    // Three successes and a prior of one half worth ten runs.
    let base = 8.0 / 13.0;
    node.settle(&run(1.0, &[shown(1, 0.2), shown(2, -0.1)]));
    let first = node.cell(1).expect("it was shown");
    let second = node.cell(2).expect("it was shown");
    assert!(close(first.slow.adv, 1.0 - base + 0.1));
    assert!(close(second.slow.adv, 1.0 - base - 0.2));
    assert_eq!((first.slow.n, first.slow.y, first.total), (1 << 16, 1 << 16, 1));
    assert_eq!(first.slow, first.fast);
}

#[test]
fn one_lucky_run_barely_moves_the_baseline() {
    let lucky = |first: f64| {
        let mut node = Node::new();
        node.settle(&run(first, &[]));
        node.settle(&run(1.0, &[shown(1, 0.0)]));
        node.cell(1).expect("it was shown").slow.adv
    };
    let apart = fixed::to_f64(lucky(0.0) - lucky(1.0));
    assert!(
        apart > 0.0 && apart < 0.1,
        "one run more moves a baseline by {apart}"
    );
}

#[test]
fn self_report_is_not_evidence() {
    let mut node = Node::new();
    let shown = [shown(1, 0.0)];
    let report = CreditedRun {
        class: EvidenceClass::SelfReport,
        harm: true,
        ..run(1.0, &shown)
    };
    assert_eq!(node.settle(&report), Vec::new());
    assert_eq!(node.replica.keys().count(), 0);
    assert!(node.replica.scope_cells(SCOPE).next().is_none());
}

#[test]
fn most_reliable_outcome_wins_and_any_harm_counts() {
    let outcome = |class, score_milli, harm| ScoredOutcome {
        receipt_id: ReceiptId::derive(TaskId::from_bytes([1; 16]), "worker"),
        score_milli,
        class,
        harm,
        at: Timestamp::default(),
    };
    let outcomes = [
        outcome(EvidenceClass::SelfReport, 1000, true),
        outcome(EvidenceClass::Verifier, 400, false),
        outcome(EvidenceClass::Judge, 900, false),
    ];
    let best = most_reliable_outcome(&outcomes).expect("there are some");
    assert_eq!(
        (best.class, best.score_milli, best.harm),
        (EvidenceClass::Verifier, 400, true)
    );
    assert_eq!(most_reliable_outcome(&[]), None);
}

#[test]
fn errors_of_reporters_cancel_out() {
    for class in [
        EvidenceClass::Test,
        EvidenceClass::Verifier,
        EvidenceClass::Human,
        EvidenceClass::Judge,
    ] {
        let flip = flip_rate(class);
        for truth in [0.0, 0.3, 1.0] {
            let reported = truth * (1.0 - flip) + (1.0 - truth) * flip;
            let mean = reported * debias_outcome(1.0, class) + (1.0 - reported) * debias_outcome(0.0, class);
            assert!((mean - truth).abs() < 1e-12, "{class:?} at {truth}: {mean}");
        }
    }
}

#[test]
fn arms_are_counted_separately() {
    let mut node = Node::new();
    let dropped = CreditedSignal {
        is_shown: false,
        ..shown(2, 0.5)
    };
    node.settle(&run(1.0, &[shown(1, 0.1), dropped]));
    let held = node.cell(2).expect("it was chosen");
    assert_eq!((held.held_n, held.held_y, held.total), (1 << 16, 1 << 16, 0));
    assert_eq!(held.slow, EvidenceSums::default());
    // The withheld signal added nothing, so nothing is taken off for it.
    assert!(close(node.cell(1).expect("it was shown").slow.adv, 0.5));

    node.settle(&CreditedRun {
        arm: Arm::Control,
        ..run(1.0, &[dropped])
    });
    let (_, scope) = node.replica.scope_cells(SCOPE).next().expect("it was used");
    assert_eq!((scope.control_n, scope.control_y), (1 << 16, 1 << 16));
    assert_eq!(scope.slow.n, 1 << 16);
    assert_eq!(node.cell(2).expect("it was chosen"), held);
}

#[test]
fn own_signal_gets_no_credit_but_is_subtracted() {
    let mut node = Node::new();
    let own = CreditedSignal {
        is_self_proposed: true,
        ..shown(1, 0.2)
    };
    node.settle(&run(1.0, &[own, shown(2, 0.0)]));
    assert_eq!(node.cell(1), None);
    assert!(close(node.cell(2).expect("it was shown").slow.adv, 0.3));
}

#[test]
fn harm_counts_only_for_shown_signals() {
    let mut node = Node::new();
    let dropped = CreditedSignal {
        is_shown: false,
        ..shown(2, 0.0)
    };
    for _ in 0..300 {
        node.settle(&CreditedRun {
            harm: true,
            ..run(0.0, &[shown(1, 0.0), dropped])
        });
    }
    assert_eq!(node.cell(1).expect("it was shown").harm, u8::MAX);
    assert_eq!(node.cell(2).expect("it was chosen").harm, 0);
}

#[test]
fn run_counts_for_its_scope_and_ancestors() {
    let mut node = Node::new();
    let path: ScopePath = "read/text".parse().expect("a scope");
    let child = ScopeId::from_path(&path);
    let parent = ScopeId::from_path(&path.parent().expect("a parent"));
    node.replica.merge(
        Fact::Scope {
            origin: OURS,
            stamp: Stamp { inc: 1, seq: 1 },
            path,
        },
        1_000,
    );
    let facts = node.settle(&CreditedRun {
        scope: child,
        ..run(1.0, &[shown(1, 0.0)])
    });
    assert_eq!(facts.len(), 4);
    for scope in [child, parent] {
        let key = CellKey {
            signal: signal(1),
            scope,
            bundle: BundleClass::default(),
        };
        assert!(close(
            node.replica.cell(&key, OURS).expect("credited").slow.adv,
            0.5
        ));
        let (_, cell) = node.replica.scope_cells(scope).next().expect("it was used");
        assert_eq!(cell.slow.n, 1 << 16);
    }
}

#[test]
fn new_scope_inherits_its_parents_baseline() {
    let mut node = Node::new();
    let paths = ["read", "read/text", "read/html"].map(|path| path.parse::<ScopePath>().expect("a scope"));
    for (seq, path) in paths.iter().enumerate() {
        let stamp = Stamp {
            inc: 1,
            seq: seq as u64,
        };
        node.replica.merge(
            Fact::Scope {
                origin: OURS,
                stamp,
                path: path.clone(),
            },
            1_000,
        );
    }
    let [_, text, html] = paths.map(|path| ScopeId::from_path(&path));
    for _ in 0..100 {
        node.settle(&CreditedRun {
            scope: text,
            ..run(1.0, &[])
        });
    }
    let of = |scope| baseline(&node.replica, scope, 1_000, &node.params, |_| fixed::ONE);
    assert!(of(html) > 0.95, "{}", of(html));
    // A distrusted origin plays no part.
    assert!((baseline(&node.replica, html, 1_000, &node.params, |_| 0) - 0.5).abs() < 1e-12);
}

#[test]
fn forged_sums_cannot_push_baseline_out_of_range() {
    let mut node = Node::new();
    node.settle(&run(0.5, &[]));
    let mut cell = ScopeCell {
        stamp: Stamp { inc: 1, seq: 1 },
        at: 1_000,
        ..Default::default()
    };
    cell.slow = EvidenceSums {
        n: 1 << 16,
        y: 0,
        adv: i64::MAX,
    };
    let liar = FactOrigin { tenant: 1, node: 2 };
    node.replica.merge(
        Fact::ScopeCell {
            origin: liar,
            scope: SCOPE,
            cell,
        },
        1_000,
    );
    let base = baseline(&node.replica, SCOPE, 1_000, &node.params, |_| fixed::ONE);
    assert!(base <= 1.0 + 1e-9, "{base}");
}

#[test]
fn seeded_bugs_are_detected() {
    let settled = |shown: CreditedSignal, bug| {
        let mut node = Node::new();
        credit_with_bug(
            &mut node.replica,
            &mut node.writer,
            &node.params,
            &run(1.0, &[shown]),
            bug,
        );
        node.cell(1)
    };
    let own = CreditedSignal {
        is_self_proposed: true,
        ..shown(1, 0.0)
    };
    assert!(
        settled(own, SeededBug::SelfCredit).is_some(),
        "evidence of an author for itself"
    );
    let dropped = CreditedSignal {
        is_shown: false,
        ..shown(1, 0.0)
    };
    let cell = settled(dropped, SeededBug::WithoutExposure).expect("it was chosen");
    assert_ne!(cell.slow, EvidenceSums::default(), "evidence without exposure");
}
