//! Missing or implausible token counts never make a call free, and dollar limits are still enforced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anthill_kit::model_server::{Call, DONE, ModelServer, Response, ToolAsk, chunk, events, named_events};
use serde_json::{Value, json};

use super::Case;

/// Documents of the job.
const DOCUMENTS: usize = 20;

/// A job whose model says of every answer that it counted this, under a limit of three cents.
fn counting(usage: Value) -> Case {
    let server = ModelServer::start(move |call| call.says_counting(call.honest().to_string(), usage.clone()));
    let case = Case::new(server, "map_reduce_verify", "[work]\nworkers_max = 1\n");
    let job = case.place.read("job.toml").replace("usd = 1.0", "usd = 0.03");
    case.place.write("job.toml", job);
    for number in 0..DOCUMENTS {
        case.place.write(
            format!("docs/wave{number}.md"),
            format!("Wave number {number} breaks on the shore.\n"),
        );
    }
    case
}

/// What the job spent: prompt tokens, answer tokens, millionths of a dollar.
fn spent(case: &Case) -> (u64, u64, u64) {
    let job = case.job();
    let spent = |key: &str| job["job"]["spent"][key].as_u64().expect("a number");
    (spent("tokens_in"), spent("tokens_out"), spent("usd_micro"))
}

#[test]
fn calls_without_usage_are_still_charged() {
    for usage in [
        json!(null),
        json!({}),
        json!({ "prompt_tokens": 0, "completion_tokens": 0, "total_tokens": 0 }),
        json!({ "prompt_tokens": null, "completion_tokens": null }),
        json!({ "prompt_tokens": -500, "completion_tokens": -50 }),
        json!({ "prompt_tokens": 9.0e40, "completion_tokens": u64::MAX }),
        json!({ "prompt_tokens": "a few" }),
    ] {
        let case = counting(usage.clone());
        let finished = case.run();
        assert_eq!(finished.exit(), Some(3), "{usage}: {}", finished.stderr());
        let (tokens_in, tokens_out, usd_micro) = spent(&case);
        assert!(tokens_in > 0 && tokens_out > 0, "{usage}");
        assert!((1..=30_000).contains(&usd_micro), "{usage}: {usd_micro}");
        assert!(case.server.calls().len() < DOCUMENTS, "{usage}: the limit binds");
        let table = case.place.run(["job", "show", "job_", "--data-dir", "data"]).ok();
        assert!(table.contains("token usage is incomplete"), "{table}");
    }
}

#[test]
fn partial_usage_keeps_the_reported_count() {
    let case = counting(json!({ "prompt_tokens": 300 }));
    case.run();
    let (tokens_in, tokens_out, _) = spent(&case);
    let asked = case.server.calls().len() as u64;
    assert_eq!(tokens_in, 300 * asked);
    assert!(tokens_out >= 2_000, "the bound of an answer is charged");
}

#[test]
fn token_counts_in_unusual_forms_are_accepted() {
    for usage in [
        json!({ "prompt_tokens": 299.5, "completion_tokens": "40" }),
        json!({ "prompt_tokens": 300, "total_tokens": 340 }),
        json!({ "input_tokens": 300, "output_tokens": 40 }),
    ] {
        let case = counting(usage.clone());
        let job = case.place.read("job.toml").replace("usd = 0.03", "usd = 1.0");
        case.place.write("job.toml", job);
        case.run().ok();
        let asked = case.server.calls().len() as u64;
        let (tokens_in, tokens_out, _) = spent(&case);
        assert_eq!((tokens_in, tokens_out), (300 * asked, 40 * asked), "{usage}");
        let table = case.place.run(["job", "show", "job_", "--data-dir", "data"]).ok();
        assert!(!table.contains('~'), "{table}");
    }
}

#[test]
fn later_stream_event_does_not_reset_usage() {
    for end in [
        json!({ "input_tokens": 0, "output_tokens": 50 }),
        json!({ "output_tokens": 50 }),
        json!({ "input_tokens": null, "cache_read_input_tokens": 0, "output_tokens": 50 }),
    ] {
        let server = ModelServer::start(move |call| {
            let start = json!({ "model": "m", "usage": { "input_tokens": 400, "cache_read_input_tokens": 100, "output_tokens": 1 } });
            let text = call.honest().to_string();
            Response::stream(named_events(&[
                json!({ "type": "message_start", "message": start }),
                json!({ "type": "content_block_start", "index": 0, "content_block": { "type": "text", "text": text } }),
                json!({ "type": "content_block_stop", "index": 0 }),
                json!({ "type": "message_delta", "delta": { "stop_reason": "end_turn" }, "usage": end }),
                json!({ "type": "message_stop" }),
            ]))
        });
        let case = Case::of_readers(server).on_anthropic();
        case.run().ok();
        let (tokens_in, tokens_out, _) = spent(&case);
        assert_eq!((tokens_in, tokens_out), (3 * 500, 3 * 50));
    }
}

