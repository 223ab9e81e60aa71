//! Tests that distinguish tool calls written as text from answers that only mention a call.

use anthill_contracts::ports::tool::EffectClass;
use serde_json::json;

use super::*;

mod fuzz;

const CALL: &str = r#"{"name": "stock", "arguments": {"part": "bolt"}}"#;

fn tools() -> [ToolSpec; 2] {
    [("search", "query"), ("stock", "part")].map(|(name, argument)| ToolSpec {
        name: name.to_owned(),
        description: String::new(),
        schema: json!({ "properties": { argument: {} } }).into(),
        effect: EffectClass::Read,
    })
}

#[test]
fn calls_in_the_formats_of_local_models_are_found() {
    for text in [
        r#"{"name": "stock", "arguments": {"part": "bolt"}"#,
        r#"{"thought": "Count.", "name": "stock", "arguments": {"part": "bolt"}}"#,
        "我来查一下。<tool_call>$call</tool_call>",
        "Ich sehe nach: <tool_call>$call</tool_call>",
        "<|channel|>commentary to=functions.stock <|message|>{}",
        "Action: stock\nAction Input: {\"part\": \"bolt\"}",
        "I'll check. One moment.\n```python\nstock(part=1)\n```",
        "$call",
        "```json\n$call\n```",
        "[$call, $call]",
        "$call\n$call",
        "I need to ask.\n\n<<<depot ID>>> \n{'type': 'stock', 'part': 'bolt'}\n",
        "<think>Hm.</think>\n$call",
        "<tool_call>\n$call\n</tool_call>",
        "One moment.\n<tool_call>\n$call\n</tool_call>\nThere are 7 in stock.",
        "I'll check that. <tool_call>$call</tool_call>",
        "<tool_call>\n{\"name\": \"stock\", \"argum",
        "Let me look it up:\n```json\n$call\n```",
        "{'name': 'stock', 'arguments': {'part': 'bolt', 'all': True}}",
        "stock {\n  \"part\": \"bolt\"\n}\n</think>\nDone.",
        "$call\nThere are 7 in stock.",
        "I'll ask the depot. They will know.\n\n$call\n\nPlease wait.",
        "I'll check the stock. It may be low.\n\n{\"part\": \"bolt\"}",
        "I'll ask the depot. They would know.\n\n```json\n$call\n```",
        "Ich sehe nach:\n```json\n$call\n```\nEinen Moment.",
        "Sure. <tool_call>$call</tool_call>",
        "```xml\n<tool_call>$call</tool_call>\n```",
        "I will check parts.md:\n$call",
        "<|tool_call|>[$call]",
        "[TOOL_CALLS]stock[ARGS]{}",
        r#"<|python_tag|>{"name": "stock", "parameters": {}}"#,
        "<function=stock>\n<parameter=part>bolt</parameter>\n</function>",
        "<function_calls>\n<invoke name=\"stock\">",
        "```tool_code\nprint(stock(part=\"bolt\"))\n```",
        r#"{"tool_calls": [{"type": "function", "function": $call}]}"#,
        r#"{"tool": "stock", "args": {}}"#,
        r#"{"name": "stock", "part": "bolt"}"#,
        r#"{"stock": {"part": "bolt"}}"#,
        r#"[stock(part="bolt")]"#,
        r#"stock {"part": "bolt"}"#,
        "stock {\n  \"part\": \"bolt\"\n}\n",
        "stock(\n  part=\"bolt\"\n)",
    ] {
        assert_eq!(
            find_called_tool(&text.replace("$call", CALL), &tools()),
            Some("stock"),
            "{text}"
        );
    }
}

#[test]
fn answers_that_discuss_a_call_stay_answers() {
    for text in [
        "## Request\n$call\nThis example returns the units.",
        "When calling stock, a client would send:\n$call",
        "[THINK]Maybe this.\n$call\nNo.[/THINK]Seven.",
        "Der Aufruf $call liefert den Bestand.",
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
        r#"{"name": "stock", "part": "bolt", "units": 120}"#,
        r#"{"stock": {"part": "bolt", "units": 120}}"#,
        r#"{"name": "stock"}"#,
        "Let me show an example:\n$call",
        "A client sends this:\n$call\nIt returns the units.",
        "```json\n$call\n```\nIt returns the units.",
        "Maybe this.\n$call\n</think>\nThere are 7.",
        "One part is out of stock.\n{\"part\": \"bolt\"}",
        "There are 120. I used the following call.\n\nstock(part=\"bolt\")",
        "Here is an example.\n$call\nIt returns the units.",
        "The fix:\n```python\nstock(part)\n```",
        "Größe: 7 × stock",
    ] {
        assert_eq!(
            find_called_tool(&text.replace("$call", CALL), &tools()),
            None,
            "{text}"
        );
    }
}

#[test]
fn call_shaped_contract_accepts_a_call_as_answer() {
    let contract = |schema: Value| Contract::new("answer", schema.into()).expect("it is a schema");
    let of_calls = contract(json!({ "type": "object", "properties": { "name": {}, "arguments": {} } }));
    assert_eq!(text_call_violation(CALL, &tools(), Some(&of_calls)), None);
    let found = text_call_violation(CALL, &tools(), Some(&contract(json!({ "type": "object" }))));
    let failure = found
        .as_ref()
        .and_then(violation_to_failure)
        .expect("an open object is no such role");
    assert!(failure.detail.contains("`stock` as text"), "{}", failure.detail);
}

#[test]
fn a_call_among_prose_does_not_become_a_json_output() {
    let open = Contract::new("answer", json!({ "type": "object" }).into()).expect("it is a schema");
    let text = format!("Here is the call: {CALL}. Please wait.");
    assert!(text_call_violation(&text, &tools(), Some(&open)).is_some());
    assert_eq!(text_call_violation(&text, &tools(), None), None);
}

#[test]
fn answer_may_match_arguments_but_not_follow_a_call() {
    let schema = json!({ "type": "object", "properties": { "part": {} }, "required": ["part"] });
    let contract = Contract::new("answer", schema.into()).expect("it is a schema");
    let is_rejected = |start: &str| {
        text_call_violation(
            &format!("{start}\n{{\"part\": \"nut\"}}"),
            &tools(),
            Some(&contract),
        )
        .is_some()
    };
    assert!(!is_rejected("I will name what is out of stock."));
    assert!(is_rejected(&format!("<tool_call>{CALL}</tool_call>")));
}

#[test]
fn bare_arguments_are_a_call_if_announced_or_delegating() {
    let tools = crate::lead_tools::specs();
    let entry = r#"{"name": "findings", "text": "7"}"#;
    assert_eq!(find_called_tool(entry, &tools), None);
    assert!(find_called_tool(&format!("Let's note that.\n\n{entry}"), &tools).is_some());
    assert_eq!(
        find_called_tool(r#"{"role": "market", "task": "Look."}"#, &tools),
        Some(DELEGATE)
    );
}
