//! Tests of the display names of nodes.

use anthill_contracts::knowledge::signal::BundleClass;

use super::*;

/// What was seen on these nodes.
fn seen(nodes: &[u64]) -> ExposureRow {
    let origins = nodes.iter().map(|node| Origin {
        tenant: 1,
        node: *node,
    });
    ExposureRow {
        scope: "read".to_owned(),
        bundle: BundleClass::default(),
        origins: origins.collect(),
        exposures: 1,
        runs: 1.0,
        outcome: 1.0,
        gain: Interval::default(),
        withheld: 0.0,
        against_withheld: None,
        control: 0.0,
        against_control: None,
        harm: 0,
    }
}

#[test]
fn a_node_is_told_by_its_name_or_else_by_its_number() {
    let names = BTreeMap::from([(7, "press".to_owned())]);
    let told = |exposures: &[ExposureRow]| seen_by(exposures, &names);
    assert_eq!(told(&[]), None);
    let nodes = told(&[seen(&[7, 10]), seen(&[7])]);
    assert_eq!(nodes.as_deref(), Some("press, 000000000000000a"));
}