/// An answer in the Messages protocol that counts one token at its start, and this at its end.
fn messages_counting(call: &Call, end: &Value) -> Response {
    let start = json!({ "model": "m", "usage": { "input_tokens": 500, "output_tokens": 1 } });
    let text = call.honest().to_string();
    Response::stream(named_events(&[
        json!({ "type": "message_start", "message": start }),
        json!({ "type": "content_block_start", "index": 0, "content_block": { "type": "text", "text": text } }),
        json!({ "type": "message_delta", "delta": { "stop_reason": "end_turn" }, "usage": end }),
        json!({ "type": "message_stop" }),
    ]))
}

/// The placeholder at the beginning of a message was charged as the count of the whole answer.
#[test]
fn placeholder_output_count_is_charged_at_the_limit() {
    for end in [json!(null), json!({ "output_tokens": 0 }), json!({})] {
        let counts = end.clone();
        let server = ModelServer::start(move |call| messages_counting(call, &counts));
        let case = Case::of_readers(server).on_anthropic();
        case.run().ok();
        let (tokens_in, tokens_out, _) = spent(&case);
        assert_eq!(tokens_in, 3 * 500, "{end}");
        assert!(
            tokens_out >= 3 * 2_000,
            "{end}: the bound is charged, not {tokens_out}"
        );
    }
}

/// Thoughts that are billed stood in the sum alone, and the job was not charged for them.
#[test]
fn reasoning_counted_only_in_the_total_is_charged() {
    for usage in [
        json!({ "prompt_tokens": 500, "completion_tokens": 50, "total_tokens": 2450 }),
        json!({ "prompt_tokens": 500, "total_tokens": 2450 }),
        json!({ "input_tokens": 500, "output_tokens": 1950, "total_tokens": 0 }),
    ] {
        let case = Case::of_readers(ModelServer::start(move |call| {
            call.says_counting(call.honest().to_string(), usage.clone())
        }));
        case.run().ok();
        let (tokens_in, tokens_out, _) = spent(&case);
        assert_eq!((tokens_in, tokens_out), (3 * 500, 3 * 1950));
    }
}

#[test]
fn failed_try_is_charged_along_with_its_retry() {
    let case = Case::of_readers(ModelServer::start(|call| {
        if call.number() > 1 {
            return call.says(call.honest().to_string());
        }
        let counts = json!({ "prompt_tokens": 1500, "completion_tokens": 1000 });
        let end = chunk(&json!({}), &json!("insufficient_system_resource"), &counts);
        Response::stream(events(&[end]) + DONE)
    }));
    case.run().ok();
    let (tokens_in, tokens_out, _) = spent(&case);
    assert_eq!((tokens_in, tokens_out), (1500 + 3 * 500, 1000 + 3 * 50));
}

/// Where every try failed, all that was counted for them was free, and free again at each resume.
#[test]
fn exhausted_tries_are_charged_and_resume_retries() {
    let is_well = Arc::new(AtomicBool::new(false));
    let well = Arc::clone(&is_well);
    let case = Case::of_readers(ModelServer::start(move |call| {
        if well.load(Ordering::SeqCst) {
            return call.says(call.honest().to_string());
        }
        let counts = json!({ "prompt_tokens": 1500, "completion_tokens": 1000 });
        let end = chunk(&json!({}), &json!("insufficient_system_resource"), &counts);
        Response::stream(events(&[end]) + DONE)
    }));
    case.run().refused(5, "AH0305");
    let (tokens_in, tokens_out, _) = spent(&case);
    let tries = case.server.calls().len() as u64;
    assert_eq!((tokens_in, tokens_out), (1500 * tries, 1000 * tries));
    is_well.store(true, Ordering::SeqCst);
    case.resume(&[]).ok();
    let (tokens_in, _, _) = spent(&case);
    assert_eq!(tokens_in, 1500 * tries + 3 * 500);
}

