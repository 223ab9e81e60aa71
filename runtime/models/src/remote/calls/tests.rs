//! Tests of assembling streamed tool calls: they are never merged, dropped, or sent back in a form that providers
//! reject.

use anthill_contracts::ports::model::{Message, ModelRequest};
use anthill_contracts::ports::tool::{EffectClass, ToolCall, ToolSpec};
use serde_json::{Map, Value, json};

use super::{CALLS_MAX, ID_CHARS_MAX, NAME_CHARS_MAX, ToolCallAssembler, ToolCallFragment, normalize};

fn request() -> ModelRequest {
    let tool = |name: &str| ToolSpec {
        name: name.to_owned(),
        description: String::new(),
        schema: json!({}).into(),
        effect: EffectClass::Read,
    };
    ModelRequest {
        model: "test/m".parse().expect("a name"),
        system: String::new(),
        messages: Vec::new(),
        tools: vec![tool("read_file"), tool("search")],
        answer_schema: None,
        answer_tokens_max: 10,
        ..ModelRequest::default()
    }
}

/// What becomes of pieces, each `[index, id, name, arguments]`: id, name and arguments.
fn made(pieces: &[Value]) -> Vec<(String, String, Value)> {
    let mut calls = ToolCallAssembler::default();
    for piece in pieces {
        let piece = ToolCallFragment {
            index: piece[0].as_u64(),
            id: piece[1].as_str(),
            name: piece[2].as_str(),
            args: Some(&piece[3]),
            raw: None,
        };
        calls.push(piece).expect("few calls");
    }
    let calls = normalize(&request(), calls.finish());
    calls
        .into_iter()
        .map(|call| (call.call, call.tool, call.args))
        .collect()
}

fn check(pieces: &[Value], expected: &[(&str, &str, Value)]) {
    let expected: Vec<_> = expected
        .iter()
        .map(|(id, name, args)| ((*id).to_owned(), (*name).to_owned(), args.clone()))
        .collect();
    assert_eq!(made(pieces), expected, "{pieces:?}");
}

const A: &str = "{\"path\": \"a.md\"}";
const B: &str = "{\"path\": \"b.md\"}";

fn a() -> Value {
    json!({"path": "a.md"})
}

fn b() -> Value {
    json!({"path": "b.md"})
}

#[test]
fn well_formed_fragments_assemble_into_calls() {
    check(
        &[
            json!([0, "x", "read_file", ""]),
            json!([0, null, null, "{\"path\":"]),
            json!([0, null, null, " \"a.md\"}"]),
        ],
        &[("x", "read_file", a())],
    );
    check(
        &[json!([1, "y", "search", B]), json!([0, "x", "read_file", A])],
        &[("x", "read_file", a()), ("y", "search", b())],
    );
}

#[test]
fn calls_that_share_an_index_or_an_id_stay_apart() {
    let both = [("x", "read_file", a()), ("y", "read_file", b())];
    check(
        &[json!([0, "x", "read_file", A]), json!([0, "y", "read_file", B])],
        &both,
    );
    check(
        &[
            json!([null, "x", "read_file", A]),
            json!([null, "y", "read_file", B]),
        ],
        &both,
    );
    let fresh = [("x", "read_file", a()), ("call_0", "read_file", b())];
    check(
        &[json!([0, "x", "read_file", A]), json!([1, "x", "read_file", B])],
        &fresh,
    );
    check(
        &[json!([0, "x", "read_file", A]), json!([0, "x", "read_file", B])],
        &fresh,
    );
    let none = [("call_0", "read_file", a()), ("call_1", "read_file", b())];
    check(
        &[json!([0, null, "read_file", A]), json!([0, null, "read_file", B])],
        &none,
    );
    check(
        &[
            json!([null, null, "read_file", A]),
            json!([null, "", "read_file", B]),
        ],
        &none,
    );
    // Without indices, ids say which call goes on.
    check(
        &[
            json!([null, "x", "read_file", "{\"path\""]),
            json!([null, "y", "read_file", "{\"path\""]),
            json!([null, "x", null, ": \"a.md\"}"]),
            json!([null, "y", null, ": \"b.md\"}"]),
        ],
        &both,
    );
}

