//! Tests that journaled requests round-trip, and that their size grows only with a conversation's new messages.

use serde_json::json;

use super::*;

fn asked(texts: &[&str]) -> ModelRequest {
    let messages: Vec<_> = texts
        .iter()
        .map(|text| json!({"from": "user", "text": text}))
        .collect();
    let request = json!({
        "model": "builtin/extract", "system": "Be brief.", "messages": messages, "tools": [],
        "answer_schema": null, "answer_tokens_max": 10,
    });
    serde_json::from_value(request).expect("a request")
}

/// Keeps some requests one after the other, and reads each of them back.
fn kept(requests: &[ModelRequest]) -> Vec<usize> {
    let mut bodies: Vec<(Digest, Vec<u8>)> = Vec::new();
    for (position, request) in requests.iter().enumerate() {
        let before = bodies
            .last()
            .map(|(digest, _)| (*digest, &requests[position - 1]));
        let body = JournaledRequest::encode(request, before).expect("it is JSON");
        bodies.push((Digest::of(&body), body));
        assert_eq!(read(&bodies, position), *request, "request {position}");
    }
    bodies.iter().map(|(_, body)| body.len()).collect()
}

fn read(bodies: &[(Digest, Vec<u8>)], position: usize) -> ModelRequest {
    match serde_json::from_slice(&bodies[position].1).expect("a kept request") {
        JournaledRequest::Whole(request) => *request,
        JournaledRequest::Chained(_) => panic!("only a plain call has chains"),
        JournaledRequest::Added(addition) => {
            let earlier = bodies.iter().position(|(digest, _)| *digest == addition.after);
            let earlier = read(bodies, earlier.expect("it is kept"));
            addition.added_to(earlier).expect("it fits")
        }
    }
}

#[test]
fn a_conversation_is_stored_once() {
    let texts: Vec<String> = (0..50)
        .map(|turn| format!("{turn} {}", "word ".repeat(200)))
        .collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    let requests: Vec<ModelRequest> = (1..=50).map(|turns| asked(&texts[..turns])).collect();
    let bytes: usize = kept(&requests).iter().sum();
    let conversation: usize = texts.iter().map(|text| text.len()).sum();
    assert!(bytes < conversation * 3 / 2, "{bytes} for {conversation}");
}

#[test]
fn requests_with_edited_history_round_trip() {
    let mut other = asked(&["a", "left out", "c", "d"]);
    let mut all = vec![asked(&["a"]), asked(&["a", "b", "c"]), other.clone()];
    other.system = "Be long.".to_owned();
    all.extend([other, asked(&[]), asked(&["a"])]);
    kept(&all);
}

/// Journals of earlier versions hold every request as a whole, with its matter.
#[test]
fn a_legacy_whole_request_is_read() {
    let request = asked(&["a"]);
    let whole = serde_json::to_vec(&request).expect("it is JSON");
    let read: JournaledRequest = serde_json::from_slice(&whole).expect("a kept request");
    assert_eq!(read, JournaledRequest::Whole(Box::new(request)));
}
