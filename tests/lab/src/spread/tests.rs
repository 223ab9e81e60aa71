//! Tests on a small fleet that the results are present and plausible.

use super::*;

#[test]
fn a_small_fleet_spreads_its_cells_within_a_few_rounds() {
    let patch = WorldPatch {
        nodes: Some(16),
        loss: Some(0.3),
        seeds: Some(1),
        ..WorldPatch::default()
    };
    let report = run(&patch, &|_, _| {});
    let p99 = report.figures["p99_rounds_16"];
    assert!((1.0..14.0).contains(&p99), "{p99} rounds");
    let bytes = report.figures["bytes_per_second_per_node"];
    assert!((1_000.0..20_000.0).contains(&bytes), "{bytes} bytes");
}

#[test]
fn oversized_fleet_reports_rounds_under_both_names() {
    let patch = WorldPatch {
        nodes: Some(65),
        loss: Some(0.3),
        seeds: Some(1),
        ..WorldPatch::default()
    };
    let figures = run(&patch, &|_, _| {}).figures;
    let p99 = figures["p99_rounds_65"];
    assert!((1.0..16.0).contains(&p99), "{p99} rounds");
    assert_eq!(figures.get("p99_rounds_65_flat"), Some(&p99));
    // In two seconds 130 tasks write four cells each, over 128 keys.
    let entries = figures["entries_per_key_65"];
    assert!((1.0..=520.0 / 128.0).contains(&entries), "{entries} entries");
    let bytes = figures["bytes_per_second_per_node_65"];
    assert!(bytes > 1_000.0, "{bytes} bytes");
}