#[test]
fn repeated_fragments_count_once() {
    let once = [("x", "read_file", a())];
    let first = "{\"path\"";
    let second = ": \"a.md\"}";
    check(
        &[
            json!([0, "x", "read_file", first]),
            json!([0, "x", "read_file", second]),
        ],
        &once,
    );
    check(
        &[json!([0, "x", "read_file", first]), json!([0, "z", null, second])],
        &once,
    );
    check(
        &[
            json!([0, "x", "read_file", first]),
            json!([0, null, null, second]),
            json!([0, "x", "read_file", A]),
        ],
        &once,
    );
    check(
        &[
            json!([0, "x", "read_file", first]),
            json!([0, "x", "read_file", A]),
        ],
        &once,
    );
    check(
        &[json!([0, "x", "read", null]), json!([0, null, "_file", A])],
        &once,
    );
    check(
        &[json!([0, "x", "read", null]), json!([0, null, "read_file", A])],
        &once,
    );
}

#[test]
fn arguments_are_accepted_in_every_form() {
    let check = |args: Value, expected: Value| {
        check(
            &[json!([0, "x", "read_file", args])],
            &[("x", "read_file", expected)],
        );
    };
    check(a(), a());
    check(json!(A), a());
    check(json!(json!(A).to_string()), a());
    let long = r#"{"sim": 89014103211118510720}"#;
    for args in [json!(long), json!(json!(long).to_string())] {
        check(args, json!({ "sim": "89014103211118510720" }));
    }
    check(json!(null), json!({}));
    check(json!("null"), json!({}));
    check(json!(" "), json!({}));
    check(json!("not json"), json!("not json"));
    check(json!("[1]"), json!([1]));
    self::check(
        &[json!([0, "x", "read_file", {}]), json!([0, null, null, a()])],
        &[("x", "read_file", a())],
    );
}

#[test]
fn names_are_cleaned_or_at_least_sendable() {
    for name in [
        "read_file<|channel|>commentary",
        " read_file\n",
        "functions.read_file",
        "default_api:read_file",
        "tools/read_file",
        "Read_File",
        "`read_file`",
        "read_file()",
        "<|tool|>read_file",
        "assistant.functions.read_file:0",
    ] {
        check(&[json!([0, "x", name, A])], &[("x", "read_file", a())]);
    }
    check(&[json!([0, "x", "", A])], &[("x", "unnamed_tool", a())]);
    check(&[json!([0, "x", "do it (now)", A])], &[("x", "do_it_now", a())]);
    check(&[json!([0, "x", "größe", A])], &[("x", "gr_e", a())]);
    for more in [0, 1] {
        let name = "n".repeat(NAME_CHARS_MAX + more);
        assert_eq!(made(&[json!([0, "x", name, A])])[0].1.len(), NAME_CHARS_MAX);
    }
    check(&[json!([0, null, null, null])], &[]);
}

#[test]
fn ids_are_unique_over_the_whole_conversation() {
    let mut asked = request();
    let earlier = |id: &str| ToolCall {
        call: id.to_owned(),
        tool: "search".to_owned(),
        args: json!({}),
    };
    asked.messages.push(Message::Assistant {
        text: String::new(),
        tool_calls: vec![earlier("call_0"), earlier("call_1")],
        state: None,
    });
    let raw = |id: &str| super::RawCall {
        id: id.to_owned(),
        name: "search".to_owned(),
        args: String::new(),
        state: Map::new(),
    };
    let calls = normalize(
        &asked,
        vec![
            raw("call_0"),
            raw(""),
            raw("new"),
            raw(&"i".repeat(900)),
            raw("a\u{0}"),
            raw("some words"),
            raw("functions.search:0"),
        ],
    );
    let ids: Vec<&str> = calls.iter().map(|call| call.call.as_str()).collect();
    assert_eq!(
        ids,
        [
            "call_2",
            "call_3",
            "new",
            "call_4",
            "call_5",
            "call_6",
            "functions.search:0"
        ]
    );
}

#[test]
fn too_many_calls_are_rejected() {
    let mut calls = ToolCallAssembler::default();
    let mut begin = |index: usize| {
        calls.push(ToolCallFragment {
            index: Some(index as u64),
            name: Some("search"),
            ..ToolCallFragment::default()
        })
    };
    for index in 0..CALLS_MAX {
        begin(index).expect("there is room");
    }
    let refused = begin(CALLS_MAX).expect_err("one call too many");
    assert!(refused.to_string().contains("tool calls"), "{refused}");
}

#[test]
fn an_overlong_id_is_replaced() {
    let longest = "i".repeat(ID_CHARS_MAX);
    check(
        &[json!([0, longest, "read_file", A])],
        &[(&longest, "read_file", a())],
    );
    let above = format!("{longest}i");
    check(
        &[json!([0, above, "read_file", A])],
        &[("call_0", "read_file", a())],
    );
}
