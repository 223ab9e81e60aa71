//! A background maintenance scan must have the same result as a tick, whatever changes while it runs.

use anthill_contracts::id::SignalId;

use super::*;
use crate::base::external::tests::{NOW, base, teach, tenant, work};
use crate::base::{Revocation, VIEW_MS};
use crate::facts::fact::Why;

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
    let mut facts = base.tick_briefly(now);
    let mut findings = base.survey(now).run();
    facts.extend(base.adopt(&mut findings, now));
    facts
}

#[test]
fn a_survey_forgets_as_a_tick_does() {
    let [(mut ticking, _), (mut surveying, _)] = [learned(), learned()];
    let soon = NOW + VIEW_MS;
    assert_eq!(surveyed(&mut surveying, soon), ticking.tick(soon).facts);
    assert_eq!(surveying.views.get(tenant()), ticking.views.get(tenant()));
    assert_eq!(
        surveying.survey(soon).node_stats().signals,
        ticking.node_stats(soon).signals
    );

    let late = NOW + 100 * ticking.held.params.slow_half_life_ms;
    ticking.tick(late);
    surveyed(&mut surveying, late);
    assert_eq!(surveying.facts(), ticking.facts());
    assert_eq!(surveying.replica().cell_count(), 0);
}

#[test]
fn a_surveyed_view_is_not_recomputed_by_a_recall() {
    let (mut base, _) = learned();
    surveyed(&mut base, NOW);
    let mut computed_at = |now| {
        base.views.refresh(&base.held, tenant(), now);
        base.views.get(tenant()).map(BeliefCache::at)
    };
    assert_eq!(
        [NOW + 3 * VIEW_MS, NOW + 60 * VIEW_MS].map(&mut computed_at),
        [Some(NOW), Some(NOW + 60 * VIEW_MS)]
    );
}

#[test]
fn evidence_that_arrives_during_a_survey_counts() {
    let (elsewhere, [good, _]) = learned();
    let mut base = base(2);
    teach(&mut base, "Ask first.");
    let mut findings = base.survey(NOW).run();
    base.receive(
        Delta {
            spans: Vec::new(),
            facts: elsewhere.facts(),
        },
        NOW,
    );
    base.adopt(&mut findings, NOW);
    let view = base.views.get(tenant()).expect("the survey's view");
    assert!(
        view.scopes()
            .any(|scope| view.signals(scope).any(|signal| signal == good))
    );
}

#[test]
fn a_revocation_during_a_survey_voids_its_findings() {
    let (mut base, [_, bad]) = learned();
    let mut findings = base.survey(NOW).run();
    base.revoke(&Revocation::Signal(bad), Why::Erasure, tenant(), NOW);
    assert_eq!(base.adopt(&mut findings, NOW), []);
    assert!(base.views.get(tenant()).is_none());
}
