//! Tests of extracting JSON answers from reasoning, drafts, code fences and prose.

use anthill_kit::extent::extent;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{MARKER_BYTES_MAX, ReasoningMarker, marker_at, objects};

/// The last object, which is the answer.
fn last(text: &str) -> Option<Value> {
    objects(text).values.pop()
}

#[track_caller]
fn check(text: &str) {
    assert_eq!(last(text), Some(json!({"a": 1})), "{text}");
}

#[track_caller]
fn check_none(text: &str, flaw: &str) {
    let found = objects(text);
    assert_eq!(found.values, Vec::<Value>::new(), "{text}");
    assert!(
        found.error.as_deref().is_some_and(|said| said.contains(flaw)),
        "{found:?}"
    );
}

#[test]
fn text_before_a_reasoning_end_marker_is_dropped() {
    for end in [
        "</think>",
        "</thinking>",
        "</THOUGHTS>",
        "</reasoning>",
        "</seed:think>",
        "[/THINK]",
        "[/reasoning]",
        "◁/think▷",
        "<|/think|>",
        "<|end_of_thought|>",
        "<|thinking_end|>",
        "<|channel|>final<|message|>",
        "<|end|><|start|>assistant<|channel|> final <|constrain|>json<|message|>",
        "assistantfinal",
    ] {
        check(&format!("maybe {{\"draft\": 0}} or so\n{end}\n\n{{\"a\": 1}}"));
        check(&format!("{{\"draft\": 0}}{end}```json\n{{\"a\": 1}}\n```"));
        let only = objects(&format!("maybe {{\"draft\": 0}} or so\n{end}\n"));
        assert_eq!(only.values, Vec::<Value>::new(), "{end}");
    }
    check(
        "<|channel|>analysis<|message|>{\"draft\": 0}<|end|><|start|>assistant<|channel|>final<|message|>{\"a\": 1}",
    );
    check("one {\"d\": 0}</think> two {\"d\": 2}</think>{\"a\": 1}");
}

#[test]
fn reasoning_blocks_are_dropped_at_any_position() {
    for (begin, end) in [
        ("<think>", "</think>"),
        ("[THINK]", "[/THINK]"),
        ("◁think▷", "◁/think▷"),
        ("<|begin_of_thought|>", "<|end_of_thought|>"),
    ] {
        check(&format!("{begin}{{\"draft\": 0}}{end}{{\"a\": 1}}"));
        check(&format!(
            "{{\"a\": 1}}\n{begin}was that right? {{\"draft\": 0}} no{end}\n"
        ));
        check(&format!("{{\"a\": 1}} {begin} hm {{\"draft\": 0}} no"));
        check(&format!(
            "{begin} the end was forgotten\n```json\n{{\"a\": 1}}\n```\n"
        ));
        check_none(
            &format!("{begin} a draft {{\"draft\": 0}} and more words"),
            "no JSON object",
        );
    }
}

#[test]
fn markers_and_braces_in_strings_are_ignored() {
    let quoted = json!({"a": "write </think> or } or <|channel|>final<|message|> {\" here"});
    assert_eq!(last(&quoted.to_string()), Some(quoted.clone()));
    assert_eq!(last(&format!("no</think>{quoted}")), Some(quoted));
    check("[1] is a footnote, (see below), <b>bold</b> and List<Thing> {\"a\": 1}");
    check("the user asks for (reasoning) and <reason to> think {\"a\": 1} (thinking)");
}

#[test]
fn an_overlong_marker_is_ignored() {
    let marker = |bytes: usize| format!("<{:x<width$}>", "think", width = bytes - "<>".len());
    assert_eq!(
        marker_at(&marker(MARKER_BYTES_MAX)),
        Some((ReasoningMarker::Begin, MARKER_BYTES_MAX))
    );
    assert_eq!(marker_at(&marker(MARKER_BYTES_MAX + 1)), None);
}

#[test]
fn the_last_object_is_taken_with_or_without_a_fence() {
    check("{\"draft\": 0} and then {\"a\": 1}, which is final.");
    check("```json\n{\"draft\": 0}\n```\n{\"a\": 1}");
    check("{\"draft\": 0}\n```\n{\"a\": 1}\n```");
    check("I use {braces} and {\"half\": [1, ...] and {\"a\": 1}");
    check("[{\"a\": 1}]");
    check("{\"a\": 1} and a brace {");
    check("my [reasoning]: {\"a\": 1} is it");
    check("\u{feff}{\"a\": 1}\u{0}");
}

#[test]
fn errors_describe_missing_incomplete_or_invalid_json() {
    check_none("no answer", "no JSON object");
    check_none("", "no JSON object");
    check_none("{\"a\": 1, \"b", "is incomplete");
    check_none("{\"draft\": 0} {\"a\": [{\"b\": 1}, ", "is incomplete");
    check_none("{a} {\"a\": tru} {b}", "not valid JSON");
}

