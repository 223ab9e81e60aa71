//! Tests of the display names of nodes.

use anthill_contracts::knowledge::signal::BundleClass;

use super::*;

/// What was seen on these nodes.
fn seen(nodes: &[u64]) -> ExposureRow {
    let origins = nodes.iter().map(|node| FactOrigin {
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
fn a_node_is_shown_by_name_or_number() {
    let names = BTreeMap::from([(7, "press".to_owned())]);
    let told = |exposures: &[ExposureRow]| exposed_nodes(exposures, &names);
    assert_eq!(told(&[]), None);
    let nodes = told(&[seen(&[7, 10]), seen(&[7])]);
    assert_eq!(nodes.as_deref(), Some("press, 000000000000000a"));
}
