//! The audit's estimates, on runs with known true gains and on an empty replica.

use anthill_contracts::knowledge::signal::{Arm, BundleClass, EvidenceClass};

use super::*;
use crate::beliefs::credit::{self, CreditedRun, CreditedSignal};
use crate::facts::fact::Stamp;
use crate::facts::writer::FactWriter;

const OURS: FactOrigin = FactOrigin { tenant: 1, node: 1 };

/// A fleet of one node whose scopes differ in difficulty, and whose signals each add what they are said to.
struct Fleet {
    replica: Replica,
    writer: FactWriter,
    params: Params,
    random: fastrand::Rng,
}

/// A kind of task: its scope, what it yields without signals, and its signals with what they add.
struct Kind<'a> {
    scope: &'a str,
    base: f64,
    signals: &'a [(u8, f64)],
}

fn signal(number: u8) -> SignalId {
    SignalId::of_parts(&[&[number]])
}

impl Fleet {
    fn new(seed: u64) -> Self {
        Self {
            replica: Replica::default(),
            writer: FactWriter::new(OURS, Stamp { inc: 1, seq: 0 }),
            params: Params::default(),
            random: fastrand::Rng::with_seed(seed),
        }
    }

    /// Runs of one kind, with the audit's own shares of what is withheld.
    fn run(&mut self, kind: &Kind<'_>, runs: u32) {
        let path: ScopePath = kind.scope.parse().expect("a scope");
        for scope in path.lineage() {
            self.writer.write_scope_if_new(&mut self.replica, &scope);
        }
        for _ in 0..runs {
            let control = self.random.f64() < 0.1;
            let shown: Vec<CreditedSignal> = kind
                .signals
                .iter()
                .map(|(number, _)| CreditedSignal {
                    signal: signal(*number),
                    // What the reader hopes for plays no part in an audit.
                    mean: 0.3,
                    is_shown: self.random.f64() >= 0.1,
                    is_self_proposed: false,
                    lesson: None,
                })
                .collect();
            let added: f64 = kind
                .signals
                .iter()
                .zip(&shown)
                .filter(|(_, shown)| shown.is_shown && !control)
                .map(|((_, gain), _)| gain)
                .sum();
            let passed = self.random.f64() < kind.base + added;
            let run = CreditedRun {
                scope: ScopeId::from_path(&path),
                bundle: BundleClass::default(),
                y: f64::from(u8::from(passed)),
                class: EvidenceClass::Test,
                arm: if control { Arm::Control } else { Arm::Treated },
                signals: if control { &[] } else { &shown },
                harm: false,
                now: 1_000,
            };
            credit::credit_run(&mut self.replica, &mut self.writer, &self.params, &run);
        }
    }

    fn gain(&self) -> KnowledgeGain {
        gain(&self.replica, 1_000, &self.params, |_| fixed::ONE)
    }
}

#[test]
fn no_estimate_without_withheld_runs() {
    let fleet = Fleet::new(1);
    let gain = fleet.gain();
    assert_eq!(
        (gain.by_control, gain.by_withheld, gain.combined),
        (None, None, None)
    );
    assert_eq!(
        uplift(&fleet.replica, signal(1), 1_000, &fleet.params, |_| fixed::ONE),
        None
    );
    assert_eq!(novelty(&fleet.replica, 1_000, &fleet.params), None);
}

/// A signal that only hard tasks are given looks harmful by its successes; the audit is not misled.
#[test]
fn uplift_is_not_biased_by_task_difficulty() {
    let mut values = Vec::new();
    for seed in 0..20 {
        let mut fleet = Fleet::new(seed);
        fleet.run(
            &Kind {
                scope: "read/hard",
                base: 0.1,
                signals: &[(1, 0.15), (2, 0.0)],
            },
            1_000,
        );
        fleet.run(
            &Kind {
                scope: "read/easy",
                base: 0.8,
                signals: &[(2, 0.0), (3, -0.2)],
            },
            1_000,
        );
        let of = |number| {
            let found = uplift(&fleet.replica, signal(number), 1_000, &fleet.params, |_| {
                fixed::ONE
            });
            found.expect("it was withheld")
        };
        values.push([of(1), of(2), of(3)]);
    }
    for (place, truth) in [0.15, 0.0, -0.2].into_iter().enumerate() {
        let mean = values.iter().map(|of| of[place].value).sum::<f64>() / 20.0;
        assert!(
            (mean - truth).abs() < 0.03,
            "signal {place}: {mean} is not {truth}"
        );
        let inside = values.iter().filter(|of| {
            let (low, high) = of[place].interval();
            low <= truth && truth <= high
        });
        let inside = inside.count();
        assert!(
            inside >= 16,
            "signal {place}: {inside} of 20 intervals hold the truth"
        );
    }
}

