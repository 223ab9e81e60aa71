//! Oversized lists and strings are rejected by their length prefix, before they are read.

use std::collections::BTreeMap;

use super::*;
use crate::facts::codec::tests;

/// Writes some signal after a change, and reads it again.
fn changed(change: impl FnOnce(&mut Signal)) -> Result<(), FactDecodeError> {
    let mut written = tests::signal(&mut fastrand::Rng::with_seed(1), FactOrigin::default());
    change(&mut written);
    let mut bytes = Vec::new();
    put_signal(&mut bytes, &written);
    let read = read_signal(&mut ByteReader::new(&bytes), written.id, written.author)?;
    assert_eq!(read, written);
    Ok(())
}

#[test]
fn oversized_list_is_rejected() {
    for (count, expected) in [(LIST_MAX, Ok(())), (LIST_MAX + 1, Err(FactDecodeError::TooLarge))] {
        let names = (0..count).map(|place| (place.to_string(), String::new()));
        let require: BTreeMap<String, String> = names.collect();
        let parents = vec![SignalId::from_bytes([1; 16]); count];
        let read = [
            changed(|signal| signal.trigger.require = require),
            changed(|signal| signal.trigger.terms = vec![1; count]),
            changed(|signal| signal.parents = parents),
        ];
        assert_eq!(read, [expected; 3]);
    }
}

#[test]
fn oversized_text_is_rejected() {
    for (length, expected) in [
        (TEXT_BYTES_MAX, Ok(())),
        (TEXT_BYTES_MAX + 1, Err(FactDecodeError::TooLarge)),
    ] {
        let text = || "x".repeat(length);
        let action = |schema: String, args: String| {
            changed(|signal| signal.body = SignalBody::Action { schema, args })
        };
        let requiring = |name: String, value: String| {
            changed(|signal| signal.trigger.require = BTreeMap::from([(name, value)]))
        };
        let read = [
            changed(|signal| signal.body = SignalBody::Text { text: text() }),
            action(text(), String::new()),
            action(String::new(), text()),
            requiring(text(), String::new()),
            requiring(String::new(), text()),
            changed(|signal| signal.source = text()),
        ];
        assert_eq!(read, [expected; 6]);
    }
}
