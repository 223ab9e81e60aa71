//! Fuzz test: quoting causes no panic, keeps valid JSON valid, and adds nothing but quotes.

use anthill_kit::mutation::mutated;
use serde_json::Value;

use super::quote_long_integers;

const TEXTS: [&str; 2] = [
    r#"{"a\\": [89014103211118510720, -9223372036854775809], "é": "\"89014103211118510720"}"#,
    "[0.89014103211118510720, 89014103211118510720e-3, 18446744073709551615]",
];

#[test]
fn integers() {
    bolero::check!().for_each(|bytes: &[u8]| {
        for text in [&*String::from_utf8_lossy(bytes), &mutated(&TEXTS, bytes)] {
            let quoted = quote_long_integers(text);
            assert_eq!(quoted.replace('"', ""), text.replace('"', ""));
            if serde_json::from_str::<Value>(text).is_ok() {
                assert!(serde_json::from_str::<Value>(&quoted).is_ok(), "{quoted}");
                assert_eq!(quote_long_integers(&quoted), quoted);
            }
        }
    });
}
