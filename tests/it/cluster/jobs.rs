//! Any node serves requests for any job, and jobs outlive their nodes.

use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::thread;

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::{Cluster, NAMES};
use anthill_kit::http::Reply;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::served::commands::documents;

/// A model that answers the first request for each goal, and later ones while the test allows.
struct Model {
    server: ModelServer,
    /// The goals whose requests are all answered.
    open: Arc<Mutex<Vec<String>>>,
}

impl Model {
    fn start() -> Self {
        let open = Arc::<Mutex<Vec<String>>>::default();
        let begun = Mutex::new(Vec::new());
        let allowed = Arc::clone(&open);
        let server = ModelServer::start(move |call| {
            let goal = goal_of(call.body());
            let has = |goals: &Mutex<Vec<String>>| goals.lock().expect("no panic").contains(&goal);
            if has(&begun) {
                wait_for("the test", || has(&allowed).then_some(()));
            }
            begun.lock().expect("no panic").push(goal);
            call.says(call.honest().to_string())
        });
        Self { server, open }
    }

    fn allow(&self, goals: &[&str]) {
        let mut open = self.open.lock().expect("no panic");
        open.extend(goals.iter().map(|goal| (*goal).to_owned()));
    }

    fn requests(&self, goal: &str) -> Vec<Value> {
        let bodies = self.server.calls().into_iter().map(|call| call.body().clone());
        bodies.filter(|body| goal_of(body) == goal).collect()
    }

    fn wait_for_requests(&self, goal: &str, count: usize) {
        wait_for("a request", || (self.requests(goal).len() >= count).then_some(()));
    }

    /// Adds a node with the documents on its disk, and with these tables.
    fn add_node(&self, cluster: &mut Cluster, tables: &str) {
        let place = Workplace::default();
        documents(&place);
        cluster.add(place, &self.server.config(Protocol::Openai, tables));
    }
}

fn goal_of(request: &Value) -> String {
    let text = request.to_string();
    let (_, goal) = text.split_once("Goal-").expect("a prompt names its goal");
    goal.chars().take_while(char::is_ascii_alphanumeric).collect()
}

fn job(goal: &str, folder: &str) -> Value {
    json!({
        "name": goal, "goal": format!("Goal-{goal}: what moves the sea?"), "model": "fake/m", "inputs": [{ "path": folder }],
        "work": { "workers_max": 1 }, "knowledge": { "use": false },
    })
}

#[track_caller]
fn id_of(reply: &Reply) -> String {
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["job_id"].as_str().expect("an id").to_owned()
}

fn get(node: &Served, job_id: &str, part: &str) -> Value {
    node.admin(("GET", &format!("/v1/jobs/{job_id}{part}")), None)
        .json()
}

/// Opens a job's event stream, and waits until the node has started to send it.
fn follow(node: &Served, job_id: &str, seen: Option<u64>) -> TcpStream {
    let stream = node.follow(&format!("/v1/jobs/{job_id}/events"), &node.admin_key, seen);
    stream.peek(&mut [0]).expect("the node responds");
    stream
}

/// Reads a stream to its end, and returns the numbers of its frames and the status of each `end` event.
fn heard(stream: TcpStream) -> (Vec<u64>, Vec<Value>) {
    let text = Reply::of_stream(stream).text();
    let mut frames = Vec::new();
    let mut ends = Vec::new();
    for event in text.split("\n\n") {
        let field = |name: &str| event.lines().find_map(|line| line.strip_prefix(name));
        frames.extend(field("id: ").map(|id| id.parse::<u64>().expect("a number")));
        if field("event: ") == Some("end") {
            let end: Value = serde_json::from_str(field("data: ").expect("data")).expect("JSON");
            ends.push(end["status"].clone());
        }
    }
    (frames, ends)
}

