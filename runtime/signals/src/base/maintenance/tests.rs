//! A background maintenance scan must have the same result as a tick, whatever changes while it runs.

use anthill_contracts::id::SignalId;

use super::*;
use crate::base::external::tests::{NOW, base, teach, tenant, work};
use crate::base::{Revocation, VIEW_TTL_MS};
use crate::facts::fact::TombstoneReason;

/// Returns a base with a lesson that helps and one that harms, and the two.
fn learned() -> (KnowledgeBase, [SignalId; 2]) {
    let mut base = base(1);
    let [good, bad] = ["Measure twice.", "Skip the checks."].map(|text| teach(&mut base, text));
    work(&mut base, 0..300, |shown| {
        shown.contains(&good) && !shown.contains(&bad)
    });
    (base, [good, bad])
}

fn surveyed(base: &mut KnowledgeBase, now: u64) -> Vec<Fact> {
    let mut facts = base.tick_without_scan(now);
    let mut findings = base.start_scan(now).run();
    facts.extend(base.finish_scan(&mut findings, now));
    facts
}

#[test]
fn scan_expires_the_same_facts_as_a_tick() {
    let [(mut ticking, _), (mut surveying, _)] = [learned(), learned()];
    let soon = NOW + VIEW_TTL_MS;
    assert_eq!(surveyed(&mut surveying, soon), ticking.tick(soon).facts);
    assert_eq!(surveying.views.get(tenant()), ticking.views.get(tenant()));
    assert_eq!(
        surveying.start_scan(soon).node_stats().signals,
        ticking.node_stats(soon).signals
    );

    let late = NOW + 100 * ticking.store.params.slow_half_life_ms;
    ticking.tick(late);
    surveyed(&mut surveying, late);
    assert_eq!(surveying.facts(), ticking.facts());
    assert_eq!(surveying.replica().cell_count(), 0);
}

#[test]
fn recall_reuses_the_view_from_a_scan() {
    let (mut base, _) = learned();
    surveyed(&mut base, NOW);
    let mut computed_at = |now| {
        base.views.refresh(&base.store, tenant(), now);
        base.views.get(tenant()).map(BeliefCache::computed_at)
    };
    assert_eq!(
        [NOW + 3 * VIEW_TTL_MS, NOW + 60 * VIEW_TTL_MS].map(&mut computed_at),
        [Some(NOW), Some(NOW + 60 * VIEW_TTL_MS)]
    );
}

#[test]
fn evidence_that_arrives_during_a_scan_counts() {
    let (elsewhere, [good, _]) = learned();
    let mut base = base(2);
    teach(&mut base, "Ask first.");
    let mut findings = base.start_scan(NOW).run();
    base.receive(
        Delta {
            spans: Vec::new(),
            facts: elsewhere.facts(),
        },
        NOW,
    );
    base.finish_scan(&mut findings, NOW);
    let view = base.views.get(tenant()).expect("the survey's view");
    assert!(
        view.scopes()
            .any(|scope| view.signals(scope).any(|signal| signal == good))
    );
}

#[test]
fn revocation_during_a_scan_discards_its_findings() {
    let (mut base, [_, bad]) = learned();
    let mut findings = base.start_scan(NOW).run();
    base.revoke(&Revocation::Signal(bad), TombstoneReason::Erasure, tenant(), NOW);
    assert_eq!(base.finish_scan(&mut findings, NOW), []);
    assert!(base.views.get(tenant()).is_none());
}
