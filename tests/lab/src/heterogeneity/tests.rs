//! Tests on a small fleet of differing tenants.

use super::*;

fn small(heterogeneity: f64) -> Report {
    let patch = WorldPatch {
        contexts: Some(2),
        strategies: Some(6),
        nodes: Some(8),
        tasks_per_node: Some(150),
        heterogeneity: Some(heterogeneity),
        seeds: Some(4),
        ..WorldPatch::default()
    };
    run(&patch, &|_, _| {})
}

#[test]
fn similar_tenants_lose_little_to_the_cap() {
    let report = small(0.0);
    assert!(report.figures["ours_over_isolated"] < 0.6, "{:?}", report.figures);
    assert!(report.figures["ours_over_naive"] < 1.15, "{:?}", report.figures);
}

#[test]
fn dissimilar_tenants_do_not_mislead_each_other() {
    let report = small(0.3);
    assert!(
        report.figures["ours_over_isolated"] < 1.05,
        "{:?}",
        report.figures
    );
    assert!(report.figures["ours_over_naive"] < 1.0, "{:?}", report.figures);
}
