//! External agents, which anthill does not run: their three calls (recall, outcome and propose), reflection, curation
//! and the MCP server.

use anthill_kit::http::Reply;
use anthill_kit::served::Served;
use serde_json::{Value, json};

mod benefit;
mod calls;
mod feedback;
mod guide;
pub(crate) mod mcp;
mod nodes;
mod reflection;
mod triage;
mod visibility;

/// An API key on one daemon.
struct Client<'a> {
    served: &'a Served,
    key: String,
}

impl<'a> Client<'a> {
    /// Creates a developer's key with these further flags.
    fn new(served: &'a Served, flags: &str) -> Self {
        let command = format!("key create agent --role developer {flags}");
        let key = served
            .place
            .run(command.split_whitespace())
            .ok()
            .trim()
            .to_owned();
        Self { served, key }
    }

    fn checker(served: &'a Served) -> Self {
        Self::new(served, "--evidence verifier")
    }

    fn send(&self, verb: &str, body: &Value) -> Reply {
        self.served.call(
            ("POST", &format!("/v1/knowledge/{verb}")),
            Some(&self.key),
            Some(body),
        )
    }

    #[track_caller]
    fn ok(&self, verb: &str, body: &Value) -> Value {
        let reply = self.send(verb, body);
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.json()
    }

    /// Returns the status and the error code of a request that fails.
    #[track_caller]
    fn refusal(&self, verb: &str, body: &Value) -> String {
        let reply = self.send(verb, body);
        format!(
            "{} {}",
            reply.status,
            reply.json()["code"].as_str().unwrap_or_default()
        )
    }

    #[track_caller]
    fn receipt(&self) -> Value {
        self.ok("recall", &json!({ "task": "Write the date.", "kind": "dates" }))["receipt"].take()
    }

    /// Reports a success, and returns the status.
    #[track_caller]
    fn report(&self, receipt: &Value) -> Value {
        self.ok("outcome", &success(receipt))["status"].take()
    }
}

fn success(receipt: &Value) -> Value {
    json!({ "receipt": receipt, "score": 1 })
}

/// Returns the number of runs that are evidence, from all nodes.
pub(crate) fn runs(served: &Served) -> f64 {
    let stats = served.admin(("GET", "/v1/knowledge/stats"), None).json();
    let arms = ["treated", "control"].map(|arm| stats["stats"][arm].as_f64().expect("a number"));
    (arms[0] + arms[1]).round()
}

/// Returns the signals of a scope.
fn signals(served: &Served, scope: &str) -> Vec<Value> {
    let page = served
        .admin(("GET", &format!("/v1/knowledge/signals?scope={scope}")), None)
        .json();
    page["rows"].as_array().cloned().expect("a list")
}
