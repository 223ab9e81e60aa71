//! JSON-like data is distinguished from text that resembles it.

use super::is_json_like;

#[test]
fn json_and_its_relatives_are_data() {
    for text in [
        r#"{"a": [1, -2.5e3, null, "x\"y", {}], "b": {"c": true}}"#,
        "{\"a\": 1}\n{\"a\": 2}\n",
        "[\"a\", \"b\"]",
        "// A remark.\n{name: 'x', /* one */ list: [1, 2,],}\n",
        "{\"a\": \"it's [so\"}",
        "",
    ] {
        assert!(is_json_like(text.as_bytes()), "{text}");
    }
}

#[test]
fn text_resembling_json_is_not_data() {
    for text in [
        "{draft}\nAnts find food.",
        "{{Infobox insect\n| name = Ant\n}}\nAnts find food.",
        "{% include 'head' %}\n# Ants",
        "[{note}] Ants find food.",
        "Error 500: the server is busy.",
        "500 is what the server said",
        "{\"a\": \"never closed}\n{\"a\": 1}",
        "{\"a\": [1, 2}",
        "{\"a\" 1}",
        "{\"a\": 1",
        "]",
        "{\"a\": }",
    ] {
        assert!(!is_json_like(text.as_bytes()), "{text}");
    }
}
