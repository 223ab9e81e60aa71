//! Failures that a server does not signal as errors. anthill reports each one, and charges for it if the provider may
//! bill it.

use std::time::Duration;

use anthill_kit::model_server::{Call, DONE, Protocol, Response, chunk, events, named_events};
use serde_json::{Value, json};

use super::{Rig, SEARCH, WORD, assert_mentions, error, failed, limit};

/// A job of the built-in bundle, whose verified work a later job may reuse.
pub(super) const BRIEF: &str = "name = \"sea\"\ngoal = \"When does the tide come in?\"\nmodel = \"fake/m\"\n\
                     shape = \"map_reduce_verify\"\ninputs = [{ path = \"docs\" }]\n";

#[test]
fn truncated_prompt_is_reported_and_prevents_reuse() {
    let notes: Vec<String> = (0..400)
        .map(|number| {
            format!(
                "Note {number}: the tide at site {} came in twice on that day.\n",
                number * 7
            )
        })
        .collect();
    for (context, is_truncated) in [(usize::MAX, false), (2050, true)] {
        let rig = Rig::new(Protocol::Openai, move |call| {
            let tokens = context.min(call.body().to_string().len() / 4);
            call.says_counting(
                call.honest().to_string(),
                json!({ "prompt_tokens": tokens, "completion_tokens": 50 }),
            )
        });
        rig.place.write("docs/tides.md", notes.concat());
        rig.place.write("job.toml", BRIEF);
        for text in [rig.run().ok(), rig.command(&["job", "show", "job_"]).ok()] {
            assert_eq!(text.contains("truncated the prompt"), is_truncated, "{text}");
        }
        let readers = || rig.server.calls().iter().filter(|call| call.is_reader()).count();
        let first = readers();
        rig.run().ok();
        assert_eq!(readers() > first, is_truncated);
    }
}

fn opening() -> Value {
    chunk(
        &json!({ "role": "assistant", "content": "" }),
        &Value::Null,
        &Value::Null,
    )
}

#[test]
fn silent_stream_is_charged_per_try_within_budget() {
    // The smaller budget covers one try, with a lowered limit.
    for (budget, usd_micro_max, tries) in [("usd=1", 1_000_000, 3), ("usd=0.05", 50_000, 1)] {
        let rig = Rig::new(Protocol::Openai, |_| {
            Response::stream(events(&[opening()]))
                .then_pause(Duration::from_mins(1))
                .then(DONE)
        });
        let rig = rig.with("anthill.toml", "idle_timeout = \"50ms\"\nretries_max = 2");
        failed(&rig.command(&["run", "job.toml", "--budget", budget]));
        let calls = rig.server.calls();
        let job = &rig.shown()["job"];
        assert_eq!(calls.len(), tries, "{job}");
        assert_eq!(
            job["spent"]["tokens_out"],
            calls.iter().filter_map(limit).sum::<u64>()
        );
        assert_eq!(job["spent"]["usd_micro"], job["billing"]["at_bound"]["usd_micro"]);
        let spent = job["spent"]["usd_micro"].as_u64().expect("a number");
        assert!((1..=usd_micro_max).contains(&spent), "{job}");
    }
}

#[test]
fn top_level_error_event_is_reported() {
    let message = "The engine is dead.";
    let vllm = json!({ "object": "error", "type": "InternalServerError", "code": 500, "message": message });
    let typed = json!({ "type": "error", "code": "server_error", "message": message });
    let created = json!({ "type": "response.created", "response": { "status": "in_progress" } });
    let start = json!({ "type": "message_start", "message": { "model": "m" } });
    for (protocol, stream) in [
        (Protocol::Openai, events(&[opening(), vllm]) + DONE),
        (Protocol::Responses, events(&[created, typed.clone()])),
        (Protocol::Anthropic, events(&[start, typed])),
    ] {
        let rig = Rig::new(protocol, move |_| Response::stream(stream.clone()));
        let rig = rig.with("anthill.toml", "retries_max = 0");
        assert_mentions(&failed(&rig.run()), &["AH0305", message]);
    }
}

