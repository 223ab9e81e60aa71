//! `anthill doctor --model`.

use anthill_kit::finished::Finished;
use anthill_kit::model_server::{Call, Protocol, Response, ToolAsk};

use super::{Rig, assert_mentions, error, failed, limit};

fn doctor(rig: &Rig) -> Finished {
    rig.command(&["doctor", "--model", "fake/m"])
}

fn report(call: &Call) -> Response {
    call.asks(&[ToolAsk {
        id: "call_1",
        name: "report",
        args: r#"{"ok": true}"#,
    }])
}

fn has_schema(call: &Call) -> bool {
    call.body().to_string().contains("json_schema")
}

#[test]
fn one_small_request_tests_a_tool_and_a_schema() {
    for protocol in Protocol::ALL {
        let rig = Rig::new(protocol, report);
        rig.command(&["doctor"]).ok();
        assert!(rig.server.calls().is_empty());
        assert_mentions(&doctor(&rig).ok(), &["fake/m", "tool", "schema", "$0.001"]);
        let [call] = &rig.server.calls()[..] else {
            panic!("one request")
        };
        assert!(has_schema(call) && limit(call).is_some(), "{call:?}");
        assert_mentions(&call.body()["tools"].to_string(), &["report"]);
    }
}

#[test]
fn missing_tool_call_is_retried_without_the_schema() {
    for takes_tools in [true, false] {
        let rig = Rig::new(Protocol::Openai, move |call| {
            if takes_tools && !has_schema(call) {
                report(call)
            } else {
                call.says(r#"{"ok": true}"#)
            }
        });
        let output = doctor(&rig).stdout();
        let schemas: Vec<bool> = rig.server.calls().iter().map(has_schema).collect();
        assert_eq!(schemas, [true, false]);
        let is_good = |line: &str| line.starts_with("good") && line.contains(" tools ");
        assert_eq!(output.lines().any(is_good), takes_tools, "{output}");
    }
}

#[test]
fn a_failing_model_fails_the_check_with_its_code() {
    for (status, message, code) in [
        (401, "Invalid API key.", "AH0303"),
        (401, "Invalid API key.", "no key was sent"),
        (404, "The model `m` does not exist.", "AH0309"),
        (503, "The server is down.", "AH0305"),
    ] {
        let rig = Rig::new(Protocol::Openai, move |_| error(status, message));
        assert_mentions(&failed(&doctor(&rig)), &["FAIL", code]);
        assert_eq!(rig.server.calls().len(), 1);
    }
}

#[test]
fn missing_key_or_provider_fails_without_a_request() {
    let rig = Rig::new(Protocol::Openai, report).with("anthill.toml", "key_env = \"FAKE_KEY\"");
    assert_mentions(&failed(&doctor(&rig)), &["AH0302", "FAKE_KEY"]);
    assert_mentions(
        &failed(&rig.command(&["doctor", "--model", "other/m"])),
        &["AH0301", "other"],
    );
    assert!(rig.server.calls().is_empty());
}
