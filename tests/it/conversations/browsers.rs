//! The permissions of an end user's token.

use super::*;

const ORIGIN: &str = "https://shop.example";

impl Rig {
    fn token(&self, user: &str, mut terms: Value) -> String {
        terms["origin"] = ORIGIN.into();
        terms["settings"]["user"] = user.into();
        terms["settings"]["job"] = json!({ "name": "bot", "bundle": "bot", "model": "fake/m" });
        let created = self.post(&self.key, "/v1/chat-tokens", &terms).json();
        created["token"]
            .as_str()
            .unwrap_or_else(|| panic!("{created}"))
            .to_owned()
    }

    fn post(&self, token: &str, path: &str, body: &Value) -> Reply {
        self.daemon.call(("POST", path), Some(token), Some(body))
    }
}

/// The key of the chat `c` of the user `ada`, in a URL.
const CHAT: &str = "bot%2Fada%2Fc";

fn saying(chat: &str, text: &str) -> Value {
    json!({ "id": chat, "messages": [{ "id": "m", "role": "user", "parts": [{ "type": "text", "text": text }] }] })
}

#[test]
fn chat_ids_are_scoped_per_user() {
    let rig = Rig::start();
    let tokens = ["ada", "ada/x"].map(|user| (user, rig.token(user, json!({}))));
    for (user, token) in &tokens {
        assert!(
            rig.post(token, "/v1/chat", &saying("c", user))
                .text()
                .contains("finish")
        );
    }
    for (user, token) in &tokens {
        let history = rig.daemon.call(("GET", "/v1/chat/c"), Some(token), None).json();
        assert_eq!(history["messages"][1]["parts"][0]["text"], format!("re: {user}"));
        assert_eq!(history["messages"][2], Value::Null);
        assert_eq!(rig.post(token, "/v1/chat", &saying("x/c", "hi")).status, 400);
    }
}

#[test]
fn token_is_limited_by_chat_origin_and_expiry() {
    let rig = Rig::start();
    let token = rig.token("ada", json!({ "chat": "c" }));
    let status = |token: &str, path, origin: &str| {
        Reply::of(
            &rig.daemon.http,
            ("GET", path),
            (
                &format!("Authorization: Bearer {token}\r\nOrigin: {origin}\r\n"),
                "",
            ),
        )
        .status
    };
    assert_eq!(status(&token, "/v1/chat/c", ORIGIN), 200);
    assert_eq!(status(&token, "/v1/chat/c", "https://other.example"), 403);
    assert_eq!(status(&token, "/v1/chat/d", ORIGIN), 403);
    assert_eq!(status(&rig.key, "/v1/chat/c", ORIGIN), 401);
    for path in ["/v1/approvals", "/v1/conversations", "/v1/users/ada/notes"] {
        assert_eq!(status(&token, path, ORIGIN), 401);
    }
    assert_eq!(rig.post(&token, "/v1/chat", &saying("c", "hi")).status, 200);
    for (pointer, value, expected) in [
        ("/messages/0/role", "assistant", "cannot approve"),
        ("/messages/0/parts/0/type", "file", "only text"),
        ("/messages/0/parts/0/text", "edited", "different message"),
        ("/trigger", "regenerate-message", "regenerated"),
    ] {
        let mut body = saying("c", "hi");
        body["trigger"] = "submit-message".into();
        *body.pointer_mut(pointer).expect("a field") = value.into();
        assert!(
            rig.post(&token, "/v1/chat", &body).text().contains(expected),
            "{expected}"
        );
    }
    assert_eq!(
        rig.post(
            &token,
            "/v1/chat/c/feedback",
            &json!({ "to": 1, "rating": "harmful" })
        )
        .status,
        400
    );
    assert!((0..2000).any(|_| status(&token, "/v1/chat/d", ORIGIN) == 429));
    let short = rig.token("bo", json!({ "seconds": 1 }));
    wait_for("the expiry", || {
        (status(&short, "/v1/chat/c", ORIGIN) == 401).then_some(())
    });
}

#[test]
fn revoking_an_api_key_invalidates_its_tokens() {
    let rig = Rig::start();
    let token = rig.token("ada", json!({}));
    let status = || rig.daemon.call(("GET", "/v1/chat/c"), Some(&token), None).status;
    assert_eq!(status(), 200);
    rig.revoke_key();
    assert_eq!(status(), 401);
}

#[test]
fn an_end_user_replaces_only_its_own_verdict() {
    let rig = Rig::start();
    let token = rig.token("ada", json!({}));
    rig.post(&token, "/v1/chat", &saying("c", "hi"));
    let verdict = format!(
        "/v1/jobs/{}/verdict",
        rig.reply(CHAT, 1)["job_id"].as_str().expect("a job")
    );
    let changed =
        |rating| rig.post(&rig.key, &verdict, &json!({ "rating": rating })).json()["changed"].clone();
    let rate = |rating| {
        assert_eq!(
            rig.post(
                &token,
                "/v1/chat/c/feedback",
                &json!({ "to": 1, "rating": rating })
            )
            .status,
            200
        );
    };
    rate("good");
    rate("bad");
    // The same rating from another source is a change, because it takes the verdict over.
    assert_eq!(changed("bad"), 1);
    rate("good");
    assert_eq!(changed("bad"), 0);
    let entries = rig.entries(CHAT, "feedback", 3);
    assert_eq!(entries[1]["detail"], "");
    assert!(entries[2]["detail"].to_string().contains("cannot replace"));
}

