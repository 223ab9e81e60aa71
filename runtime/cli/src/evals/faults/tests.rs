//! Tests of choosing the call that gets a fault, and of truncating text.

use super::*;

/// Strikes the first call that this trouble meets on this port.
pub(in crate::evals) fn striking(trouble: TroubleKind, port: FaultPort) -> EvalFaultInjector {
    EvalFaultInjector::new(trouble, &FaultCallCounts::from([((trouble, port), 1)]), 1)
}

/// The numbers of the calls that are struck of 8 on a port.
fn struck_of_eight(strikes: &EvalFaultInjector, port: FaultPort) -> Vec<usize> {
    let hits = (0..8).map(|number| strikes.should_inject(TroubleKind::Timeout, port, &number.to_string()));
    let hits: Vec<bool> = hits.collect();
    (0..8).filter(|number| hits[*number]).collect()
}

#[test]
fn the_seed_picks_one_call_per_port() {
    let counting = EvalFaultInjector::default();
    assert_eq!(struck_of_eight(&counting, FaultPort::Models), [0; 0]);
    assert_eq!(struck_of_eight(&counting, FaultPort::Tools), [0; 0]);
    let places = counting.call_counts();
    let struck = |seed| {
        let strikes = EvalFaultInjector::new(TroubleKind::Timeout, &places, seed);
        let models = struck_of_eight(&strikes, FaultPort::Models);
        assert_eq!(
            struck_of_eight(&strikes, FaultPort::Programs),
            [0; 0],
            "none was counted there"
        );
        assert_eq!(
            (models.len(), struck_of_eight(&strikes, FaultPort::Tools).len()),
            (1, 1)
        );
        assert_eq!(strikes.targets().len(), 2);
        models[0]
    };
    assert_eq!(struck(7), struck(7));
    let others: std::collections::BTreeSet<usize> = (0..32).map(struck).collect();
    assert!(others.len() > 4, "other seeds strike elsewhere: {others:?}");
}

#[test]
fn a_fault_without_counted_calls_has_no_target() {
    let places = FaultCallCounts::from([((TroubleKind::Timeout, FaultPort::Tools), 2)]);
    assert!(EvalFaultInjector::new(TroubleKind::Timeout, &places, 1).has_target());
    assert!(!EvalFaultInjector::new(TroubleKind::LostAnswer, &places, 1).has_target());
}

#[test]
fn truncation_ends_mid_line() {
    let check = |text, expected| assert_eq!(first_half(text), expected, "{text:?}");
    check("{\"a\": 1}", "{\"a\"");
    check("one\ntwo\n", "on");
    check("one\ntwo three\n", "one\ntwo");
    check("für", "f");
    check("a", "");
    check("", "");
}
