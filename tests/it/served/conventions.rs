//! Tests that triggers and notifications follow the conventions of GitHub, Slack and cron.

use anthill_kit::http::Reply;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use ring::hmac::{self, HMAC_SHA256, Key};
use serde_json::{Value, json};

use crate::servers::assert_has;

const CONFIG: &str = r#"
[network]
private = ["localhost"]
[serve]
webhooks.slack = { url = "env:SLACK", form = "slack" }
triggers.yearly = { job = "job.toml", cron = "0/60 3 */40 2 MON" }
triggers.hook = { job = "job.toml", secrets = ["env:SECRET"], form = "github", events = ["issues.opened", "push"], senders = ["!*[bot]"], body_bytes_max = 9000 }
"#;

fn deliver(served: &Served, event: &str, body: &str) -> Reply {
    let tag = hmac::sign(&Key::new(HMAC_SHA256, b"word"), body.as_bytes());
    let hex = tag
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<Vec<_>>()
        .concat();
    let headers = format!(
        "X-GitHub-Event: {event}\r\nX-GitHub-Delivery: {hex}\r\nX-Hub-Signature-256: sha256={hex}\r\n"
    );
    Reply::of(&served.http, ("POST", "/hooks/hook"), (&headers, body))
}

#[test]
fn matching_event_starts_a_job_that_notifies_slack() {
    let world = ModelServer::start(|call| call.says("Done."));
    let slack = world.url().replace("127.0.0.1", "localhost") + "/slack";
    let place = crate::cli::workplace()
        .with_variable("SECRET", "word")
        .with_variable("SLACK", &slack);
    place.write("a.md", "---\nanthill: {input: item}\n---\nRead it.");
    place.write(
        "job.toml",
        "name = 'triage'\ngoal = 'Go.'\nbundle = 'a.md'\nmodel = 'fake/m'",
    );
    let served = Served::start_in(place, &(world.config(Protocol::Openai, "") + CONFIG));
    let link = format!("https://files.example/?signature={}", "a1".repeat(400));
    let issue = |action, login| {
        deliver(&served, "issues", &json!({ "action": action, "sender": { "login": login }, "link": link, "image": "A".repeat(5000) }).to_string()).json()
    };
    for skipped in [issue("labeled", "ada"), issue("opened", "triage[bot]")] {
        assert_eq!(skipped, json!({ "job_id": Value::Null }));
    }
    assert_eq!(
        ["", &"x".repeat(9001)].map(|body| deliver(&served, "push", body).status),
        [400, 413]
    );
    let started = issue("opened", "ada");
    let notice = wait_for("Slack", || {
        world
            .calls()
            .iter()
            .find_map(|call| Some(call.body()["text"].as_str()?.to_owned()))
    });
    assert_has(
        &notice,
        &[
            "`triage`",
            "succeeded",
            started["job_id"].as_str().expect("a job"),
        ],
    );
    assert_has(
        &world.calls()[0].user(),
        &[&link, "image: [5000 characters omitted]"],
    );
    assert_has(
        &served.admin(("GET", "/v1/activity"), None).text(),
        &["0/60 3 */40 2 MON"],
    );
    assert_has(
        &served.admin(("GET", "/v1/health"), None).text(),
        &["*/40", "Vixie cron"],
    );
}
