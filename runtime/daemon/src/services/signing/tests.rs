//! A signature covers the id, the time and the body, and any one of several secrets verifies it.

use super::*;

fn secrets(letters: &[&str]) -> WebhookSecrets {
    let key = |letter: &&str| {
        parse_key(&format!("whsec_{}", letter.repeat(32)), SignatureForm::Standard).expect("valid test data")
    };
    WebhookSecrets(letters.iter().map(key).collect())
}

#[test]
fn only_a_fresh_unchanged_message_verifies() {
    let signature = secrets(&["a", "b"]).sign("msg_1", "1000", b"{}");
    let verifies = |letter, id: &str, body: &[u8], now: u64| {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("webhook-id", id),
            ("webhook-timestamp", "1000"),
            ("webhook-signature", &signature),
        ] {
            headers.insert(name, value.parse().expect("valid test data"));
        }
        secrets(&["z", letter])
            .verify(SignatureForm::Standard, &headers, body, Timestamp(now * 1000))
            .is_some()
    };
    assert!(verifies("a", "msg_1", b"{}", 1300) && verifies("b", "msg_1", b"{}", 700));
    assert!(!verifies("c", "msg_1", b"{}", 1000));
    assert!(!verifies("a", "msg_2", b"{}", 1000));
    assert!(!verifies("a", "msg_1", b"{ }", 1000));
    assert!(!verifies("a", "msg_1", b"{}", 1301) && !verifies("a", "msg_1", b"{}", 699));
}

#[test]
fn a_short_or_plain_secret_is_invalid() {
    for secret in ["whsec_YWJj", "correct horse battery staple and more"] {
        assert!(parse_key(secret, SignatureForm::Standard).is_none());
    }
}

#[test]
fn svix_headers_are_accepted_as_standard_headers() {
    let secrets = secrets(&["a"]);
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("svix-id", "one"),
        ("svix-timestamp", "1"),
        ("svix-signature", &secrets.sign("one", "1", b"{}")),
    ] {
        headers.insert(name, value.parse().expect("a header"));
    }
    assert_eq!(
        secrets.verify(SignatureForm::Standard, &headers, b"{}", Timestamp(0)),
        Some("one")
    );
}
