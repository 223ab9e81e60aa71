//! Tests of content parts in all common forms: text is joined, and reasoning is kept separate.

use serde_json::{Value, json};

use super::{Content, DEPTH_MAX, THOUGHTS_BEGIN, THOUGHTS_BYTES_MAX};

fn content(pieces: &[Value]) -> (Content, String) {
    let mut content = Content::default();
    let mut heard = String::new();
    for piece in pieces {
        content.take(piece, &mut |text| heard.push_str(text));
    }
    (content, heard)
}

#[test]
fn parts_of_text_are_joined_and_thoughts_are_not_text() {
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
    assert_eq!(content.thought_bytes(), 4);
    assert!(!content.refused);
    assert_eq!(content.into_text(), "abcde");
}

#[test]
fn refusals_are_known_as_such() {
    let (content, _) = content(&[json!([{"type": "refusal", "refusal": "no"}])]);
    assert!(content.refused);
    assert_eq!(content.text, "no");
}

#[test]
fn thoughts_stand_in_for_a_missing_text_and_are_marked() {
    let (mut only, _) = content(&[json!("  ")]);
    only.think(&json!([{"type": "reasoning.text", "text": "{\"claims\": []}"}]));
    assert_eq!(only.into_text(), "<think>\n{\"claims\": []}");
    assert_eq!(Content::default().into_text(), "");
}

#[test]
fn parts_below_the_deepest_level_are_left_out() {
    let mut deep = json!("x");
    for _ in 0..DEPTH_MAX {
        deep = json!([deep]);
    }
    let (mut deepest, _) = content(std::slice::from_ref(&deep));
    deepest.think(&deep);
    assert_eq!((deepest.text.as_str(), deepest.thought_bytes()), ("x", 1));
    let below = json!([deep]);
    let (mut beyond, _) = content(std::slice::from_ref(&below));
    beyond.think(&below);
    assert_eq!((beyond.text.as_str(), beyond.thought_bytes()), ("", 0));
}

#[test]
fn the_length_of_thoughts_is_bounded() {
    let mut content = Content::default();
    let long = json!("t".repeat(THOUGHTS_BYTES_MAX));
    content.think(&long);
    content.think(&long);
    assert_eq!(content.thought_bytes(), 2 * THOUGHTS_BYTES_MAX as u64);
    assert_eq!(
        content.into_text().len(),
        THOUGHTS_BEGIN.len() + THOUGHTS_BYTES_MAX
    );
}
