//! Tests of a tool node: its arguments come from the sources in the plan, and the call's result is its output.

use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::ports::tool::EffectClass;
use serde_json::json;

use super::*;

fn tool() -> ToolSpec {
    ToolSpec {
        name: "sum".to_owned(),
        description: String::new(),
        schema: Arc::new(json!({ "type": "object", "required": ["lines"] })),
        effect: EffectClass::Pure,
    }
}

#[track_caller]
fn check(take: Value, expected: Result<Value, &str>) {
    let node = PlanNode {
        given: Map::from_iter([("unit".to_owned(), json!("EUR"))]),
        take: serde_json::from_value(take).expect("names and places"),
        ..PlanNode::new("sum", NodeKind::Tool)
    };
    let made = BTreeMap::from([
        ("read".to_owned(), json!({ "lines": [1, 2] })),
        ("note".to_owned(), json!("late")),
    ]);
    let found = resolve_arguments(&node, &tool(), &made, &json!({ "year": 2024 }));
    assert_eq!(found.map(Value::Object), expected.map_err(str::to_owned));
}

#[test]
fn arguments_are_literal_or_taken_from_sources() {
    check(
        json!({ "lines": "read#/lines", "year": "params#/year", "note": "note" }),
        Ok(json!({ "unit": "EUR", "lines": [1, 2], "year": 2024, "note": "late" })),
    );
    check(
        json!({ "lines": "read#/lines/1", "month": "params#/month" }),
        Ok(json!({ "unit": "EUR", "lines": 2 })),
    );
    check(
        json!({ "lines": "read#/rows" }),
        Err("no value at `read#/rows` for the argument `lines`"),
    );
}

/// What the program says when it is answered this, after it has asked for its call.
fn said(answer: &RuntimeMessage, has_json_output: bool) -> ProgramMessage {
    let call = ToolCallRequest {
        key: String::new(),
        name: "sum".to_owned(),
        args: Map::new(),
        reason: String::new(),
    };
    let mut program = SingleCallProgram::new(call.clone(), has_json_output);
    assert_eq!(
        program.respond(b"{}"),
        (Duration::ZERO, ProgramMessage::Tool(call))
    );
    let (pause, word) = program.respond(&serde_json::to_vec(answer).expect("an answer is JSON"));
    assert_eq!(pause, Duration::ZERO, "{word:?}");
    word
}

/// A page that is busy is asked again, later each time, and not for ever.
#[test]
fn unknown_outcome_is_retried_after_a_delay() {
    let call = ToolCallRequest {
        key: String::new(),
        name: "sum".to_owned(),
        args: Map::new(),
        reason: String::new(),
    };
    let mut program = SingleCallProgram::new(call.clone(), true);
    let late = serde_json::to_vec(&result(false, true, "it was late")).expect("an answer is JSON");
    for pause in [Duration::ZERO].into_iter().chain(RETRY_DELAYS) {
        assert_eq!(
            program.respond(&late),
            (pause, ProgramMessage::Tool(call.clone()))
        );
    }
    let (_, word) = program.respond(&late);
    assert!(
        matches!(
            word,
            ProgramMessage::Fail(ProgramFailure {
                again: false,
                pause: false,
                ..
            })
        ),
        "{word:?}"
    );
    let all: Duration = RETRY_DELAYS.into_iter().sum();
    assert!(all < Duration::from_secs(SECONDS_MAX.into()));
}

fn result(ok: bool, unknown: bool, text: &str) -> RuntimeMessage {
    RuntimeMessage::Result {
        ok,
        text: text.to_owned(),
        unknown,
        note: None,
    }
}

#[test]
fn the_call_result_is_the_output() {
    let failed = |message: &str| {
        ProgramMessage::Fail(ProgramFailure {
            again: false,
            pause: false,
            message: message.to_owned(),
        })
    };
    let flaw = Violation {
        reason: ReasonCode::ContractViolation,
        detail: "too short".to_owned(),
    };
    let table = [
        (
            result(true, false, "{\"sum\":3}"),
            true,
            ProgramMessage::Finish(json!({ "sum": 3 })),
        ),
        (
            result(true, false, "3"),
            false,
            ProgramMessage::Finish(json!("3")),
        ),
        (result(false, false, "no such unit"), true, failed("no such unit")),
        (RuntimeMessage::Rejected(vec![flaw]), false, failed("too short")),
    ];
    for (answer, has_json_output, expected) in table {
        assert_eq!(said(&answer, has_json_output), expected);
    }
}
