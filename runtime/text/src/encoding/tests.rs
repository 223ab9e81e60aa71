//! Text round-trips through every encoding, and decoded positions map back to byte offsets.

use super::*;

#[test]
fn encodings_have_unique_names_and_round_trip_ascii() {
    let mut names: Vec<&str> = Encoding::ALL.iter().map(|encoding| encoding.name()).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), Encoding::ALL.len());
    for encoding in Encoding::ALL {
        let bytes = encode("Ants.", *encoding).expect("plain letters stand in any encoding");
        assert_eq!(
            decode(&bytes, *encoding).as_deref(),
            Some("Ants."),
            "{encoding:?}"
        );
        let decoded = DecodedText::new(bytes.clone(), *encoding).expect("it is text");
        assert_eq!(
            (decoded.source_start(1), decoded.source_end(5)),
            (bytes.len() / 5, bytes.len())
        );
        assert_eq!(
            serde_name(*encoding),
            encoding.name(),
            "a brief and its label use one name"
        );
    }
}

fn serde_name(encoding: Encoding) -> String {
    serde_json::to_value(encoding)
        .ok()
        .and_then(|value| value.as_str().map(str::to_owned))
        .expect("an encoding is written as its name")
}

#[test]
fn web_encoding_labels_are_recognized() {
    assert_eq!(from_label("GBK"), Some(Encoding::Gb18030));
    assert_eq!(from_label("sjis"), Some(Encoding::ShiftJis));
    assert_eq!(from_label("iso-8859-1"), Some(Encoding::Windows1252));
    assert_eq!(from_label("utf8"), Some(Encoding::Utf8));
    assert_eq!(from_label("klingon"), None);
}

#[test]
fn invalid_byte_sequences_are_rejected() {
    assert_eq!(decode(b"\xff", Encoding::Utf8), None);
    assert_eq!(decode(b"\x81", Encoding::ShiftJis), None);
    assert_eq!(decode(b"\x00\xd8", Encoding::Utf16Le), None);
    assert_eq!(encode("\u{20ac}", Encoding::Latin1), None);
    assert!(decodes_to(b"\xe4", "\u{e4}", &[Encoding::Utf8, Encoding::Latin1]));
    assert!(!decodes_to(b"\xe4", "\u{e5}", Encoding::ALL));
}
