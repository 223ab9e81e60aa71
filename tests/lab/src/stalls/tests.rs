//! Tests the shipped detector on two thousand traces.

use super::*;

#[test]
fn the_detector_finds_most_circles_and_stops_few_others() {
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
fn a_seed_makes_the_same_records_of_every_kind() {
    let one = World::of(7);
    let again = World::of(7);
    let other = World::of(8);
    assert_eq!(one.0, again.0);
    assert_ne!(one.0, other.0);
    for kind in Kind::HEALTHY.into_iter().chain(Kind::STALLED) {
        assert!(one.0.iter().any(|trace| trace.kind == kind), "{}", kind.name());
    }
}
