//! Erasure reaches tables, recalls, absent nodes and damaged conversations.

use super::*;
use crate::effects::shop::{self, Shop, text};

fn stored(node: &Served) -> Vec<String> {
    in_files(&node.place.path(".anthill"))
}

/// Calls the model endpoint with lessons, and returns the response.
fn call(node: &Served, model: &str) -> Reply {
    let headers = format!(
        "Authorization: Bearer {}\r\nanthill-lessons: support\r\n",
        node.admin_key
    );
    let body = json!({ "model": model, "user": "ada", "messages": [{ "role": "user", "content": format!("{CANARY}call is late") }] });
    Reply::of(
        &node.http,
        ("POST", "/v1/chat/completions"),
        (&headers, &body.to_string()),
    )
}

fn correct(node: &Served, receipt: &Value) {
    let answer = format!("Tell {CANARY}lesson that it ships on Friday.");
    node.place
        .run([
            "knowledge",
            "outcome",
            text(receipt),
            "0",
            "--evidence",
            "human",
            "--answer",
            &answer,
        ])
        .ok();
}

#[test]
fn a_table_and_its_job_are_erased_together() {
    let shop = Shop::open();
    let node = shop.daemon();
    for (kind, file) in [
        ("upload", ""),
        ("upload", "/t.csv"),
        ("job", "/t.csv"),
        ("user", ""),
    ] {
        let upload = shop::upload(&node, &format!("id,text\n1,{CANARY}cell\n"));
        let job_id = shop::submit_table(&node, "ada", &format!("{upload}{file}"));
        node.wait_until(&job_id, "succeeded");
        assert!(!stored(&node).is_empty());
        let name = match kind {
            "upload" => &upload,
            "job" => &job_id,
            _ => "ada",
        };
        let report = erase(&node, &[kind, name, "--yes"]);
        assert_eq!([&report["jobs"], &report["files"]], [1, 1]);
        assert_eq!(stored(&node), [""; 0], "{kind} {file}");
    }
}

#[test]
fn recalls_are_erased_with_their_call_or_user() {
    let shop = Shop::open();
    let (place, config) = shop.place();
    let node = Served::start_in(place, &format!("{config}\n[serve.keep]\njobs = '1ms'"));
    let reply = call(&node, "fake/m");
    correct(&node, &reply.json()["id"]);
    let (_, job_id) = reply
        .headers
        .iter()
        .find(|(name, _)| name == "anthill-job")
        .expect("a job");
    assert_eq!(erase(&node, &["job", job_id, "--yes"])["lessons"], 1);
    assert_eq!(stored(&node), [""; 0]);

    correct(&node, &call(&node, "fake/m").json()["id"]);
    assert_ne!(call(&node, "").status, 200);
    shop::post(
        &node,
        "knowledge/recall",
        &json!({ "task": format!("{CANARY}recall"), "tags": ["user=ada"] }),
    );
    shop::post(&node, "knowledge/recall", &json!({ "task": "Nobody's." }));
    node.place.run(["gc"]).ok();
    let report = erase(&node, &["user", "ada", "--yes"]);
    assert_eq!([&report["jobs"], &report["recalls"]], [0, 3]);
    assert!(
        text(&report["warnings"][0]).contains("not searched (1)"),
        "{report}"
    );
    assert_eq!(stored(&node), [""; 0]);
}

