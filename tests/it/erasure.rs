//! Erased and garbage-collected data appears in no file, response, backup or dump.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use aho_corasick::AhoCorasick;
use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::http::Reply;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk};
use anthill_kit::postgres::{Postgres, programs};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::served::fleet;

mod provenance;

/// Each input of the erased user has this text, followed by the input's name.
pub(crate) const CANARY: &str = "canaryqz";

/// A message `call TOOL ARGUMENTS` calls a tool. Any other is repeated at a length that is stored compressed.
pub(crate) fn play(call: &Call) -> Response {
    if call.target() == "/pay" {
        let body = String::from_utf8_lossy(call.bytes());
        let delay = Duration::from_secs(if body.contains("hang") { 600 } else { 0 });
        return Response::stream("")
            .then_pause(delay)
            .then(format!("paid {body}"));
    }
    let user = call.user();
    let asked = user
        .lines()
        .rev()
        .find_map(|line| line.split_once("call ")?.1.split_once(' '));
    match asked.filter(|_| call.tool_outcomes().is_empty()) {
        Some((name, args)) => call.asks(&[ToolAsk { id: "c", name, args }]),
        None => call.says(format!("{user} {}", "and so on ".repeat(1000))),
    }
}

/// Returns a directory with the bundle `shop`, whose tool `pay` has this effect.
pub(crate) fn shop(model: &ModelServer, effect: &str) -> Workplace {
    let place = Workplace::default();
    let host = model.url().replace("http://", "");
    place.write(
        "shop/roles/clerk.md",
        "---\ntools: [pay, read_file, remember, remind]\nanthill: {output: text}\n---\nHelp.",
    );
    place.write(
        "shop/tools/pay.toml",
        format!("description = 'Pays.'\n{effect}\narguments = {{ type = 'object' }}\nurl = 'http://{host}/pay'\nhosts = ['{host}']"),
    );
    place
}

pub(crate) fn config(model: &ModelServer, more: &str) -> String {
    model.config(
        Protocol::Openai,
        &format!("[policy]\nself_approval = true\n[serve]\nbundles.shop = 'shop'\n{more}"),
    )
}

pub(crate) fn job(goal: &str) -> Value {
    json!({ "name": "ticket", "goal": goal, "bundle": "shop", "model": "fake/m" })
}

const IRREVERSIBLE: &str = "effect = 'irreversible'";

/// Returns the inputs whose canaries these bytes contain, also in compressed frames.
fn canaries(bytes: &[u8]) -> Vec<String> {
    let patterns = AhoCorasick::new([CANARY.as_bytes(), b"\x28\xb5\x2f\xfd"]).expect("valid patterns");
    let mut found = Vec::new();
    for hit in patterns.find_iter(bytes) {
        let rest = &bytes[hit.start()..];
        if hit.pattern().as_usize() == 0 {
            found.push(String::from_utf8_lossy(&rest[..rest.len().min(16)]).into_owned());
        } else if let Ok(decoder) = zstd::Decoder::new(rest) {
            let mut plain = Vec::new();
            // A frame that continues on another page yields its start.
            let _ = decoder.single_frame().read_to_end(&mut plain);
            found.extend(
                canaries(&plain)
                    .into_iter()
                    .map(|canary| format!("packed {canary}")),
            );
        }
    }
    found.sort();
    found.dedup();
    found
}

pub(crate) fn in_files(path: &Path) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries
            .flat_map(|entry| in_files(&entry.expect("an entry").path()))
            .collect();
    }
    let found = canaries(&fs::read(path).unwrap_or_default()).into_iter();
    found
        .map(|canary| format!("{}: {canary}", path.display()))
        .collect()
}

pub(crate) fn dump(url: &str) -> String {
    let program = programs().expect("PostgreSQL is installed").join("pg_dump");
    let output = Command::new(program)
        .args(["--no-owner", url])
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("a dump is text")
}