/// Checks that a stream had every frame of a job once, and then only its success.
#[track_caller]
fn check_complete(node: &Served, job_id: &str, (frames, ends): (Vec<u64>, Vec<Value>)) {
    assert_eq!(ends, ["succeeded"]);
    let last = get(node, job_id, "")["seq"].as_u64().expect("a number");
    assert_eq!(frames, (1..=last).collect::<Vec<_>>());
}

/// Returns the position of the node that owns a job.
fn owner(postgres: &Postgres, job_id: &str) -> Option<usize> {
    let id: anthill_contracts::id::JobId = job_id.parse().expect("an id");
    let sql = format!(
        "SELECT card::json->>'name' FROM anthill.jobs JOIN anthill.nodes ON owner = node_id WHERE job_id = '\\x{:032x}'",
        u128::from_be_bytes(*id.as_bytes())
    );
    let name = postgres.psql(&postgres.url(), &sql);
    NAMES.iter().position(|known| *known == name.trim())
}

/// Submits one job under one key to all nodes at once, and returns its id.
fn submit_everywhere(cluster: &Cluster, key: &str, job: &Value) -> String {
    let headers = format!("Authorization: Bearer {key}\r\nIdempotency-Key: once\r\n");
    let submit = |address: &str| Reply::of(address, ("POST", "/v1/jobs"), (&headers, &job.to_string()));
    let addresses: Vec<&str> = cluster.iter().map(|node| node.http.as_str()).collect();
    let ids: Vec<String> = thread::scope(|scope| {
        let threads: Vec<_> = addresses
            .iter()
            .map(|address| scope.spawn(|| submit(address)))
            .collect();
        threads
            .into_iter()
            .map(|thread| id_of(&thread.join().expect("no panic")))
            .collect()
    });
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    ids[0].clone()
}

#[test]
fn jobs_follow_their_folder_and_any_node_serves_them() {
    const COMMON: &str = "[serve]\ndrain = \"10ms\"\n[serve.tenants.web]\njobs_max = 2\n";
    const FOLDERS: &str =
        "[serve.folders]\ndocs = \"docs\"\npayroll = { path = \"docs\", tenants = [\"shop\"] }\n";
    let Some(postgres) = Postgres::start() else { return };
    let (model, mut cluster) = (Model::start(), Cluster::start(&postgres.url(), 0, ""));
    for folders in [FOLDERS, FOLDERS, ""] {
        model.add_node(&mut cluster, &format!("{COMMON}{folders}"));
    }
    let key = cluster[2].key("ci", "developer", "web");
    let submit =
        |node: &Served, goal, folder| node.call(("POST", "/v1/jobs"), Some(&key), Some(&job(goal, folder)));
    let kept = submit_everywhere(&cluster, &key, &job("kept", "docs"));
    let first = owner(&postgres, &kept).expect("it has an owner");
    let (bare, second) = (&cluster[2], 1 - first);
    let dropped = id_of(&submit(&cluster[second], "dropped", "docs"));
    assert_eq!(
        submit(bare, "third", "docs").json()["code"],
        anthill_contracts::codes::TENANT_LIMIT.id
    );
    let [secret, unknown] = ["payroll", "nowhere"].map(|folder| {
        let refusal = submit(bare, "peek", folder).json();
        (
            refusal["code"].clone(),
            refusal["detail"].to_string().replace(folder, ""),
        )
    });
    assert_eq!(secret, unknown, "a folder of another tenant is like none");
    assert_eq!(unknown.0, anthill_contracts::codes::INPUT_MISSING.id);

    model.wait_for_requests("kept", 2);
    assert_eq!(get(bare, &kept, "")["is_led"], true);
    assert_eq!(get(bare, &kept, "/why")["moves"], true);
    let cancelled = bare.call(("POST", &format!("/v1/jobs/{dropped}/cancel")), Some(&key), None);
    assert_eq!(cancelled.json()["status"], "cancelled", "{}", cancelled.text());
    let log = bare.place.run(["audit", "list", "--json"]).ok();
    assert_eq!(log.matches("job cancel").count(), 1, "{log}");

    let (remote, leaving) = (follow(bare, &kept, None), follow(&cluster[first], &kept, None));
    cluster[first].ask_to_stop();
    let (mut frames, ends) = heard(leaving);
    assert!(ends.is_empty(), "a node that stops reports no end: {ends:?}");
    model.wait_for_requests("kept", 3);
    let drained = follow(&cluster[second], &kept, frames.last().copied());
    bare.place.run(["node", "drain", NAMES[second]]).ok();
    wait_for("the reason", || {
        let why = get(bare, &kept, "/why").to_string();
        why.contains("no node that accepts jobs has `folder:docs@web`")
            .then_some(())
    });
    assert_eq!(submit(bare, "late", "docs").json()["code"], "AH0813");
    wait_for("the gauge", || {
        bare.metric("anthill_supervisors_unclaimed_jobs")
            .filter(|jobs| *jobs > 0.5)
    });

    model.allow(&["kept", "dropped"]);
    let config = bare.place.read("anthill.toml");
    bare.place.write("anthill.toml", format!("{config}{FOLDERS}"));
    bare.place.run(["reload"]).ok();
    check_complete(bare, &kept, heard(remote));
    let (rest, ends) = heard(drained);
    frames.extend(rest);
    check_complete(bare, &kept, (frames, ends));
    let requests = model.requests("kept");
    assert!(
        !requests[1..].contains(&requests[0]),
        "a recorded step is not repeated"
    );
    wait_for("the new card", || {
        Some(submit(&cluster[second], "kept", "docs")).filter(|reply| reply.status == 200)
    });
    assert_eq!(bare.metric("anthill_supervisors_failovers_total"), Some(0.0));
}

