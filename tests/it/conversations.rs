//! Conversations on a real daemon, with a mock model that follows the commands in each message.

use std::io::{BufRead as _, BufReader};
use std::time::Duration;

use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore as _};
use anthill_kit::cli::Workplace;
use anthill_kit::http::Reply;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk, chunk, events};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use anthill_store::ControlDb;
use serde_json::{Value, json};

use crate::manual;

mod browsers;
mod triggers;
mod turns;

/// `call TOOL ARGUMENTS` calls a tool, `hang` never ends, and `bounce` is sent on to `a`. Any other message is repeated.
fn play(call: &Call) -> Response {
    if call.target() == "/refund" {
        return Response::status(200, "text/plain", "paid");
    }
    if call.user().contains("flood") && call.tool_outcomes().is_empty() {
        return flood(call);
    }
    let user = call.user();
    let text = user.trim_end().lines().last().unwrap_or_default();
    let bounce = text
        .ends_with("bounce")
        .then_some(("send_message", r#"{"to":"a","text":"bounce"}"#));
    let asked = text
        .split_once("call ")
        .and_then(|(_, rest)| rest.split_once(' '))
        .or(bounce);
    match asked.filter(|_| call.tool_outcomes().is_empty()) {
        Some((name, args)) => call.asks(&[ToolAsk { id: "c", name, args }]),
        None if text.starts_with("hang") || text.starts_with("Summarize") && user.contains("slow") => {
            Response::stream(
                events(&[chunk(&json!({ "content": " Well " }), &Value::Null, &Value::Null)])
                    .replace("data: [DONE]\n\n", ""),
            )
            .then_pause(Duration::from_mins(10))
            .then("\n")
        }
        None => call.says(format!("re: {text}")),
    }
}

/// Asks for one note and one reminder too many.
fn flood(call: &Call) -> Response {
    let arguments = (0..33).flat_map(|name| {
        [("remember", ""), ("remind", r#","seconds":9999"#)].map(|(tool, more)| {
            (
                format!("{tool}{name}"),
                tool,
                format!(r#"{{"name":"{name}","text":"x"{more}}}"#),
            )
        })
    });
    let arguments: Vec<_> = arguments.collect();
    call.asks(
        &arguments
            .iter()
            .map(|(id, name, args)| ToolAsk { id, name, args })
            .collect::<Vec<_>>(),
    )
}

struct Rig {
    model: ModelServer,
    daemon: Served,
    key: String,
}

impl Rig {
    fn start() -> Self {
        Self::start_with(ModelServer::start(play), Workplace::default(), "")
    }

    /// `serve` has further keys of `[serve]`.
    fn start_with(model: ModelServer, place: Workplace, serve: &str) -> Self {
        let host = model.url().replace("http://", "");
        place.write("bot/bundle.toml", "name = 'bot'");
        place.write(
            "bot/roles/bot.md",
            "---\ntools: [remember, remind, send_message, refund]\n---\nHelp.",
        );
        place.write("bot/tools/refund.toml", format!("description = 'Pays.'\neffect = 'irreversible'\nurl = 'http://{host}/refund'\nhosts = ['{host}']"));
        let daemon = Served::start_in(
            place,
            &format!(
                "bundles.bot = 'bot'\n{serve}\n{}",
                model.config(Protocol::Openai, "")
            ),
        );
        let key = daemon.key("app", "developer", "default");
        Self { model, daemon, key }
    }

    fn ask(&self, method: &str, path: &str, body: Option<&Value>) -> Reply {
        self.daemon.call(
            (method, &format!("/v1/conversations{path}")),
            Some(&self.key),
            body,
        )
    }

    fn send(&self, key: &str, message: &Value) -> Reply {
        self.ask("POST", &format!("/{key}/messages"), Some(message))
    }

    fn open(&self, key: &str, text: &str, mut settings: Value) -> Reply {
        for (name, value) in [("name", "bot"), ("bundle", "bot"), ("model", "fake/m")] {
            settings["job"][name] = value.into();
        }
        self.send(key, &json!({ "text": text, "settings": settings }))
    }

    /// Waits for the first entries of one kind.
    fn entries(&self, key: &str, kind: &str, count: usize) -> Vec<Value> {
        let mut found = Vec::new();
        let mut after = 0;
        wait_for(kind, || {
            let page = self
                .ask("GET", &format!("/{key}/entries?after={after}&wait_ms=1000"), None)
                .json();
            let rows = page["rows"].as_array().unwrap_or_else(|| panic!("{page}"));
            after += rows.len();
            found.extend(rows.iter().filter(|row| row["kind"] == kind).cloned());
            found.get(..count).map(<[Value]>::to_vec)
        })
    }

    fn reply(&self, key: &str, number: usize) -> Value {
        self.entries(key, "reply", number).remove(number - 1)
    }

    fn approve(&self) {
        let waiting = self.daemon.admin(("GET", "/v1/approvals"), None).json();
        let id = waiting["rows"][0]["approval"]["approval_id"]
            .as_str()
            .expect("an approval");
        assert_eq!(
            self.daemon
                .admin(("POST", &format!("/v1/approvals/{id}/approve")), None)
                .status,
            200
        );
    }

    fn revoke_key(&self) {
        let keys = self.daemon.admin(("GET", "/v1/keys"), None).json();
        let own = keys["rows"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|key| key["name"] == "app");
        self.daemon
            .place
            .run([
                "key",
                "revoke",
                own.and_then(|key| key["id"].as_str()).expect("an ID"),
            ])
            .ok();
    }

    /// Returns the data of a stream's events.
    fn follow(&self, path: &str, key: &str, seen: Option<u64>) -> impl Iterator<Item = Value> + use<> {
        let lines = BufReader::new(self.daemon.follow(path, key, seen))
            .lines()
            .map_while(Result::ok);
        lines
            .take(1000)
            .filter_map(|line| serde_json::from_str(line.strip_prefix("data: ")?).ok())
    }

    fn prompt(&self) -> String {
        self.model.calls().last().map_or_default(Call::user)
    }
}

#[test]
fn messages_are_answered_once_in_order_across_a_kill() {
    let mut rig = Rig::start();
    assert_eq!(rig.open("a", "hang", json!({})).status, 200);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                for number in 1..32 {
                    assert_eq!(
                        rig.send(
                            "a",
                            &json!({ "text": format!("m{number}"), "id": number.to_string() })
                        )
                        .status,
                        200
                    );
                }
            });
        }
    });
    assert_eq!(rig.send("a", &json!({ "text": "full" })).json()["code"], "AH0410");
    assert!(
        rig.send("a", &json!({ "text": "other", "id": "1" }))
            .text()
            .contains("a different message")
    );
    rig.entries("a", "submitted", 1);
    rig.daemon.restart();
    rig.ask("POST", "/a/stop", None);
    let replies = rig.entries("a", "reply", 32);
    assert_eq!(replies[0]["status"], "cancelled");
    for (number, reply) in replies.iter().enumerate().skip(1) {
        assert_eq!(reply["text"], format!("re: m{number}"));
    }
    assert!(rig.prompt().starts_with("hang\nm1\nm2\n"));
    assert_eq!(rig.ask("GET", "", None).json()["rows"][0]["pending"], 0);
}