pub(crate) fn in_dump(url: &str) -> Vec<String> {
    let dump = dump(url);
    let decoded = dump.split(r"\\x").skip(1).flat_map(|hex| {
        let pairs = hex.as_bytes().chunks(2);
        pairs.map_while(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok())
    });
    [canaries(dump.as_bytes()), canaries(&decoded.collect::<Vec<_>>())].concat()
}

fn in_responses(node: &Served) -> Vec<String> {
    let paths = [
        "jobs",
        "conversations",
        "effects",
        "approvals",
        "audit",
        "audit/calls",
        "knowledge/signals",
    ];
    paths
        .iter()
        .flat_map(|path| canaries(&node.admin(("GET", &format!("/v1/{path}")), None).body))
        .collect()
}

/// Posts with an idempotency key, so that the response is stored too.
#[track_caller]
fn post(node: &Served, path: &str, key: &str, body: &Value) -> Value {
    let headers = format!(
        "Authorization: Bearer {}\r\nIdempotency-Key: {key}\r\nContent-Type: application/json\r\n",
        node.admin_key
    );
    let reply = Reply::of(
        &node.http,
        ("POST", &format!("/v1/{path}")),
        (&headers, &body.to_string()),
    );
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.json()
}

pub(crate) fn approval(node: &Served) -> Value {
    wait_for("an approval", || {
        node.admin(("GET", "/v1/approvals"), None).json()["rows"]
            .get(0)
            .cloned()
    })
}

pub(crate) fn approve(node: &Served) {
    let approval = approval(node);
    let id = approval["approval"]["approval_id"].as_str().expect("an ID");
    post(node, &format!("approvals/{id}/approve"), id, &json!({}));
}

/// Gives the user data through every input, and returns the job that has taught a lesson.
fn plant(node: &Served, user: &str) -> String {
    let mut paying = job(&format!("{CANARY}goal call pay {{\"to\":\"{CANARY}args\"}}"));
    paying["user"] = user.into();
    paying["labels"] = json!({ "order": format!("{CANARY}label") });
    paying["params"] = json!({ "note": format!("{CANARY}param") });
    let paying = post(node, "jobs", &format!("{CANARY}key"), &paying)["job_id"]
        .as_str()
        .expect("an ID")
        .to_owned();
    approve(node);
    node.wait_until(&paying, "succeeded");
    let fork = post(node, &format!("jobs/{paying}/fork"), "fork", &json!({}));
    node.wait_until(fork["job_id"].as_str().expect("an ID"), "succeeded");

    node.place.write(
        "papers/letter.md",
        format!("{CANARY}upload {}", "dear all ".repeat(9000)),
    );
    let server = format!("http://{}", node.http);
    let client = Workplace::default().with_variable("ANTHILL_KEY", &node.admin_key);
    let papers = node.place.path("papers");
    client.write("job.toml", format!("name = 'read'\ngoal = 'call read_file {{\"path\":\"letter.md\"}}'\nbundle = 'shop'\nmodel = 'fake/m'\ninputs = [{{ path = '{}' }}]", papers.display()));
    client
        .run([
            "--server", &server, "run", "job.toml", "--user", user, "--label", "team=web",
        ])
        .ok();

    let settings = json!({ "user": user, "job": { "name": "chat", "bundle": "shop", "model": "fake/m", "labels": { "team": "web" } } });
    let texts = [
        format!("call remember {{\"name\":\"town\",\"text\":\"{CANARY}note\"}}"),
        format!("call remind {{\"name\":\"r\",\"text\":\"{CANARY}timer\",\"seconds\":9999}}"),
    ];
    let chat = format!("conversations/{CANARY}chat");
    for (number, text) in texts.iter().enumerate() {
        post(
            node,
            &format!("{chat}/messages"),
            &format!("m{number}"),
            &json!({ "text": text, "settings": settings }),
        );
    }
    wait_for("both replies", || {
        (node.admin(("GET", &format!("/v1/{chat}")), None).json()["pending"] == 0).then_some(())
    });
    post(
        node,
        &format!("{chat}/feedback"),
        "f",
        &json!({ "to": 1, "rating": "bad", "comment": format!("{CANARY}rating") }),
    );
    post(
        node,
        "chat-tokens",
        "t",
        &json!({ "origin": "https://shop.example.com", "settings": settings }),
    );
    let messages = json!([{ "role": "user", "content": format!("{CANARY}call") }]);
    post(
        node,
        "chat/completions",
        "c",
        &json!({ "model": "fake/m", "user": user, "messages": messages }),
    );

    let comment = format!("Refund {CANARY}lesson by post, never to 4111 1111 1111 1111 or account K-77.");
    post(
        node,
        &format!("jobs/{paying}/verdict"),
        "v",
        &json!({ "rating": "bad", "comment": comment }),
    );
    paying
}

