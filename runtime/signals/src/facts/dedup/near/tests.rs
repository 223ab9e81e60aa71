//! Added plain words make a duplicate; a possible correction does not.

use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, Polarity, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;

use super::*;
use crate::facts::dedup::signal_id;

fn signal(polarity: Polarity, text: &str) -> Signal {
    let scope = "read/html".parse().expect("a scope");
    let body = SignalBody::Text {
        text: text.to_owned(),
    };
    Signal {
        id: signal_id(&scope, polarity, &body),
        scope,
        polarity,
        body,
        tokens: 10,
        trigger: Trigger::default(),
        parents: Vec::new(),
        author: FactOrigin { tenant: 1, node: 1 },
        born_in: None,
        created: Timestamp(0),
        bundle: BundleClass::default(),
        share: Visibility::Tenant,
        source: String::new(),
    }
}

#[test]
fn only_added_plain_words_make_a_duplicate() {
    let plain = "Send the questions about a late invoice to billing with -d and separate fields with \",\".";
    let is_same = |from, to| {
        is_near_duplicate(
            &signal(Polarity::Do, plain),
            &signal(Polarity::Do, &plain.replace(from, to)),
        )
    };
    assert!(is_same("invoice", "invoice directly") && is_same("the ", "") && is_same(".", ""));
    for (from, to) in [
        ("billing", "legal"),
        ("-d", "-D"),
        (",", ";"),
        ("and", "and never"),
        ("the", "3"),
        ("billing", "billing EU"),
        ("the", "only"),
    ] {
        assert!(!is_same(from, to), "{to}");
    }
    assert!(!is_near_duplicate(
        &signal(Polarity::Do, plain),
        &signal(Polarity::Avoid, plain)
    ));
}
