//! If a server rejects an optional field, the request is resent in another form, and that form is remembered.

use anthill_kit::model_server::{Call, Protocol};

use super::{Rig, WORD, assert_mentions, error, failed, limit, search_once};

/// Returns the first objection of a strict server to a request.
fn objection(call: &Call) -> Option<&'static str> {
    let has = |field: &str| call.body().get(field).is_some();
    let too_large = match call.protocol() {
        Protocol::Openai => "max_completion_tokens is too large: 16000. The maximum is 4096.",
        Protocol::Anthropic => "max_tokens: 16000 > 4096, the most that this model allows",
        Protocol::Responses => "Invalid 'max_output_tokens': expected at most 4096, but got 16000.",
    };
    let has_old_limit = call.protocol() == Protocol::Openai && has("max_tokens");
    let has_schema = has("response_format") || has("output_config") || has("text");
    let rules = [
        (
            has_old_limit,
            "Unsupported parameter: 'max_tokens'. Use 'max_completion_tokens' instead.",
        ),
        (
            has("stream_options"),
            "Unrecognized request argument: stream_options",
        ),
        (limit(call) > Some(4096), too_large),
        (
            has("temperature"),
            "`temperature` is not supported with this model.",
        ),
        (has_schema, "The schema is too complex."),
    ];
    rules
        .into_iter()
        .find_map(|(is_broken, message)| is_broken.then_some(message))
}

#[test]
fn each_rejected_field_costs_one_request_and_is_remembered() {
    for (protocol, objections) in [
        (Protocol::Openai, 5),
        (Protocol::Anthropic, 3),
        (Protocol::Responses, 3),
    ] {
        let rig = Rig::new(protocol, move |call| match objection(call) {
            Some(message) => error(400, message),
            None if call.number() == objections + 1 => call.says("This breaks the contract."),
            None => call.says(WORD),
        });
        let rig = rig.with("job.toml", "temperature = 0.25");
        for text in [rig.run().ok(), rig.command(&["job", "show", "job_"]).ok()] {
            let warnings: Vec<&str> = text.lines().filter(|line| line.contains("warning")).collect();
            let [warning] = warnings[..] else { panic!("{text}") };
            assert_mentions(warning, &["`fake/m` does not accept `temperature`"]);
        }
        let calls = rig.server.calls();
        let rejected: Vec<bool> = calls.iter().map(|call| objection(call).is_some()).collect();
        assert_eq!(
            rejected,
            [vec![true; objections], vec![false; 2]].concat(),
            "{protocol:?}"
        );
        assert!(calls.iter().all(|call| limit(call) >= Some(4096)), "{calls:?}");
        let last = &calls[objections + 1];
        assert_mentions(&(last.system() + &last.user()), &[r#"- "word" (string)"#]);
        assert_eq!(
            rig.shown()["job"]["spent"]["tokens_out"],
            100,
            "a rejected request is free"
        );
    }
}

#[test]
fn switches_to_responses_api_if_tools_require_it() {
    let rig = Rig::new(Protocol::Openai, |call| match call.protocol() {
        Protocol::Responses => search_once(call),
        _ => error(400, "Function tools are not supported here. Use /v1/responses."),
    });
    let rig = rig.with_tools("");
    rig.run().ok();
    let protocols: Vec<Protocol> = rig.server.calls().iter().map(Call::protocol).collect();
    assert_eq!(
        protocols,
        [Protocol::Openai, Protocol::Responses, Protocol::Responses]
    );
}

#[test]
fn output_limit_is_never_dropped() {
    let rig = Rig::new(Protocol::Openai, |call| match limit(call) {
        Some(_) => error(400, "max_tokens and max_completion_tokens are unsupported"),
        None => call.says(WORD),
    });
    assert_mentions(&failed(&rig.run()), &["AH0307", "are unsupported"]);
    assert!(rig.server.calls().iter().all(|call| limit(call).is_some()));
}