fn erase(node: &Served, words: &[&str]) -> Value {
    let erased = node.place.run([&["--json", "erase"], words].concat());
    erased.ok();
    erased.json()
}

/// Plants on one node and erases on another. `stored` looks beyond the data directories.
fn a_user_is_erased(nodes: [&Served; 2], stored: impl Fn() -> Vec<String>) {
    let user = format!("{CANARY}user");
    let [one, two] = nodes;
    let mut other = job("Another customer.");
    other["labels"] = json!({ "user": user.replace(CANARY, "no"), "team": "app" });
    let other = one.submit(&one.admin_key, &other);
    one.wait_until(&other, "succeeded");
    plant(one, &user);
    let listed = |query: &str| {
        two.admin(("GET", &format!("/v1/{query}")), None).json()["rows"]
            .as_array()
            .map(Vec::len)
    };
    for (query, count) in [
        (format!("jobs?user={user}"), 6),
        ("jobs?user=nouser".to_owned(), 0),
        ("jobs?label=team%3Dweb".to_owned(), 3),
        (format!("conversations?user={user}&label=team%3Dweb"), 1),
        ("conversations?user=bob".to_owned(), 0),
    ] {
        assert_eq!(listed(&query), Some(count), "{query}");
    }
    let lessons = one.admin(("GET", "/v1/knowledge/signals"), None).text();
    assert!(
        lessons.contains("never to [number] or account [masked]."),
        "{lessons}"
    );

    let everywhere = || {
        let own = nodes
            .iter()
            .flat_map(|node| [in_files(&node.place.path(".anthill")), in_responses(node)].concat());
        own.chain(stored()).collect::<Vec<_>>()
    };
    let dry = erase(two, &["user", &user]);
    let counts = ["jobs", "conversations", "notes", "files", "lessons"].map(|name| dry[name].clone());
    assert_eq!(counts, [6, 1, 1, 1, 1], "{dry}");
    let before = everywhere().join("\n");
    for input in [
        "goal", "args", "label", "param", "key", "upload", "note", "timer", "rating", "call", "lesson",
        "user",
    ] {
        assert!(
            before.contains(&format!("{CANARY}{input}")),
            "{input} was not planted"
        );
    }
    assert!(before.contains("packed"), "{before}");
    let spent = || two.admin(("GET", "/v1/tenants"), None).json()["rows"][0]["month"].clone();
    let spent_before = spent();

    assert_eq!(erase(two, &["user", &user, "--yes"]), dry);
    assert_eq!(everywhere(), [""; 0]);
    assert_eq!(listed("jobs"), Some(1));
    assert_eq!(spent(), spent_before);
    assert!(
        two.admin(("GET", "/v1/audit"), None)
            .text()
            .contains("jobs 6, conversations 1")
    );
    two.place.run(["audit", "verify"]).ok();
}

const MASK: &str = "[knowledge]\nmask = ['K-[0-9]+']\n";

fn daemon(model: &ModelServer) -> Served {
    let config = format!(
        "bundles.shop = 'shop'\n[policy]\nself_approval = true\n{}",
        model.config(Protocol::Openai, MASK)
    );
    Served::start_in(shop(model, IRREVERSIBLE), &config)
}

fn in_backup(daemon: &Served) -> Vec<String> {
    daemon.place.run(["backup", "--replace", "backup.tar"]).ok();
    in_files(&daemon.place.path("backup.tar"))
}

