//! Tests of unattended operation. Routine events need no operator: a provider outage, a tenant at its job limit, or a
//! node without a secret. Other events send a webhook.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::http::Reply;
use anthill_kit::model_server::{ModelServer, Protocol, Response};
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::{pause, wait_for};
use serde_json::{Value, json};

const QUEUE: &str = "[serve.tenants.web]\njobs_max = 1\nqueue_max = 4\n";

/// A provider and a receiver of webhooks. Until it is opened, the model `down` fails and the model `slow` waits.
struct World {
    server: ModelServer,
    is_open: Arc<AtomicBool>,
}

impl World {
    fn start() -> Self {
        let is_open = Arc::<AtomicBool>::default();
        let shared = Arc::clone(&is_open);
        let server = ModelServer::start(move |call| match call.body()["model"].as_str() {
            None => Response::json(200, &json!({})),
            Some("down") if !shared.load(Ordering::SeqCst) => Response::json(503, &json!({})),
            Some("broken") => Response::stream("data: {\"choices\":[{\"delta\":{\"content\":\"Do\"}}]}\n\n"),
            Some(model) => {
                wait_for("the test", || {
                    (model != "slow" || shared.load(Ordering::SeqCst)).then_some(())
                });
                call.says("Done.")
            }
        });
        Self { server, is_open }
    }

    fn open(&self) {
        self.is_open.store(true, Ordering::SeqCst);
    }

    /// Returns a configuration with the bundle of [`place`], and the endpoint `all`.
    fn config(&self, tables: &str) -> String {
        let provider = self.server.config(Protocol::Openai, "retries_max = 0\n");
        format!(
            "{provider}[serve.bundles]\nb = \"b\"\n{}{tables}",
            self.endpoint("all")
        )
    }

    fn endpoint(&self, name: &str) -> String {
        format!(
            "[serve.webhooks.{name}]\nurl = \"{}/{name}\"\nform = \"slack\"\n",
            self.server.url()
        )
    }

    /// Returns the first lines of the messages that an endpoint has received.
    fn messages(&self, endpoint: &str) -> Vec<String> {
        let calls = self.server.calls();
        let own = calls
            .iter()
            .filter(|call| call.target() == format!("/{endpoint}"));
        own.filter_map(|call| Some(call.body()["text"].as_str()?.lines().next()?.to_owned()))
            .collect()
    }

    fn wait_for_message(&self, endpoint: &str, text: &str) {
        wait_for(text, || {
            self.messages(endpoint)
                .into_iter()
                .find(|message| message.contains(text))
        });
    }

    /// Returns the names of the jobs that have asked a model, in order.
    fn askers(&self) -> Vec<String> {
        let name = |body: String| Some(body.split_once("Goal-")?.1.split_once('.')?.0.to_owned());
        self.server
            .calls()
            .iter()
            .filter_map(|call| name(call.body().to_string()))
            .collect()
    }
}

fn place() -> Workplace {
    let place = Workplace::default();
    place.write("b/bundle.toml", "name = \"b\"\n");
    place.write("b/roles/clerk.md", "---\ntools: []\n---\nDo it.\n");
    place
}

fn job(name: &str, model: &str) -> Value {
    json!({ "name": name, "goal": format!("Goal-{name}."), "bundle": "b", "model": format!("fake/{model}"), "tenant": "web" })
}

fn submit(node: &Served, name: &str, model: &str) -> String {
    node.submit(&node.admin_key, &job(name, model))
}

fn try_submit(node: &Served, name: &str) -> Reply {
    node.admin(("POST", "/v1/jobs"), Some(&job(name, "quick")))
}

fn why(node: &Served, job_id: &str) -> String {
    node.admin(("GET", &format!("/v1/jobs/{job_id}/why")), None)
        .text()
}