#[test]
fn interrupt_keeps_an_approved_write_in_the_history() {
    let rig = Rig::start();
    let opened = rig.open("a", "hang after call refund {}", json!({}));
    assert_eq!(opened.status, 200, "{}", opened.text());
    rig.entries("a", "waiting", 1);
    assert_eq!(
        rig.send("a", &json!({ "text": "no", "if_busy": "reject" }))
            .status,
        409
    );
    rig.approve();
    wait_for("the request after the write", || {
        rig.model.calls().get(2).map(drop)
    });
    rig.send("a", &json!({ "text": "well?", "if_busy": "interrupt" }));
    assert_eq!(
        rig.reply("a", 1)["calls"],
        json!([{ "tool": "refund", "arguments": "{}", "state": "done", "result": "paid" }])
    );
    assert_eq!(rig.reply("a", 2)["text"], "re: well?");
    assert!(rig.prompt().contains("paid"));
}

#[test]
fn notes_are_per_user_and_conversations_per_tenant() {
    let rig = Rig::start();
    rig.open(
        "a",
        r#"call remember {"name":"town","text":"Delft"}"#,
        json!({ "user": "ada" }),
    );
    rig.reply("a", 1);
    assert_eq!(rig.open("a", "hi", json!({ "user": "bob" })).status, 400);
    assert_eq!(rig.open("z", "hi", json!({ "learns": true })).status, 403);
    let stranger = rig.daemon.key("other", "developer", "other");
    assert_eq!(
        rig.daemon
            .call(("GET", "/v1/conversations/a/entries"), Some(&stranger), None)
            .status,
        404
    );
    for (user, knows) in [("bob", false), ("ada", true), ("ada", false)] {
        assert_eq!(rig.ask("DELETE", "/a", None).status, 200);
        assert_eq!(rig.open("a", "hi", json!({ "user": user })).json()["seq"], 1);
        rig.reply("a", 1);
        assert_eq!(rig.prompt().contains("Delft"), knows, "{user}");
        rig.daemon
            .admin(("DELETE", &format!("/v1/users/{user}/notes")), None);
    }
}

