//! Soak test of a daemon, with jobs of every kind for several tenants, failing providers, killed programs,
//! disconnecting clients, holds, configuration reloads and garbage collection. Resource usage must not grow during the
//! run, and all resources must be released at the end. `.ci/long` runs it for half an hour and reports the growth rate
//! of each resource.

use std::io::Write as _;
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::extent::endurance;
use anthill_kit::model_server::{ModelServer, Protocol, Response};
use anthill_kit::wait::{wait_for, wait_up_to};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::commands::documents;
use super::fairness::{job, served};
use super::retention::add_old_job;
use super::rig::Served;
use super::usage::{FIGURES, usage};

/// The variable that says for how many minutes the long run goes on.
const VARIABLE: &str = "SOAK_MINUTES";

/// The tenants; the last one may have one job at a time.
const TENANTS: [&str; 3] = ["web", "shop", "lab"];

/// What is added to the configuration.
const CONFIG: &str =
    "[serve.folders]\ndocs = \"docs\"\n[serve.keep]\njobs = \"1day\"\n[serve.tenants.lab]\njobs_max = 1\n";

/// A model that takes its time for some of its answers, and never ends one.
const SCRIPT: &str = "[[rules]]\nwhen = { prompt = \"sloth\" }\nlatency = \"10m\"\ntext = \"done\"\n\
                      [[rules]]\nlatency = \"20ms\"\ntext = \"done\"\n";

/// A program that can be met while it runs.
const PROGRAM: &str = "read -r task\nsleep 0.2\necho '{\"finish\": \"done\"}'\n";

/// Jobs of an earlier month, which the first collection removes.
const OLD_JOBS: u128 = 5;

/// Of this many requests the provider fails one.
const FAILS_EACH: usize = 3;

/// Between two disturbances, and between two looks at what the daemon takes.
const ROUND: Duration = Duration::from_secs(1);

/// What may be left over when every job has come to rest: the supervisors of the tenants, connections that are kept for the next
/// request, readers of the store, and the folders that every sandbox shows its program.
const LEFT_OVER: f64 = 100.0;

/// How long it may take until then.
const PATIENCE: Duration = Duration::from_mins(1);

/// A run that is shorter says nothing of growth.
const TELLING_TIME: Duration = Duration::from_mins(10);

/// By how much each figure may grow within an hour. A task or a kilobyte that each job left behind would be far more.
const GROWTH: [f64; 4] = [64.0, 100.0, 50.0, 500.0];

/// What the daemon took, and after how many seconds that was.
type Look = (f64, [f64; 4]);

/// For how long it goes on.
fn length() -> Duration {
    #[expect(clippy::disallowed_methods, reason = "the one switch of this test")]
    let minutes = std::env::var(VARIABLE).map_or(30, |text| text.parse().expect("minutes are a number"));
    endurance([
        Duration::from_secs(5),
        Duration::from_secs(20),
        Duration::from_mins(minutes),
    ])
}

/// One job of many, of another kind than the one before it.
fn job_of(name: &str, number: usize) -> Value {
    let program = json!({ "id": "run", "kind": "agent", "role": "runner", "instructions": name });
    let mut job = match number % 6 {
        0 => return job(name, 3),
        1 => return job(&format!("sloth-{name}"), 2),
        2 => {
            let mut job = job(name, 3);
            job["model"] = json!("fake/m");
            return job;
        }
        3 => {
            return json!({ "name": name, "goal": format!("What moves {name}?"), "inputs": [{ "path": "docs" }] });
        }
        4 => json!({ "plan": { "nodes": [program] } }),
        _ => {
            let mut after = program;
            after["deps"] = json!(["approve"]);
            after["when"] = json!({ "of": "approve", "is": "no" });
            let question = json!({
                "id": "approve", "kind": "ask", "instructions": "Stop here?", "choices": ["yes", "no"],
                "wait": "1s", "otherwise": "no",
            });
            json!({ "plan": { "nodes": [question, after, { "id": "end", "kind": "join", "deps": ["run"] }] } })
        }
    };
    for (field, value) in [
        ("name", name),
        ("goal", name),
        ("bundle", "work"),
        ("shape", "plan"),
    ] {
        job[field] = json!(value);
    }
    job
}

/// Hands in jobs and follows each to the end of its run, for so long. Answers how many were taken in.
fn work(served: &Served, (tenant, key): (&str, &str), time: Duration) -> usize {
    let clock = SystemClock::new();
    let mut begun = 0;
    let call = |request: (&str, &str), body: Option<&Value>| served.call(request, Some(key), body);
    while clock.mono() < time {
        let reply = call(
            ("POST", "/v1/jobs"),
            Some(&job_of(&format!("{tenant}-{begun}"), begun)),
        );
        if reply.status == 429 {
            // Its last job goes on by itself, or is about to give its place back.
            wait_up_to(ROUND / 20, || None::<()>);
            continue;
        }
        assert_eq!(reply.status, 200, "{}", reply.text());
        let path = format!("/v1/jobs/{}", reply.json()["job_id"].as_str().expect("an id"));
        let events = format!("{path}/events");
        break_off(served, key, &events);
        if begun % 6 == 1 {
            let ended = call(("POST", &format!("{path}/cancel")), None);
            assert_eq!(ended.status, 200, "{}", ended.text());
        }
        // The stream ends when the run does.
        assert_eq!(call(("GET", &events), None).status, 200);
        begun += 1;
    }
    begun
}

/// Asks for a stream and goes away.
fn break_off(served: &Served, key: &str, path: &str) {
    let mut stream = TcpStream::connect(&served.http).expect("the daemon listens");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {key}\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it is sent");
}

