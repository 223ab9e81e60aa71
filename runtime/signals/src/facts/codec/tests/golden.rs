//! Golden bytes: existing encodings stay readable, both of the known fact kinds and of the generic form for future
//! kinds.

use super::*;

/// Version 1: one hundred facts of every kind as a batch.
const VERSION_1: &[u8] = include_bytes!("../golden/batch.1.bin");

/// Version 128, in which tenants take 16 bytes: the same facts.
const VERSION_128: &[u8] = include_bytes!("../golden/batch.128.bin");

/// Facts of kind 7 as a batch of version 1.
const OTHERS_7: &[u8] = include_bytes!("../golden/others.7.bin");

/// The same facts as a batch of version 128.
const OTHERS_7_128: &[u8] = include_bytes!("../golden/others.7.128.bin");

/// A fact of kind 7 as a row of version 1: kind, what it is about, key and origin; version, stamp, time and content.
const ROW_7: (&[u8], &[u8]) = (
    b"\x07\x01\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xabk\0\0\0\x01\0\0\0\0\0\0\0\x02",
    b"\x01\x03\x04\x80\xd8\xc1\xa2\x8c\x34\x01c",
);

/// The same as a row of version 128.
const ROW_7_128: (&[u8], &[u8]) = (
    b"\x07\x01\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xab\xabk\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02",
    b"\x80\x03\x04\x80\xd8\xc1\xa2\x8c\x34\x01c",
);

/// Version 1: the same facts as a snapshot.
const SNAPSHOT_1: &[u8] = include_bytes!("../golden/snapshot.1.bin");

/// Version 128: the same facts as a snapshot.
const SNAPSHOT_128: &[u8] = include_bytes!("../golden/snapshot.128.bin");

fn golden_facts() -> Vec<Fact> {
    facts(0x601d, 100)
}

/// What kind 7 may look like: forty facts of it, about a signal or about none.
fn golden_others() -> Vec<Fact> {
    let mut random = fastrand::Rng::with_seed(0x601d);
    (0..40).map(|_| other(&mut random, 7)).collect()
}

#[test]
fn encoding_matches_the_golden_bytes() {
    let facts = golden_facts();
    let batch = packed(&facts, &[]);
    let snapshot = encode_snapshot(&facts);
    let others = packed(&golden_others(), &[]);
    let same = batch == VERSION_128 && others == OTHERS_7_128 && snapshot == SNAPSHOT_128;
    if !same {
        // A new version gets files of its own; these are written again only while it is being made.
        let to = std::env::temp_dir().join("anthill-golden-knowledge");
        std::fs::create_dir_all(&to).expect("a directory");
        for (name, bytes) in [
            ("batch.128", &batch),
            ("others.7.128", &others),
            ("snapshot.128", &snapshot),
        ] {
            std::fs::write(to.join(format!("{name}.bin")), bytes).expect("a file");
        }
    }
    assert!(same, "the format has changed: give it a version");
}

#[test]
fn version_1_stays_readable() {
    assert_eq!(
        decode_batch(VERSION_1, &[]).expect("a batch").facts,
        golden_facts()
    );
    assert_eq!(decode_snapshot(SNAPSHOT_1), Ok(golden_facts()));
}

#[test]
fn extension_fact_encoding_is_stable() {
    assert_eq!(
        decode_batch(OTHERS_7, &[]).expect("a batch").facts,
        golden_others()
    );
    let written = Fact::Other {
        origin: FactOrigin { tenant: 1, node: 2 },
        stamp: Stamp { inc: 3, seq: 4 },
        other: Box::new(ExtensionFact {
            kind: 7,
            at: 1_790_000_000_000,
            about: Some(SignalId::from_bytes([0xab; 16])),
            key: b"k".to_vec(),
            content: b"c".to_vec(),
        }),
    };
    let (key, value) = encode_row(&written);
    assert_eq!((key.as_slice(), value.as_slice()), ROW_7_128);
    assert_eq!(decode_row(&key, &value), Ok(written.clone()));
    assert_eq!(decode_row(ROW_7.0, ROW_7.1), Ok(written));
}

#[test]
fn batch_with_a_future_version_is_rejected_as_newer() {
    let mut bytes = VERSION_1.to_vec();
    bytes[0] = super::super::VERSION_END;
    assert_eq!(decode_batch(&bytes, &[]), Err(FactDecodeError::NewerVersion));
}