#[test]
fn reminder_survives_a_kill_and_delays_expiry() {
    let mut rig = Rig::start();
    rig.open(
        "a",
        r#"call remind {"name":"late","text":"never","seconds":9999}"#,
        json!({ "keep": "1s" }),
    );
    rig.send(
        "a",
        &json!({ "text": r#"call remind {"name":"soon","text":"now","seconds":2}"# }),
    );
    rig.reply("a", 2);
    rig.daemon.restart();
    assert_eq!(rig.reply("a", 3)["text"], "re: [Your reminder `soon` is due] now");
    assert!(rig.prompt().contains("Reminder \"late\" at "));
    rig.send(
        "a",
        &json!({ "text": r#"call remind {"name":"late","text":"","seconds":0}"# }),
    );
    wait_for("the expiry", || {
        (rig.ask("GET", "/a", None).status == 404).then_some(())
    });
}

#[test]
fn agent_messages_obey_peer_chain_and_budget_limits() {
    let rig = Rig::start();
    rig.open("a", "bounce", json!({ "peers": ["a"] }));
    assert!(rig.reply("a", 9)["calls"].to_string().contains("ends after 8"));
    rig.open("b", "bounce", json!({ "peers": ["c"], "budget": { "steps": 3 } }));
    assert_eq!(rig.reply("b", 1)["calls"][0]["result"], "`a` is not in `peers`");
    rig.send("b", &json!({ "text": "bounce" }));
    wait_for("the end of the turn", || {
        (rig.ask("GET", "/b", None).json()["pending"] == 0).then_some(())
    });
    assert!(
        rig.send("b", &json!({ "text": "hi" }))
            .text()
            .contains("is used up")
    );
}

#[test]
fn long_history_is_summarized_but_logged_in_full() {
    let rig = Rig::start();
    let long = "\"".repeat(40_000);
    rig.open("a", &long, json!({}));
    rig.send("a", &json!({ "text": "hi" }));
    assert_eq!(rig.reply("a", 2)["text"], "re: hi");
    assert!(rig.model.calls()[1].user().contains(&long));
    assert!(
        rig.prompt().len() < 1000
            && rig.prompt().contains("Summary of the earlier conversation")
            && rig.prompt().contains("re: Summarize")
    );
    assert_eq!(rig.reply("a", 1)["text"], format!("re: {long}"));
}

#[test]
fn guide_chat_runs_and_resumes_without_a_daemon() {
    let model = ModelServer::start(play);
    let place = Workplace::default();
    model.configure(&place, Protocol::Openai, "");
    let script = manual::commands("docs/guides/conversations.md")
        .replace("anthropic/MODEL", "fake/m --config anthill.toml");
    for _ in 0..2 {
        assert!(manual::follow(&place, &script).contains("re: I live in Delft."));
    }
    assert_eq!(model.calls()[1].user().matches("Delft").count(), 2);
}

#[test]
fn stop_during_a_summary_cancels_the_message() {
    let rig = Rig::start();
    rig.open("a", &"slow ".repeat(8000), json!({}));
    rig.send("a", &json!({ "text": "hi" }));
    rig.entries("a", "submitted", 2);
    rig.ask("POST", "/a/stop", None);
    assert_eq!(rig.reply("a", 2)["status"], "cancelled");
}

#[test]
fn drafts_and_stale_turns_do_not_restore_deleted_notes() {
    let rig = Rig::start();
    let text = r#"call remember {"name":"town","text":"Delft"}"#;
    rig.open("a", &format!("hang after {text}"), json!({ "user": "ada" }));
    wait_for("the call", || rig.model.calls().get(1).map(drop));
    rig.daemon.admin(("DELETE", "/v1/users/ada/notes"), None);
    rig.daemon.place.run(["pause", "draft"]).ok();
    rig.send("a", &json!({ "text": text, "if_busy": "interrupt" }));
    assert_eq!(rig.reply("a", 1)["calls"][0]["state"], "failed");
    assert_eq!(rig.reply("a", 2)["calls"][0]["state"], "drafted");
    assert_eq!(
        rig.daemon.admin(("GET", "/v1/users/ada/notes"), None).json(),
        json!({})
    );
}

#[test]
fn a_revoked_key_starts_no_further_turn() {
    let mut rig = Rig::start();
    rig.open(
        "a",
        r#"hang after call remind {"name":"r","text":"again","seconds":1}"#,
        json!({}),
    );
    wait_for("the call", || rig.model.calls().get(1).map(drop));
    rig.revoke_key();
    rig.key.clone_from(&rig.daemon.admin_key);
    rig.ask("POST", "/a/stop", None);
    assert_eq!(rig.reply("a", 2)["detail"], "the sender's API key was revoked");
}

#[test]
fn a_conversation_in_the_first_stored_format_continues() {
    let mut rig = Rig::start();
    rig.daemon = rig.daemon.again_after(|place| {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let control = ControlDb::open(&place.path(".anthill")).expect("it opens");
        for line in include_str!("../compat/conversations-v1.jsonl").lines() {
            let (space, name, value): (String, String, Value) = serde_json::from_str(line).expect("a row");
            let space = ControlSpace::ALL
                .into_iter()
                .find(|known| known.as_str() == space)
                .expect("a space");
            let row = ControlRow {
                name,
                version: 0,
                value: value.to_string().into(),
            };
            assert_eq!(runtime.block_on(control.swap(space, row)), Ok(true));
        }
    });
    rig.send("a", &json!({ "text": "hi" }));
    assert_eq!(rig.reply("a", 11)["text"], "re: hi");
    for part in ["m6\nlast", r#"Note "town": "Delft""#, r#"Reminder "late""#] {
        assert!(rig.prompt().contains(part), "{part}");
    }
}
