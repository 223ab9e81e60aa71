//! Compatibility between versions: known kinds allow no extra bytes, and unknown kinds are accepted unchanged.

use super::super::bytes::{ByteReader, put_count};
use super::*;
use crate::facts::fact::{EXTENSION_CONTENT_BYTES_MAX, EXTENSION_KEY_BYTES_MAX};

/// The batch of these facts, where `change` may change each value's kind and body.
fn changed(facts: &[Fact], change: impl Fn(usize, &mut u8, &mut Vec<u8>)) -> Vec<u8> {
    let mut packer = BatchEncoder::new(&[]);
    for fact in facts {
        packer.push(fact);
    }
    let values = packer.values_len();
    let batch = packer.finish();
    let mut out = batch[..batch.len() - values].to_vec();
    let mut from = ByteReader::new(&batch[batch.len() - values..]);
    let mut place = 0;
    while !from.is_empty() {
        let mut kind = from.byte().expect("a kind");
        let length = from.varint_as().expect("a length");
        let mut body = from.take(length).expect("a body").to_vec();
        change(place, &mut kind, &mut body);
        out.push(kind);
        put_count(&mut out, body.len());
        out.extend_from_slice(&body);
        place += 1;
    }
    out
}

#[test]
fn trailing_byte_is_corruption_in_every_kind() {
    let written = mixed(31, 400);
    let bytes = changed(&written, |place, _, body| {
        if place % 2 == 1 {
            body.push(0);
        }
    });
    let batch = decode_batch(&bytes, &[]).expect("a batch");
    let whole: Vec<Fact> = written.iter().step_by(2).cloned().collect();
    assert_eq!(batch.facts, whole, "neighbours are taken");
    assert_eq!(batch.errors, vec![FactDecodeError::Malformed; 200]);
    for written in written {
        let (key, mut value) = encode_row(&written);
        value.push(0);
        assert_eq!(decode_row(&key, &value), Err(FactDecodeError::Malformed));
    }
}

#[test]
fn unknown_enum_tag_is_corruption() {
    let stamp = Stamp { inc: 1, seq: 1 };
    let by = FactOrigin { tenant: 1, node: 1 };
    let tomb = |target| Fact::Tomb {
        stamp,
        tomb: Tombstone {
            target,
            why: TombstoneReason::Erasure,
            by,
            at: 1,
        },
    };
    // A tombstone's body: a byte for the writer, one for its count, one for what its target is.
    for (place, fact) in [
        (2, tomb(TombstoneTarget::Tenant(1))),
        (2 + 1 + 16, tomb(TombstoneTarget::Tenant(1))),
        (19, tomb(TombstoneTarget::Signal(SignalId::from_bytes([1; 16])))),
    ] {
        let bytes = changed(&[fact], |_, _, body| body[place] = 3);
        let batch = decode_batch(&bytes, &[]).expect("a batch");
        assert_eq!(
            (batch.facts, batch.errors),
            (vec![], vec![FactDecodeError::Malformed])
        );
    }
}

#[test]
fn reserved_kinds_are_corruption() {
    let written = [other(&mut fastrand::Rng::with_seed(1), 9)];
    for refused in [0, 255] {
        let bytes = changed(&written, |_, kind, _| *kind = refused);
        assert_eq!(
            decode_batch(&bytes, &[]).expect("a batch").errors,
            [FactDecodeError::Malformed]
        );
        let (mut key, value) = encode_row(&written[0]);
        key[0] = refused;
        assert_eq!(decode_row(&key, &value), Err(FactDecodeError::Malformed));
    }
    for taken in [7, 127, 128, 254] {
        let bytes = changed(&written, |_, kind, _| *kind = taken);
        let batch = decode_batch(&bytes, &[]).expect("a batch");
        assert_eq!((batch.facts.len(), batch.errors.len()), (1, 0), "kind {taken}");
    }
}

#[test]
fn oversized_extension_fact_is_rejected() {
    let sized = |key, content| {
        let Fact::Other {
            origin,
            stamp,
            mut other,
        } = other(&mut fastrand::Rng::with_seed(1), 9)
        else {
            unreachable!("made so")
        };
        other.key = vec![1; key];
        other.content = vec![2; content];
        Fact::Other { origin, stamp, other }
    };
    let most = sized(EXTENSION_KEY_BYTES_MAX, EXTENSION_CONTENT_BYTES_MAX);
    assert_eq!(
        decode_batch(&packed(std::slice::from_ref(&most), &[]), &[])
            .expect("a batch")
            .facts,
        [most]
    );
    for long in [
        sized(EXTENSION_KEY_BYTES_MAX + 1, 1),
        sized(1, EXTENSION_CONTENT_BYTES_MAX + 1),
    ] {
        assert_eq!(check(&long), Err(FactDecodeError::TooLarge));
        assert_eq!(
            decode_batch(&packed(std::slice::from_ref(&long), &[]), &[])
                .expect("a batch")
                .errors,
            [FactDecodeError::TooLarge]
        );
        let (key, value) = encode_row(&long);
        assert_eq!(decode_row(&key, &value), Err(FactDecodeError::TooLarge));
    }
}

#[test]
fn distinct_entries_have_distinct_row_keys() {
    let mut random = fastrand::Rng::with_seed(2);
    let mut seen = BTreeMap::new();
    for _ in 0..20_000 {
        let kind = random.u8(7..10);
        let Fact::Other {
            origin,
            stamp,
            mut other,
        } = other(&mut random, kind)
        else {
            unreachable!("made so")
        };
        // Short keys that look like ids and origins.
        other.key = vec![random.u8(0..2); random.usize(0..40)];
        other.about = other.about.map(|_| SignalId::from_bytes([random.u8(0..2); 16]));
        let name = (other.kind, other.about, other.key.clone(), origin);
        let written = Fact::Other { origin, stamp, other };
        let before = seen.insert(row_key(&written), name.clone());
        assert!(before.is_none_or(|before| before == name));
    }
}