/// Does what operators do, or kills a program; answers how many old jobs that has removed.
fn disturb(served: &Served, round: usize) -> u64 {
    let call = |request: (&str, &str), body: Value| {
        let reply = served.call(request, Some(&served.admin_key), Some(&body));
        assert_eq!(reply.status, 200, "{request:?}: {}", reply.text());
        reply
    };
    match round % 4 {
        0 => {
            return call(("POST", "/v1/collect"), json!({})).json()["jobs"]
                .as_u64()
                .expect("a number");
        }
        1 => {
            let hold = json!({ "scope": "tenant:web", "cuts_off": true });
            call(("POST", "/v1/holds"), hold);
            call(("DELETE", "/v1/holds?scope=tenant:web"), json!({}));
        }
        2 => drop(call(("POST", "/v1/reload"), json!({}))),
        _ => {
            let program = served
                .place
                .programs()
                .first()
                .and_then(|id| Pid::from_raw(id.parse().ok()?));
            // It may have ended by now.
            let _ = program.map(|program| kill_process(program, Signal::KILL));
        }
    }
    0
}

/// How much a figure grows within an hour, by the straight line that lies nearest to what was seen.
fn slope(looks: &[Look], figure: usize) -> f64 {
    let count = looks.len() as f64;
    let middle = |of: &dyn Fn(&Look) -> f64| looks.iter().map(of).sum::<f64>() / count;
    let time = middle(&|look| look.0);
    let value = middle(&|look| look.1[figure]);
    let together = middle(&|look| (look.0 - time) * (look.1[figure] - value));
    3600.0 * together / middle(&|look| (look.0 - time).powi(2))
}

/// Says how each figure has grown in the second half, and fails where one has grown too much.
fn judge(looks: &[Look], time: Duration) {
    let half = &looks[looks.len() / 2..];
    let mut wrong = Vec::new();
    for (figure, (name, most)) in FIGURES.iter().zip(GROWTH).enumerate() {
        let last = half.last().map_or(0.0, |look| look.1[figure]);
        let grows = slope(half, figure);
        eprintln!("soak: {name:14} {last:8.1} at the end, {grows:+9.1} an hour, at most {most:+.0}");
        if grows > most {
            wrong.push(name);
        }
    }
    assert!(time < TELLING_TIME || wrong.is_empty(), "these grow: {wrong:?}");
}

#[test]
fn daemon_does_not_leak_resources() {
    let model = ModelServer::start(|call| match call.number() % FAILS_EACH {
        0 => Response::status(503, "text/plain", "not now"),
        _ => call.says("done"),
    });
    let served = served(&model.config(Protocol::Openai, CONFIG), SCRIPT);
    documents(&served.place);
    let role = "---\nname: runner\nanthill:\n  input: none\n  output: text\n  run: {program: [sh, programs/run]}\n---\n";
    served.place.write("work/roles/runner.md", role);
    served.place.write("work/programs/run", PROGRAM);
    // Only a bundle of one role has this one by itself.
    let join = "---\nname: join\nanthill:\n  input: outputs\n  output: text\n  run: {native: join}\n---\n";
    served.place.write("work/roles/join.md", join);
    let served = served.again_after(|place| {
        (1..=OLD_JOBS).for_each(|number| add_old_job(place, JobId::new(1, number)));
    });
    let keys = TENANTS.map(|tenant| (tenant, served.key(tenant, "developer", tenant)));
    // By then the daemon has counted the tasks that it has without any job.
    wait_up_to(ROUND, || None::<()>);
    let idle = usage(&served);

    let time = length();
    let (looks, removed) = thread::scope(|scope| {
        let served = &served;
        let tenants = keys.each_ref().map(|(tenant, key)| {
            let tenant = (*tenant, key.as_str());
            scope.spawn(move || work(served, tenant, time))
        });
        let clock = SystemClock::new();
        let mut looks = Vec::new();
        let mut removed = 0;
        for round in 0.. {
            removed += disturb(served, round);
            looks.extend(usage(served).map(|taken| (clock.mono().as_secs_f64(), taken)));
            if clock.mono() > time {
                break;
            }
            wait_up_to(ROUND, || None::<()>);
        }
        let begun = tenants.map(|tenant| tenant.join().expect("its jobs were taken in"));
        eprintln!("soak: {begun:?} jobs of {TENANTS:?} in {time:?}");
        assert!(begun.iter().all(|jobs| *jobs > 0), "{begun:?}");
        (looks, removed)
    });
    assert!(u128::from(removed) >= OLD_JOBS, "{removed} old jobs were removed");
    if let Some(idle) = idle {
        judge(&looks, time);
        let mut now = idle;
        let given_back = wait_up_to(PATIENCE, || {
            now = usage(&served)?;
            let is_given_back = |figure: usize| now[figure] <= idle[figure] + LEFT_OVER;
            (is_given_back(1) && is_given_back(3)).then_some(())
        });
        if given_back.is_none() {
            let jobs = served.place.run(["job", "list", "--limit", "20"]).ok();
            panic!("it has not given back what it took: {FIGURES:?} were {idle:?} and are {now:?}\n{jobs}");
        }
    }
    wait_for("a daemon that does its work", || {
        (served.ask_after_health("/readyz").status == 200).then_some(())
    });
}

#[test]
fn growth_rate_is_per_hour() {
    let looks: Vec<Look> = (0..10)
        .map(|look| (f64::from(look), [7.0, 2.0 * f64::from(look), 0.0, 0.0]))
        .collect();
    assert!((slope(&looks, 1) - 7200.0).abs() < 1e-6 && slope(&looks, 0).abs() < 1e-6);
}