#[test]
fn job_resumes_on_provider_recovery_across_restarts() {
    let world = World::start();
    let served = Served::start_in(place(), &world.config(""));
    let job_id = submit(&served, "one", "down");
    wait_for("the reason", || {
        why(&served, &job_id)
            .contains("the job resumes automatically")
            .then_some(())
    });
    let served = served.after_kill_and(|| world.open());
    assert_eq!(served.wait_until(&job_id, "succeeded")["tasks"], 1);
    world.wait_for_message("all", "has ended");
    assert_eq!(world.messages("all").len(), 1, "the pause needed nobody");
}

#[test]
fn billed_failures_need_an_operator_after_two_retries() {
    let world = World::start();
    let served = Served::start_in(place(), &world.config(""));
    let job_id = submit(&served, "one", "broken");
    world.wait_for_message("all", "has paused: model_error");
    assert_eq!(served.job(&job_id)["until"], Value::Null);
    assert_eq!(world.askers().len(), 3);
}

#[test]
fn queued_jobs_survive_a_crash_and_start_in_order() {
    let world = World::start();
    let served = Served::start_in(place(), &world.config(QUEUE));
    submit(&served, "first", "slow");
    let queued = ["a", "b", "c", "d"].map(|name| submit(&served, name, "quick"));
    let refusal = try_submit(&served, "late");
    assert_eq!((refusal.status, &refusal.json()["code"]), (429, &json!("AH0711")));
    let list = served.place.run(["job", "list"]).ok();
    assert_eq!(list.matches("queued").count(), 4, "{list}");
    assert!(why(&served, &queued[2]).contains("queued for a job slot"));
    assert!(
        served
            .place
            .run(["tenant", "list"])
            .ok()
            .contains("1 (+4 queued)")
    );
    wait_for("the age", || {
        served
            .metric("anthill_supervisors_queue_age_seconds")
            .filter(|age| *age > 0.0)
    });

    served.place.run(["job", "cancel", &queued[1]]).ok();
    let newest = submit(&served, "e", "quick");
    let served = served.after_kill_and(|| world.open());
    served.wait_until(&newest, "succeeded");
    let mut askers = world.askers();
    askers.dedup();
    assert_eq!(askers, ["first", "a", "c", "d", "e"]);
    assert_eq!(served.job(&queued[1])["status"], "cancelled");
}

#[test]
fn a_queue_needs_a_job_limit() {
    let place = place();
    place.write("queue.toml", "[serve.tenants.web]\nqueue_max = 4\n");
    let finished = place.run(["serve", "--config", "queue.toml"]);
    assert!(
        finished.stderr().contains("set `serve.tenants.web.jobs_max` too"),
        "{}",
        finished.stderr()
    );
}

#[test]
fn cluster_shares_a_queue_and_resumes_after_an_outage() {
    let Some(postgres) = Postgres::start() else { return };
    let world = World::start();
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    for _ in 0..2 {
        cluster.add(place(), &world.config(QUEUE));
    }
    let paused = submit(&cluster[0], "paused", "down");
    cluster[1].wait_until(&paused, "paused");
    submit(&cluster[0], "first", "slow");
    let early = [
        submit(&cluster[1], "a", "quick"),
        submit(&cluster[0], "b", "quick"),
    ];
    assert_eq!(cluster[0].job(&early[0])["is_queued"], true);
    let nodes: &[Served] = &cluster;
    let accepted = thread::scope(|scope| {
        let threads: Vec<_> = (0..8)
            .map(|index| scope.spawn(move || try_submit(&nodes[index % 2], "rush").status))
            .collect();
        threads
            .into_iter()
            .filter_map(|thread| thread.join().ok())
            .filter(|status| *status == 200)
            .count()
    });
    assert!((1..=2).contains(&accepted), "{accepted} jobs were accepted");

    cluster[0].kill();
    world.open();
    for job_id in [&paused, &early[1]] {
        cluster[1].wait_until(job_id, "succeeded");
    }
    let mut askers = world.askers();
    askers.retain(|name| name.len() == 1);
    assert_eq!(askers, ["a", "b"]);
}

