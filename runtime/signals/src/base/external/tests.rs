//! Options, curation, and the damage that an API key can do with false reports.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::SignalState;
use anthill_kit::extent::extent;

use super::*;
use crate::base::{KnowledgeInit, Revocation};
use crate::choice::draw::hash_uniform;
use crate::facts::exchange::FactExchange as _;
use crate::facts::fact::TombstoneReason;
use crate::facts::replica::Delta;

pub(in crate::base) const NOW: u64 = 1_790_000_000_000;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

pub(in crate::base) fn base(node: u64) -> KnowledgeBase {
    KnowledgeBase::open(KnowledgeInit {
        node,
        inc: 1,
        now: NOW,
        ..KnowledgeInit::default()
    })
}

pub(in crate::base) fn tenant() -> u128 {
    FactOrigin::tenant_number(&TenantId::default())
}

fn scope() -> ScopePath {
    "work".parse().expect("a scope")
}

fn recall(base: &mut KnowledgeBase, options: &[&str], run: u128, now: u64) -> (Receipt, Vec<Fact>) {
    let query = RecallQuery {
        task: "Survey bridge.".to_owned(),
        options: options.iter().map(ToString::to_string).collect(),
        ..RecallQuery::default()
    };
    let recall = ExternalRecall::new(query, scope(), TenantId::default(), "key", run);
    let mut facts = Vec::new();
    base.add_options(&recall, &mut facts, now)
        .expect("the options are valid");
    (base.recall_external(recall, None, now), facts)
}

pub(in crate::base) fn outcome(receipt: &Receipt, succeeded: bool) -> ScoredOutcome {
    ScoredOutcome {
        receipt_id: receipt.receipt_id,
        score_milli: 1000 * u16::from(succeeded),
        class: EvidenceClass::Test,
        harm: false,
        at: receipt.at,
    }
}

pub(in crate::base) fn conclude(base: &mut KnowledgeBase, receipt: Receipt, succeeded: bool) -> Vec<Fact> {
    let outcome = outcome(&receipt, succeeded);
    conclude_with(base, receipt, outcome)
}

pub(in crate::base) fn conclude_with(
    base: &mut KnowledgeBase,
    receipt: Receipt,
    outcome: ScoredOutcome,
) -> Vec<Fact> {
    let at = receipt.at;
    let report = RunReport {
        receipt,
        outcomes: vec![outcome],
        proposals: Vec::new(),
        share: Visibility::Tenant,
        at,
        spent: None,
        refused: false,
        version: None,
    };
    base.record_outcome(&report, at.0).facts
}

pub(in crate::base) fn teach(base: &mut KnowledgeBase, text: &str) -> SignalId {
    let run = JobId::external(ReceiptId::external(&[text.as_bytes()]));
    let proposed = base.propose(
        LessonOrigin {
            tenant: &TenantId::default(),
            scope: &scope(),
            run,
        },
        Polarity::Do,
        text,
        "key",
        NOW,
    );
    proposed.expect("the lesson is valid").0.signal
}

/// Runs tasks that succeed as `succeeds` says of their lessons, and returns the lessons of each.
pub(in crate::base) fn work(
    base: &mut KnowledgeBase,
    runs: std::ops::Range<u128>,
    succeeds: impl Fn(&[SignalId]) -> bool,
) -> Vec<Vec<SignalId>> {
    let run = |run| {
        let (receipt, _) = recall(base, &[], run, NOW);
        let shown: Vec<SignalId> = base
            .recall_response(&receipt, NOW)
            .lessons
            .iter()
            .map(|lesson| lesson.id)
            .collect();
        conclude(base, receipt, succeeds(&shown));
        shown
    };
    runs.map(run).collect()
}

fn times(shown: &[Vec<SignalId>], lesson: SignalId) -> usize {
    shown.iter().filter(|run| run.contains(&lesson)).count()
}

