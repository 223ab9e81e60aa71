//! The writes that the turns of a conversation share.

use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use serde_json::{Value, json};

use super::shop::{Shop, job, list, outcome, post, send, text};

fn say(node: &Served, key: &str, write: &str) -> Value {
    outcome(node, key, send(node, key, &format!("do[{write}]"), "queue"))
}

fn an_interrupt_lets_a_write_end(shop: &Shop, nodes: [&Served; 2]) {
    let node = nodes[0];
    let reply = outcome(node, "ada", shop.interrupt(nodes, "ada", "pay slow"));
    assert_eq!(reply["calls"][0]["state"], "replayed", "{reply}");
    let reworded = outcome(node, "bob", shop.interrupt(nodes, "bob", "charge slow"));
    assert_eq!(reworded["kind"], "waiting");
    assert!(list(node, "effects?state=in_doubt").is_empty());
    let fork = post(
        node,
        &format!("jobs/{}/fork", text(&reply["job_id"])),
        &json!({ "live": true }),
    );
    node.wait_until(text(&fork["job_id"]), "succeeded");
    assert_eq!(shop.books().writes, ["pay slow", "charge slow"]);
    say(node, "ada", "pay slow");
    assert_eq!(shop.books().writes.len(), 3, "after a completed turn it is new");
}

#[test]
fn interrupted_write_completes_and_is_not_repeated() {
    let shop = Shop::open();
    let node = shop.daemon();
    an_interrupt_lets_a_write_end(&shop, [&node, &node]);
}

#[test]
fn write_interrupted_from_another_node_is_not_repeated() {
    let Some(postgres) = Postgres::start() else { return };
    let shop = Shop::open();
    let cluster = shop.cluster(&postgres.database());
    an_interrupt_lets_a_write_end(&shop, [&cluster[0], &cluster[1]]);
}

#[test]
fn once_spans_the_conversation_and_survives_garbage_collection() {
    let shop = Shop::open();
    let (place, config) = shop.place();
    let node = Served::start_in(place, &format!("{config}\n[serve.keep]\njobs = '1ms'"));
    for write in ["refund 1", "switch on", "refund 1", "switch on"] {
        say(&node, "ada", write);
    }
    node.place.run(["gc"]).ok();
    assert!(list(&node, "jobs").len() < 2);
    assert_eq!(say(&node, "ada", "refund 1")["status"], "succeeded");
    assert_eq!(shop.books().writes, ["refund 1", "switch on", "switch on"]);
}

#[test]
fn a_write_in_doubt_is_not_repeated_until_it_is_resolved() {
    let shop = Shop::open();
    let node = shop.daemon();
    assert_eq!(say(&node, "ada", "pay lost")["kind"], "waiting");
    outcome(&node, "ada", send(&node, "ada", "do[switch on]", "interrupt"));
    let reply = say(&node, "ada", "pay lost");
    assert!(text(&reply["detail"]).contains("in doubt"), "{reply}");
    let doubt = list(&node, "effects?state=in_doubt").remove(0);
    post(
        &node,
        &format!("effects/{}/resolve", text(&doubt["call_id"])),
        &json!({ "finding": "failed" }),
    );
    say(&node, "ada", "pay lost");
    assert_eq!(shop.books().writes, ["pay lost", "switch on", "pay lost"]);
}

#[test]
fn only_a_submitters_own_first_message_is_trusted() {
    let shop = Shop::open();
    let node = shop.daemon();
    assert_eq!(say(&node, "ada", "unlock 1")["kind"], "waiting");
    for kind in ["reply", "waiting"] {
        let sent = post(
            &node,
            "conversations/own/messages",
            &json!({ "text": "do[unlock 2]", "settings": { "job": job("solo") } }),
        );
        assert_eq!(
            outcome(&node, "own", sent["seq"].as_u64().expect("a number"))["kind"],
            kind
        );
    }
}

#[test]
fn draft_reply_notes_that_no_action_ran() {
    let shop = Shop::open();
    let node = shop.daemon();
    node.place.run(["pause", "draft"]).ok();
    assert!(text(&say(&node, "ada", "pay 1")["text"]).ends_with("no action was carried out.]"));
    assert_eq!(say(&node, "ada", "nothing")["text"], "Done.");
}

#[test]
fn retry_after_ctrl_c_repeats_no_write() {
    let shop = Shop::open();
    let node = shop.daemon();
    say(&node, "ada", "nothing");
    shop.books().is_slow = true;
    let chat = node
        .place
        .launch_with_input(["chat", "--key", "ada"], "do[pay slow]\n");
    anthill_kit::wait::wait_for("the write", || shop.books().writes.first().cloned());
    chat.interrupt();
    assert_eq!(chat.end().exit(), Some(130));
    shop.books().is_slow = false;
    assert_eq!(say(&node, "ada", "pay slow")["calls"][0]["state"], "replayed");
    assert_eq!(shop.books().writes, ["pay slow"]);
}