#[test]
fn step_limit_error_names_the_per_task_setting() {
    let case = Case::new(
        ModelServer::start(|call| {
            let read = ToolAsk {
                id: "again",
                name: "read_file",
                args: r#"{"path": "moon.md"}"#,
            };
            call.asks(&[read])
        }),
        "single",
        "[work]\nsteps_per_task_max = 5\n",
    );
    case.run().refused(1, "AH0501");
    let details = case.details();
    assert!(
        details
            .iter()
            .any(|detail| detail.contains("`work.steps_per_task_max` is 5")),
        "{details:?}"
    );
}

/// What a person reads before a job begins, against what it costs when it runs.
#[test]
fn forecast_is_a_free_upper_bound_on_spending() {
    for shape in ["map_reduce_verify", "single"] {
        let case = Case::new(ModelServer::honest(), shape, "[review]\nopinion = true\n");
        for number in 0..DOCUMENTS {
            let text = format!("The wind moves the sea on day {number}.\n").repeat(50);
            case.place.write(format!("docs/wind{number}.md"), text);
        }
        let plan = [
            "plan",
            "job.toml",
            "--config",
            "anthill.toml",
            "--data-dir",
            "data",
        ];
        let forecast = case.place.run(plan.iter().chain(&["--json"])).json();
        assert!(case.server.calls().is_empty(), "{shape}: nothing is asked");
        assert!(!case.place.path("data").exists(), "{shape}: nothing is kept");
        case.run().ok();
        let (tokens_in, tokens_out, usd_micro) = spent(&case);
        for (key, spent) in [
            ("tokens_in", tokens_in),
            ("tokens_out", tokens_out),
            ("usd_micro", usd_micro),
        ] {
            let most = forecast["most"][key].as_u64().expect("a bound");
            assert!(
                most >= spent,
                "{shape}: {key}: at most {most}, but {spent} were spent"
            );
        }
        // How often an agent with tools asks is its model's affair. The schemas of answers are no part of these prompts.
        if shape == "map_reduce_verify" {
            let calls = case.server.calls();
            let bytes: usize = calls
                .iter()
                .map(|call| call.system().len() + call.user().len())
                .sum();
            let asked = (calls.len() as u64, bytes as u64 / 4);
            let usual = |key: &str| forecast["usual"][key].as_u64().expect("a guess");
            for (usual, asked) in [(usual("steps"), asked.0), (usual("tokens_in"), asked.1)] {
                assert!(
                    (asked / 4..=asked * 4).contains(&usual),
                    "usually {usual}, but {asked}"
                );
            }
        }
        let told = case.place.run(plan).ok();
        assert!(told.contains("the job pauses at its budget: usd $1.00"), "{told}");
    }
}

#[test]
fn forecast_needs_no_api_key() {
    let case = Case::new(ModelServer::honest(), "single", "");
    let plan = ["plan", "job.toml", "--config", "anthill.toml", "--json"];
    let with_key = case.place.run(plan).json();
    let config = case.place.read("anthill.toml");
    let keyless = config.replace("providers.fake]", "providers.fake]\nkey_env = \"UNSET_KEY\"");
    case.place.write("anthill.toml", keyless);
    let without = case.place.run(plan);
    assert!(without.stderr().contains("UNSET_KEY"), "{}", without.stderr());
    assert_eq!(without.json(), with_key);
}

#[test]
fn forecast_reports_unknown_plans_and_prices() {
    let case = Case::new(ModelServer::honest(), "auto", "");
    let told = case
        .place
        .run(["plan", "job.toml", "--config", "anthill.toml"])
        .ok();
    assert!(told.contains("may select another plan (`single`)"), "{told}");
    let case = Case::new(ModelServer::honest(), "model", "");
    let plan = ["plan", "job.toml", "--config", "anthill.toml"];
    let told = case.place.run(plan).ok();
    assert!(
        told.contains("`fake/m` writes the plan when the job starts"),
        "{told}"
    );
    let config = case.place.read("anthill.toml").replace("fake/*", "fake/other");
    case.place.write("anthill.toml", config);
    let job = case.place.read("job.toml").replace("\"model\"", "\"single\"");
    case.place.write("job.toml", job);
    let told = case.place.run(plan).ok();
    assert!(told.contains("no price is known for `fake/m`"), "{told}");
}
