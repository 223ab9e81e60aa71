//! Tests that secret references round-trip, and that invalid input is rejected without being echoed.

use super::*;

#[test]
fn references_parse_and_literal_values_are_rejected() {
    for text in ["env:API_KEY", "file:/run/secrets/key"] {
        let secret: SecretRef = text.parse().expect("a reference");
        assert_eq!(secret.to_string(), text);
    }
    for text in ["sk-live-123", "env:", "file:key", "env:A=B", "vault:x"] {
        let refused = text.parse::<SecretRef>().expect_err("no reference");
        // The words are the same for every text, so none of it is in them.
        assert_eq!(
            refused,
            "invalid secret: expected `env:NAME` or `file:/PATH`, never the value itself"
        );
    }
}
