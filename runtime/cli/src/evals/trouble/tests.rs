//! Tests of choosing the call that gets a fault, and of truncating text.

use super::*;

/// Strikes the first call that this trouble meets on this port.
pub(in crate::evals) fn striking(trouble: TroubleKind, port: Port) -> Strikes {
    Strikes::under(trouble, &Places::from([((trouble, port), 1)]), 1)
}

/// The numbers of the calls that are struck of 8 on a port.
fn struck_of_eight(strikes: &Strikes, port: Port) -> Vec<usize> {
    let hits = (0..8).map(|number| strikes.hits(TroubleKind::Timeout, port, &number.to_string()));
    let hits: Vec<bool> = hits.collect();
    (0..8).filter(|number| hits[*number]).collect()
}

#[test]
fn one_call_is_struck_on_each_port_and_the_seed_says_which() {
    let counting = Strikes::default();
    assert_eq!(struck_of_eight(&counting, Port::Models), [0; 0]);
    assert_eq!(struck_of_eight(&counting, Port::Tools), [0; 0]);
    let places = counting.places();
    let struck = |seed| {
        let strikes = Strikes::under(TroubleKind::Timeout, &places, seed);
        let models = struck_of_eight(&strikes, Port::Models);
        assert_eq!(
            struck_of_eight(&strikes, Port::Programs),
            [0; 0],
            "none was counted there"
        );
        assert_eq!(
            (models.len(), struck_of_eight(&strikes, Port::Tools).len()),
            (1, 1)
        );
        assert_eq!(strikes.struck().len(), 2);
        models[0]
    };
    assert_eq!(struck(7), struck(7));
    let others: std::collections::BTreeSet<usize> = (0..32).map(struck).collect();
    assert!(others.len() > 4, "other seeds strike elsewhere: {others:?}");
}

#[test]
fn a_trouble_that_was_not_counted_has_no_target() {
    let places = Places::from([((TroubleKind::Timeout, Port::Tools), 2)]);
    assert!(Strikes::under(TroubleKind::Timeout, &places, 1).has_target());
    assert!(!Strikes::under(TroubleKind::LostAnswer, &places, 1).has_target());
}

#[test]
fn half_a_text_ends_within_a_line() {
    let check = |text, expected| assert_eq!(first_half(text), expected, "{text:?}");
    check("{\"a\": 1}", "{\"a\"");
    check("one\ntwo\n", "on");
    check("one\ntwo three\n", "one\ntwo");
    check("für", "f");
    check("a", "");
    check("", "");
}
