//! Settings, images and configured additions, as they reach the server.

use anthill_kit::model_server::{Call, Protocol};
use serde_json::{Value, json};

use super::{Rig, assert_mentions, failed, search_once, write_role};

/// Returns the reasoning effort, the temperature and the tool choice of a request.
fn settings(call: &Call) -> Value {
    let body = call.body();
    let effort = match call.protocol() {
        Protocol::Openai => &body["reasoning_effort"],
        Protocol::Anthropic => &body["output_config"]["effort"],
        Protocol::Responses => &body["reasoning"]["effort"],
    };
    json!([effort, body["temperature"], body["tool_choice"]])
}

#[test]
fn role_overrides_job_and_tool_is_forced_once() {
    let job = "reasoning_effort = \"low\"\ntemperature = 0.25\ntool_choice = \"required\"";
    let role = "  reasoning_effort: high\n  temperature: 0.5\n  tool_choice: search";
    let function = json!({ "type": "function", "function": { "name": "search" } });
    for (protocol, required, named) in [
        (Protocol::Openai, json!("required"), function),
        (
            Protocol::Anthropic,
            json!({ "type": "any" }),
            json!({ "type": "tool", "name": "search" }),
        ),
        (
            Protocol::Responses,
            json!("required"),
            json!({ "type": "function", "name": "search" }),
        ),
    ] {
        for (role, effort, temperature, choice) in [("", "low", 0.25, required), (role, "high", 0.5, named)] {
            let rig = Rig::new(protocol, search_once)
                .with_tools(role)
                .with("job.toml", job);
            rig.run().ok();
            let sent: Vec<Value> = rig.server.calls().iter().map(settings).collect();
            let expected = [
                json!([effort, temperature, choice]),
                json!([effort, temperature, null]),
            ];
            assert_eq!(sent, expected, "{protocol:?}");
        }
    }
}

#[test]
fn invalid_settings_are_rejected_before_any_request() {
    for (job, role, parts) in [
        ("temperature = 2.5", "", ["job.toml", "from 0 to 2"]),
        ("reasoning_effort = \"huge\"", "", ["huge", "medium"]),
        ("", "  temperature: -1", ["teller.md", "from 0 to 2"]),
        ("", "  reasoning_effort: huge", ["teller.md", "medium"]),
        (
            "",
            "  tool_choice: fetch",
            ["teller.md", "`fetch`, which is not among the role's tools"],
        ),
        ("tool_choice = \"requird\"", "", ["tool_choice", "requird"]),
    ] {
        let rig = Rig::answering(Protocol::Openai)
            .with_tools(role)
            .with("job.toml", job);
        let run = rig.run();
        assert!(rig.server.calls().is_empty(), "`{job}{role}` was accepted");
        assert_mentions(&failed(&run), &parts);
    }
}

#[test]
fn literal_key_in_key_env_is_rejected_and_hidden() {
    let rig = Rig::answering(Protocol::Openai).with("anthill.toml", "key_env = \"sk-hush\"");
    let output = failed(&rig.run());
    assert!(
        output.contains("`key_env` holds a key") && !output.contains("hush"),
        "{output}"
    );
}

#[test]
fn program_sends_an_image_with_role_settings() {
    let ask = json!({ "ask": { "prompt": "What is this?", "images": [{ "media_type": "image/png", "data": "data:image/png;base64,QU5U\nUw==" }] } });
    let program = format!(
        "read -r task\nprintf '%s\\n' '{ask}'\nread -r reply\necho '{{\"finish\": {{\"word\": \"ants\"}}}}'\n"
    );
    let url = "data:image/png;base64,QU5UUw==";
    let source = json!({ "type": "base64", "media_type": "image/png", "data": "QU5UUw==" });
    for (protocol, pointer, image) in [
        (
            Protocol::Openai,
            "/messages/0/content/1/image_url/url",
            json!(url),
        ),
        (Protocol::Anthropic, "/messages/0/content/1/source", source),
        (Protocol::Responses, "/input/0/content/1/image_url", json!(url)),
    ] {
        let rig = Rig::answering(protocol);
        write_role(
            &rig.place,
            "",
            "  run: {program: [/bin/sh, programs/look]}\n  temperature: 0.5",
        );
        rig.place.write("word/programs/look", &program);
        rig.run().ok();
        let call = &rig.server.calls()[0];
        assert_eq!(call.body().pointer(pointer), Some(&image), "{}", call.body());
        assert_eq!(call.user(), "What is this?");
        assert_eq!(settings(call), json!([null, 0.5, null]));
    }
}

const EXTRAS: &str = r#"
body = { top_p = 0.5, temperature = 1.0, metadata = { team = "ants", owner = "provider" } }
headers = { x-team = "ants", x-owner = "provider" }
query = { team = "a&b", owner = "provider" }
[models.options."fake/m"]
body = { metadata = { owner = "model" } }
headers = { X-Owner = "model" }
query = { owner = "model" }
[models.options."fake/other"]
body = { top_p = 0.75 }
"#;

#[test]
fn extras_precedence_is_job_then_model_then_provider() {
    for protocol in Protocol::ALL {
        let rig = Rig::answering(protocol)
            .with("anthill.toml", EXTRAS)
            .with("job.toml", "temperature = 0.25");
        rig.run().ok();
        let call = &rig.server.calls()[0];
        let body = ["top_p", "temperature", "metadata"].map(|name| &call.body()[name]);
        assert_eq!(
            json!(body),
            json!([0.5, 0.25, { "team": "ants", "owner": "model" }])
        );
        assert_eq!(
            ["x-team", "x-owner"].map(|name| call.header(name)),
            [Some("ants"), Some("model")]
        );
        assert!(
            call.target().ends_with("?team=a%26b&owner=model"),
            "{}",
            call.target()
        );
    }
}

#[test]
fn extras_cannot_set_what_anthill_manages() {
    for table in ["", "[models.options.\"fake/m\"]\n"] {
        for (line, problem) in [
            ("body = { max_tokens = 99999 }", "`body` cannot set `max_tokens`"),
            ("body = { stream = false }", "`body` cannot set `stream`"),
            (
                "headers = { Authorization = \"secret\" }",
                "`headers` cannot set `Authorization`",
            ),
            (
                "headers = { \"two words\" = \"secret\" }",
                "`two words` is not valid",
            ),
        ] {
            let rig = Rig::answering(Protocol::Openai)
                .with_tools("")
                .with("anthill.toml", &format!("{table}{line}"));
            let message = rig.run().refused(2, "AH0112");
            assert_mentions(&message, &["fake", problem]);
            assert!(!message.contains("secret"), "{message}");
        }
    }
}
