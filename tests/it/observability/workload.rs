//! A scripted workload that exercises the metrics of a fleet of daemons.
//!
//! It has two phases, because a rate needs an earlier scrape: Prometheus can scrape the daemons between
//! [`Watched::start`] and [`Watched::work`]. The daemons stay up until the value is dropped, with jobs that are
//! running, waiting, held and asking a person, so that the gauges have values to show. The metric and panel checks
//! share one run, because the run takes longer than both.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::id::JobId;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response};
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::{metrics, panels};
use crate::served::fleet::{FLEET, enter, join, wait_for_state};
use crate::served::retention::add_old_job;
use crate::served::rig::Served;

/// Much is withheld from runs, so that it can be told after few of them what the knowledge is worth; and limits are so small that
/// some jobs meet them.
const CONFIG: &str = r#"
[models.prices."flaky/m"]
usd_per_million_in = 1.0
usd_per_million_out = 10.0
usd_per_million_cache_read = 0.1
[knowledge]
control_share = 0.3
audit_share = 0.4
guards = "block"
[serve.bundles]
crew = "crew"
[serve.keep]
jobs = "1day"
[serve.budget]
month = { tokens_out = 100_000_000 }
[serve.tenants.web]
models = ["fake/*", "flaky/*", "stuck/*", "builtin/*"]
[serve.tenants.poor]
budget.day = { usd = 0.0023 }
[serve.tenants.quiet]
agents_max = 1
"#;

/// The files of the bundle `crew`: each role does one thing.
const CREW: [(&str, &str); 17] = [
    ("bundle.toml", "name = \"crew\"\n"),
    ("contracts/any.json", "{\"type\": \"object\"}\n"),
    (
        "tools/lots.toml",
        "description = \"Draws lots.\"\neffect = \"pure\"\narguments = \"any\"\n\
         program = [\"od\", \"-An\", \"-N8\", \"/dev/urandom\"]\n",
    ),
    (
        "tools/send.toml",
        "description = \"Crashes.\"\neffect = \"irreversible\"\narguments = \"any\"\nprogram = [\"false\"]\n",
    ),
    ("roles/teller.md", "---\nanthill:\n  input: item\n---\nSay it.\n"),
    (
        "roles/failer.md",
        "---\nanthill:\n  input: none\n  output: text\n  run: {program: [sh, programs/fail]}\n---\n",
    ),
    (
        "programs/fail",
        "read -r task\necho '{\"fail\":{\"message\":\"no luck\"}}'\n",
    ),
    (
        "roles/searcher.md",
        "---\nanthill:\n  input: none\n  output: text\n  run: {program: [sh, programs/search]}\n---\n",
    ),
    (
        "programs/search",
        "read -r task\necho '{\"tool\":{\"name\":\"search\",\"args\":{\"query\":\"x\"}}}'\nread -r refusal\n\
         echo '{\"finish\":\"done\"}'\n",
    ),
    (
        "roles/sleeper.md",
        "---\ntools: [list_files]\nanthill:\n  input: none\n  output: text\n  \
         run: {program: [sh, programs/sleep]}\n---\n",
    ),
    (
        "programs/sleep",
        "read -r task\necho '{\"tool\":{\"name\":\"list_files\",\"args\":{}}}'\nread -r files\nsleep 600\n",
    ),
    (
        "roles/scout.md",
        "---\nanthill:\n  input: item\n  output: text\n  run: {program: [sh, programs/scout]}\n  \
         checks: [{program: [sh, programs/check]}]\n---\n",
    ),
    (
        "programs/scout",
        "read -r task\necho '{\"propose\":{\"polarity\":\"do\",\"text\":\"Look into the cellar first.\"}}'\n\
         echo '{\"finish\":\"done\"}'\n",
    ),
    ("programs/check", "exit 0\n"),
    (
        "roles/writer.md",
        "---\nanthill:\n  run: {program: [echo, 'list:'], speaks: text}\n---\n",
    ),
    (
        "roles/editor.md",
        "---\nanthill:\n  run: {program: [sh, programs/edit], speaks: text}\n  input: item\n  proposes: true\n  \
         rounds: 3\n---\n",
    ),
    // All editors read the list before one of them has changed it.
    (
        "programs/edit",
        "sleep 1\nsed -n \"s/^list:/list: $ANTHILL_ITEM/p\"\n",
    ),
];

