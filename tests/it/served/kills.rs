//! Repeatedly kills a daemon with `kill -9` while a thousand tasks are running. All tasks resume, no recorded response
//! is requested again, watchers miss no events, and the recorded spending matches the journals.
//!
//! The model server delays its responses so that every worker is busy at each kill: a few tasks of each job have just
//! ended, and the rest are waiting for a response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_kit::extent::endurance;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, USAGE_IN, USAGE_OUT};
use anthill_kit::wait::{wait_for, wait_up_to};
use serde_json::{Value, json};

use super::rig::{Reply, Served};

/// Kills: usually, in full, and where there is time for all of them.
const KILLS: [usize; 3] = [2, 8, 50];

/// Tasks that are under way at each of them.
const RUNNING: usize = 1000;

/// How long it may take until they are: much longer than anything else for which tests wait.
const PATIENCE: Duration = Duration::from_mins(5);

/// Jobs that share them: the programs of the first one have fewer than the models of each other one.
const JOBS: usize = 9;

/// How many workers the first job has.
const PROGRAMS: usize = 40;

/// Tasks of each job that end between two kills.
const ANSWERS: usize = 5;

/// What an answer costs, in millionths of a dollar.
const PRICE: u64 = USAGE_IN + 10 * USAGE_OUT;

/// Asks a model about its piece, and ends with the answer.
const PROGRAM: &str = r#"read -r task
piece=${task#*\"items\":[\{\"text\":\"}
piece=${piece%%\"*}
echo "{\"ask\":{\"prompt\":\"Say $piece.\"}}"
read -r answer
case $answer in *reply*) echo "{\"finish\":\"$piece\"}" ;; esac
"#;

/// What the server of the model knows.
#[derive(Default)]
struct Asked {
    /// Requests of all daemons.
    all: usize,
    /// How many of the present one wait.
    waiting: usize,
    /// How many of the present one were answered at once, by job.
    answered: BTreeMap<String, usize>,
    /// How many daemons were killed.
    kills: usize,
    /// Whether everything is answered from now on.
    is_open: bool,
}

/// Decides which requests are answered.
#[derive(Default)]
struct Desk {
    asked: Mutex<Asked>,
    changed: Condvar,
}

impl Desk {
    fn asked(&self) -> MutexGuard<'_, Asked> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers the first requests of each job, and lets the others wait until their daemon is killed or all are answered.
    fn answer(&self, call: &Call) -> Response {
        let request = call.body().to_string();
        let (_, piece) = request.split_once("piece-").unwrap_or_default();
        let job = piece.split('-').next().unwrap_or_default().to_owned();
        let mut asked = self.asked();
        asked.all += 1;
        let kills = asked.kills;
        let answered = asked.answered.entry(job).or_default();
        if *answered < ANSWERS {
            *answered += 1;
        } else {
            asked.waiting += 1;
            let waits = |asked: &mut Asked| asked.kills == kills && !asked.is_open;
            let waited = self.changed.wait_while(asked, waits);
            asked = waited.unwrap_or_else(PoisonError::into_inner);
        }
        drop(asked);
        call.says("done")
    }

    /// Takes in that the daemon was killed, and whether the next one is to come to its end.
    fn killed(&self, is_last: bool) {
        let mut asked = self.asked();
        asked.waiting = 0;
        asked.is_open = is_last;
        asked.kills += 1;
        asked.answered.clear();
        self.changed.notify_all();
    }
}

/// A watcher of one job, which comes back with the last event that it has seen.
struct Watcher {
    path: String,
    seen: Option<u64>,
    heard: Vec<Value>,
}

impl Watcher {
    fn new(job_id: &str) -> Self {
        Self {
            path: format!("/v1/jobs/{job_id}/events"),
            seen: None,
            heard: Vec::new(),
        }
    }

    /// Takes in what a stream has told before it ended or was cut off. Answers how the job has ended, where that was told.
    fn hear(&mut self, reply: &Reply) -> Option<Value> {
        assert_eq!(reply.status, 200, "{}", reply.text());
        let text = reply.text();
        // What stands behind the last empty line has not come in whole.
        let (whole, _) = text.rsplit_once("\n\n").unwrap_or_default();
        for event in whole.split("\n\n") {
            let field = |name: &str| event.lines().find_map(|line| line.strip_prefix(name));
            let kind = field("event: ");
            let data = field("data: ").unwrap_or("null");
            let data: Value = serde_json::from_str(data).expect("the data is JSON");
            match kind {
                Some("frame") => {
                    self.seen = data["seq"].as_u64();
                    self.heard.push(data);
                }
                Some("end") => return Some(data),
                _ => {}
            }
        }
        None
    }
}

/// A daemon with a bundle whose one role asks a model itself, and whose other one has a program that does.
fn daemon(model: &ModelServer) -> Served {
    // No request may be given up and sent again while the others are on their way.
    let patient = format!("concurrency_max = {RUNNING}\nfirst_byte_timeout = \"10m\"\n");
    let provider = model.config(Protocol::Openai, &patient);
    let config = format!("agents_max = {RUNNING}\n[serve.bundles]\nwork = \"work\"\n{provider}");
    let served = Served::start(&config);
    let place = &served.place;
    place.write("work/bundle.toml", "name = \"work\"\n");
    place.write(
        "work/roles/speaker.md",
        "---\nname: speaker\nanthill:\n  input: item\n---\nSay it.\n",
    );
    place.write(
        "work/roles/stamper.md",
        "---\nname: stamper\nanthill:\n  input: item\n  output: text\n  run: {program: [sh, programs/stamp]}\n---\n",
    );
    place.write("work/programs/stamp", PROGRAM);
    served
}

/// Hands in a job that has all its workers busy until the last kill. Answers with its id, and how many tasks ask a model.
fn submit(served: &Served, key: &str, number: usize, kills: usize) -> (String, usize) {
    let (role, workers) = match number {
        0 => ("stamper", PROGRAMS),
        _ => ("speaker", (RUNNING - PROGRAMS) / (JOBS - 1)),
    };
    let tasks = workers + kills * ANSWERS;
    let pieces: Vec<String> = (0..tasks).map(|task| format!("piece-{number}-{task}")).collect();
    let job = json!({
        "name": format!("work-{number}"), "goal": "Say all of them.", "bundle": "work", "model": "fake/m",
        "knowledge": { "use": false }, "work": { "workers_max": workers }, "shape": "plan",
        "plan": { "nodes": [
            { "id": "each", "kind": "map", "role": role, "items": pieces },
            { "id": "all", "kind": "join", "deps": ["each"] },
        ] },
    });
    let reply = served.call(("POST", "/v1/jobs"), Some(key), Some(&job));
    assert_eq!(reply.status, 200, "{}", reply.text());
    let job_id = reply.json()["job_id"].as_str().expect("an id").to_owned();
    (job_id, tasks)
}

/// The journal of a job.
fn frames(served: &Served, key: &str, job_id: &str) -> Vec<Value> {
    let mut frames = Vec::new();
    let mut from = Some("1".to_owned());
    while let Some(first) = from {
        let path = format!("/v1/jobs/{job_id}/frames?from={first}");
        let mut page = served.call(("GET", &path), Some(key), None).json();
        let rows = page["rows"].as_array_mut().expect("a list");
        frames.append(rows);
        from = page["next"].as_str().map(str::to_owned);
    }
    frames
}

/// The steps of which events of this kind tell.
fn told<'a>(frames: &'a [Value], kind: &'a str) -> impl Iterator<Item = &'a Value> {
    let events = frames
        .iter()
        .flat_map(|frame| frame["events"].as_array().expect("a list"));
    events.filter_map(move |event| event.get(kind))
}

/// The ids of all recorded steps with their costs, in millionths of a dollar.
fn steps(frames: &[Value]) -> Vec<(String, u64)> {
    let step = |event: &Value| {
        let cost = event["step"]["cost"]["usd_micro"].as_u64();
        (event["step"]["step_id"].to_string(), cost.expect("a number"))
    };
    told(frames, "step_recorded").map(step).collect()
}

/// What each answer may have cost that a daemon has taken with it, in millionths of a dollar.
fn lost(frames: &[Value]) -> Vec<u64> {
    let cost = |event: &Value| event["cost"]["usd_micro"].as_u64().expect("a number");
    told(frames, "step_lost").map(cost).collect()
}

/// What a tenant has spent today, in millionths of a dollar.
fn spent_today(served: &Served, tenant: &str) -> Value {
    let listed = served.place.run(["tenant", "list", "--json"]).json();
    let mut rows = listed["tenants"].as_array().expect("a list").iter();
    let row = rows.find(|row| row["tenant"] == tenant);
    row.expect("it is listed")["today"]["usd_micro"].clone()
}

#[test]
fn thousand_tasks_survive_kills_without_double_charges() {
    anthill::open_files::raise_limit().expect("this process may open some files");
    let desk = Arc::new(Desk::default());
    let of_server = Arc::clone(&desk);
    let model = ModelServer::start(move |call| of_server.answer(call));
    let kills = endurance(KILLS);
    let mut served = daemon(&model);
    let key = served.key("ci", "developer", "web");
    let jobs = (0..JOBS).map(|number| submit(&served, &key, number, kills));
    let jobs: Vec<(String, usize)> = jobs.collect();

    let mut watchers = [&jobs[0], &jobs[1]].map(|(job_id, _)| Watcher::new(job_id));
    for kill in 1..=kills {
        let streams = watchers
            .each_ref()
            .map(|watcher| served.follow(&watcher.path, &key, watcher.seen));
        let are_all = wait_up_to(PATIENCE, || (desk.asked().waiting == RUNNING).then_some(()));
        assert!(are_all.is_some(), "{} tasks are under way", desk.asked().waiting);
        served = served.after_kill_and(|| desk.killed(kill == kills));
        assert_eq!(served.ready["open_jobs"], JOBS, "after kill {kill}");
        for (watcher, stream) in watchers.iter_mut().zip(streams) {
            assert_eq!(watcher.hear(&Reply::of_stream(stream)), None);
        }
    }
    for watcher in &mut watchers {
        let stream = served.follow(&watcher.path, &key, watcher.seen);
        let end = watcher.hear(&Reply::of_stream(stream)).expect("the end is told");
        assert_eq!(end["status"], "succeeded", "{end}");
    }

    let (mut spent, mut unknown) = (0, Vec::new());
    for (job_id, tasks) in &jobs {
        let path = format!("/v1/jobs/{job_id}");
        let row = wait_for("the end of a job", || {
            let row = served.call(("GET", &path), Some(&key), None).json();
            (row["status"] != "running").then_some(row)
        });
        assert_eq!(row["status"], "succeeded", "{row}");
        let frames = frames(&served, &key, job_id);
        let steps = steps(&frames);
        let distinct: BTreeSet<&String> = steps.iter().map(|(step_id, _)| step_id).collect();
        assert_eq!((steps.len(), distinct.len()), (*tasks, *tasks), "{job_id}");
        let cost: u64 = steps.iter().map(|(_, cost)| cost).sum();
        let lost = lost(&frames);
        assert_eq!(
            row["spent"]["usd_micro"],
            cost + lost.iter().sum::<u64>(),
            "{row}"
        );
        spent += cost;
        unknown.extend(lost);
        if let Some(watcher) = watchers.iter().find(|watcher| watcher.path.contains(job_id)) {
            assert!(
                watcher.heard == frames,
                "the stream of {job_id} has a gap or a repetition"
            );
        }
    }
    let tasks: usize = jobs.iter().map(|(_, tasks)| tasks).sum();
    assert_eq!(spent, tasks as u64 * PRICE);
    assert_eq!(spent_today(&served, "web"), spent + unknown.iter().sum::<u64>());
    // Each kill has cost the answers that were under way, and no other one.
    assert_eq!(unknown.len(), kills * RUNNING);
    assert_eq!(desk.asked().all, tasks + kills * RUNNING);
}
