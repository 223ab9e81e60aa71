//! Tests that the advisor meets its targets on the first seeds.

use super::*;

#[test]
fn advisor_nears_the_best_shape_and_beats_fixed_shapes() {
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
