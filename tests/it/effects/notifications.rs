//! A job that only a person can resume is paused, and a webhook reports the pause.

use std::time::Duration;

use anthill_kit::model_server::{ModelServer, Protocol, Response};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::json;

#[test]
fn pause_needing_manual_resume_sends_a_webhook() {
    let world = ModelServer::start(|call| match call.body()["model"].as_str() {
        Some("slow") => Response::raw("").then_pause(Duration::from_mins(1)),
        Some(_) => Response::json(401, &json!({ "error": { "message": "invalid key" } })),
        None => Response::json(200, &json!({})),
    });
    let job = |model: &str| json!({ "name": "job", "goal": "Do it.", "bundle": "b", "model": model });
    let place = crate::cli::workplace();
    place.write("b/bundle.toml", "name = \"b\"\n");
    place.write("b/roles/clerk.md", "---\ntools: []\n---\nDo it.\n");
    place.write("job.json", job("fake/slow").to_string());
    world.configure(&place, Protocol::Openai, "");
    let command = place.launch(["run", "job.json", "--config", "anthill.toml"]);
    wait_for("the command's call", || world.calls().pop());
    command.kill();

    let secret = place.write("secret", format!("whsec_{}", "abcd".repeat(8)));
    let config = format!(
        "{}[serve.bundles]\nb = \"b\"\n[serve.webhooks.desk]\nurl = \"{}/hook\"\nsecrets = [\"file:{}\"]\n",
        world.config(Protocol::Openai, ""),
        world.url(),
        secret.display()
    );
    let served = Served::start_in(place, &config);
    let paused = |reason: &str| {
        wait_for(reason, || {
            let mut bodies = world.calls().into_iter().map(|call| call.body().clone());
            let body =
                bodies.find(|body| body["type"] == "job.paused" && body["data"]["reason"] == reason)?;
            body["data"]["job_id"].as_str().map(str::to_owned)
        })
    };
    assert_eq!(served.job(&paused("interrupted"))["status"], "paused");
    let job_id = served.submit(&served.admin_key, &job("fake/locked"));
    assert_eq!(paused("model_error"), job_id);
}
