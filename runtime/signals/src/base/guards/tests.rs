//! The mode that a guard may reach, given its evidence.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{BundleClass, Proposal, Trigger, Visibility};
use anthill_contracts::ports::clock::Timestamp;
use serde_json::json;

use super::*;
use crate::base::{Contribution, KnowledgeBase, KnowledgeInit};
use crate::facts::dedup::signal_id;
use crate::facts::fact::{
    CellKey, EvidenceCell, EvidenceSums, Fact, ScopeCell, ScopeId, Stamp, TombstoneReason,
};
use crate::facts::fixed;
use crate::facts::lineage::Revocation;

const NOW: u64 = 1_790_000_000_000;
const TENANT: u128 = 5;
const NODE: u64 = 7;

fn scope(path: &str) -> ScopePath {
    path.parse().expect("a path")
}

fn state(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    pairs.iter().map(owned).collect()
}

fn base() -> KnowledgeBase {
    KnowledgeBase::open(KnowledgeInit {
        node: NODE,
        inc: 1,
        now: NOW,
        ..KnowledgeInit::default()
    })
}

/// That of another node.
fn another_base() -> KnowledgeBase {
    KnowledgeBase::open(KnowledgeInit {
        node: NODE + 1,
        inc: 1,
        now: NOW,
        ..KnowledgeInit::default()
    })
}

fn contribution(tool: &str, source: &str) -> Contribution {
    Contribution {
        scope: scope("answer"),
        proposal: Proposal {
            polarity: Polarity::Avoid,
            body: SignalBody::Action {
                schema: GUARD_SCHEMA.to_owned(),
                args: json!({"tool": tool}).to_string(),
            },
            trigger: Trigger::default(),
            parents: Vec::new(),
            source: source.to_owned(),
        },
        tenant: TENANT,
        share: Visibility::Tenant,
        born_in: None,
        bundle: BundleClass::default(),
    }
}

fn contribute(base: &mut KnowledgeBase, contribution: &Contribution) -> SignalId {
    base.contribute(contribution, NOW).expect("it is taken").signal
}

fn mode(base: &KnowledgeBase, tenant: u128, signal: SignalId, mode_max: GuardMode) -> Option<GuardMode> {
    let book = base.guards(tenant, mode_max, NOW);
    book.entries()
        .find(|entry| entry.signal == signal)
        .map(|entry| entry.mode)
}

/// This node has so many runs behind a signal, each this much better than without.
fn used(base: &mut KnowledgeBase, signal: SignalId, runs: u32, uplift: f64) {
    let origin = base.store.origin(TENANT);
    let sums = EvidenceSums {
        n: runs << 16,
        y: runs << 15,
        adv: fixed::from_f64(uplift * f64::from(runs)),
    };
    let at_scope = ScopeId::from_path(&scope("answer"));
    let cell = EvidenceCell {
        stamp: Stamp { inc: 1, seq: 1000 },
        at: NOW,
        slow: sums,
        total: runs,
        ..EvidenceCell::default()
    };
    let key = CellKey {
        signal,
        scope: at_scope,
        bundle: BundleClass::default(),
    };
    base.store.replica.merge(Fact::Cell { origin, key, cell }, NOW);
    let cell = ScopeCell {
        stamp: Stamp { inc: 1, seq: 1001 },
        at: NOW,
        slow: sums,
        ..ScopeCell::default()
    };
    let scope = at_scope;
    base.store
        .replica
        .merge(Fact::ScopeCell { origin, scope, cell }, NOW);
}

#[test]
fn probation_guard_blocks_only_if_from_a_local_person() {
    let mut base = base();
    let learned = Contribution {
        born_in: Some(JobId::new(NOW, 1)),
        ..contribution("learned", "person")
    };
    let learned = contribute(&mut base, &learned);
    let program = contribute(&mut base, &contribution("program", "importer"));
    let persons = contribute(&mut base, &contribution("persons", "person"));
    for (mode_max, at_most) in [
        (GuardMode::Advise, GuardMode::Advise),
        (GuardMode::Warn, GuardMode::Warn),
        (GuardMode::Block, GuardMode::Warn),
    ] {
        // An agent that calls itself a person is still an agent.
        assert_eq!(mode(&base, TENANT, learned, mode_max), Some(at_most));
        assert_eq!(mode(&base, TENANT, program, mode_max), Some(at_most));
        assert_eq!(mode(&base, TENANT, persons, mode_max), Some(mode_max));
    }
    assert_eq!(
        mode(&base, TENANT + 1, persons, GuardMode::Block),
        None,
        "another tenant's"
    );
}

#[test]
fn imported_guard_from_a_person_only_warns() {
    let mut there = base();
    let signal = contribute(&mut there, &contribution("search", "person"));
    let mut here = another_base();
    here.import(there.facts(), NOW);
    assert_eq!(
        mode(&here, TENANT, signal, GuardMode::Block),
        Some(GuardMode::Warn)
    );
}