#[test]
fn a_user_is_erased_from_a_daemon() {
    let model = ModelServer::start(play);
    let daemon = daemon(&model);
    a_user_is_erased([&daemon, &daemon], || in_backup(&daemon));
}

#[test]
fn a_user_is_erased_from_a_cluster() {
    let Some(postgres) = Postgres::start() else { return };
    let model = ModelServer::start(play);
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    for _ in 0..2 {
        cluster.add(shop(&model, IRREVERSIBLE), &config(&model, MASK));
    }
    // The data is on the node that is not the leader.
    a_user_is_erased([&cluster[1], &cluster[0]], || in_dump(&postgres.url()));
}

#[test]
fn collection_leaves_only_lessons_and_erasure_still_finds_them() {
    let model = ModelServer::start(play);
    let daemon = daemon(&model);
    let mut teaching = job(&format!("Refund {CANARY}goal."));
    teaching["user"] = "ada".into();
    let jobs =
        [teaching, job(&format!("Greet {CANARY}other."))].map(|job| daemon.submit(&daemon.admin_key, &job));
    for job_id in &jobs {
        daemon.wait_until(job_id, "succeeded");
    }
    let comment = format!("Pay {CANARY}lesson by post.");
    post(
        &daemon,
        &format!("jobs/{}/verdict", jobs[0]),
        "v",
        &json!({ "rating": "bad", "comment": comment }),
    );
    let config = daemon
        .place
        .read("anthill.toml")
        .replace("bundles.shop", "keep.jobs = '1s'\nbundles.shop");
    daemon.place.write("anthill.toml", config);
    daemon.place.run(["reload"]).ok();
    wait_for("the collection", || {
        daemon.place.run(["gc"]).ok();
        (daemon.admin(("GET", "/v1/jobs"), None).json()["rows"] == json!([])).then_some(())
    });
    let stored = || [in_files(&daemon.place.path(".anthill")), in_backup(&daemon)].concat();
    let left = stored().join("\n");
    assert!(
        left.contains("lesson") && !left.contains("other") && !left.contains("journal.db"),
        "{left}"
    );
    assert_eq!(erase(&daemon, &["user", "ada", "--yes"])["lessons"], 1);
    assert_eq!(stored(), [""; 0]);
}

#[test]
fn shared_answer_survives_and_erased_one_is_relearned() {
    let model = ModelServer::start(play);
    let daemon = daemon(&model);
    let teach = |goal: &str| {
        let job_id = daemon.submit(&daemon.admin_key, &job(goal));
        daemon.wait_until(&job_id, "succeeded");
        post(
            &daemon,
            &format!("jobs/{job_id}/verdict"),
            &job_id,
            &json!({ "rating": "bad", "answer": "billing" }),
        );
        job_id
    };
    let is_known = || {
        daemon
            .admin(("GET", "/v1/knowledge/signals"), None)
            .text()
            .contains("task: billing")
    };
    let first = teach(&format!("An invoice of {CANARY}goal is wrong."));
    let second = teach("My card was charged twice.");
    assert_eq!(erase(&daemon, &["job", &first, "--yes"])["lessons"], 0);
    assert_eq!(in_files(&daemon.place.path(".anthill")), [""; 0]);
    assert!(is_known());
    erase(&daemon, &["job", &second, "--yes"]);
    assert!(!is_known());
    teach("Where is my receipt?");
    assert!(is_known());
}