#[test]
fn a_monthly_spend_cap_is_not_retried() {
    let rig = Rig::new(Protocol::Anthropic, |_| {
        let details = json!({ "error_code": "enforced_spend_limit_reached" });
        let error = json!({ "type": "rate_limit_error", "message": "Access resumes next month.", "details": details });
        Response::json(429, &json!({ "type": "error", "error": error }))
    });
    assert_mentions(&failed(&rig.run()), &["AH0308", "Access resumes next month."]);
    assert_eq!(rig.server.calls().len(), 1);
}

/// Returns a stream with a tool call that ends for this reason. `OpenAI` marks a refusal in the content instead.
fn call_ending_in(protocol: Protocol, reason: &str) -> String {
    let id = SEARCH.id;
    let name = SEARCH.name;
    let args = SEARCH.args;
    match protocol {
        Protocol::Anthropic => {
            let block = json!({ "type": "tool_use", "id": id, "name": name, "input": { "query": "tide" } });
            named_events(&[
                json!({ "type": "content_block_start", "index": 0, "content_block": block }),
                json!({ "type": "message_delta", "delta": { "stop_reason": reason } }),
                json!({ "type": "message_stop" }),
            ])
        }
        Protocol::Openai => {
            let call = json!({ "index": 0, "id": id, "function": { "name": name, "arguments": args } });
            let delta = json!({ reason: "No.", "tool_calls": [call] });
            events(&[chunk(&delta, &json!("tool_calls"), &Value::Null)]) + DONE
        }
        Protocol::Responses => {
            named_events(&[json!({ "type": "response.completed", "response": { "output": [
            { "type": "function_call", "call_id": id, "name": name, "arguments": args },
            { "type": "message", "content": [{ "type": reason, reason: "No." }] },
        ] } })])
        }
    }
}

#[test]
fn no_tool_runs_after_a_refusal_or_a_schema_failure() {
    for (protocol, reason, runs, succeeds) in [
        (Protocol::Anthropic, "tool_use", true, true),
        (Protocol::Anthropic, "schema_enforcement_failed", false, true),
        (Protocol::Anthropic, "refusal", false, false),
        (Protocol::Openai, "refusal", false, false),
        (Protocol::Responses, "refusal", false, false),
    ] {
        let rig = Rig::new(protocol, move |call| match call.number() {
            1 => Response::stream(call_ending_in(protocol, reason)),
            _ => call.says(WORD),
        });
        let rig = rig.with_tools("");
        let run = rig.run();
        if succeeds {
            run.ok();
        } else {
            assert_mentions(&failed(&run), &["refused"]);
        }
        let journal = rig.command(&["job", "events", "job_", "--json"]).ok();
        assert_eq!(
            journal.contains("\"search\""),
            runs,
            "{protocol:?} {reason}: {journal}"
        );
    }
}

fn is_embedding(call: &Call) -> bool {
    call.target().ends_with("/embeddings")
}

/// Runs a job with a lesson to match, and returns its error stream and its requests for embeddings.
fn run_with_embeddings(embed: fn(&Call) -> Response) -> (String, Vec<Call>) {
    let rig = Rig::new(Protocol::Openai, move |call| {
        if is_embedding(call) {
            embed(call)
        } else {
            call.says(call.honest().to_string())
        }
    });
    rig.place.write("job.toml", BRIEF);
    for lesson in ["Read the section on tides first.", "Quote whole sentences."] {
        rig.command(&[
            "knowledge",
            "contribute",
            "read/markdown",
            "--do",
            lesson,
            "--source",
            "handbook",
        ])
        .ok();
    }
    let rig = rig.with(
        "anthill.toml",
        "[knowledge.embeddings]\nprovider = \"fake\"\nmodel = \"e\"",
    );
    let run = rig.run();
    run.ok();
    (
        run.stderr(),
        rig.server.calls().into_iter().filter(is_embedding).collect(),
    )
}

#[test]
fn embedding_failures_are_reported() {
    let (stderr, _) = run_with_embeddings(|_| error(404, "The model does not exist."));
    assert_mentions(&stderr, &["embedding", "fake"]);
}

#[test]
fn first_embedding_may_omit_its_index() {
    let (stderr, calls) = run_with_embeddings(|call| {
        let texts = call.body()["input"].as_array().map_or(0, Vec::len);
        let mut data = vec![json!({ "embedding": [1.0, 0.5] })];
        data.extend((1..texts).map(|index| json!({ "index": index, "embedding": [1.0, 0.5] })));
        Response::json(200, &json!({ "data": data }))
    });
    assert!(!stderr.contains("embedding"), "{stderr}");
    let batches = calls.iter().filter(|call| call.body()["input"].get(1).is_some());
    assert_eq!(batches.count(), 1, "the lessons are embedded once: {calls:?}");
}

