//! Tests of which differences between two requests are harmless.

use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::ModelApi;

use super::*;

fn normal(tools: [&str; 2], calls: [&str; 2], results: [&str; 2], order: u32) -> Value {
    let calls = calls.map(|id| json!({ "type": "tool_use", "id": id, "input": { "id": order } }));
    let results = results.map(|id| json!({ "type": "tool_result", "tool_use_id": id }));
    let body = json!({
        "tools": tools.map(|name| json!({ "name": name })),
        "messages": [{ "role": "assistant", "content": calls }, { "role": "user", "content": results }],
    });
    let call = anthill_endpoint::parse_call(ModelApi::Messages, body.to_string().as_bytes(), Timestamp(0));
    normalize(&ModelRequest {
        raw: Some(Arc::new(call.expect("it is valid").request)),
        ..ModelRequest::default()
    })
}

#[test]
fn generated_ids_and_the_order_of_tools_may_differ() {
    let recorded = normal(["pay", "ship"], ["a", "b"], ["a", "b"], 7);
    assert_eq!(recorded, normal(["ship", "pay"], ["x", "y"], ["x", "y"], 7));
    assert_ne!(recorded, normal(["pay", "refund"], ["a", "b"], ["a", "b"], 7));
    assert_ne!(recorded, normal(["pay", "ship"], ["a", "b"], ["b", "a"], 7));
    assert_ne!(recorded, normal(["pay", "ship"], ["a", "b"], ["a", "b"], 8));
}