/// A draft won over the answer that was to replace it, because that one had a flaw in its JSON.
#[test]
fn a_draft_never_replaces_a_malformed_answer() {
    for broken in [
        r#"{"a": "the "best" one"}"#,
        r#"{"a": [{"b": "c" "d": {"e": 1}}]}"#,
        "{'a': 1}",
        "{a: 1}",
        r#"{"b": {"draft": 1}, "a": tru}"#,
        r#"{"a": 7, ...}"#,
        r#"{"a": 7, "b": [...]}"#,
        r#"{\"a\": 7}"#,
    ] {
        for draft in [
            "maybe {\"draft\": 0}, no:\n",
            "<think>{\"draft\": 0}</think> {\"draft\": 1} ",
        ] {
            let found = objects(&format!("{draft}{broken}"));
            let is_draft = |value: &Value| value.get("draft").is_some();
            assert!(!found.values.iter().any(is_draft), "{broken}: {found:?}");
            let flaw = found.error.unwrap_or_default();
            assert!(flaw.contains("not valid JSON"), "{broken}: {flaw}");
        }
        check(&format!("{broken} was wrong, so: {{\"a\": 1}}"));
        check(&format!("{broken}</think>{{\"a\": 1}}"));
        check(&format!("{{\"a\": 1}} <think> or {broken}? no"));
    }
    for form in ["{\"a\": [...]}", "{\"a\": …}", "{x}", "{ 1, 2 }"] {
        check(&format!("{{\"a\": 1}} has the form {form} as asked"));
    }
}

#[test]
fn a_part_of_a_malformed_or_abbreviated_answer_is_no_candidate() {
    for broken in [
        r#"{"name": "the "best" one", "home": {"town": "Ulm"}}"#,
        r#"{name: "Ann", children: [{"name": "Bo"}]}"#,
        r#"{"a": tru, "b": {"c": fals}, "d": {"e": 1}, "f": 2}"#,
        r#"{"name": "Ann", "children": [{"name": "Bo"}, ...], "home": {"town": "Ulm"}}"#,
        r#"{"code": "}", "name": "the "best"", "children": [1, {"name": "Bo"}]"#,
        r#"<think>{"name": hm</think>{größe: 1, child: {"name": "Bo"}}"#,
        r#"{'full name': 'Ann', 'child': {"name": "Bo"}, 'age': 7}"#,
        "{ // the person\n\"name\": \"Ann\", \"child\": {\"name\": \"Bo\"}}",
    ] {
        check_none(broken, "not valid JSON");
        check(&format!("{broken} was wrong, so: {{\"a\": 1}}, as asked"));
    }
    let outline = r#"{"children": [...], "home": {"town": "Ulm"}}"#;
    check_none(outline, "no JSON object");
    check(&format!("{outline} is filled in as {{\"a\": 1}}"));
    check_none(r#"Like {"draft": 0} or {"a": ...}, {"a": 1}"#, "no JSON object");
    check(r#"{"a": oops, so I start again: {"a": 1}"#);
    check("{\"a\": 1} is what `if (x) { // test` returns");
}

/// Texts that make a careless search read the same bytes again and again.
fn hard(length: usize) -> Vec<String> {
    let repeated = |piece: &str| piece.repeat(length / piece.len());
    vec![
        repeated("{"),
        repeated("{\"a\":"),
        repeated("{\"a\":{\"b\":[\"some longer words between\"],\"c\":"),
        repeated("{\"a\":\"{"),
        repeated("{}"),
        repeated("<think>"),
        repeated("</think"),
        repeated("<|channel|>"),
        repeated("{\"a\": x"),
        repeated("[{\"a\": 1},"),
        format!("{}{}", repeated("{\"a\": ["), repeated("x")),
        repeated("\n{\n\"a\":\n{\n"),
    ]
}

#[test]
fn work_grows_linearly_with_the_text() {
    let size = extent(20_000, 40_000);
    for (small, large) in hard(size).iter().zip(hard(2 * size)) {
        let once = objects(small).bytes_scanned;
        let twice = objects(&large).bytes_scanned;
        assert!(twice * 2 <= once * 5, "{once} -> {twice}: {small:.60}");
    }
}

proptest! {
    #[test]
    fn any_text_is_searched_in_bounded_work(text in "([{}\\[\\]\":a1 ,<>/|]|think|channel|final|◁|▷|\\n){0,400}") {
        let found = objects(&text);
        prop_assert!(found.bytes_scanned <= 200 * (text.len() as u64 + 1));
        prop_assert!(!found.values.is_empty() || found.error.is_some());
    }

    #[test]
    fn the_answer_behind_thoughts_is_always_found(thoughts in "[^\\x00]{0,200}") {
        // Thoughts may hold anything but an object that begins and never ends.
        let found = last(&format!("{}\n</think>{{\"a\": 1}}", thoughts.replace('{', "(")));
        prop_assert_eq!(found, Some(json!({"a": 1})));
    }
}