#[test]
fn a_job_runs_on_a_node_that_has_its_secret() {
    let Some(postgres) = Postgres::start() else { return };
    let world = World::start();
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    for place in [place(), place().with_variable("DESK_TOKEN", "t0ken-of-the-desk")] {
        place.write("b/roles/clerk.md", "---\ntools: [look]\n---\nDo it.\n");
        place.write("b/contracts/any.json", r#"{"type": "object"}"#);
        place.write(
            "b/tools/look.toml",
            "description = \"Looks.\"\neffect = \"read\"\narguments = \"any\"\nprogram = [\"sh\"]\nsecrets = { TOKEN = \"env:DESK_TOKEN\" }\n",
        );
        cluster.add(place, &world.config(""));
    }
    let job_id = wait_for("the other node", || {
        try_submit(&cluster[0], "one").json()["job_id"]
            .as_str()
            .map(str::to_owned)
    });
    cluster[0].wait_until(&job_id, "succeeded");
    let job_id = submit(&cluster[0], "two", "slow");
    wait_for("the request", || {
        world.askers().contains(&"two".to_owned()).then_some(())
    });
    let agent = json!({ "name": "turn", "bundle": "b", "model": "fake/slow" });
    let message = json!({ "text": "Goal-turn.", "settings": { "job": agent } });
    let sent = cluster[1].admin(("POST", "/v1/conversations/c/messages"), Some(&message));
    assert_eq!(sent.status, 200, "{}", sent.text());
    wait_for("the turn", || {
        world.askers().contains(&"turn".to_owned()).then_some(())
    });
    let wait_for_entry = |node: &Served, text| {
        wait_for(text, || {
            node.admin(("GET", "/v1/conversations/c/entries"), None)
                .text()
                .contains(text)
                .then_some(())
        });
    };
    cluster[1].kill();
    let missing = "no node that accepts jobs has `secret:env:DESK_TOKEN`";
    wait_for("the reason", || {
        why(&cluster[0], &job_id).contains(missing).then_some(())
    });
    assert!(try_submit(&cluster[0], "three").text().contains(missing));
    world.wait_for_message("all", "`two` of `web` is held until an operator acts");
    assert!(why(&cluster[0], &job_id).contains(missing));
    wait_for_entry(&cluster[0], "no node has the resources");
    world.open();
    cluster[1].restart();
    cluster[0].wait_until(&job_id, "succeeded");
    world.wait_for_message("all", "`two` of `web` has ended");
    assert_eq!(world.messages("all").concat().matches("`two`").count(), 2);
    wait_for_entry(&cluster[0], "Done.");
}

#[test]
fn missing_input_path_is_announced_while_nodes_are_busy() {
    let Some(postgres) = Postgres::start() else { return };
    let world = World::start();
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    for _ in 0..3 {
        cluster.add(place(), &world.config(""));
    }
    submit(&cluster[1], "busy", "slow");
    let place = &cluster[2].place;
    place.write("notes/one.md", "A note.\n");
    let mut local = job("local", "slow");
    local["inputs"] = json!([{ "path": "notes" }]);
    place.write("job.json", local.to_string());
    let _watcher = place.launch(["run", "job.json"]);
    wait_for("both requests", || (world.askers().len() == 2).then_some(()));
    std::fs::remove_dir_all(place.path("notes")).expect("the folder exists");
    cluster[2].kill();
    world.wait_for_message("all", "`local` of `web` is held until an operator acts");
    world.open();
    cluster[2].place.write("notes/one.md", "A note.\n");
    world.wait_for_message("all", "`local` of `web` has ended");
}

#[test]
fn held_jobs_and_jobs_that_cannot_run_are_announced_once() {
    let world = World::start();
    let config = world.config(&format!(
        "{}events = [\"job.paused\"]\n",
        world.endpoint("listed")
    ));
    let served = Served::start_in(place(), &config);
    submit(&served, "running", "slow");
    wait_for("the request", || world.askers().pop());
    served.place.run(["pause", "tenant:web"]).ok();
    let held = submit(&served, "held", "quick");
    world.wait_for_message("all", "`held` of `web` is held until `anthill resume tenant:web`");
    assert_eq!(
        served
            .admin(("GET", &format!("/v1/jobs/{held}/eval")), None)
            .status,
        400,
        "it has no outcome"
    );
    let before = served.job(&held)["seq"].as_u64();
    served.admin(("POST", &format!("/v1/jobs/{held}/resume")), Some(&json!({})));
    wait_for("the second pause", || {
        Some(served.job(&held)).filter(|row| row["status"] == "paused" && row["seq"].as_u64() > before)
    });

    let file = served.place.path("anthill.toml");
    let renamed = served.place.read("anthill.toml").replace("fake", "other");
    let _served = served.after_kill_and(|| {
        world.open();
        std::fs::write(file, renamed).expect("a file");
    });
    world.wait_for_message("listed", "`running` of `web` has paused: interrupted");
    world.wait_for_message("all", "has paused");
    assert_eq!(world.messages("listed").len(), 1);
    assert_eq!(world.messages("all").len(), 2, "{:?}", world.messages("all"));
}

#[test]
fn idle_webhook_queries_do_not_scale_with_endpoints_or_jobs() {
    let Some(postgres) = Postgres::start() else { return };
    let world = World::start();
    let mut tables = String::new();
    for number in 0..20 {
        write!(tables, "{}", world.endpoint(&format!("e{number}"))).expect("a string grows");
    }
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    let node = &*cluster.add(place(), &world.config(&tables));
    for number in 0..10 {
        submit(node, &format!("j{number}"), "quick");
    }
    wait_for("the messages", || {
        (0..20)
            .all(|number| world.messages(&format!("e{number}")).len() == 10)
            .then_some(())
    });
    // The rate drops once the read models and the cursors are written.
    wait_for("a quiet second", || {
        let before = node.metric("anthill_postgres_queries_total")?;
        pause(Duration::from_secs(1));
        node.metric("anthill_postgres_queries_total")
            .filter(|after| after - before < 15.0)
    });
}

#[test]
fn lagging_webhook_sender_catches_up() {
    let Some(postgres) = Postgres::start() else { return };
    let world = World::start();
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    let node = &*cluster.add(place(), &world.config(&world.endpoint("late")));
    submit(node, "first", "quick");
    world.wait_for_message("late", "`first`");
    // The sender stops at a cursor that it can neither write nor read.
    let change_version = |change: &str| {
        let sql = format!("UPDATE anthill.control SET version = version {change} WHERE name = 'late'");
        postgres.psql(&postgres.url(), &sql);
    };
    change_version("+ 100");
    for name in ["second", "third", "fourth"] {
        submit(node, name, "quick");
        world.wait_for_message("all", &format!("`{name}`"));
    }
    assert!(!world.messages("late").concat().contains("`fourth`"));
    change_version("- 100");
    for name in ["`second`", "`third`", "`fourth`"] {
        world.wait_for_message("late", name);
    }
}

#[test]
fn job_waiting_for_a_busy_node_is_reported_as_queued() {
    let Some(postgres) = Postgres::start() else { return };
    let world = World::start();
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    let priced = world.config(QUEUE);
    cluster.add(place(), &priced.replace("\"fake/", "\"openai/"));
    cluster.add(place(), &priced);
    let mut spec = job("one", "slow");
    spec["budget"] = json!({ "usd": 5 });
    let [_, queued] = [(); 2].map(|()| cluster[1].submit(&cluster[1].admin_key, &spec));
    wait_for("the reason", || {
        why(&cluster[0], &queued)
            .contains("queued for a job slot")
            .then_some(())
    });
    world.open();
    cluster[0].wait_until(&queued, "succeeded");
}
