//! Tests that the advisor meets its targets on the first seeds.

use super::*;

#[test]
fn the_advisor_is_close_to_the_best_shape_of_each_kind_and_beats_every_single_one() {
    let patch = WorldPatch {
        seeds: Some(10),
        ..WorldPatch::default()
    };
    let report = run(&patch, &|_, _| ());
    assert_eq!(report.targets.len(), 5);
    for (name, target) in &report.targets {
        assert!(
            target.is_met_by(report.figures[name]),
            "{name}: {:?}",
            report.figures
        );
    }
}
