//! Tests of content parts in all common forms: text is joined, and reasoning is kept separate.

use serde_json::{Value, json};

use super::{ContentBuffer, DEPTH_MAX, REASONING_BYTES_MAX, REASONING_OPEN_TAG};

fn content(pieces: &[Value]) -> (ContentBuffer, String) {
    let mut content = ContentBuffer::default();
    let mut heard = String::new();
    for piece in pieces {
        content.push(piece, &mut |text| heard.push_str(text));
    }
    (content, heard)
}

#[test]
fn text_parts_are_joined_without_reasoning() {
    let (content, heard) = content(&[
        json!([{"type": "thinking", "thinking": [{"type": "text", "text": "hm"}]}]),
        json!([{"type": "text", "text": "a"}, "b", {"text": "c"}]),
        json!({"type": "output_text", "text": {"value": "d"}}),
        json!([{"type": "reasoning", "content": "hm"}, {"type": "image_url", "image_url": {"url": "x"}}]),
        json!("e"),
        json!(null),
        json!(5),
    ]);
    assert_eq!((content.text.as_str(), heard.as_str()), ("abcde", "abcde"));
    assert_eq!(content.reasoning_bytes(), 4);
    assert!(!content.refused);
    assert_eq!(content.into_text(), "abcde");
}

#[test]
fn refusal_parts_are_recognized() {
    let (content, _) = content(&[json!([{"type": "refusal", "refusal": "no"}])]);
    assert!(content.refused);
    assert_eq!(content.text, "no");
}

#[test]
fn marked_reasoning_replaces_missing_text() {
    let (mut only, _) = content(&[json!("  ")]);
    only.push_reasoning(&json!([{"type": "reasoning.text", "text": "{\"claims\": []}"}]));
    assert_eq!(only.into_text(), "<think>\n{\"claims\": []}");
    assert_eq!(ContentBuffer::default().into_text(), "");
}

#[test]
fn parts_nested_too_deeply_are_dropped() {
    let mut deep = json!("x");
    for _ in 0..DEPTH_MAX {
        deep = json!([deep]);
    }
    let (mut deepest, _) = content(std::slice::from_ref(&deep));
    deepest.push_reasoning(&deep);
    assert_eq!((deepest.text.as_str(), deepest.reasoning_bytes()), ("x", 1));
    let below = json!([deep]);
    let (mut beyond, _) = content(std::slice::from_ref(&below));
    beyond.push_reasoning(&below);
    assert_eq!((beyond.text.as_str(), beyond.reasoning_bytes()), ("", 0));
}

#[test]
fn stored_reasoning_is_limited() {
    let mut content = ContentBuffer::default();
    let long = json!("t".repeat(REASONING_BYTES_MAX));
    content.push_reasoning(&long);
    content.push_reasoning(&long);
    assert_eq!(content.reasoning_bytes(), 2 * REASONING_BYTES_MAX as u64);
    assert_eq!(
        content.into_text().len(),
        REASONING_OPEN_TAG.len() + REASONING_BYTES_MAX
    );
}
