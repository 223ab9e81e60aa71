//! A mock shop that records its writes, and a model that follows the script in its prompt.
//!
//! A lead delegates the steps of `plan[STEP|STEP]` in order; `stall` makes its first attempt loop. Any other agent
//! performs its last `do[TOOL ID]`, and words each `mail` and `charge` differently. The ID determines the outcome: see
//! [`Books::receive`].

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::http::Reply;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk};
use anthill_kit::served::Served;
use anthill_kit::wait::{pause, wait_for, wait_up_to};
use serde_json::{Value, json};

use super::scripted::KEYED;

#[derive(Default)]
pub(crate) struct Books {
    /// The writes that took effect, as `TOOL ID`.
    pub(crate) writes: Vec<String>,
    keys: BTreeSet<String>,
    /// Whether the shop keeps back its response to an ID with `slow`.
    pub(crate) is_slow: bool,
}

impl Books {
    /// Rejects an ID with `bad`, and leaves the outcome of one with `lost` unknown.
    fn receive(&mut self, call: &Call) -> Response {
        let id = text(&call.body()["id"]);
        if id.contains("bad") {
            return Response::json(400, &json!("mailbox refused"));
        }
        if call
            .header("idempotency-key")
            .is_none_or(|key| self.keys.insert(key.to_owned()))
        {
            self.writes.push(format!("{} {id}", &call.target()[1..]));
        }
        Response::json(if id.contains("lost") { 500 } else { 200 }, &json!("booked"))
    }
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn act(call: &Call) -> Response {
    let prompt = call.user();
    let script = |start| {
        prompt
            .rsplit_once(start)
            .and_then(|(_, rest)| rest.split(']').next())
            .unwrap_or_default()
    };
    let asks = |name, args: Value| {
        call.asks(&[ToolAsk {
            id: &format!("c{}", call.number()),
            name,
            args: &args.to_string(),
        }])
    };
    let results = call.tool_outcomes().len();
    if call.system().contains("TOP") && results == 0 {
        return asks(
            "delegate",
            json!({ "task": format!("plan[{}]", script("plan[")) }),
        );
    }
    if call.system().contains("LEAD") {
        return match script("plan[")
            .split('|')
            .filter(|step| !["", "stall"].contains(step))
            .nth(results)
        {
            Some("hang") => asks("delegate", json!({ "task": "do[hang now]", "wait_seconds": 1 })),
            Some(step) => asks("delegate", json!({ "task": format!("do[{step}]") })),
            None if script("plan[").ends_with("stall") && !prompt.contains("peek") => asks("peek", json!({})),
            None => call.says("Done."),
        };
    }
    match script("do[").split_once(' ').filter(|_| results == 0) {
        Some(("hang", _)) => Response::stream("")
            .then_pause(Duration::from_mins(10))
            .then("late"),
        Some(("fail", _)) => Response::json(500, &json!({ "error": { "message": "invalid content" } })),
        // This agent repeats no write that it can read of.
        Some((_, "careful")) if prompt.contains("wording") => call.says("Done before."),
        Some((tool @ ("mail" | "charge"), id)) => asks(
            tool,
            json!({ "id": id, "text": format!("wording {}", call.number()) }),
        ),
        Some((tool, id)) => asks(tool, json!({ "id": id })),
        None if script("do[").ends_with("crash") => Response::json(
            400,
            &json!({ "error": { "code": "content_filter", "message": "content_filter" } }),
        ),
        None => call.says("Done."),
    }
}

pub(crate) struct Shop {
    pub(crate) server: ModelServer,
    books: Arc<Mutex<Books>>,
}

impl Shop {
    pub(crate) fn open() -> Self {
        let books = Arc::<Mutex<Books>>::default();
        let shared = Arc::clone(&books);
        let server = ModelServer::start(move |call| match call.target() {
            "/v1/chat/completions" => act(call),
            "/peek" => Response::json(200, &json!("nothing")),
            _ => {
                let response = shared.lock().expect("a lock").receive(call);
                if text(&call.body()["id"]).contains("slow") {
                    wait_up_to(Duration::from_mins(1), || {
                        (!shared.lock().expect("a lock").is_slow).then_some(())
                    });
                }
                response
            }
        });
        Self { server, books }
    }

    pub(crate) fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().expect("a lock")
    }

