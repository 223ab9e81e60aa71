//! A job whose scripted model calls the tool `set` on a receiver with scripted responses.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk};
use serde_json::{Value, json};

pub(super) const KEYED: &str =
    "effect = \"idempotent_write\"\nkey = { header = \"Idempotency-Key\", lifetime = \"1h\" }\n";

pub(super) struct Scripted {
    pub(super) place: Workplace,
    pub(super) model: ModelServer,
    pub(super) receiver: ModelServer,
    turns: Arc<Mutex<VecDeque<Value>>>,
}

impl Scripted {
    /// `keys` go into the tool's file. After its `responses`, the receiver accepts every call.
    pub(super) fn new(keys: &str, responses: Vec<Response>) -> Self {
        let turns = Arc::new(Mutex::new(VecDeque::<Value>::new()));
        let script = Arc::clone(&turns);
        let model = ModelServer::start(move |call| match script.lock().expect("a lock").pop_front() {
            None => call.says("{}"),
            Some(Value::String(answer)) => call.says(answer),
            Some(args) => call.asks(&[ToolAsk {
                id: &format!("c{}", fastrand::u32(..)),
                name: if args["path"].is_null() {
                    "set"
                } else {
                    "write_file"
                },
                args: &args.to_string(),
            }]),
        });
        let responses = Mutex::new(responses.into_iter());
        let receiver = ModelServer::start(move |_| {
            let next = responses.lock().expect("a lock").next();
            next.unwrap_or_else(|| Response::json(200, &json!({ "ok": true })))
        });
        let place = crate::cli::workplace();
        model.configure(&place, Protocol::Openai, "[policy]\nfile = \"policy.toml\"\n");
        let url = receiver.url();
        let host = url.trim_start_matches("http://");
        for (path, text) in [
            ("b/bundle.toml", "name = \"b\"\n"),
            ("b/contracts/any.json", r#"{"type": "object"}"#),
            (
                "b/roles/clerk.md",
                "---\ntools: [set]\nanthill: {input: none, output: any}\n---\nDo it.\n",
            ),
            (
                "b/tools/set.toml",
                &format!(
                    "description = \"Sets.\"\narguments = \"any\"\nurl = \"{url}/set\"\nhosts = [\"{host}\"]\n{keys}"
                ),
            ),
            (
                "job.toml",
                "name = \"job\"\ngoal = \"Do it.\"\nbundle = \"b\"\nmodel = \"fake/m\"\nknowledge.use = false\n",
            ),
            ("policy.toml", "default = \"allow\"\n"),
        ] {
            place.write(path, text);
        }
        Self {
            place,
            model,
            receiver,
            turns,
        }
    }

    /// Runs a command. Each turn is the arguments of a call, or an answer.
    pub(super) fn run(&self, command: &str, turns: impl IntoIterator<Item = Value>) -> Finished {
        *self.turns.lock().expect("a lock") = turns.into_iter().collect();
        self.place
            .run(command.split(' ').chain(["--config", "anthill.toml"]))
    }

    /// Returns the results that the model has read in its last request.
    pub(super) fn told(&self) -> Vec<String> {
        let outcomes = self.model.calls().last().map_or_default(Call::tool_outcomes);
        outcomes.into_iter().map(|(_, text)| text).collect()
    }

    /// Returns the state of each write.
    pub(super) fn states(&self) -> Vec<Value> {
        let listed = self.place.run(["effect", "list", "--json"]).json();
        let calls = listed["effects"].as_array().into_iter().flatten();
        calls.map(|call| call["state"].clone()).collect()
    }
}
