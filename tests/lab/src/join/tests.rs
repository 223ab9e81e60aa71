//! Tests on small worlds that a node joining a trained fleet starts with the fleet's knowledge.

use super::*;

#[test]
fn newcomer_starts_with_the_fleets_knowledge() {
    let patch = WorldPatch {
        nodes: Some(10),
        contexts: Some(2),
        strategies: Some(6),
        tasks_per_node: Some(200),
        join: Some(Join { at: 100, nodes: 1 }),
        seeds: Some(4),
        ..WorldPatch::default()
    };
    let report = run(&patch, &|_, _| {});
    assert!(report.figures["join_regret_ratio"] > 3.0, "{:?}", report.figures);
}