    /// Returns a directory and a configuration with the bundles `solo`, `team`, `spread`, whose members are child jobs, and `nested`, whose
    /// whole team is one.
    pub(crate) fn place(&self) -> (Workplace, String) {
        let place = Workplace::default();
        let url = self.server.url();
        let host = url.trim_start_matches("http://");
        let tools = [
            ("mail", KEYED.to_owned()),
            ("switch", KEYED.to_owned()),
            ("unlock", KEYED.to_owned()),
            ("tick", format!("{KEYED}repeatable = true")),
            ("refund", format!("{KEYED}once = ['id']")),
            ("pay", "effect = 'irreversible'".to_owned()),
            ("charge", "effect = 'irreversible'".to_owned()),
            ("peek", "effect = 'read'".to_owned()),
        ];
        let mut bundles = Vec::new();
        for bundle in ["solo", "team", "spread", "nested"] {
            for (name, keys) in &tools {
                place.write(
                    format!("{bundle}/tools/{name}.toml"),
                    format!("description = 'Acts.'\narguments = {{ type = 'object', properties = {{ id = {{}}, text = {{}} }} }}\nurl = '{url}/{name}'\nhosts = ['{host}']\n{keys}"),
                );
            }
            let role = |name: &str, tools: &str, keys: &str| {
                place.write(
                    format!("{bundle}/roles/{name}.md"),
                    format!(
                        "---\ntools: [{tools}]\nanthill: {{output: text, {keys}}}\n---\nYou are the {}.",
                        name.to_uppercase()
                    ),
                )
            };
            role(
                "hand",
                "mail, switch, unlock, tick, refund, pay, charge",
                &format!("spread: {}", bundle == "spread"),
            );
            if bundle != "solo" {
                role(
                    "lead",
                    "delegate, peek",
                    &format!("delegates: [hand], spread: {}", bundle == "nested"),
                );
            }
            if bundle == "nested" {
                role("top", "delegate", "delegates: [lead]");
            }
            bundles.push(format!("{bundle} = '{bundle}'"));
        }
        place.write("policy.toml", "default = 'allow'\n[[rules]]\nname = 'tainted'\ntools = ['unlock']\nwhen = 'untrusted'\ndecision = 'ask'");
        let tables = format!(
            "[policy]\nfile = 'policy.toml'\nself_approval = true\n[serve.bundles]\n{}",
            bundles.join("\n")
        );
        (place, self.server.config(Protocol::Openai, &tables))
    }

    pub(crate) fn daemon(&self) -> Served {
        let (place, config) = self.place();
        Served::start_in(place, &config)
    }

    pub(crate) fn cluster(&self, url: &str) -> Cluster {
        let mut cluster = Cluster::start(url, 0, "");
        for (place, config) in [self.place(), self.place()] {
            cluster.add(place, &config);
        }
        cluster
    }

    /// Sends a message, and interrupts its slow write with the same message at another node. Returns the number of the second one.
    pub(crate) fn interrupt(&self, nodes: [&Served; 2], key: &str, write: &str) -> u64 {
        self.books().is_slow = true;
        send(nodes[0], key, &format!("do[{write}]"), "queue");
        wait_for("the write", || {
            self.books().writes.iter().any(|made| made == write).then_some(())
        });
        let seq = send(nodes[1], key, &format!("Hello? do[{write}]"), "interrupt");
        // A cancel would cut the write off meanwhile.
        pause(Duration::from_millis(400));
        self.books().is_slow = false;
        seq
    }
}

#[track_caller]
pub(crate) fn post(node: &Served, path: &str, body: &Value) -> Value {
    let reply = node.admin(("POST", &format!("/v1/{path}")), Some(body));
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    serde_json::from_slice(&reply.body).unwrap_or_default()
}

#[track_caller]
pub(crate) fn list(node: &Served, path: &str) -> Vec<Value> {
    let page = node.admin(("GET", &format!("/v1/{path}")), None).json();
    page["rows"]
        .as_array()
        .unwrap_or_else(|| panic!("{path}: {page}"))
        .clone()
}

pub(crate) fn job(bundle: &str) -> Value {
    json!({ "name": bundle, "bundle": bundle, "model": "fake/m" })
}

pub(crate) fn submit(node: &Served, bundle: &str, plan: &str) -> String {
    let mut job = job(bundle);
    job["goal"] = format!("plan[{plan}]").into();
    node.submit(&node.admin_key, &job)
}

pub(crate) fn upload(node: &Served, table: &str) -> String {
    let headers = format!(
        "Authorization: Bearer {}\r\nContent-Type: application/octet-stream\r\n",
        node.admin_key
    );
    text(&Reply::of(&node.http, ("POST", "/v1/uploads?name=t.csv"), (&headers, table)).json()["path"])
        .to_owned()
}

/// Runs a table with the key `id`, under a name that is also its end user.
pub(crate) fn submit_table(node: &Served, name: &str, path: &str) -> String {
    let mut job = job("solo");
    job["name"] = name.into();
    job["user"] = name.into();
    job["rows"] = json!({ "path": path, "key": "id" });
    node.submit(&node.admin_key, &job)
}

/// Sends a message to the conversation of the end user `key`, and returns its number.
pub(crate) fn send(node: &Served, key: &str, message: &str, if_busy: &str) -> u64 {
    let message =
        json!({ "text": message, "if_busy": if_busy, "settings": { "user": key, "job": job("solo") } });
    post(node, &format!("conversations/{key}/messages"), &message)["seq"]
        .as_u64()
        .expect("a number")
}

/// Returns the entry at which the turn of a message has ended or waits.
pub(crate) fn outcome(node: &Served, key: &str, seq: u64) -> Value {
    wait_for("the turn", || {
        let mut entries = list(node, &format!("conversations/{key}/entries?after={seq}")).into_iter();
        entries.find(|entry| entry["kind"] == "reply" && entry["to"] == seq || entry["kind"] == "waiting")
    })
}

/// Returns a job once it has ended or paused.
pub(crate) fn settled(node: &Served, job_id: &str) -> Value {
    wait_for("the job", || {
        list(node, "jobs")
            .into_iter()
            .find(|job| job["job_id"] == job_id && job["status"] != "running")
    })
}
