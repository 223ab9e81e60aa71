//! Workers and the model endpoint, tested over plain HTTP. The SDKs have their own tests.

mod adaptation;
mod billing;
mod cluster;
mod disclosure;
mod endpoint;
mod failures;
mod learning;
mod leases;
mod limits;
mod parallel;
mod passthrough;
mod plain_calls;
mod replay;
mod resumption;
mod sandbox;

use std::sync::atomic::{AtomicU64, Ordering};

use anthill_kit::http::Reply;
use anthill_kit::model_server::{ModelServer, Protocol, ToolAsk};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

/// A model that asks for the tool `look` once if it is offered, and otherwise says "Hello.".
fn model() -> ModelServer {
    ModelServer::start(|call| {
        if call.body()["tools"].is_null() || !call.tool_outcomes().is_empty() {
            return call.says("Hello.");
        }
        call.asks(&[ToolAsk {
            id: "call_1",
            name: "look",
            args: r#"{"at":"ants"}"#,
        }])
    })
}

/// Starts a daemon whose provider `fake` is this server.
fn daemon(model: &ModelServer, config: &str) -> Served {
    Served::start(&format!(
        "drain = \"10ms\"\n{config}\n{}",
        model.config(Protocol::Openai, "")
    ))
}

/// A client with a key, at one node.
#[derive(Clone)]
struct Worker {
    http: String,
    key: String,
}

/// A leased task.
struct Task {
    worker: Worker,
    token: String,
    begin: Value,
    sent: AtomicU64,
}

impl Worker {
    fn of(served: &Served, tenant: &str) -> Self {
        Self {
            http: served.http.clone(),
            key: served.key("worker", "developer", tenant),
        }
    }

    /// The same key at another node, or after a restart.
    fn at(&self, served: &Served) -> Self {
        Self {
            http: served.http.clone(),
            key: self.key.clone(),
        }
    }

    #[track_caller]
    fn post_with(&self, path: &str, headers: &str, body: &Value) -> Reply {
        let headers = format!("Authorization: Bearer {}\r\n{headers}", self.key);
        Reply::of(&self.http, ("POST", path), (&headers, &body.to_string()))
    }

    #[track_caller]
    fn post(&self, path: &str, body: &Value) -> Value {
        let reply = self.post_with(path, "", body);
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.json()
    }

    /// Declares the role `support` with these fields, and submits a job for it with those.
    #[track_caller]
    fn submit(&self, role: &Value, job: &Value) -> String {
        self.post("/v1/worker/roles", &merged(json!({ "name": "support" }), role));
        let usual = json!({ "name": "help", "goal": "Help.", "bundle": "support", "model": "fake/m" });
        let submitted = self.post("/v1/jobs", &merged(usual, job));
        submitted["job_id"].as_str().expect("an id").to_owned()
    }

    /// Polls for `support` once.
    #[track_caller]
    fn poll(&self, more: &Value) -> Option<Task> {
        let request = merged(
            json!({ "roles": ["support"], "wait_seconds": 1, "lease_seconds": 120 }),
            more,
        );
        let leased = self.post("/v1/worker/lease", &request);
        Some(Task {
            worker: self.clone(),
            token: leased["tasks"].get(0)?["token"].as_str()?.to_owned(),
            begin: leased["tasks"][0]["begin"].clone(),
            sent: AtomicU64::new(0),
        })
    }

    #[track_caller]
    fn lease(&self, more: &Value) -> Task {
        let mut task = wait_for("a task", || self.poll(more));
        if task.begin.is_null() {
            task.begin = task.numbered(0, &Value::Null).json()["answer"].clone();
        }
        task
    }
}

impl Task {
    #[track_caller]
    fn numbered(&self, n: u64, message: &Value) -> Reply {
        let body = json!({ "token": self.token, "n": n, "message": message });
        loop {
            let reply = self.worker.post_with("/v1/worker/messages", "", &body);
            if reply.json()["pending"] != true {
                return reply;
            }
        }
    }

    #[track_caller]
    fn send(&self, message: &Value) -> Reply {
        self.numbered(self.sent.fetch_add(1, Ordering::Relaxed) + 1, message)
    }

    /// Sends a message, and returns its answer.
    #[track_caller]
    fn say(&self, message: &Value) -> Value {
        let reply = self.send(message);
        assert_eq!(reply.status, 200, "{message}: {}", reply.text());
        reply.json()["answer"].clone()
    }

    /// Sends a message that ends the lease or comes too late, and returns the code.
    #[track_caller]
    fn refused(&self, message: &Value) -> (u16, String) {
        let reply = self.send(message);
        (
            reply.status,
            reply.json()["code"].as_str().unwrap_or_default().to_owned(),
        )
    }

    /// Ends a step that was ordered to run, and returns its result.
    #[track_caller]
    fn done(&self, order: &Value, text: &str) -> Value {
        self.say(&json!({ "done": { "id": order["run"]["id"], "ok": true, "text": text } }))
    }

    fn is_lost(&self) -> bool {
        self.worker
            .post("/v1/worker/heartbeat", &json!({ "tokens": [self.token] }))["lost"][0]
            == self.token
    }
}

fn merged(mut base: Value, more: &Value) -> Value {
    for (name, value) in more.as_object().into_iter().flatten() {
        base[name] = value.clone();
    }
    base
}

const NONE: &Value = &Value::Null;

fn ended() -> (u16, String) {
    (409, "AH0721".to_owned())
}

fn ask(prompt: &str) -> Value {
    json!({ "ask": { "prompt": prompt } })
}

fn step(name: &str, key: &str, effect: &str) -> Value {
    json!({ "step": { "name": name, "key": key, "effect": effect, "args": { "order": 7 } } })
}

fn finish() -> Value {
    json!({ "finish": "Done." })
}

/// Returns the rows of a list.
fn rows(served: &Served, path: &str) -> Vec<Value> {
    let page = served.admin(("GET", path), None).json();
    page["rows"]
        .as_array()
        .unwrap_or_else(|| panic!("{page}"))
        .clone()
}