#[test]
fn open_requests_are_limited_per_user_and_tenant() {
    let rig = Rig::start_with(
        ModelServer::start(play),
        Workplace::default(),
        "connections_max = 48",
    );
    let mut streams = Vec::new();
    for (user, open_max) in [("ada", 16), ("bo", 2)] {
        let token = rig.token(user, json!({}));
        rig.open(&format!("bot%2F{user}%2Fc"), "hang", json!({ "user": user }));
        // These waits are for the limit on requests per second.
        for _ in 0..open_max {
            streams.push(wait_for("a stream", || {
                let mut stream = BufReader::new(rig.daemon.follow("/v1/chat/c/stream", &token, None));
                let mut status = String::new();
                stream.read_line(&mut status).expect("a status");
                status.contains(" 200").then_some(stream)
            }));
        }
        wait_for("the rejection", || {
            let reply = rig.daemon.call(("GET", "/v1/chat/c"), Some(&token), None);
            assert_eq!(reply.status, 429);
            reply.text().contains("too many open requests").then_some(())
        });
    }
    assert_eq!(rig.ask("GET", "", None).status, 200);
    drop(streams);
}

#[test]
fn message_without_id_cannot_be_regenerated_or_edited() {
    let rig = Rig::start();
    let token = rig.token("ada", json!({}));
    rig.open(CHAT, "hi", json!({ "user": "ada" }));
    rig.reply(CHAT, 1);
    let history = || rig.daemon.call(("GET", "/v1/chat/c"), Some(&token), None).json();
    let before = history();
    let id = &before["messages"][0]["id"];
    for (id, text, trigger, expected) in [
        (id, "hi", "regenerate-message", "regenerated"),
        (&Value::Null, "hi", "regenerate-message", "regenerated"),
        (id, "edited", "submit-message", "different message"),
        (id, "hi", "submit-message", "re: hi"),
    ] {
        let mut body = saying("c", text);
        body["messages"][0]["id"] = id.clone();
        body["trigger"] = trigger.into();
        assert!(
            rig.post(&token, "/v1/chat", &body).text().contains(expected),
            "{expected}"
        );
    }
    assert_eq!(history(), before);
}

#[test]
fn internal_rejection_reasons_are_hidden_from_browsers() {
    let rig = Rig::start();
    let token = rig.token("ada", json!({ "settings": { "budget": { "steps": 1 } } }));
    rig.post(&token, "/v1/chat", &saying("c", "hi"));
    let mut body = saying("c", "again");
    body["messages"][0]["id"] = "n".into();
    let problem = rig.post(&token, "/v1/chat", &body).json();
    assert_eq!(
        [&problem["code"], &problem["detail"]],
        ["AH0410", "the chat cannot take this request now"]
    );
    assert!(
        rig.post(&token, "/v1/chat", &saying("d", " "))
            .text()
            .contains("invalid `text`")
    );
}

#[test]
fn browser_can_set_if_busy() {
    let rig = Rig::start();
    let token = rig.token("ada", json!({}));
    rig.open(CHAT, "hang", json!({ "user": "ada" }));
    let mut body = saying("c", "hi");
    body["if_busy"] = "reject".into();
    assert_eq!(rig.post(&token, "/v1/chat", &body).status, 409);
    body["if_busy"] = "interrupt".into();
    assert!(rig.post(&token, "/v1/chat", &body).text().contains("succeeded"));
    assert_eq!(rig.reply(CHAT, 1)["status"], "cancelled");
}

#[test]
fn history_pages_contain_each_message_once() {
    let mut rig = Rig::start();
    let token = rig.token("ada", json!({}));
    rig.post(&token, "/v1/chat", &saying("c", "first"));
    // Entries without an effect stand in for 250 turns, so that a page starts within the first turn.
    rig.daemon = rig.daemon.again_after(|place| {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let control = ControlDb::open(&place.path(".anthill")).expect("it opens");
        let space = ControlSpace::ConversationLogs;
        let rows = runtime
            .block_on(control.list(space, String::new(), 1))
            .expect("a row");
        let (id, _) = rows[0].name.split_once('/').expect("an ID");
        for seq in 5..=1022 {
            let row = ControlRow {
                name: format!("{id}/e/{seq:020}"),
                version: 0,
                value: r#"{"at":0,"event":{"kind":"resumed"},"attachment":"none"}"#.into(),
            };
            assert_eq!(runtime.block_on(control.swap(space, row)), Ok(true));
        }
    });
    rig.send(CHAT, &json!({ "text": "second" }));
    rig.reply(CHAT, 2);
    for (path, texts, before) in [
        ("/v1/chat/c", &["re: first", "second", "re: second"][..], json!(3)),
        ("/v1/chat/c?before=3", &["first"], Value::Null),
    ] {
        let page = rig.daemon.call(("GET", path), Some(&token), None).json();
        let messages = page["messages"].as_array().expect("messages").iter();
        assert_eq!(
            messages
                .map(|message| message["parts"][0]["text"].clone())
                .collect::<Vec<_>>(),
            texts
        );
        assert_eq!(page["before"], before);
    }
}
