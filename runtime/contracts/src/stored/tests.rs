//! Tests of decoding stored records: current ones decode, newer ones are rejected as too new, and anything else is
//! corrupt.

use serde::Deserialize;
use serde_json::json;

use super::{decode, decode_json};
use crate::codes;
use crate::ports::store::StoreError;

#[derive(Debug, PartialEq, Eq, Deserialize)]
enum Colour {
    Red,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    size: u8,
    colour: Colour,
}

const KNOWN: Record = Record {
    size: 1,
    colour: Colour::Red,
};

fn code(decoded: Result<Record, StoreError>) -> &'static str {
    decoded.expect_err("it does not decode").code().id
}

#[test]
fn an_extra_field_or_an_unknown_variant_is_newer() {
    let packed = |value| rmp_serde::to_vec(&value).expect("it encodes");
    assert_eq!(decode("a record", &packed(json!([1, "Red"]))), Ok(KNOWN));
    for newer in [json!([1, "Red", true]), json!([1, "Blue"])] {
        assert_eq!(code(decode("a record", &packed(newer))), codes::DATA_TOO_NEW.id);
    }
    assert_eq!(
        decode_json("a record", br#"{"size":1,"colour":"Red"}"#),
        Ok(KNOWN)
    );
    for newer in [
        r#"{"size":1,"colour":"Red","age":2}"#,
        r#"{"size":1,"colour":"Blue"}"#,
    ] {
        assert_eq!(
            code(decode_json("a record", newer.as_bytes())),
            codes::DATA_TOO_NEW.id
        );
    }
}

#[test]
fn a_malformed_record_is_damaged() {
    let malformed: [&[u8]; 5] = [b"", b"x", b"\x90", b"\x92\x01\xa3Re", b"\x91\x01\x01"];
    for bytes in malformed {
        assert_eq!(
            code(decode("a record", bytes)),
            codes::DATA_CORRUPT.id,
            "{bytes:?}"
        );
    }
    for text in ["", "7", r#"{"age":2,"#] {
        assert_eq!(
            code(decode_json("a record", text.as_bytes())),
            codes::DATA_CORRUPT.id,
            "{text}"
        );
    }
}

#[test]
fn trailing_bytes_after_events_are_detected() {
    assert_eq!(super::decode_events(&[0x90]), Ok((Vec::new(), false)));
    for byte in 0..=u8::MAX {
        assert_eq!(super::decode_events(&[0x90, byte]), Ok((Vec::new(), true)));
    }
}