#[test]
fn failover_resumes_jobs_and_quarantines_a_poison_job() {
    const INNOCENT: [&str; 3] = ["a", "b", "c"];
    let Some(postgres) = Postgres::start() else { return };
    let model = Model::start();
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    for _ in 0..3 {
        model.add_node(&mut cluster, "[serve.folders]\ndocs = \"docs\"\n");
    }
    let submit = |goal| {
        let job_id = id_of(&cluster[0].admin(("POST", "/v1/jobs"), Some(&job(goal, "docs"))));
        model.wait_for_requests(goal, 2);
        job_id
    };
    let poison = submit("poison");
    let innocent = INNOCENT.map(submit);
    let stream = follow(&cluster[1], &innocent[0], None);
    cluster[0].kill();
    // The request waits for the dead owner's lease, and is then applied to the job's next run.
    let raised = json!({ "steps": 10_000 });
    let top_up = cluster[2].admin(
        ("POST", &format!("/v1/jobs/{}/budget", innocent[1])),
        Some(&raised),
    );
    assert!(top_up.status < 300, "{}", top_up.text());
    for goal in INNOCENT.into_iter().chain(["poison"]) {
        model.wait_for_requests(goal, 3);
    }
    model.allow(&INNOCENT);
    check_complete(&cluster[1], &innocent[0], heard(stream));
    for (goal, job_id) in INNOCENT.iter().zip(&innocent) {
        cluster[1].wait_until(job_id, "succeeded");
        let requests = model.requests(goal);
        assert!(
            !requests[1..].contains(&requests[0]),
            "a recorded step is not repeated"
        );
    }
    let failovers = cluster[1..]
        .iter()
        .filter_map(|node| node.metric("anthill_supervisors_failovers_total"));
    // The top-up may have resumed its job before a node claimed it.
    assert!((3.0..=4.0).contains(&failovers.sum::<f64>()));

    let second = owner(&postgres, &poison).expect("it has an owner");
    cluster[second].kill();
    let last = &cluster[3 - second];
    assert_eq!(last.wait_until(&poison, "paused")["reason"], "poison");
    assert_eq!(
        model.requests("poison").len(),
        3,
        "it did not run on the last node"
    );
    model.allow(&["poison"]);
    last.place.run(["job", "resume", &poison]).ok();
    last.wait_until(&poison, "succeeded");
}