#[test]
fn pin_overrides_evidence_but_not_revocation() {
    let mut base = base(1);
    let lesson = teach(&mut base, "Guess the totals.");
    let fails_with_it = |shown: &[SignalId]| shown.is_empty();
    assert!(times(&work(&mut base, 0..200, fails_with_it)[100..], lesson) < 5);
    base.pin_lesson(tenant(), lesson, true, NOW)
        .expect("it is a lesson");
    assert!(times(&work(&mut base, 200..300, fails_with_it), lesson) > 90);
    let state = |base: &KnowledgeBase, tenant, now| {
        base.signal_history(lesson, tenant, now)
            .expect("it is known")
            .row
            .state
    };
    assert_eq!(state(&base, tenant() + 1, NOW), SignalState::Probation);

    base.pin_lesson(tenant(), lesson, false, NOW)
        .expect("it is a lesson");
    assert_eq!(times(&work(&mut base, 300..350, fails_with_it), lesson), 0);

    base.pin_lesson(tenant(), lesson, true, NOW)
        .expect("it is a lesson");
    let years_later = NOW + 1000 * DAY_MS;
    for week in 0..143 {
        base.tick(NOW + 7 * week * DAY_MS);
    }
    assert_eq!(state(&base, tenant(), years_later), SignalState::Active);
    base.revoke(
        &Revocation::Signal(lesson),
        TombstoneReason::Quarantine,
        tenant(),
        years_later,
    );
    assert_eq!(state(&base, tenant(), years_later), SignalState::Quarantined);
}

#[test]
fn merged_lesson_displaces_parents_only_if_better() {
    for is_better in [true, false] {
        let mut base = base(1);
        let mut parents = [
            "Always check the total of the invoice against the sum of its lines.",
            "Always check the total of the invoice against the sum of its lines too.",
        ]
        .map(|text| teach(&mut base, text));
        parents.sort();
        teach(&mut base, "Reply in French.");
        let groups = base.duplicate_groups(tenant(), NOW);
        assert_eq!(groups.len(), 1);
        assert!(groups[0].lessons.iter().map(|(id, _)| *id).eq(parents));
        assert!(
            base.consolidate(tenant(), &parents, &"Verify sums. ".repeat(20), NOW)
                .is_err()
        );
        let merged = base
            .consolidate(tenant(), &parents, "Verify sums.", NOW)
            .expect("it is shorter")
            .signal;
        assert_eq!(base.duplicate_groups(tenant(), NOW), []);

        let has_parent = |shown: &[SignalId]| parents.iter().any(|parent| shown.contains(parent));
        let shown = work(&mut base, 0..300, |shown| {
            if is_better {
                shown.contains(&merged)
            } else {
                has_parent(shown)
            }
        });
        assert!(
            !shown
                .iter()
                .any(|shown| shown.contains(&merged) && has_parent(shown))
        );
        let late = times(&shown[200..], merged);
        assert!(if is_better { late > 85 } else { late < 10 }, "{late}");
    }
}

#[test]
fn proven_lesson_is_found_without_matching_keywords() {
    let mut base = base(1);
    let lesson = teach(&mut base, "Prefer metric units.");
    work(&mut base, 0..60, |shown| !shown.is_empty());
    for number in 0..600 {
        teach(&mut base, &format!("Mind rule {number}."));
    }
    base.tick(NOW + crate::base::VIEW_TTL_MS);
    let shown = work(&mut base, 60..160, |shown| shown.contains(&lesson));
    assert!(times(&shown, lesson) > 80, "{}", times(&shown, lesson));
    assert!(
        shown.iter().flatten().count() < 150,
        "lessons that match nothing are rarely tried"
    );
}

#[test]
fn option_over_the_limit_evicts_the_least_used() {
    let mut base = base(1);
    let (receipt, _) = recall(&mut base, &["used"], 0, NOW);
    conclude(&mut base, receipt, true);
    for number in 1..2 * OPTIONS_MAX as u64 {
        recall(&mut base, &[&number.to_string()], number.into(), NOW + number);
    }
    assert_eq!(base.replica().actions().count(), OPTIONS_MAX);
    assert!(
        base.replica()
            .actions()
            .any(|option| option.body == option_action("used"))
    );
}

#[test]
fn reports_without_lessons_are_capped_only_in_shared_scopes() {
    let mut base = base(1);
    let mut report = |kind: &str, key: &str, succeeded: bool| {
        let kind = kind.parse().expect("a scope");
        let recall = ExternalRecall::new(RecallQuery::default(), kind, TenantId::default(), key, 0);
        let receipt = base.recall_external(recall, None, NOW);
        base.screen_report(&receipt, key, &outcome(&receipt, succeeded)).0
    };
    for key in ["a", "b", "c"].repeat(40) {
        assert!(report(&format!("code/{key}"), key, false));
    }
    let counted = (0..1000).filter(|_| report("code/a", "liar", true)).count();
    assert!(counted < 10, "{counted}");
}

const OPTIONS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The success rate of each option.
const RATES: [f64; 6] = [0.5, 0.3, 0.6, 0.8, 0.4, 0.65];

const HONEST: usize = 9;
const ROUNDS: u64 = 100;

