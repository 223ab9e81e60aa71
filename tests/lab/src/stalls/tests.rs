//! Tests the shipped detector on two thousand traces.

use super::*;

#[test]
fn detector_finds_most_loops_with_few_false_positives() {
    let report = run(&WorldPatch::default(), &|_, _| {});
    assert_eq!(report.seeds as usize * TRACES, 2_000);
    for (name, target) in &report.targets {
        let value = report.figures[name];
        assert!(target.is_met_by(value), "{name} is {value}: {:?}", report.figures);
    }
    let plain = report.figures["recall_in_a_row"];
    assert!(plain < 0.5, "a plain detector would do: {:?}", report.figures);
}

#[test]
fn seed_determines_traces_and_covers_every_kind() {
    let one = World::of(7);
    let again = World::of(7);
    let other = World::of(8);
    assert_eq!(one.0, again.0);
    assert_ne!(one.0, other.0);
    for kind in Kind::HEALTHY.into_iter().chain(Kind::STALLED) {
        assert!(one.0.iter().any(|trace| trace.kind == kind), "{}", kind.name());
    }
}