#[test]
fn tenant_is_erased_offline_once_writes_are_resolved() {
    let model = ModelServer::start(play);
    let daemon = daemon(&model);
    let key = daemon.key("app", "developer", "web");
    let kept = daemon.submit(&daemon.admin_key, &job("Of another tenant."));
    let job_id = daemon.submit(&key, &job(&format!("call pay {{\"to\":\"hang {CANARY}args\"}}")));
    approve(&daemon);
    wait_for("the write", || {
        model
            .calls()
            .iter()
            .any(|call| call.target() == "/pay")
            .then_some(())
    });
    let request = json!({ "what": { "job": job_id }, "confirm": true });
    assert_eq!(
        daemon
            .call(("POST", "/v1/erasures"), Some(&key), Some(&request))
            .status,
        403
    );
    let foreign = daemon.key("boss", "admin", "default");
    assert_eq!(
        daemon
            .call(("POST", "/v1/erasures"), Some(&foreign), Some(&request))
            .json()["jobs"],
        0
    );

    let rejected = daemon.admin(("POST", "/v1/erasures"), Some(&request));
    assert_eq!(rejected.status, 409, "{}", rejected.text());
    assert!(
        erase(&daemon, &["tenant", "web"])["obstacles"][0]
            .to_string()
            .contains("in doubt")
    );
    let effects = daemon.admin(("GET", "/v1/effects"), None).json();
    let call_id = effects["rows"][0]["call_id"].as_str().expect("a call");
    daemon.place.run(["effect", "resolve", call_id, "--done"]).ok();
    daemon.wait_until(&kept, "succeeded");

    let (place, _) = daemon.stop();
    place.run(["erase", "tenant", "web", "--yes"]).ok();
    assert_eq!(in_files(&place.path(".anthill")), [""; 0]);
    place.run(["job", "show", &kept]).ok();
    assert_eq!(place.run(["erase", "tenant", "web"]).exit(), Some(2));
}

#[test]
fn call_is_erased_by_any_user_identifier() {
    let model = ModelServer::start(play);
    let daemon = daemon(&model);
    let long = "long".repeat(80);
    for user in ["ada", "hashed", &long] {
        let messages = json!([{ "role": "user", "content": format!("{CANARY}call") }]);
        let call = json!({ "model": "fake/m", "messages": messages, "user": "ada", "safety_identifier": "hashed", "metadata": { "user_id": long } });
        assert_eq!(
            daemon.admin(("POST", "/v1/chat/completions"), Some(&call)).status,
            200
        );
        assert_eq!(erase(&daemon, &["user", user, "--yes"])["jobs"], 1);
        assert_eq!(in_files(&daemon.place.path(".anthill")), [""; 0]);
    }
}

#[test]
fn other_conversations_keep_idempotency_keys_and_block_erasure() {
    let model = ModelServer::start(play);
    let daemon = daemon(&model);
    let upload = daemon.admin(("POST", "/v1/uploads?name=a.txt"), Some(&json!("Hello.")));
    let upload = upload.json()["path"].as_str().expect("a path").to_owned();
    let send = |user: &str| {
        let job =
            json!({ "name": "chat", "bundle": "shop", "model": "fake/m", "inputs": [{ "path": upload }] });
        let body = json!({ "text": "Hello.", "settings": { "user": user, "job": job } });
        post(&daemon, &format!("conversations/{user}/messages"), user, &body)
    };
    send("ada");
    let first = send("bob");
    wait_for("both turns", || {
        daemon.admin(("GET", "/v1/jobs"), None).json()["rows"]
            .get(1)
            .map(drop)
    });
    erase(&daemon, &["user", "ada", "--yes"]);
    assert_eq!(send("bob"), first);
    let obstacles = erase(&daemon, &["upload", &upload])["obstacles"].to_string();
    assert!(obstacles.contains("the conversation `bob`"), "{obstacles}");
}

#[test]
fn a_user_is_erased_after_their_conversation_was_deleted() {
    let model = ModelServer::start(play);
    let daemon = daemon(&model);
    let settings = json!({ "user": "ada", "job": { "name": "chat", "bundle": "shop", "model": "fake/m" } });
    post(
        &daemon,
        "conversations/a/messages",
        "m",
        &json!({ "text": format!("{CANARY}text"), "settings": settings }),
    );
    wait_for("the reply", || {
        (daemon.admin(("GET", "/v1/conversations/a"), None).json()["pending"] == 0).then_some(())
    });
    assert_eq!(daemon.admin(("DELETE", "/v1/conversations/a"), None).status, 200);
    assert_eq!(erase(&daemon, &["user", "ada", "--yes"])["jobs"], 1);
    assert_eq!(in_files(&daemon.place.path(".anthill")), [""; 0]);
}

