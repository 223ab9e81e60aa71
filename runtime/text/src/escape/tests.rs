//! Escaping loses nothing and hides nothing.

use serde_json::json;

use super::*;

#[test]
fn hidden_characters_are_escaped_and_the_json_stays_equal() {
    let hidden = "\u{1b}[2J\r\n\u{7f}\u{85}\u{9b}\u{a0}\u{ad}\u{61c}\u{200b}\u{200f}\u{2028}\u{202e}\u{2066}\
                  \u{34f}\u{115f}\u{17b4}\u{180b}\u{2800}\u{3164}\u{e000}\u{ffa0}\u{fe0f}\u{feff}\u{e0041}\u{e0100}";
    let value = json!({ hidden: [hidden] });
    for shown in [compact(&value), indented(&value).concat()] {
        assert!(shown.chars().all(|c| matches!(c, ' '..='~')), "{shown:?}");
        assert_eq!(serde_json::from_str::<Value>(&shown).expect("JSON"), value);
    }
}

#[test]
fn visible_text_is_kept() {
    let text = "Müller  paid 5 € 退款 नमस्ते 🙂";
    assert_eq!(quoted(text), format!("\"{text}\""));
}

#[test]
fn preview_reports_the_omitted_length() {
    assert_eq!(preview(&json!("äöü"), 5), "\"äöü\"");
    assert_eq!(preview(&json!("äöü"), 3), "\"äö… (2 more not shown)");
}
