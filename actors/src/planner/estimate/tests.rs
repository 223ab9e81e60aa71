//! Tests of a plan's cost estimate.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::budget::Usd;
use anthill_contracts::job::document::DocumentSlice;

use super::*;
use crate::testing::{plan, roles, spec};

/// Documents of these lengths, each one item.
fn listed(lengths: &[u64]) -> Vec<Arc<MapItem>> {
    let items = lengths.iter().map(|length| MapItem {
        document: Some(DocumentSlice {
            path: "a.md".to_owned(),
            digest: Digest::of(b"a"),
            start: 0,
            end: *length,
        }),
        ..MapItem::inline("a.md")
    });
    items.map(Arc::new).collect()
}

fn costs(spec: &JobSpec, lengths: &[u64], change: impl Fn(&mut PlanNode)) -> Vec<NodeCost> {
    let mut plan = plan("map_reduce_verify");
    for node in &mut plan.nodes {
        change(Arc::make_mut(node));
    }
    let price = Price::flat(1_000_000, 10_000_000);
    let costing = CostEstimator {
        spec,
        roles: roles(),
        listed: &listed(lengths),
        price: &|_| Some(price),
        window: &|_| Some(1_000_000),
    };
    costing.node_costs(&plan)
}

#[test]
fn estimate_counts_every_task_and_its_input() {
    let spec = spec();
    let few = costs(&spec, &[4_000; 2], |_| {});
    let many = costs(&spec, &[4_000; 20], |_| {});
    let kinds: Vec<(NodeKind, u64)> = many.iter().map(|cost| (cost.kind, cost.tasks)).collect();
    let expected = [
        (NodeKind::List, 1),
        (NodeKind::Map, 20),
        (NodeKind::Reduce, 1),
        (NodeKind::Check, 1),
    ];
    assert_eq!(kinds, expected);
    assert_eq!(many[1].usual.steps, 20);
    assert_eq!(many[1].usual.tokens_in, 10 * few[1].usual.tokens_in);
    assert!(
        many[1].usual.tokens_in > 20_000,
        "each reads 1000 tokens and its instructions"
    );
    assert!(
        many[2].usual.tokens_in > few[2].usual.tokens_in,
        "the writer reads what the readers made"
    );
    for free in [&many[0], &many[3]] {
        assert_eq!((free.usual, free.most), (Amount::ZERO, Some(Amount::ZERO)));
    }
}

#[test]
fn worst_case_follows_the_task_limits() {
    let mut spec = spec();
    spec.work.steps_per_task_max = 3;
    spec.work.context_tokens_max = 1_000;
    spec.work.answer_tokens_max = 100;
    let most = |change: &dyn Fn(&mut PlanNode)| costs(&spec, &[400; 5], change)[1].most.expect("a bound");
    let free = most(&|_| {});
    let dense = 15 * 1_000 * DENSITY_MAX;
    assert_eq!((free.steps, free.tokens_in, free.tokens_out), (15, dense, 1_500));
    assert_eq!(free.usd_micro, dense + 15_000);
    let bounded = most(&|node| {
        node.budget.steps = Some(2);
        node.budget.usd = Some(Usd(1_000));
    });
    assert_eq!((bounded.steps, bounded.usd_micro), (10, 5_000));
}

#[test]
fn reviews_are_counted_for_model_and_native_roles() {
    let mut spec = spec();
    spec.review.opinion = false;
    let without = costs(&spec, &[400; 5], |_| {});
    spec.review.opinion = true;
    let with = costs(&spec, &[400; 5], |_| {});
    assert_eq!(with[1].usual.steps, 2 * without[1].usual.steps);
    let mut bundle = anthill_brief::bundle();
    let reader = bundle.roles.get_mut("reader").expect("the brief has readers");
    Arc::make_mut(reader).run = RoleRunner::Native("join".to_owned());
    let costing = CostEstimator {
        spec: &spec,
        roles: &Roles::new(Arc::new(bundle)).expect("the bundle has no flaw"),
        listed: &listed(&[400; 5]),
        price: &|_| None,
        window: &|_| None,
    };
    let cost = &costing.node_costs(&plan("map_reduce_verify"))[1];
    assert_eq!(cost.usual.steps, 5);
    assert!(cost.most.is_some_and(|most| most.steps > 5));
}

#[test]
fn worst_case_with_tools_assumes_a_full_context_window() {
    let spec = spec();
    let with_tools = costs(&spec, &[400], |node| node.role = Some("generalist".to_owned()));
    let most = with_tools[1].most.expect("a bound");
    assert_eq!(most.tokens_in, most.steps * 2_000_000);
}
