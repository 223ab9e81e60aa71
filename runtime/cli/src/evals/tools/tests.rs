//! Tests of faults injected into tool calls.

use anthill_contracts::job::document::{Passage, Structure};
use anthill_contracts::ports::program::Program;
use anthill_contracts::ports::tool::{EffectClass, Repeats, ToolRun};
use serde_json::{Value, json};

use super::*;
use crate::evals::faults::tests::striking;

#[test]
fn each_fault_alters_the_tool_output() {
    let passage = || Passage {
        path: "a.md".to_owned(),
        start: 0,
        end: 4,
        text: "ants".to_owned(),
        heading: None,
        structure: Structure::default(),
    };
    let found = ToolOutput {
        ok: true,
        text: "a.md: ants".to_owned(),
        truncated: false,
        passages: vec![passage(), passage()],
        is_unknown: false,
        hindrance: None,
        question: None,
        edit: None,
        has_edited: false,
        is_repeat: false,
        note: None,
    };
    let check = |trouble, output: &ToolOutput, expected: (bool, &str, usize, bool)| {
        let strikes = striking(trouble, FaultPort::Tools);
        let arrived = inject_output_fault(&strikes, "search", None, output.clone());
        let seen = (
            arrived.ok,
            &*arrived.text,
            arrived.passages.len(),
            arrived.is_unknown,
        );
        assert_eq!(seen, expected, "{trouble:?}");
    };
    let lost = "the answer of `search` was lost on its way";
    check(TroubleKind::LostAnswer, &found, (false, lost, 0, true));
    check(TroubleKind::MalformedAnswer, &found, (true, "a.md:", 1, false));
    check(TroubleKind::WrongSchema, &found, (true, "a.md: ants", 2, false));
    let refused = ToolOutput::failure("no such file");
    check(
        TroubleKind::LostAnswer,
        &refused,
        (false, "no such file", 0, false),
    );
}

/// A node that calls such a tool could never pass: its result broke behind the contract that would have caught it.
#[test]
fn a_result_with_a_contract_is_never_truncated() {
    let check = |result: Option<Value>, expected: &str| {
        let tool = BundleTool {
            description: String::new(),
            version: String::new(),
            effect: EffectClass::Read,
            arguments: Arc::new(json!({})),
            result: result.map(Arc::new),
            run: ToolRun::Program(Program::new(vec!["rates".to_owned()])),
            key: None,
            probe: None,
            undo: None,
            repeats: Repeats::Equal,
            success: None,
        };
        let found = ToolOutput {
            ok: true,
            ..ToolOutput::failure("{\"usd\": 1}")
        };
        let strikes = striking(TroubleKind::MalformedAnswer, FaultPort::Tools);
        let arrived = inject_output_fault(&strikes, "rates", Some(&tool), found);
        assert_eq!(arrived.text, expected, "{:?}", tool.result);
        assert_eq!(strikes.targets().is_empty(), tool.result.is_some());
    };
    check(Some(json!({ "type": "object" })), "{\"usd\": 1}");
    // The contract `json`.
    check(Some(json!({})), "{\"usd\": 1}");
    check(None, "{\"usd");
}