#[test]
fn user_erasure_lists_other_tenants_with_their_jobs() {
    let model = ModelServer::start(play);
    let daemon = daemon(&model);
    let mut spec = job("Hello.");
    spec["user"] = "ada".into();
    for key in [&daemon.admin_key, &daemon.key("app", "developer", "web")] {
        daemon.wait_until(&daemon.submit(key, &spec), "succeeded");
    }
    let output = crate::served::commands::shell(&daemon.place, "anthill erase user ada --yes 2>&1")
        .end()
        .ok();
    assert!(output.contains("in these tenants: web;"), "{output}");
}

/// Runs a job of an end user, whose verdict teaches this lesson.
fn teach(daemon: &Served, user: &str, lesson: &str) {
    teach_by(daemon, user, "Refund the broken kettle.", lesson);
}

fn teach_by(daemon: &Served, user: &str, goal: &str, lesson: &str) {
    let mut spec = job(goal);
    spec["user"] = user.into();
    let job_id = daemon.submit(&daemon.admin_key, &spec);
    daemon.wait_until(&job_id, "succeeded");
    post(
        daemon,
        &format!("jobs/{job_id}/verdict"),
        &job_id,
        &json!({ "rating": "bad", "comment": lesson }),
    );
}

#[test]
fn offline_peer_erases_a_lesson_on_reconnect() {
    let model = ModelServer::start(play);
    let config = format!(
        "bundles.shop = 'shop'\n{}",
        model.config(Protocol::Openai, fleet::FLEET)
    );
    let one = Served::start_in(shop(&model, IRREVERSIBLE), &config);
    let two = Served::start(fleet::FLEET);
    fleet::join(&one, &two);
    teach(&one, "ada", &format!("Pay {CANARY}lesson by post."));
    fleet::wait_for_same_knowledge(&one, &two);
    let two = two.again_after(|place| {
        assert_eq!(erase(&one, &["user", "ada", "--yes"])["lessons"], 1);
        assert_ne!(in_files(&place.path(".anthill")), [""; 0]);
    });
    for node in [&two, &one] {
        wait_for("the erasure", || {
            in_files(&node.place.path(".anthill")).is_empty().then_some(())
        });
    }
}

#[test]
fn peer_erases_the_task_of_a_retained_lesson() {
    let model = ModelServer::start(play);
    let config = format!(
        "bundles.shop = 'shop'\n{}",
        model.config(Protocol::Openai, fleet::FLEET)
    );
    let one = Served::start_in(shop(&model, IRREVERSIBLE), &config);
    let two = Served::start(fleet::FLEET);
    fleet::join(&one, &two);
    let lesson = "Ask for a photo of the damage first.";
    teach(&one, "bob", lesson);
    teach_by(&one, "ada", &format!("Refund the {CANARY}kettle."), lesson);
    fleet::wait_for_same_knowledge(&one, &two);
    let copies = || in_files(&two.place.path(".anthill")).len();
    wait_for("the copy", || (copies() > 0).then_some(()));
    assert_eq!(erase(&one, &["user", "ada", "--yes"])["lessons"], 0);
    wait_for("the erasure", || (copies() == 0).then_some(()));
}

#[test]
fn with_shown_erases_jobs_but_their_lessons_stay_erasable() {
    let model = ModelServer::start(play);
    let daemon = daemon(&model);
    teach(&daemon, "ada", &format!("Pay {CANARY}lesson by post."));
    // A job may be in the control group.
    wait_for("a job that is shown the lesson", || {
        teach(&daemon, "bob", "Ask for a photo of the damage first.");
        erase(&daemon, &["user", "ada"])["shown_to"].get(0).map(drop)
    });
    assert_eq!(
        erase(&daemon, &["user", "ada", "--with-shown", "--yes"])["jobs"],
        2
    );
    assert_eq!(in_files(&daemon.place.path(".anthill")), [""; 0]);
    assert_eq!(erase(&daemon, &["user", "bob", "--yes"])["lessons"], 1);
}
