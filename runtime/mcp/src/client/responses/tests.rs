//! Tests of malformed and noisy responses to a request with id 7.

use super::*;

const GOOD: &str = r#"{"jsonrpc":"2.0","id":7,"result":{"content":[{"type":"text","text":"good"}]}}"#;

fn read(text: &str) -> String {
    let pending = [RequestId::Number(7)];
    let messages =
        parse_message(text, &pending).map_or_else(|| salvage(text, &pending), |message| vec![message]);
    assert!(
        messages
            .iter()
            .all(|message| response_id(message) == pending.first()),
        "{text}"
    );
    json!(messages).to_string()
}

#[test]
fn a_long_integer_in_a_result_keeps_its_digits() {
    let result = GOOD.replace(
        "\"content\"",
        r#""structuredContent":{"sim":89014103211118510720},"content""#,
    );
    for text in [format!("[{result}]"), result] {
        assert!(read(&text).contains(r#""89014103211118510720""#), "{text}");
    }
}

#[test]
fn a_response_is_read_or_fails_its_request() {
    for text in [
        format!("working {{...{GOOD} done"),
        format!("[{GOOD}]"),
        format!("a log\n{}", GOOD.replace('{', "{\n")),
        GOOD.replace('7', "\"7\""),
        r#"{"jsonrpc":"2.0","id":7,"result":{"isError":false,"data":"good"}}"#.to_owned(),
    ] {
        assert!(read(&text).contains("good"), "{text}");
    }
    for text in [
        &GOOD[..50],
        &GOOD.replace("\"good\"", "NaN"),
        &GOOD.replace('7', "null"),
        r#"{"jsonrpc":"2.0","id":7}"#,
        r#"{"jsonrpc":"2.0","id":7,"error":"no"}"#,
    ] {
        assert!(read(text).contains("invalid response"), "{text}");
    }
}

#[test]
fn log_lines_are_not_mistaken_for_responses() {
    let earlier = GOOD.replace('7', "6");
    for text in [
        r#"{"id":7,"result":"started"}"#,
        r#"got {"jsonrpc":"2.0","id":7,"method":"tools/call"}"#,
        r#"upstream: {"jsonrpc":"2.0","id":7,"result":{"block":1}}"#,
        &earlier,
        &earlier[..50],
    ] {
        assert_eq!(read(text), "[]");
    }
}
