//! Reasoning does not leak to other conversations, nor prompts to other providers.

use anthill_kit::model_server::Response;

use super::endpoint::{CHAT, chat};
use super::*;

#[test]
fn reasoning_returns_only_to_its_own_conversation() {
    let calls = json!([{ "id": "functions.get_account:0", "type": "function", "function": { "name": "get_account", "arguments": "{}" } }]);
    let made = calls.clone();
    let model = ModelServer::start(move |call| {
        let message = json!({ "reasoning_content": format!("{} {} {}", call.body()["user"], call.system(), call.user()), "tool_calls": made });
        Response::json(
            200,
            &json!({ "choices": [{ "message": message, "finish_reason": "tool_calls" }] }),
        )
    });
    let served = daemon(&model, "");
    let client = Worker::of(&served, "web");
    let requests = [("ada", "Help.", "Hi"), ("bob", "Help.", "Hi"), ("", "Help.", "Hi"), ("", "Help.", "I am ill"), ("", "Help Cy.", "Hi")]
        .map(|(user, system, prompt)| chat(&json!({ "user": user, "messages": [{ "role": "system", "content": system }, { "role": "user", "content": prompt }] })));
    let replies = requests.each_ref().map(|request| client.post(CHAT, request));
    for (mut request, reply) in requests.into_iter().zip(replies) {
        let messages = request["messages"].as_array_mut().expect("a list");
        messages.push(json!({ "role": "assistant", "tool_calls": calls }));
        messages.push(json!({ "role": "tool", "tool_call_id": calls[0]["id"], "content": "12" }));
        client.post(CHAT, &request);
        let sent = model.calls().pop().expect("a call");
        let own = reply["choices"][0]["message"]["reasoning_content"]
            .as_str()
            .expect("it has reasoned");
        assert_eq!(sent.body()["messages"][2]["reasoning_content"], own);
    }
}

#[test]
fn local_prompt_never_reaches_a_hosted_provider() {
    let hosted = model();
    let local = model();
    let more = format!(
        "key_env = ''\n[models.providers.own]\nkind = 'openai'\nbase_url = '{}/v1'\n[models.prices.'own/*']\nusd_per_million_in = 0.0\nusd_per_million_out = 0.0",
        local.url()
    );
    let served = Served::start(&format!(
        "[serve]\ndrain = \"10ms\"\n{}",
        hosted.config(Protocol::Openai, &more).replace("fake", "openai")
    ));
    let client = Worker::of(&served, "web");
    client.post("/v1/worker/roles", &json!({ "name": "support" }));
    client.post(
        "/v1/jobs",
        &json!({ "name": "own", "goal": "Help.", "bundle": "support" }),
    );
    let token = client.lease(NONE).token;
    let address = local.url().replace("http://127.0.0.1", "localhost");
    for (address, status) in [
        (address.as_str(), 200),
        ("127.0.0.1:1", 400),
        ("ollama.anthill.invalid", 400),
        ("llm.example.com", 400),
    ] {
        let headers = format!("anthill-task: {token}\r\nanthill-provider: {address}\r\n");
        let reply = client.post_with(CHAT, &headers, &chat(&json!({ "model": "openai/gpt-oss" })));
        assert_eq!(reply.status, status, "{address}: {}", reply.text());
    }
    assert!(hosted.calls().is_empty());
    assert_eq!(local.calls()[0].body()["model"], "openai/gpt-oss");
}