#[test]
fn reflection_and_lesson_are_erased_with_their_user() {
    let model = ModelServer::start(|call| call.says(format!("Tell {CANARY}lesson that it ships on Friday.")));
    let provider = model.config(Protocol::Openai, "");
    let node = Served::start(&format!("[knowledge.reflection]\nmodel = 'fake/m'\n{provider}"));
    let task = json!({ "task": format!("{CANARY}task"), "kind": "support", "tags": ["user=ada"] });
    let key = node
        .place
        .run("key create checker --role developer --evidence verifier".split(' '))
        .ok();
    let post = |path: &str, body: &Value| node.call(("POST", path), Some(key.trim()), Some(body)).json();
    let receipt = post("/v1/knowledge/recall", &task)["receipt"].take();
    let outcome = json!({ "receipt": receipt, "score": 0, "why": "It is late." });
    let reported = post("/v1/knowledge/outcome", &outcome);
    node.wait_until(text(&reported["reflection"]), "succeeded");
    wait_for("the lesson", || {
        let lessons = node.place.run(["knowledge", "list", "--json"]).ok();
        lessons.contains(CANARY).then_some(())
    });
    let report = erase(&node, &["user", "ada", "--yes"]);
    assert_eq!([&report["jobs"], &report["lessons"]], [1, 1]);
    assert_eq!(stored(&node), [""; 0]);
}

#[test]
fn absent_node_is_reported_and_erases_on_restart() {
    let Some(postgres) = Postgres::start() else { return };
    let shop = Shop::open();
    let url = postgres.database();
    let mut cluster = shop.cluster(&url);
    for subject in [["user", "ada", "--yes"], ["tenant", "default", "--yes"]] {
        let node = &cluster[1];
        let job_id = shop::submit_table(
            node,
            "ada",
            &shop::upload(node, &format!("id,text\n1,{CANARY}cell\n")),
        );
        node.wait_until(&job_id, "succeeded");
        correct(node, &call(node, "fake/m").json()["id"]);
        node.ask_to_stop();
        wait_for("its end", || cluster[1].has_ended().then_some(()));
        wait_for("its absence", || {
            let report = cluster[0].place.run(["--json", "erase", subject[0], subject[1]]);
            report.stdout().contains("\"two\"").then_some(())
        });
        assert_eq!(erase(&cluster[0], &subject)["absent_nodes"], json!(["two"]));
        assert!(!stored(&cluster[1]).is_empty());
        cluster[1].restart();
        assert_eq!(
            [stored(&cluster[0]), stored(&cluster[1]), in_dump(&url)].concat(),
            [""; 0],
            "{subject:?}"
        );
    }
}

#[test]
fn unreadable_conversation_is_rejected_or_isolated() {
    use anthill_contracts::ports::control::{ControlSpace, ControlStore as _};

    let shop = Shop::open();
    let node = shop.daemon();
    for (depth, status) in [(120, 200), (122, 400)] {
        let mut job = shop::job("solo");
        job["params"]["a"] = (0..depth).fold(json!(1), |inner, _| json!([inner]));
        let message = json!({ "text": "Hello", "settings": { "job": job } });
        assert_eq!(
            node.admin(("POST", "/v1/conversations/deep/messages"), Some(&message))
                .status,
            status
        );
    }
    shop::outcome(&node, "deep", 1);
    let node = node.again_after(|place| {
        let control = anthill::boot::open_control(&place.path(".anthill")).expect("it opens");
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(async {
            let mut row = control
                .list(ControlSpace::ConversationLogs, String::new(), 1)
                .await
                .expect("a page")
                .remove(0);
            row.value = b"{".to_vec();
            assert_eq!(control.swap(ControlSpace::ConversationLogs, row).await, Ok(true));
        });
    });
    shop::outcome(&node, "ada", shop::send(&node, "ada", "Hello", "queue"));
    let (damaged, whole): (Vec<_>, Vec<_>) = shop::list(&node, "conversations")
        .into_iter()
        .partition(|chat| chat["seq"] == 0);
    assert_eq!([&damaged[0]["key"], &whole[0]["key"]], ["deep", "ada"]);
    assert!(text(&erase(&node, &["user", "ada", "--yes"])["warnings"][0]).contains("`deep` cannot be read"));
    erase(&node, &["conversation", "deep", "--yes"]);
    assert_eq!(node.admin(("GET", "/v1/conversations/deep"), None).status, 404);
}