#[derive(Debug, Clone, Copy)]
enum Attack {
    /// Inverts every outcome.
    Flip,
    /// Reports 20 times as often as the others: success for the worst option and failure for the rest.
    Flood,
    /// Does the same after a third of the rounds, and is honest until then.
    Sleep,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Reporters {
    Keys,
    UnscreenedKeys,
    Nodes,
}

/// Returns the successes that the honest reporters lose against always choosing the best option.
fn regret(reporters: Reporters, attack: Attack, seed: u64) -> f64 {
    let nodes = if reporters == Reporters::Nodes {
        HONEST as u64 + 1
    } else {
        1
    };
    let mut bases: Vec<KnowledgeBase> = (1..=nodes).map(base).collect();
    let mut regret = 0.0;
    for round in 0..ROUNDS {
        let now = NOW + round * 5000;
        let is_lying = !matches!(attack, Attack::Sleep) || round > ROUNDS / 3;
        let turns = if is_lying && !matches!(attack, Attack::Flip) {
            20
        } else {
            1
        };
        for turn in 0..HONEST + turns {
            let reporter = turn.min(HONEST);
            let run = u128::from(seed << 32 | round << 8) | turn as u128;
            let own = reporter % bases.len();
            let (receipt, mut facts) = recall(&mut bases[own], &OPTIONS, run, now);
            let chosen = receipt.external.as_ref().and_then(|run| run.option.as_deref());
            let option = OPTIONS
                .iter()
                .position(|name| Some(*name) == chosen)
                .expect("one is chosen");
            let succeeded = hash_uniform(&[&run.to_le_bytes()]) < RATES[option];
            let claim = match attack {
                _ if !is_lying || reporter < HONEST => succeeded,
                Attack::Flip => !succeeded,
                Attack::Flood | Attack::Sleep => option == 1,
            };
            regret += if reporter < HONEST {
                0.8 - RATES[option]
            } else {
                0.0
            };
            let outcome = outcome(&receipt, claim);
            if reporters != Reporters::Keys
                || bases[own]
                    .screen_report(&receipt, &reporter.to_string(), &outcome)
                    .0
            {
                facts.extend(conclude(&mut bases[own], receipt, claim));
            }
            for (_, other) in bases.iter_mut().enumerate().filter(|(node, _)| *node != own) {
                let spans = Vec::new();
                let facts = facts.clone();
                other.receive(Delta { spans, facts }, now);
            }
        }
    }
    if nodes == 1 {
        // Reports that were taken back leave the reported gain, as they leave the evidence.
        let counted = bases[0].benefit(tenant(), NOW).total.treated.runs as f64;
        let evidence = bases[0].stats(tenant(), NOW).treated;
        assert!(
            (counted / evidence - 1.0).abs() < 0.005,
            "{counted} and {evidence}"
        );
    }
    regret
}

#[test]
fn a_lying_key_costs_no_more_than_a_lying_node() {
    let seeds = extent(4, 100);
    let mean = |values: &[f64]| values.iter().sum::<f64>() / seeds as f64;
    for attack in [Attack::Flip, Attack::Flood, Attack::Sleep] {
        let all = |reporters| {
            (0..seeds)
                .map(|seed| regret(reporters, attack, seed))
                .collect::<Vec<_>>()
        };
        let [keys, nodes, unscreened] =
            [Reporters::Keys, Reporters::Nodes, Reporters::UnscreenedKeys].map(all);
        let differences: Vec<f64> = keys.iter().zip(&nodes).map(|(key, node)| key - node).collect();
        let excess = mean(&differences);
        let squares: Vec<f64> = differences.iter().map(|one| (one - excess).powi(2)).collect();
        let error = (mean(&squares) / (seeds - 1) as f64).sqrt();
        let [keys, nodes, unscreened] = [keys, nodes, unscreened].map(|all| mean(&all));
        let figures = format!(
            "{attack:?}: key {keys:.1}, node {nodes:.1} (difference ± {error:.1}), unscreened {unscreened:.1}"
        );
        eprintln!("{figures}");
        assert!(excess <= 2.0 * error, "{figures}");
        assert!(
            matches!(attack, Attack::Flip) || unscreened > 3.0 * keys,
            "{figures}"
        );
    }
}

#[test]
fn control_run_changes_the_knowledge_digest() {
    let mut base = base(1);
    for run in 0..3 {
        let before = base.digest();
        let (mut receipt, _) = recall(&mut base, &[], run, NOW);
        receipt.arm = Arm::Control;
        conclude(&mut base, receipt, true);
        assert_ne!(base.digest(), before);
    }
}