/// An agent that searches for everything, and is content with any answer.
const SCRIPT: &str = r#"
[[rules]]
when = { matter = "answer", after_tool = false }
tool_calls = [{ tool = "search", args = { query = "*everything*" } }]

[[rules]]
when = { matter = "answer" }
text = '{"claims": [{"text": "A trail leads to food.", "quotes": [{"path": "ants.md", "quote": "A scout that finds food lays a trail."}], "relevance_milli": 900}]}'
"#;

/// A person says that such a search is bad.
const GUARD: &str = r#"{"tool": "search", "when": [{"at": "/query", "is": {"contains": "*"}}]}"#;

/// The daemons `one` and `two` of a fleet. Their folders, keys and processes are those of [`Served`].
pub(crate) struct Watched {
    /// Where almost all of the work is done.
    pub(crate) one: Served,
    /// Learns of it.
    pub(crate) two: Served,
    /// A caller that follows a job.
    follower: OnceLock<TcpStream>,
    _model: ModelServer,
}

impl Watched {
    /// Starts the daemons, which have done nothing yet.
    #[track_caller]
    pub(crate) fn start() -> Self {
        let asked = <[AtomicBool; 2]>::default();
        let model = ModelServer::start(move |call| answer(call, &asked));
        let one = Served::start(&config(&model));
        for (file, text) in CREW {
            one.place.write(format!("crew/{file}"), text);
        }
        one.place.write("script.toml", SCRIPT);
        one.place.write(
            "docs/ants.md",
            "# Foraging\n\nAnts follow trails. A scout that finds food lays a trail.\n",
        );
        Self {
            one: one.again_after(|place| add_old_job(place, JobId::new(1, 1))),
            two: Served::start(FLEET),
            follower: OnceLock::new(),
            _model: model,
        }
    }

