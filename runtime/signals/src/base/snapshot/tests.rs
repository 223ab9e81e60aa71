//! A job reads the knowledge as it was when the job started, on any node. Later revocations still apply.

use anthill_contracts::id::{JobId, ReceiptId, TaskId, TenantId};
use anthill_contracts::job::spec::Quality;
use anthill_contracts::knowledge::recall::{RecallRequest, SnapshotRef};
use anthill_contracts::knowledge::signal::{
    BundleClass, EvidenceClass, FactOrigin, Polarity, Proposal, Receipt, ScoredOutcome, SignalBody, Trigger,
    Visibility,
};

use super::*;
use crate::base::{BuiltinSignal, Contribution, KnowledgeInit, Revocation};
use crate::facts::fact::TombstoneReason;

const NOW: u64 = 1_790_000_000_000;
const SCHEMA: &str = "extract_strategy";

fn builtins() -> Vec<BuiltinSignal> {
    ["lead", "overlap", "blend", "frequency"]
        .map(|name| BuiltinSignal {
            scope: "read".parse().expect("a scope"),
            polarity: Polarity::Do,
            body: SignalBody::Action {
                schema: SCHEMA.to_owned(),
                args: format!("{{\"rank\":\"{name}\"}}"),
            },
            trigger: Trigger::default(),
            source: "builtin".to_owned(),
            measured: Vec::new(),
        })
        .into()
}

fn base(node: u64, now: u64) -> KnowledgeBase {
    KnowledgeBase::open(KnowledgeInit {
        node,
        inc: u32::try_from(node).expect("a small number"),
        builtins: builtins(),
        now,
        ..KnowledgeInit::default()
    })
}

/// What the reader of a document asks, in a job of its own.
fn ask(job: u64, document: u32, cut: Option<SnapshotRef>) -> RecallRequest {
    let job_id = JobId::new(job, 0);
    let task_id = TaskId::derive(job_id, "read", Some(document));
    RecallRequest {
        receipt_id: ReceiptId::derive(task_id, "worker"),
        job_id,
        task_id,
        seed: Digest::of(&document.to_le_bytes()),
        cut,
        peers: 40,
        tenant: TenantId::default(),
        scope: "read/text".parse().expect("a scope"),
        bundle: BundleClass::default(),
        text: "What caused the outage?".to_owned(),
        state: BTreeMap::new(),
        schemas: vec![SCHEMA.to_owned()],
        reads_text: true,
        ways: BTreeMap::new(),
        tokens_max: 512,
        slots_max: 8,
        models: Vec::new(),
        quality_min: Quality::default(),
        judge: EvidenceClass::Verifier,
    }
}

fn end(base: &mut KnowledgeBase, receipt: &Receipt, score_milli: u16, now: u64) {
    base.record_outcome(
        &anthill_contracts::knowledge::recall::RunReport {
            receipt: receipt.clone(),
            outcomes: vec![ScoredOutcome {
                receipt_id: receipt.receipt_id,
                score_milli,
                class: EvidenceClass::Verifier,
                harm: false,
                at: Timestamp(now),
            }],
            proposals: Vec::new(),
            share: Visibility::Tenant,
            at: Timestamp(now),
            spent: None,
            refused: false,
            version: None,
        },
        now,
    );
}

/// A base that some runs have taught.
fn taught(node: u64, now: u64, runs: u32) -> KnowledgeBase {
    let mut base = base(node, now);
    for number in 0..runs {
        let receipt = base.recall(&ask(1, number, None), now);
        let is_good = receipt.exposures.first().is_some_and(
            |shown| matches!(&shown.body, SignalBody::Action { args, .. } if args.contains("lead")),
        );
        end(&mut base, &receipt, if is_good { 900 } else { 400 }, now);
    }
    base
}

/// What a receipt shows; ids and times apart.
fn shown(receipt: &Receipt) -> (anthill_contracts::knowledge::signal::Arm, Vec<(SignalId, bool)>) {
    let exposures = receipt.exposures.iter();
    (
        receipt.arm,
        exposures
            .map(|exposure| (exposure.signal, exposure.kept))
            .collect(),
    )
}