#[test]
fn an_error_event_with_token_counts_is_charged() {
    let event =
        json!({ "error": { "message": "Lost." }, "usage": { "input_tokens": 300, "output_tokens": 900 } });
    for protocol in [Protocol::Openai, Protocol::Responses, Protocol::Anthropic] {
        let stream = events(std::slice::from_ref(&event));
        let rig = Rig::new(protocol, move |_| Response::stream(stream.clone()))
            .with("anthill.toml", "retries_max = 0");
        failed(&rig.run());
        assert_eq!(rig.shown()["job"]["spent"]["usd_micro"], 9_300, "{protocol:?}");
    }
}

#[test]
fn non_object_event_does_not_crash_the_agent() {
    let rig = Rig::new(Protocol::Responses, |_| {
        Response::stream("event: response.output_item.done\ndata: [1]\n\n")
    });
    assert_mentions(
        &failed(&rig.with("anthill.toml", "retries_max = 0").run()),
        &["AH0305"],
    );
}

#[test]
fn header_and_query_secrets_are_redacted_from_errors() {
    let rig = Rig::new(Protocol::Openai, |call| {
        let headers = ["x-token", "x-route"].map(|name| call.header(name));
        error(400, &format!("Bad: {} {headers:?}", call.target()))
    });
    let extras = "headers = { x-token = \"hush1\" }\nquery = { key = \"hush2\", api-version = \"2024-10-21\" }\n\
                  [models.options.\"fake/m\"]\nheaders = { x-route = \"hush3-of-some-length\" }";
    let output = failed(&rig.with("anthill.toml", extras).run());
    assert!(
        output.contains("2024-10-21") && !output.contains("hush"),
        "{output}"
    );
}

#[test]
fn response_truncated_by_lowered_limit_is_charged_once() {
    let rig = Rig::new(Protocol::Openai, |call| match limit(call) {
        Some(16_000) => call.says(WORD),
        tokens => {
            let usage = json!({ "prompt_tokens": 100, "completion_tokens": tokens });
            Response::stream(events(&[chunk(&json!({ "content": "{" }), &json!("length"), &usage)]) + DONE)
        }
    });
    let paused = failed(&rig.command(&["run", "job.toml", "--budget", "usd=0.05"]));
    assert_mentions(
        &paused,
        &["lowered its output limit", "must reserve at least $0.16"],
    );
    failed(&rig.command(&["job", "resume", "job_", "--budget", "usd=0.1"]));
    assert_eq!(rig.server.calls().len(), 1);
    rig.command(&["job", "resume", "job_", "--budget", "usd=0.3"])
        .ok();
}

#[test]
fn broken_keep_alive_loses_at_most_one_request() {
    for (server, lost) in [("other", 1), ("llama.cpp", 0)] {
        // It offers keep-alive, and closes the connection when the next request has arrived on it.
        let rig = Rig::new(Protocol::Openai, move |_| {
            let usage = json!({ "prompt_tokens": 100, "completion_tokens": 10 });
            let body = events(&[chunk(
                &json!({ "content": r#"{"sea": "calm"}"# }),
                &json!("stop"),
                &usage,
            )]) + DONE;
            let head = format!(
                "server: {server}\r\ncontent-type: text/event-stream\r\ncontent-length: {}",
                body.len()
            );
            Response::raw(format!("HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}"))
                .then_pause(Duration::from_secs(1))
        });
        let rig = rig.with("anthill.toml", "concurrency_max = 1");
        rig.place.write(
            "sea.md",
            "---\nanthill: {fields: {sea: [calm, rough]}}\n---\nJudge {{ day }}.",
        );
        rig.place.write("days.csv", "day\n1\n2\n3\n4\n5\n6\n");
        rig.command(&["run", "sea.md", "--rows", "days.csv", "--model", "fake/m"])
            .ok();
        let booked = rig.shown()["job"]["spent"]["tokens_out"]
            .as_u64()
            .expect("a number");
        assert!((60..=60 + lost * 16_000).contains(&booked), "{server}: {booked}");
    }
}
