//! Conversations that a trigger creates.

use ring::hmac::{self, HMAC_SHA256, Key};

use super::*;

/// Starts a daemon whose webhook has these further keys, and a role file by its path as the agent.
fn with_webhook(keys: &str) -> Rig {
    let place = Workplace::default().with_variable("SECRET", "word");
    place.write("own.md", "---\ndescription: Helps.\n---\nHelp.");
    place.write(
        "job.toml",
        "name = 'own'\ngoal = 'Look.'\nbundle = 'own.md'\nmodel = 'fake/m'",
    );
    let serve = format!(
        "triggers.hook = {{ job = 'job.toml', secrets = ['env:SECRET'], form = 'github', conversation = 'a', {keys} }}"
    );
    Rig::start_with(ModelServer::start(play), place, &serve)
}

fn deliver(rig: &Rig, body: &str) -> Reply {
    let tag = hmac::sign(&Key::new(HMAC_SHA256, b"word"), body.as_bytes());
    let hex = tag
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<Vec<_>>()
        .concat();
    let headers =
        format!("X-GitHub-Event: push\r\nX-GitHub-Delivery: {hex}\r\nX-Hub-Signature-256: sha256={hex}\r\n");
    Reply::of(&rig.daemon.http, ("POST", "/hooks/hook"), (&headers, body))
}

#[test]
fn api_messages_count_against_the_triggers_budget() {
    let rig = with_webhook("budget = { steps = 2 }");
    assert_eq!(deliver(&rig, "1").json()["conversation"], "a");
    rig.reply("a", 1);
    let job = json!({ "name": "own", "bundle": rig.daemon.place.path("own.md"), "model": "fake/m" });
    assert_eq!(
        rig.send("b", &json!({ "text": "hi", "settings": { "job": job } }))
            .status,
        400
    );
    rig.send("a", &json!({ "text": "hi" }));
    assert_eq!(rig.reply("a", 2)["text"], "re: hi");
    assert_eq!(deliver(&rig, "2").status, 503);
}

#[test]
fn a_triggers_conversation_expires() {
    let rig = with_webhook("keep = '1s'");
    assert_eq!(deliver(&rig, "1").json()["conversation"], "a");
    wait_for("the expiry", || {
        (rig.ask("GET", "/a", None).status == 404).then_some(())
    });
}

#[test]
fn a_webhook_interrupts_a_turn_or_skips_it() {
    let rig = with_webhook("if_busy = 'interrupt'");
    rig.open("a", "hang", json!({}));
    assert_eq!(deliver(&rig, "1").json()["conversation"], "a");
    assert_eq!(rig.reply("a", 1)["detail"], "interrupted by a later message");
    let rig = with_webhook("if_busy = 'reject'");
    rig.open("a", "hang", json!({}));
    assert_eq!(
        deliver(&rig, "1").json(),
        json!({ "job_id": null, "conversation": null })
    );
    assert_eq!(rig.ask("GET", "/a", None).json()["pending"], 1);
}
