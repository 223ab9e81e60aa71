//! Replies that are calls, and answers that only mention one.

use serde_json::json;

use super::*;

const CALL: &str = r#"{"name": "stock", "arguments": {"part": "bolt"}}"#;

fn tools() -> [String; 2] {
    ["search".to_owned(), "stock".to_owned()]
}

#[test]
fn calls_in_the_formats_of_local_models_are_found() {
    for text in [
        "$call",
        "```json\n$call\n```",
        "[$call, $call]",
        "$call\n$call",
        "<think>Hm.</think>\n$call",
        "<tool_call>\n$call\n</tool_call>",
        "One moment.\n<tool_call>\n$call\n</tool_call>\nThere are 7 in stock.",
        "I'll check that. <tool_call>$call</tool_call>",
        "<tool_call>\n{\"name\": \"stock\", \"argum",
        "Let me look it up:\n```json\n$call\n```",
        "<|tool_call|>[$call]",
        "[TOOL_CALLS]stock[ARGS]{}",
        r#"<|python_tag|>{"name": "stock", "parameters": {}}"#,
        "<function=stock>\n<parameter=part>bolt</parameter>\n</function>",
        "<function_calls>\n<invoke name=\"stock\">",
        "```tool_code\nprint(stock(part=\"bolt\"))\n```",
        r#"{"tool_calls": [{"type": "function", "function": $call}]}"#,
        r#"{"tool": "stock", "args": {}}"#,
        r#"[stock(part="bolt")]"#,
        r#"stock {"part": "bolt"}"#,
        "stock {\n  \"part\": \"bolt\"\n}\n",
        "stock(\n  part=\"bolt\"\n)",
    ] {
        assert_eq!(
            find(&text.replace("$call", CALL), &tools()),
            Some("stock"),
            "{text}"
        );
    }
}

#[test]
fn answers_that_discuss_a_call_stay_answers() {
    for text in [
        "To check a part, send $call.",
        "A client would send this:\n```json\n$call\n```",
        "I called $call, and there are 120.",
        "$call is the call that returned 120.",
        "The server expects `<tool_call>$call</tool_call>`.",
        "It looks like this:\n```\n<tool_call>\n$call\n</tool_call>\n```",
        "I will explain. The request was $call",
        "stock(part) returns the units in stock.",
        r#"{"answer": "120", "used": $call}"#,
        r#"{"name": "stock", "units": 120}"#,
        r#"{"name": "weather", "arguments": {"about": "stock"}}"#,
        "Größe: 7 × stock",
    ] {
        assert_eq!(find(&text.replace("$call", CALL), &tools()), None, "{text}");
    }
}

#[test]
fn a_role_whose_fields_are_those_of_a_call_may_answer_with_one() {
    let contract = |schema: Value| Contract::new("answer", schema.into()).expect("it is a schema");
    let of_calls = contract(json!({ "type": "object", "properties": { "name": {}, "arguments": {} } }));
    assert_eq!(violation(CALL, &tools(), Some(&of_calls)), None);
    let found = violation(CALL, &tools(), Some(&contract(json!({ "type": "object" }))));
    let failure = found
        .as_ref()
        .and_then(failure)
        .expect("an open object is no such role");
    assert!(failure.detail.contains("`stock` as text"), "{}", failure.detail);
}

#[test]
fn a_call_among_prose_does_not_become_a_json_output() {
    let open = Contract::new("answer", json!({ "type": "object" }).into()).expect("it is a schema");
    let text = format!("Here is the call:\n{CALL}\nPlease wait.");
    assert!(violation(&text, &tools(), Some(&open)).is_some());
    assert_eq!(violation(&text, &tools(), None), None);
}