    /// The name of each daemon, and the `HOST:PORT` at which it answers `GET /metrics`.
    pub(crate) fn targets(&self) -> [(&'static str, &str); 2] {
        [("one", &self.one.health), ("two", &self.two.health)]
    }

    /// Does all steps, which takes some seconds. Afterwards every series that a test can move has moved.
    #[track_caller]
    pub(crate) fn work(&self) {
        self.meet();
        let [web, poor, quiet] =
            ["web", "poor", "quiet"].map(|tenant| self.one.key(tenant, "developer", tenant));
        self.run_on_models(&web, &poor);
        self.run_programs(&web, &quiet);
        self.write(&web);
        self.refuse(&web);
        self.learn();
        self.cut_off(&web);
        wait_for("the end of all jobs but the stuck one", || {
            (self.running() == ["stuck"]).then_some(())
        });
        for name in ["asleep", "in-line"] {
            self.submit(&quiet, name, json!({}), only("sleeper"));
        }
        for command in ["knowledge revoke --source person", "degrade 1 tenant:web", "gc"] {
            self.one.place.run(command.split(' ')).ok();
        }
        // What the knowledge is worth is reckoned every ten seconds.
        for (served, metric) in [(&self.one, "gain_ratio"), (&self.two, "replica_lag_seconds")] {
            wait_for(metric, || {
                let page = served.ask_after_health("/metrics").text();
                page.contains(&format!("\nanthill_actors_knowledge_{metric}"))
                    .then_some(())
            });
        }
    }

    /// The daemons come to a fleet. A third one does not stay, and a stranger is not let in.
    #[track_caller]
    fn meet(&self) {
        let [address, _] = join(&self.one, &self.two);
        let three = Served::start(FLEET);
        enter(&self.one, &address, &three.place, "three", &[]);
        wait_for_state(&self.one, "three", "up");
        drop(three);
        let mut stranger = TcpStream::connect(&address).expect("the node takes links");
        stranger.write_all(b"Let me in.\r\n").expect("it listens");
    }

    /// Jobs whose model is chosen by what was learned, is overloaded, is out of order, never answers, or costs more than there is.
    #[track_caller]
    fn run_on_models(&self, web: &str, poor: &str) {
        let chosen = json!({ "model": "fake/large", "routing": { "models": ["fake/small", "fake/large"] } });
        self.submit(web, "chosen", chosen, each("teller", 16));
        for model in ["flaky", "stuck"] {
            let more = json!({ "model": format!("{model}/m"), "work": { "workers_max": 3 } });
            let job_id = self.submit(web, model, more, each("teller", 6));
            if model == "stuck" {
                let events = format!("/v1/jobs/{job_id}/events");
                self.follower.get_or_init(|| self.one.follow(&events, web, None));
            }
        }
        let dear = json!({ "model": "fake/large", "work": { "answer_tokens_max": 50, "workers_max": 1 } });
        self.submit(poor, "dear", dear, each("teller", 4));
    }

    /// Jobs whose work is done by programs, or by a person.
    #[track_caller]
    fn run_programs(&self, web: &str, quiet: &str) {
        let draw = |id: &str| json!({ "id": id, "kind": "tool", "tool": "lots" });
        let ask = json!({ "id": "ask", "kind": "ask", "instructions": "May it?", "choices": ["yes", "no"] });
        let checked = |role: &str, deps: Value| {
            let items = ["one", "two", "three"];
            json!({ "id": "each", "kind": "map", "role": role, "items": items, "review": true, "deps": deps })
        };
        let write = json!({ "id": "write", "kind": "agent", "role": "writer" });
        for (key, name, nodes) in [
            (web, "failed", only("failer")),
            (quiet, "refused", only("searcher")),
            (web, "asking", json!([ask, all(&["ask"])])),
            (
                web,
                "lots",
                json!([draw("first"), draw("second"), all(&["first", "second"])]),
            ),
            (
                quiet,
                "checked",
                json!([checked("scout", json!([])), all(&["each"])]),
            ),
            (
                web,
                "merged",
                json!([write, checked("editor", json!(["write"])), all(&["each"])]),
            ),
        ] {
            self.submit(key, name, json!({}), nodes);
        }
    }

    /// Two writes need approval. One gets it and ends in doubt; the other keeps waiting.
    #[track_caller]
    fn write(&self, web: &str) {
        for name in ["approved", "unapproved"] {
            self.submit(
                web,
                name,
                json!({}),
                json!([{ "id": "send", "kind": "tool", "tool": "send" }]),
            );
        }
        let admin = Some(self.one.admin_key.as_str());
        let id = wait_for("a request for approval", || {
            let waiting = self.one.call(("GET", "/v1/approvals"), admin, None).json();
            waiting["rows"][0]["approval"]["approval_id"]
                .as_str()
                .map(str::to_owned)
        });
        let reply = self
            .one
            .call(("POST", &format!("/v1/approvals/{id}/approve")), admin, None);
        assert_eq!(reply.status, 200, "{}", reply.text());
    }

    /// Callers without a key that holds, and with a wish that is not granted.
    #[track_caller]
    fn refuse(&self, web: &str) {
        let stranger = self.one.call(("GET", "/v1/jobs"), Some("wrong"), None);
        assert_eq!(stranger.status, 401, "{}", stranger.text());
        let job = json!({ "name": "strange", "goal": "Do it.", "model": "openai/strange" });
        let refused = self.one.call(("POST", "/v1/jobs"), Some(web), Some(&job));
        assert_eq!(refused.status, 400, "{}", refused.text());
    }

    /// An agent may search for everything until a person has said that this is bad. Readers of many documents learn more.
    #[track_caller]
    fn learn(&self) {
        let place = &self.one.place;
        let research = |goal: &str| {
            let job = "name = \"research\"\nshape = \"single\"\nmodel = \"scripted/script.toml\"\n";
            place.write(
                "research.toml",
                format!("{job}goal = \"{goal}\"\n[[inputs]]\npath = \"docs\"\n"),
            );
            place.run(["run", "research.toml", "--quiet"]).ok();
        };
        research("How do ants find food?");
        let contribute = [
            "knowledge",
            "contribute",
            "answer",
            "--schema",
            "guard",
            "--avoid",
            GUARD,
        ];
        place.run(contribute.iter().chain(&["--source", "person"])).ok();
        research("What do ants follow?");
        let many = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/learn/first.toml");
        place.run(["run", many, "--quiet"]).ok();
    }

    /// An operator cuts off a program.
    #[track_caller]
    fn cut_off(&self, web: &str) {
        let job_id = self.submit(web, "cut-off", json!({}), only("sleeper"));
        let place = &self.one.place;
        wait_for("a program that has asked", || {
            let events = place.run(["job", "events", &job_id]).ok();
            events.contains("step_recorded").then_some(())
        });
        place.run(["kill", &job_id]).ok();
    }

    /// Hands in a job of the crew for the tenant of a key. Answers with its id.
    #[track_caller]
    fn submit(&self, key: &str, name: &str, mut job: Value, nodes: Value) -> String {
        job["name"] = name.into();
        job["goal"] = format!("Do the work that is called {name}.").into();
        job["bundle"] = "crew".into();
        job["shape"] = "plan".into();
        job["plan"]["nodes"] = nodes;
        let reply = self.one.call(("POST", "/v1/jobs"), Some(key), Some(&job));
        assert_eq!(reply.status, 200, "{name}: {}", reply.text());
        reply.json()["job_id"].as_str().expect("an id").to_owned()
    }

    /// The names of the jobs that run.
    #[track_caller]
    fn running(&self) -> Vec<String> {
        let key = Some(self.one.admin_key.as_str());
        let jobs = self.one.call(("GET", "/v1/jobs"), key, None).json();
        let jobs = jobs["rows"].as_array().expect("a list").iter();
        let running = jobs.filter(|job| job["status"] == "running");
        running
            .map(|job| job["name"].as_str().expect("a name").to_owned())
            .collect()
    }
}

/// The whole configuration of `one`.
fn config(model: &ModelServer) -> String {
    let url = model.url();
    let provider = |name: &str, more: &str| {
        format!("[models.providers.{name}]\nkind = \"openai\"\nbase_url = \"{url}/{name}/v1\"\n{more}")
    };
    let flaky = provider(
        "flaky",
        "retry_wait_first = \"10ms\"\nretry_wait_max = \"50ms\"\ntimeout = \"2s\"\n",
    );
    let stuck = provider(
        "stuck",
        "concurrency_max = 1\ntimeout = \"1h\"\nfirst_byte_timeout = \"1h\"\n",
    );
    let traces = format!("[telemetry.traces]\nendpoint = \"{url}/spans\"\n");
    model.config(
        Protocol::Openai,
        &format!("{flaky}{stuck}{CONFIG}{FLEET}{traces}"),
    )
}

/// What the providers say: one never answers, one answers once from its cache and fails then, and the usual one is overloaded at first. A collector of
/// traces takes all.
fn answer(call: &Call, [fake, flaky]: &[AtomicBool; 2]) -> Response {
    let is_first = |asked: &AtomicBool| !asked.swap(true, Ordering::SeqCst);
    match call.target().split('/').nth(1) {
        Some("spans") => Response::status(200, "application/x-protobuf", ""),
        Some("stuck") => Response::raw("").then_pause(Duration::from_hours(1)),
        Some("flaky") if !is_first(flaky) => Response::status(500, "text/plain", "out of order"),
        Some("flaky") => {
            let cached = json!({ "cached_tokens": 400 });
            call.says_counting(
                "done",
                json!({ "prompt_tokens": 500, "completion_tokens": 50, "prompt_tokens_details": cached }),
            )
        }
        Some("v1") if is_first(fake) => Response::status(429, "text/plain", "slow down"),
        _ => call.says("done"),
    }
}

/// The nodes of a plan with one task.
fn only(role: &str) -> Value {
    json!([{ "id": "only", "kind": "agent", "role": role }])
}

/// The nodes of a plan with equal tasks.
fn each(role: &str, count: usize) -> Value {
    let items: Vec<String> = (1..=count).map(|item| format!("item {item}")).collect();
    json!([{ "id": "each", "kind": "map", "role": role, "items": items }, all(&["each"])])
}

/// The last node of a plan, which hands on what these have made.
fn all(deps: &[&str]) -> Value {
    json!({ "id": "all", "kind": "join", "deps": deps })
}

#[test]
fn workload_changes_every_metric_and_fills_every_panel() {
    let daemons = Watched::start();
    let before = metrics::pages(&daemons);
    let prometheus = panels::watch(&daemons);
    daemons.work();
    metrics::demand_moved(&daemons, &before);
    // A store copies its log when it is idle, and a rate needs a second time.
    for role in ["searcher", "sleeper"] {
        daemons.submit(&daemons.one.admin_key, role, json!({}), only(role));
    }
    if let Some(prometheus) = prometheus {
        panels::demand_filled(&prometheus);
    }
}
