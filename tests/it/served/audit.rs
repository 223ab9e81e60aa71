//! Tests of the audit log: each kind of change is recorded with its caller, under its own tenant.

use anthill_kit::wait::wait_for;
use rustix::process::geteuid;
use serde_json::{Value, json};

use super::commands::{STUCK, begun, documents};
use super::fleet::{FLEET, enter};
use super::rig::Served;
use crate::cli::workplace;

/// What the holder of a key does, over HTTP, and what is on record of it.
const CHANGES: [(&str, &str); 16] = [
    ("key create ci", "key create"),
    ("key revoke KEY", "key revoke"),
    ("pause tool:fetch", "pause"),
    ("resume tool:fetch", "resume"),
    ("degrade 1", "degrade"),
    ("degrade 0", "degrade"),
    ("bundle push notes", "bundle push"),
    ("bundle push longer", "bundle push"),
    ("bundle promote notes ADDRESS", "bundle promote"),
    ("bundle rollback notes", "bundle rollback"),
    (
        "knowledge contribute read --do Hurry. --source notes",
        "knowledge contribute",
    ),
    ("knowledge revoke --source notes", "knowledge revoke"),
    ("job budget sea --budget steps=1000", "job budget"),
    ("job cancel sea", "job cancel"),
    ("job keep sea", "job keep"),
    ("job keep sea --release", "job keep --release"),
];

/// The changes of which the holder of a key is told.
#[track_caller]
fn told(served: &Served, key: &str) -> Vec<Value> {
    let reply = served.call(("GET", "/v1/audit"), Some(key), None);
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["rows"].as_array().expect("a list").clone()
}

/// The commands of a caller, the first one first.
fn commands<'a>(changes: &'a [Value], by: &str) -> Vec<&'a str> {
    let own = changes.iter().rev().filter(|change| change["by"] == by);
    own.filter_map(|change| change["command"].as_str()).collect()
}

#[test]
fn each_change_is_audited_with_its_caller() {
    let served = Served::start(FLEET);
    served.place.write("script.toml", STUCK);
    let [key, stranger] = ["web", "shop"].map(|tenant| served.key("ops", "admin", tenant));
    let client = workplace()
        .with_variable("ANTHILL_KEY", &key)
        .with_variable("ANTHILL_SERVER", &format!("http://{}", served.http));
    for (folder, words) in [("notes", "Be brief."), ("longer", "Be long.")] {
        client.write(format!("{folder}/bundle.toml"), "name = \"notes\"\n");
        let role = format!("---\nanthill:\n  input: none\n---\n{words}\n");
        client.write(format!("{folder}/roles/writer.md"), role);
    }
    documents(&client);
    let running = begun(&client, &["--quiet"]);
    let (mut made, mut address) = (String::new(), String::new());
    for (words, _) in CHANGES {
        let words = words.replace("KEY", &made).replace("ADDRESS", &address);
        let answer = client.run(words.split(' ').chain(["--json"])).json();
        let text = |value: &Value| value.as_str().map(str::to_owned);
        made = text(&answer["row"]["id"]).unwrap_or(made);
        address = text(&answer["version"]["address"]).unwrap_or(address);
    }
    running.end().refused(1, "AH0503");

    served.place.run(["reload"]).ok();
    served.place.run(["gc"]).ok();
    let begin = ["node", "ca", "init", "--name", "one", "--listen", "127.0.0.1:0"];
    served.place.run(begin).ok();
    let links = wait_for("the links of the node", || {
        let nodes = served.call(("GET", "/v1/nodes"), Some(&served.admin_key), None);
        let address = nodes.json()["rows"][0]["address"].as_str()?.to_owned();
        (!address.is_empty()).then_some(address)
    });
    enter(&served, &links, &workplace(), "two", &[]);
    served.place.run(["node", "revoke", "two"]).ok();

    let all = served
        .place
        .run(["audit", "list", "--limit", "1000", "--json"])
        .json();
    let all = all["changes"].as_array().expect("a list");
    let by_key = format!("key {}", key.split('_').nth(2).expect("an id"));
    let expected = CHANGES.map(|(_, command)| command);
    assert_eq!(commands(all, &by_key), expected, "{all:?}");
    let user = format!("user {}", geteuid().as_raw());
    assert_eq!(commands(all, &user), ["key create", "key create", "reload", "gc"]);
    let owner = ["key create", "node join-token", "node revoke"];
    assert_eq!(commands(all, "owner"), owner, "{all:?}");
    assert!(
        !json!(all).to_string().contains("anthill_"),
        "it holds no key: {all:?}"
    );

    let own = told(&served, &key);
    assert_eq!(commands(&own, &by_key), expected, "{own:?}");
    assert!(own.iter().all(|change| change["tenant"] == "web"), "{own:?}");
    let theirs = told(&served, &stranger);
    assert_eq!(commands(&theirs, &user), ["key create"], "their own key");
    assert_eq!(theirs.len(), 1, "{theirs:?}");

    let page = |path: &str| served.call(("GET", path), Some(&key), None).json();
    let first = page("/v1/audit?limit=3");
    let next = first["next"].as_str().expect("there are more");
    let second = page(&format!("/v1/audit?limit=3&before={next}"));
    assert_eq!(
        [&first["rows"], &second["rows"]],
        [&json!(own[..3]), &json!(own[3..6])]
    );
}
