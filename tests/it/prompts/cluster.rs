//! Paging and a chat's recovery with approvals, a failover, a cancel and erasure.

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::Protocol;
use anthill_kit::postgres::Postgres;
use anthill_kit::reading_model::Act;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::{Project, report};
use crate::erasure::{CANARY, approval, approve, in_dump};

fn send(node: &Served, text: &str) {
    let job =
        json!({ "name": "b", "bundle": "b", "model": "fake/m", "work": { "context_tokens_max": 8000 } });
    let message = json!({ "text": text, "settings": { "user": "ada", "job": job } });
    let sent = node.admin(("POST", "/v1/conversations/k/messages"), Some(&message));
    assert_eq!(sent.status, 200, "{}", sent.text());
}

fn reply(node: &Served, number: usize) -> Value {
    wait_for("a reply", || {
        let entries = node.admin(("GET", "/v1/conversations/k/entries"), None).json();
        let entries = entries["rows"].as_array()?.iter();
        entries
            .filter(|entry| entry["kind"] == "reply")
            .nth(number)
            .cloned()
    })
}

#[test]
fn paged_turn_survives_approval_and_failover_until_erased() {
    let Some(postgres) = Postgres::start() else { return };
    let project = Project::new(|read| match () {
        () if read.has("FLAGGED") => Act::Reject("content_filter"),
        () if read.has("Pay again.") => Act::Call(vec![("pay", json!({}))]),
        () if read.has("KEY-paid") => read.list_keys(),
        () if read.has("KEY-") => Act::Call(vec![("pay", json!({}))]),
        () => Act::Call(vec![("orders", json!({}))]),
    });
    project.role("host", "tools: [orders, pay]", "You chat.");
    project.tool("orders", &report("order", 50_000));
    project.place.write(
        "b/tools/pay.toml",
        "description = 'Pays.'\neffect = 'irreversible'\nprogram = ['echo', 'KEY-paid']",
    );
    let tables = format!(
        "[policy]\nself_approval = true\n[serve]\nbundles.b = '{}'",
        project.place.path("b").display()
    );
    let config = project.model.config(Protocol::Openai, &tables);
    let url = postgres.database();
    let mut cluster = Cluster::start(&url, 1, &config);
    send(&cluster[0], &format!("FLAGGED {CANARY}"));
    send(&cluster[0], &format!("Pay the orders of {CANARY}."));
    approval(&cluster[0]);
    let before = project.pages().pop().expect("a request");

    cluster.add(Workplace::default(), &config);
    cluster[0].kill();
    let node = &cluster[1];
    approve(node);
    assert_eq!(reply(node, 1)["text"], "Found: KEY-ordera KEY-orderz KEY-paid");
    assert!(before.contains("was left out"));
    assert!(project.pages().pop().expect("a request").starts_with(&before));

    send(node, "Pay again.");
    approval(node);
    node.admin(("POST", "/v1/conversations/k/stop"), Some(&json!({})));
    assert_eq!(reply(node, 2)["status"], "cancelled");
    assert!(!in_dump(&url).is_empty());
    node.place.run(["erase", "user", "ada", "--yes"]).ok();
    assert_eq!(in_dump(&url), [""; 0]);
}
