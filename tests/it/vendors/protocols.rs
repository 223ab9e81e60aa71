//! Tests of tool loops and structured output in each protocol.

use anthill_kit::vendor::{Api, Item, Reply, Vendor};
use serde_json::{Value, json};

use super::{Job, reader};

/// Runs a loop of two replies with two calls each, and an answer.
fn tool_loop(model: &str) -> Job {
    let job = Job::agent(Vendor::start(|prompt| reader(prompt, 4, 2)), model, "").with_logs(4, 200);
    job.run().ok();
    job.check_bill();
    assert!(job.result().contains("calm"), "{model}: {}", job.result());
    job
}

#[test]
fn a_tool_loop_with_structured_output_runs_in_each_protocol() {
    for api in Api::ALL {
        let job = tool_loop(api.model());
        job.check_accepted();
        let is_chat = api == Api::Chat;
        assert_eq!(
            job.vendor.refusals().len(),
            usize::from(is_chat),
            "the limit's name is remembered"
        );
        let tries = job.vendor.tries();
        assert_eq!(tries.len(), 3, "{api:?}");
        let last = &tries[2].prompt;
        assert_eq!((last.api, last.limit(), last.result_count()), (api, 16_000, 4));
        assert!(
            last.mentions("hour 0 of day 3") && last.mentions("verdict"),
            "{last:?}"
        );
        assert_eq!(
            last.schema().is_some(),
            !is_chat,
            "{api:?}: the schema goes beside tools"
        );
        let reasoning = last
            .items
            .iter()
            .filter(|item| matches!(item, Item::Reasoning(_)));
        assert_eq!(
            reasoning.count(),
            if is_chat { 0 } else { 4 },
            "{api:?}: all reasoning goes back"
        );
    }
}

#[test]
fn a_chat_provider_switches_to_responses_once() {
    let job = tool_loop("azure/gpt-6.2-sol");
    let refusals = job.vendor.refusals();
    assert_eq!(refusals.len(), 2, "{refusals:?}");
    assert!(
        refusals[0].contains("'max_tokens'") && refusals[1].contains("/v1/responses"),
        "{refusals:?}"
    );
    let apis: Vec<Api> = job.vendor.tries().iter().map(|paid| paid.prompt.api).collect();
    assert_eq!(apis, [Api::Responses; 3]);
}

#[test]
fn a_model_writes_the_plan_in_each_protocol() {
    let plan = json!({ "nodes": [{ "id": "planned", "kind": "agent", "role": "worker" }] });
    for api in Api::ALL {
        let plan = plan.to_string();
        let vendor = Vendor::start(move |prompt| {
            if prompt.mentions("Write the plan") {
                Reply::text(&plan)
            } else {
                reader(prompt, 0, 1)
            }
        });
        let job = Job::agent(vendor, api.model(), "");
        let spec = job
            .place
            .read("job.toml")
            .replace("shape = \"plan\"", "shape = \"model\"");
        job.place.write(
            "job.toml",
            spec.split("[[plan.nodes]]").next().expect("a first part"),
        );
        job.run().ok();
        job.check_accepted();
        job.check_bill();
        let tries = job.vendor.tries();
        assert_eq!(tries.len(), 2, "{api:?}");
        let planner = &tries[0].prompt;
        let is_claude = api == Api::Messages;
        assert!(
            !is_claude || planner.schema().is_none(),
            "the schema exceeds Anthropic's limits"
        );
        assert!(
            planner.mentions("Nodes that must finish first"),
            "{}",
            planner.body
        );
    }
}

fn object(properties: &Value) -> Value {
    let required: Vec<&String> = properties.as_object().expect("an object").keys().collect();
    json!({ "type": "object", "properties": properties, "required": required })
}

/// Runs an agent without tools, and returns the schema that the vendor was asked to enforce.
fn enforced_schema(api: Api, contract: &Value, answer: Value) -> Option<Value> {
    let job = Job::agent(
        Vendor::start(move |_| Reply::text(answer.to_string())),
        api.model(),
        "",
    );
    job.role("anthill: {input: none, output: answer}", "Judge the sea.");
    job.contract(contract);
    job.run().ok();
    job.check_accepted();
    let tries = job.vendor.tries();
    assert_eq!(tries.len(), 1, "{api:?}");
    tries[0].prompt.schema().cloned()
}

#[test]
fn schema_combinators_and_patterns_are_adapted_per_vendor() {
    let count = json!({ "type": "integer", "minimum": 0 });
    let contract = object(&json!({
        "weather": { "allOf": [object(&json!({ "wind": count })), object(&json!({ "waves": count }))] },
        "verdict": { "type": "string", "anyOf": [{ "const": "calm" }, { "const": "rough" }] },
        "day": { "type": "string", "pattern": "^[0-9]{4}-", "format": "date" },
    }));
    for api in Api::ALL {
        let answer = json!({ "weather": { "wind": 1, "waves": 2 }, "verdict": "calm", "day": "2026-01-02" });
        let sent = &enforced_schema(api, &contract, answer).expect("a schema")["properties"];
        assert_eq!(sent["weather"]["required"], json!(["wind", "waves"]), "{api:?}");
        assert_eq!(sent["verdict"]["anyOf"][1]["const"], "rough", "{api:?}");
        assert_eq!(sent["day"], contract["properties"]["day"], "{api:?}");
    }
}

#[test]
fn a_recursive_contract_is_not_sent_to_anthropic() {
    let tree = object(&json!({ "branches": { "type": "array", "items": { "$ref": "#/$defs/tree" } } }));
    let mut contract = tree.clone();
    contract["$defs"] = json!({ "tree": tree });
    for api in Api::ALL {
        let sent = enforced_schema(api, &contract, json!({ "branches": [{ "branches": [] }] }));
        assert_eq!(sent.is_none(), api == Api::Messages, "{api:?}");
    }
}
