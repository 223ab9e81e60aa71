//! Mapping of a receiver's HTTP response to the outcome of a call.

use std::time::Duration;

use anthill_kit::model_server::Response;
use serde_json::json;

use super::scripted::{KEYED, Scripted};

const IRREVERSIBLE: &str = "effect = \"irreversible\"\n";

fn status(status: u16, headers: &[(&str, &str)]) -> Response {
    let response = Response::json(status, &json!({}));
    headers
        .iter()
        .fold(response, |response, (name, value)| response.header(name, value))
}

#[test]
fn call_honors_retry_after() {
    for keys in [KEYED, IRREVERSIBLE, "effect = \"read\"\n"] {
        let responses = vec![
            status(429, &[]),
            status(503, &[("retry-after", "Sun, 06 Nov 1994 08:49:37 GMT")]),
            status(403, &[("x-ratelimit-remaining", "0"), ("x-ratelimit-reset", "2")]),
        ];
        let scripted = Scripted::new(keys, responses);
        let clock = anthill::boot::clock();
        scripted.run("run job.toml --strict", [json!({})]).ok();
        assert_eq!(scripted.receiver.calls().len(), 4, "{keys}");
        assert!(clock.mono() >= Duration::from_secs(2), "{keys}");
    }
}

#[test]
fn only_an_ambiguous_response_leaves_a_call_in_doubt() {
    let body = |body| Response::json(200, &body);
    let ok = "success = { at = \"/ok\" }";
    let no_errors = "success = { at = \"/errors\", is = false }";
    for (keys, response, state) in [
        ("", status(429, &[("retry-after", "7200")]), "failed"),
        ("", status(403, &[]), "failed"),
        ("", status(503, &[]), "in_doubt"),
        (ok, body(json!({ "ok": true })), "done"),
        (ok, body(json!({ "ok": false })), "failed"),
        (ok, Response::status(200, "text/html", "Sign in"), "in_doubt"),
        (
            "success = { at = \"/status\", is = \"paid\" }",
            body(json!({ "status": "pending" })),
            "in_doubt",
        ),
        (ok, body(json!({ "ok": 0 })), "failed"),
        (no_errors, body(json!({ "data": 1 })), "done"),
        (no_errors, body(json!({ "errors": ["no"] })), "failed"),
        (
            "success = { at = \"/status\", is = \"paid\", refused = [\"declined\"] }",
            body(json!({ "status": "declined" })),
            "failed",
        ),
    ] {
        let scripted = Scripted::new(&format!("{IRREVERSIBLE}{keys}"), vec![response]);
        scripted.run("run job.toml", [json!({})]);
        assert_eq!(scripted.states(), [state], "{keys}");
        assert_eq!(scripted.receiver.calls().len(), 1);
    }
}

#[test]
fn a_body_can_be_a_form() {
    let scripted = Scripted::new(&format!("{KEYED}form = true"), Vec::new());
    let arguments = json!({ "amount": 5, "items": [{ "name": "a&b" }] });
    scripted.run("run job.toml", [arguments]).ok();
    let call = &scripted.receiver.calls()[0];
    assert_eq!(
        call.header("content-type"),
        Some("application/x-www-form-urlencoded")
    );
    assert_eq!(call.bytes(), b"amount=5&items%5B0%5D%5Bname%5D=a%26b");
}