#[test]
fn recalls_ignore_completion_order_and_concurrent_learning() {
    let run = |order: &[u32], teaches: bool| {
        let mut base = taught(7, NOW, 30);
        let then = base.snapshot(NOW);
        let mut all = BTreeMap::new();
        for (step, document) in order.iter().enumerate() {
            let now = NOW + step as u64 * 1000;
            let receipt = base.recall_at(&then, &ask(2, *document, Some(then.cut)), None, now);
            all.insert(*document, shown(&receipt));
            if teaches {
                end(&mut base, &receipt, 100, now);
            }
        }
        all
    };
    let forward: Vec<u32> = (0..40).collect();
    let backward: Vec<u32> = (0..40).rev().collect();
    let expected = run(&forward, true);
    assert_eq!(run(&backward, true), expected);
    assert_eq!(run(&forward, false), expected);
    let choices: BTreeSet<_> = expected.values().map(|(_, shown)| shown).collect();
    assert!(choices.len() > 2, "not all draw the same: {choices:?}");
}

#[test]
fn digest_and_draws_ignore_node_and_date() {
    const DAY: u64 = 24 * 3_600_000;
    assert_eq!(base(1, NOW).digest(), base(2, NOW + 90 * DAY).digest());
    let mut one = taught(1, NOW, 40);
    let mut other = taught(2, NOW + 90 * DAY, 40);
    assert_eq!(one.digest(), other.digest());
    let draws = |mut live: KnowledgeBase, now: u64| {
        let then = live.snapshot(now);
        (0..40)
            .map(|document| {
                let ask = ask(2, document, Some(then.cut));
                shown(&live.recall_at(&then, &ask, None, now))
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(draws(one, NOW), draws(other, NOW + 90 * DAY));
}

#[test]
fn random_seed_depends_on_knowledge_and_input() {
    let mut less = taught(1, NOW, 40);
    let mut more = taught(1, NOW, 40);
    let receipt = more.recall(&ask(1, 1_000, None), NOW);
    end(&mut more, &receipt, 500, NOW);
    assert_ne!(less.digest(), more.digest(), "a run more is more knowledge");
    let mut said = taught(1, NOW, 40);
    let contribution = Contribution {
        scope: "read".parse().expect("a scope"),
        proposal: Proposal {
            polarity: Polarity::Do,
            body: SignalBody::Text {
                text: "Read the last paragraph first.".to_owned(),
            },
            trigger: Trigger::default(),
            parents: Vec::new(),
            source: "a person".to_owned(),
        },
        tenant: FactOrigin::tenant_number(&TenantId::default()),
        share: Visibility::Tenant,
        born_in: None,
        bundle: BundleClass::default(),
    };
    said.contribute(&contribution, NOW).expect("it is taken in");
    assert_ne!(less.digest(), said.digest(), "a signal more is more knowledge");

    let lot = |seed: &[u8], known: &Digest| {
        crate::choice::draw::SamplingSeed::from_digests(&Digest::of(seed), Some(known))
    };
    let here = lot(b"one document", &less.digest());
    assert_eq!(here, lot(b"one document", &less.digest()));
    assert_ne!(here, lot(b"another document", &less.digest()));
    assert_ne!(here, lot(b"one document", &more.digest()));
}

#[test]
fn revocation_applies_to_earlier_snapshots() {
    let mut base = taught(7, NOW, 60);
    let then = base.snapshot(NOW);
    let tenant = FactOrigin::tenant_number(&TenantId::default());
    let of = |base: &mut KnowledgeBase, job: u64| {
        (0..60)
            .map(|document| {
                let ask = ask(job, document, Some(then.cut));
                shown(&base.recall_at(&then, &ask, None, NOW))
            })
            .collect::<Vec<_>>()
    };
    let before = of(&mut base, 2);
    let signal = before
        .iter()
        .find_map(|(_, shown)| shown.first())
        .expect("something is shown")
        .0;
    base.revoke(
        &Revocation::Signal(signal),
        TombstoneReason::Quarantine,
        tenant,
        NOW,
    );
    let after = of(&mut base, 3);
    assert!(
        after
            .iter()
            .all(|(_, shown)| shown.iter().all(|(id, _)| *id != signal))
    );
    for (before, after) in before.iter().zip(&after) {
        let is_touched = before.1.iter().any(|(id, _)| *id == signal);
        assert!(
            is_touched || before == after,
            "the other choices stay: {before:?} {after:?}"
        );
    }
}

#[test]
fn few_concurrent_tasks_try_a_new_signal() {
    let mut base = base(7, NOW);
    let contribution = Contribution {
        scope: "read".parse().expect("a scope"),
        proposal: Proposal {
            polarity: Polarity::Do,
            body: SignalBody::Action {
                schema: "another_schema".to_owned(),
                args: "{\"new\":true}".to_owned(),
            },
            trigger: Trigger::default(),
            parents: Vec::new(),
            source: "an agent".to_owned(),
        },
        tenant: FactOrigin::tenant_number(&TenantId::default()),
        share: Visibility::Tenant,
        born_in: Some(JobId::new(1, 1)),
        bundle: BundleClass::default(),
    };
    let new = base
        .contribute(&contribution, NOW)
        .expect("it is taken in")
        .signal;
    let then = base.snapshot(NOW);
    let mut tried = 0;
    for document in 0..4_000 {
        let ask = RecallRequest {
            schemas: vec!["another_schema".to_owned()],
            ..ask(2, document, Some(then.cut))
        };
        let receipt = base.recall_at(&then, &ask, None, NOW);
        tried += u32::from(shown(&receipt).1.iter().any(|(id, _)| *id == new));
    }
    // A hundred nodes of forty tasks, of which each tries it about twice, if it is drawn at all.
    assert!((40..=240).contains(&tried), "{tried} of 4000 runs were shown it");
}

fn say(base: &mut KnowledgeBase, (scope, tenant): (&str, &str), text: &str) -> SignalId {
    let contribution = Contribution {
        scope: scope.parse().expect("a scope"),
        proposal: Proposal {
            polarity: Polarity::Do,
            body: SignalBody::Text {
                text: text.to_owned(),
            },
            trigger: Trigger::default(),
            parents: Vec::new(),
            source: "a person".to_owned(),
        },
        tenant: FactOrigin::tenant_number(&tenant.parse().expect("a tenant")),
        share: Visibility::Tenant,
        born_in: None,
        bundle: BundleClass::default(),
    };
    base.contribute(&contribution, NOW)
        .expect("it is accepted")
        .signal
}

/// Returns every candidate of 30 tasks, with its relevance, posterior and draw.
fn considered(
    base: &mut KnowledgeBase,
    snapshot: &KnowledgeSnapshot,
) -> Vec<Vec<crate::base::ConsideredSignal>> {
    let vector = Vector::new(vec![1, 2, 3]);
    let decide = |document| {
        let ask = ask(2, document, Some(snapshot.cut));
        base.store.index_tree(&ask.scope);
        base.decide_at(snapshot, &ask, vector.as_ref(), &BTreeSet::new())
            .choice
            .considered
    };
    (0..30).map(decide).collect()
}

/// Runs tasks of many sibling scopes, which leaves more evidence than a snapshot estimates on its own.
fn teach_widely(base: &mut KnowledgeBase, runs: std::ops::Range<u32>) {
    for number in runs {
        let scope = if number % 5 == 0 {
            "text".to_owned()
        } else {
            format!("kind{}", number % 99)
        };
        let scope = format!("read/{scope}").parse().expect("a scope");
        let receipt = base.recall(
            &RecallRequest {
                scope,
                ..ask(1, number, None)
            },
            NOW,
        );
        end(base, &receipt, if number % 3 == 0 { 900 } else { 400 }, NOW);
    }
}

#[test]
fn snapshot_is_stable_across_changes_and_restarts() {
    let tenant = TenantId::default();
    let ours = ("read", tenant.as_str());
    let theirs = ("read", "other");
    let mut live = base(7, NOW);
    let early = say(
        &mut live,
        ours,
        "Look for what caused the outage in the timeline first.",
    );
    say(&mut live, ours, "The outage is often caused by a deployment.");
    say(&mut live, theirs, "Ask what caused the earlier outage.");
    teach_widely(&mut live, 0..400);
    let first = live.snapshot(NOW);
    teach_widely(&mut live, 400..402);
    let second = live.snapshot(NOW + 1);
    assert_eq!(second.view, first.view, "the estimates are shared");
    assert_ne!(second.cut.digest, first.cut.digest);
    let expected = [first, second].map(|snapshot| considered(&mut live, &snapshot));
    assert!(expected[0][0].iter().any(|known| known.signal == early));

    teach_widely(&mut live, 402..600);
    say(
        &mut live,
        ours,
        "Look for what caused the outage in the timeline first of the report.",
    );
    say(&mut live, ours, "Ask what caused the earlier outage.");
    assert!(live.set_vector(
        crate::choice::retrieval::DocumentId::for_lesson(early),
        Vector::new(vec![-1, -2, -3]).expect("a vector")
    ));
    let third = live.snapshot(NOW + 2);
    assert_ne!(third.view, first.view, "many changes renew the estimates");
    assert_eq!(considered(&mut live, &third)[0].len(), expected[0][0].len() + 2);
    assert_eq!(
        [first, second].map(|snapshot| considered(&mut live, &snapshot)),
        expected
    );

    let mut restarted = KnowledgeBase::open(KnowledgeInit {
        facts: live.facts(),
        node: 7,
        builtins: builtins(),
        now: NOW,
        ..KnowledgeInit::default()
    });
    restarted.set_vector(
        crate::choice::retrieval::DocumentId::for_lesson(early),
        Vector::new(vec![-1, -2, -3]).expect("a vector"),
    );
    restarted.pin(&second);
    let stored = live.history().take_unsaved().into_iter();
    restarted.history().restore(
        stored
            .filter_map(|(key, earlier)| Some((key, earlier?)))
            .collect(),
    );
    assert_eq!(considered(&mut restarted, &second), expected[1]);
}

#[test]
fn relevance_ignores_other_tenants_and_scope_trees() {
    let tenant = TenantId::default();
    let relevance = |others: &[(&str, &str)]| {
        let mut live = base(7, NOW);
        say(
            &mut live,
            ("read", tenant.as_str()),
            "The outage is in the timeline.",
        );
        say(&mut live, ("read", tenant.as_str()), "Find what caused it.");
        for (number, place) in others.iter().cycle().take(20).enumerate() {
            say(
                &mut live,
                *place,
                &format!("What caused it is in table {number}."),
            );
        }
        let snapshot = live.snapshot(NOW);
        let first = considered(&mut live, &snapshot).remove(0).into_iter();
        first
            .map(|known| (known.signal, known.relevance))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        relevance(&[("read", "other"), ("write", tenant.as_str())]),
        relevance(&[])
    );
}

#[test]
fn the_undo_log_empties_when_no_job_reads_it() {
    let mut live = taught(7, NOW, 10);
    let snapshot = live.snapshot(NOW);
    assert_eq!(live.snapshot(NOW + REUSE_MS_MAX - 1), snapshot);
    teach_widely(&mut live, 0..10);
    live.release(&snapshot);
    live.release(&snapshot);
    assert!(live.history().record_count() > 0);
    live.tick(NOW + VIEW_TTL_MS);
    assert_eq!(live.history().record_count(), 0);
    let later = live.snapshot(NOW + VIEW_TTL_MS);
    assert_ne!(
        live.snapshot(NOW + VIEW_TTL_MS + REUSE_MS_MAX),
        later,
        "evidence decays"
    );
}