#[test]
fn evidence_determines_the_guard_mode() {
    let mut base = base();
    let helps = contribute(&mut base, &contribution("helps", "importer"));
    used(&mut base, helps, 40, 0.3);
    assert_eq!(
        mode(&base, TENANT, helps, GuardMode::Block),
        Some(GuardMode::Block)
    );
    assert_eq!(mode(&base, TENANT, helps, GuardMode::Warn), Some(GuardMode::Warn));
    let mut base = self::base();
    let harms = contribute(&mut base, &contribution("harms", "person"));
    used(&mut base, harms, 40, -0.3);
    assert_eq!(mode(&base, TENANT, harms, GuardMode::Block), None);
}

#[test]
fn revoked_guard_no_longer_applies() {
    let mut base = base();
    let signal = contribute(&mut base, &contribution("search", "person"));
    assert!(mode(&base, TENANT, signal, GuardMode::Block).is_some());
    base.revoke(
        &Revocation::Signal(signal),
        TombstoneReason::Quarantine,
        TENANT,
        NOW,
    );
    assert_eq!(mode(&base, TENANT, signal, GuardMode::Block), None);
}

#[test]
fn trigger_requirements_become_guard_conditions() {
    let mut base = base();
    let mut asked = contribution("search", "person");
    asked.proposal.trigger.require = state(&[("document_kind", "html")]);
    contribute(&mut base, &asked);
    let book = base.guards(TENANT, GuardMode::Block, NOW);
    let entry = book.entries().next().expect("the guard");
    assert_eq!(entry.guard.state, state(&[("document_kind", "html")]));
    assert_eq!(entry.since, Timestamp(NOW).0);
}

#[test]
fn outage_blocks_on_every_node_until_it_expires() {
    const HOUR_MS: u64 = 60 * 60 * 1000;
    let mut there = base();
    let mut here = another_base();
    let known = there.digest();
    let outage = Outage::new("rates".to_owned(), Digest::of(b"rates"), NOW);
    let noted = there.record_outage(&outage, TENANT, NOW);
    let signal = noted.expect("it is taken").signal;
    assert_eq!(there.digest(), known, "it changes no draw");
    here.import(there.facts(), NOW);
    for (mode_max, expected) in [
        (GuardMode::Advise, None),
        (GuardMode::Warn, None),
        (GuardMode::Block, Some(GuardMode::Block)),
    ] {
        assert_eq!(mode(&here, TENANT, signal, mode_max), expected);
    }
    assert_eq!(mode(&here, TENANT + 1, signal, GuardMode::Block), None);
    let is_over = |now: u64| {
        here.guards(TENANT, GuardMode::Block, now)
            .entries()
            .next()
            .is_none()
    };
    assert!(!is_over(NOW + HOUR_MS) && is_over(NOW + 2 * HOUR_MS));
    here.revoke(
        &Revocation::Signal(signal),
        TombstoneReason::Quarantine,
        TENANT,
        NOW,
    );
    assert_eq!(mode(&here, TENANT, signal, GuardMode::Block), None);
    there.tick(NOW + 4 * HOUR_MS);
    assert_eq!(there.replica().signals().count(), 0, "nothing is left of it");
}

/// A node that lies could else stop a tool for as long as it likes, with one signal after the other for the same outage.
#[test]
fn non_canonical_outage_blocks_nothing() {
    let mut there = base();
    let mut here = another_base();
    let outage = Outage::new("rates".to_owned(), Digest::of(b"rates"), NOW);
    let noted = there.record_outage(&outage, TENANT, NOW);
    let mut facts = noted.expect("it is taken").facts;
    for fact in &mut facts {
        let Fact::Signal { signal, .. } = fact else {
            continue;
        };
        let SignalBody::Action { args, .. } = &mut signal.body else {
            continue;
        };
        args.insert_str(1, "\"a\":1,");
        signal.id = signal_id(&signal.scope, signal.polarity, &signal.body);
    }
    here.import(facts, NOW);
    assert_eq!(here.replica().signals().count(), 1, "it is kept and passed on");
    let guards = here.guards(TENANT, GuardMode::Block, NOW);
    assert_eq!(guards, GuardBook::default());
}

/// Else each of those who may contribute could stop a tool on all nodes.
#[test]
fn contributed_outage_is_rejected() {
    let outage = Outage::new("rates".to_owned(), Digest::of(b"rates"), NOW);
    let mut said = contribution("rates", "person");
    said.proposal.body = outage.body();
    let refused = base().contribute(&said, NOW).expect_err("a person says it");
    assert!(refused.detail.contains("`outage`"), "{refused}");
}