/// Both experiments find the same gain, and together they err least.
#[test]
fn overall_gain_estimate_matches_the_true_gain() {
    // Half of the runs gain 0.25, half lose 0.05.
    let truth = 0.10;
    let mut inside = 0;
    let mut errors = [0.0; 3];
    for seed in 0..20 {
        let mut fleet = Fleet::new(seed);
        fleet.run(
            &Kind {
                scope: "read/hard",
                base: 0.2,
                signals: &[(1, 0.15), (2, 0.1)],
            },
            1_000,
        );
        fleet.run(
            &Kind {
                scope: "read/easy",
                base: 0.9,
                signals: &[(2, 0.05), (3, -0.1)],
            },
            1_000,
        );
        let gain = fleet.gain();
        let parts =
            [gain.by_control, gain.by_withheld, gain.combined].map(|part| part.expect("all are there"));
        for (error, part) in errors.iter_mut().zip(parts) {
            *error += (part.value - truth) / 20.0;
        }
        let (low, high) = parts[2].interval();
        inside += u32::from(low <= truth && truth <= high);
        assert!(parts[2].error < parts[0].error && parts[2].error < parts[1].error);
        let lift = gain.lift().expect("there is a gain");
        let reported = gain.reported.expect("there are control runs").mean;
        assert!((reported - parts[0].value).abs() < 0.01);
        assert!((lift - reported / (gain.treated - reported)).abs() < 1e-12);
    }
    assert!(errors.iter().all(|error| error.abs() < 0.02), "{errors:?}");
    assert!(inside >= 16, "{inside} of 20 intervals hold the truth");
}

#[test]
fn runs_are_not_double_counted_in_parent_scopes() {
    let mut fleet = Fleet::new(7);
    fleet.run(
        &Kind {
            scope: "read/text",
            base: 0.5,
            signals: &[(1, 0.1)],
        },
        200,
    );
    fleet.run(
        &Kind {
            scope: "read",
            base: 0.5,
            signals: &[(1, 0.1)],
        },
        100,
    );
    let all: f64 = arms_by_scope(&fleet.replica, 1_000, &fleet.params, &|_| fixed::ONE)
        .values()
        .map(|arms| arms.with_n + arms.without_n)
        .sum();
    assert!((all - 300.0).abs() < 1e-9, "{all}");
}

#[test]
fn distrusted_origins_are_ignored() {
    let mut fleet = Fleet::new(3);
    fleet.run(
        &Kind {
            scope: "read",
            base: 0.5,
            signals: &[(1, 0.1)],
        },
        200,
    );
    let gain = gain(&fleet.replica, 1_000, &fleet.params, |_| 0);
    assert_eq!(gain.combined, None);
}

#[test]
fn novelty_is_the_share_of_rarely_shown_signals() {
    let mut fleet = Fleet::new(5);
    fleet.run(
        &Kind {
            scope: "read/text",
            base: 0.5,
            signals: &[(1, 0.0)],
        },
        300,
    );
    let novelty_now = |fleet: &Fleet| novelty(&fleet.replica, 1_000, &fleet.params).expect("some were shown");
    assert!(novelty_now(&fleet) < 1e-12);
    fleet.run(
        &Kind {
            scope: "read/text",
            base: 0.5,
            signals: &[(2, 0.0)],
        },
        20,
    );
    let share = novelty_now(&fleet);
    assert!(share > 0.03 && share < 0.08, "{share}");
}

#[test]
fn estimated_log_odds_are_clamped() {
    for odds in [LOG_ODDS_MAX - 0.5, LOG_ODDS_MAX + 0.5, -LOG_ODDS_MAX - 0.5] {
        let arms = TreatmentSums {
            with_n: 100.0,
            with_y: 50.0,
            without_n: 100.0,
            without_y: 0.0,
        };
        let mut kind = ScopeOutcomeSums {
            runs: arms,
            exposures: arms,
        };
        // As many successes without it as these odds explain.
        kind.exposures.without_y = arms.with_y - kind.withheld_gain(odds);
        let found = extrapolate_withheld(&[kind]).expect("it was withheld").value;
        let expected = kind.total_gain(odds.clamp(-LOG_ODDS_MAX, LOG_ODDS_MAX)) / arms.with_n;
        assert!(
            (found - expected).abs() < 1e-9,
            "{odds}: {found} is not {expected}"
        );
    }
}
