//! Short-lived keys, and the guide's recipes for Bedrock and Vertex, run against mocks that expect the same requests as
//! the vendors' SDKs send.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;

use anthill_kit::model_server::{Call, Protocol, Response};
use anthill_kit::served::Served;
use serde_json::json;

use super::snippets::{assert_sent, snippet};
use super::{Rig, WORD, assert_mentions, error, failed, search_once};

/// Prints another token on each run.
const COUNTER: &str = "#!/bin/sh\necho >> runs\necho hush-token-$(wc -l < runs)\n";

const LOCATION: &str = "/v1/projects/PROJECT/locations/global";

/// Rejects the first token as expired, in the way of the vendor that the path belongs to.
fn vendor(call: &Call) -> Response {
    if call.header("authorization") == Some("Bearer hush-token-2") {
        search_once(call)
    } else if call.target().starts_with(LOCATION) {
        let problem = json!({ "code": 401, "status": "UNAUTHENTICATED", "message": "Invalid authentication credentials." });
        Response::json(401, &json!([{ "error": problem }]))
    } else {
        Response::json(403, &json!({ "Message": "Bearer Token has expired" }))
    }
}

/// Configures the recipe that contains the marker for the rig's server, with [`COUNTER`] in place of the vendors' programs.
fn with_recipe(mut rig: Rig, marker: &str) -> Rig {
    for program in ["bin/gcloud", "bin/python3"] {
        set_permissions(rig.place.write(program, COUNTER), Permissions::from_mode(0o755))
            .expect("it is ours");
    }
    let path = format!("{}:/usr/bin:/bin", rig.place.path("bin").display());
    rig.place = rig.place.with_variable("PATH", &path);
    let text = snippet("toml", marker);
    let (before, url) = text.split_once("https://").expect("a base URL");
    let (_, rest) = url.split_once('/').expect("a path");
    rig.place
        .write("anthill.toml", format!("{before}{}/{rest}", rig.server.url()));
    rig
}

#[test]
fn the_recipes_run_a_tool_loop_and_replace_an_expired_token() {
    let gemini = format!("{LOCATION}/endpoints/openapi/chat/completions");
    let claude = format!("{LOCATION}/publishers/anthropic/models/claude@1:streamRawPredict");
    for (marker, model, target, in_body) in [
        (
            "api.aws/anthropic",
            "bedrock/anthropic.claude",
            "/anthropic/v1/messages",
            Some("anthropic.claude"),
        ),
        (
            "api.aws/openai",
            "bedrock/openai.gpt",
            "/openai/v1/responses",
            Some("openai.gpt"),
        ),
        (
            "endpoints/openapi",
            "vertex/google/gemini",
            &gemini,
            Some("google/gemini"),
        ),
        ("publishers/anthropic", "vertex/claude@1", &claude, None),
    ] {
        let rig = with_recipe(Rig::new(Protocol::Openai, vendor).with_tools(""), marker);
        rig.command(&["run", "job.toml", "--model", model, "--budget", "usd=none"])
            .ok();
        let calls = rig.server.calls();
        assert_sent(
            &calls[1..],
            target,
            Some(("authorization", "Bearer hush-token-2")),
        );
        assert_eq!(rig.place.read("runs").len(), 2, "{marker}");
        let body = calls[2].body();
        assert_eq!(body["model"].as_str(), in_body);
        assert_eq!(
            body["anthropic_version"] == "vertex-2023-10-16",
            in_body.is_none()
        );
    }
}

#[test]
fn clients_of_the_model_endpoint_reach_claude_on_vertex() {
    let answer = |call: &Call| {
        let usage = json!({ "input_tokens": 7, "output_tokens": 1 });
        let content = json!([{ "type": "text", "text": WORD }]);
        let message =
            json!({ "type": "message", "content": content, "stop_reason": "end_turn", "usage": usage });
        Response::json(
            200,
            if call.target().contains("count-tokens") {
                &usage
            } else {
                &message
            },
        )
    };
    let Rig { server, place } = with_recipe(Rig::new(Protocol::Anthropic, answer), "publishers/anthropic");
    let config = place.read("anthill.toml");
    let served = Served::start_in(place, &config);
    let key = served.key("app", "developer", "web");
    let models = format!("{LOCATION}/publishers/anthropic/models");
    for (path, model, resource, in_body) in [
        ("/v1/messages", "vertex/a/b;c", "a%2Fb%3Bc", None),
        (
            "/v1/messages/count_tokens",
            "vertex/claude",
            "count-tokens",
            Some("claude"),
        ),
    ] {
        let request =
            json!({ "model": model, "max_tokens": 9, "messages": [{ "role": "user", "content": "Hi" }] });
        let reply = served.call(("POST", path), Some(&key), Some(&request));
        assert_eq!(reply.status, 200, "{}", reply.text());
        let call = server.calls().pop().expect("a request");
        assert_eq!(call.target(), format!("{models}/{resource}:rawPredict"));
        assert_eq!(call.body()["model"].as_str(), in_body);
        assert_eq!(call.body()["anthropic_version"], "vertex-2023-10-16");
    }
}

#[test]
fn twice_rejected_token_is_reported_but_never_shown() {
    let echo = |call: &Call| {
        error(
            401,
            &format!("bad token {}", call.header("authorization").unwrap_or_default()),
        )
    };
    let mut rig = with_recipe(Rig::new(Protocol::Openai, echo), "endpoints/openapi");
    rig.place = rig.place.with_variable("ANTHILL_LOG", "trace");
    let output = failed(&rig.command(&["doctor", "--model", "vertex/m"]));
    assert!(output.contains("AH0303") && !output.contains("hush"), "{output}");
    assert_eq!(rig.server.calls().len(), 2);
}

#[test]
fn invalid_key_command_fails_without_a_request() {
    for (lines, parts) in [
        (
            "key_command = ['no-such-program']",
            ["AH0305", "cannot run `key_command`"],
        ),
        (
            "key_command = ['true']\nkey_env = 'KEY'",
            ["`key_env` and `key_command`", "remove one"],
        ),
    ] {
        let rig = Rig::answering(Protocol::Openai).with("anthill.toml", lines);
        assert_mentions(&failed(&rig.run()), &parts);
        assert!(rig.server.calls().is_empty());
    }
}
