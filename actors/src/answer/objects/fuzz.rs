//! Fuzz test: only JSON objects are extracted from arbitrary text, and the work per byte is bounded.

use super::objects;

/// How often each byte may be looked at.
const LOOKS_MAX: u64 = 16;

/// Looks that even an empty text may take.
const LOOKS_BASE: u64 = 256;

#[test]
fn answers() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        let found = objects(&text);
        assert!(
            found.bytes_scanned <= LOOKS_MAX * text.len() as u64 + LOOKS_BASE,
            "{} looks at {} bytes",
            found.bytes_scanned,
            text.len()
        );
        assert!(found.values.iter().all(serde_json::Value::is_object));
        assert!(!found.values.is_empty() || found.error.is_some());
    });
}
