//! Tests that commands behave the same through a daemon, over its socket or HTTP, as without one.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anthill_kit::cli::Workplace;
use anthill_kit::loopback;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::running::Running;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::rig::Served;
use crate::cli::workplace;
use crate::manual::commands;

/// A job over two documents; its name and its question can be changed.
const JOB: &str = "name = \"sea\"\ngoal = \"What moves the sea?\"\n[[inputs]]\npath = \"docs\"\n";

/// The script of a model that takes its time.
const SLOW: &str = "[[rules]]\nlatency = \"300ms\"\nextract = true\n";

/// The script of a model that takes longer than any test waits.
pub(super) const STUCK: &str = "[[rules]]\nlatency = \"10m\"\nextract = true\n";

/// Writes the job and what it reads.
pub(crate) fn documents(place: &Workplace) {
    place.write("job.toml", JOB);
    place.write(
        "docs/tides.md",
        "# Tides\n\nThe moon moves the sea: it draws the water towards itself, and the tide comes in twice a day.\n",
    );
    place.write(
        "docs/wind.md",
        "# Waves\n\nThe wind moves the sea as well: waves follow it for days.\n",
    );
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Every job, as `job list` tells it.
pub(super) fn listed(place: &Workplace) -> Vec<Value> {
    let list = place.run(["job", "list", "--json"]).json();
    list["jobs"].as_array().expect("a list").clone()
}

/// Begins the job on the scripted model, and waits until a reader works.
pub(super) fn begun(place: &Workplace, more: &[&str]) -> Running {
    begun_on("scripted/script.toml", place, more)
}

/// The same on another model, which answers no reader before this returns.
fn begun_on(model: &str, place: &Workplace, more: &[&str]) -> Running {
    let run = ["run", "job.toml", "--model", model];
    let running = place.launch(run.iter().chain(more));
    wait_for("a reader", || {
        let jobs = listed(place);
        let is_under_way = jobs
            .iter()
            .any(|job| job["status"] == "running" && job["tasks"].as_u64() > Some(1));
        is_under_way.then_some(())
    });
    running
}

#[test]
fn read_commands_match_with_and_without_a_daemon() {
    let served = Served::start("");
    documents(&served.place);
    served.place.run(["run", "job.toml", "--quiet"]).ok();
    served
        .place
        .write("again.toml", JOB.replace("sea\"\n", "again\"\n"));
    served.place.run(["run", "again.toml", "--quiet"]).ok();
    let taken = served.place.run(["artifact", "list", "again", "--json"]).json();
    assert!(taken["artifacts"][0]["reused_from"].is_string(), "{taken}");
    let looks = [
        "job list",
        "job list --json --state succeeded",
        "job show sea",
        "job show sea --json",
        "job events sea",
        "job events sea --json --from 2",
        "job transcript sea tides.md",
        "job transcript sea tides.md --json",
        "artifact list sea",
        "artifact list sea --json",
        "artifact show sea brief",
        "artifact follow sea --json",
        "artifact list again",
        "artifact list again --json",
        "artifact show again brief",
        "audit verify",
        "audit verify --job sea --json",
        "audit list",
    ];
    let beside = looks.map(|look| served.place.run(words(look)).ok());
    let (place, finished) = served.stop();
    finished.ok();
    for (look, beside) in looks.into_iter().zip(beside) {
        assert!(!beside.is_empty(), "{look}");
        assert_eq!(place.run(words(look)).ok(), beside, "{look}");
    }
}

#[test]
fn run_resume_and_verdict_work_through_a_daemon() {
    let served = Served::start("");
    let place = &served.place;
    documents(place);
    let partial = place.run(["run", "job.toml", "--budget", "steps=1", "--quiet"]);
    partial.refused(3, "AH0502");
    let resume = ["job", "resume", "sea", "--budget", "steps=100"];
    let resumed = place.run(resume.iter().chain(&["--metrics-addr", ":0"]));
    resumed.ok();
    assert!(
        resumed.stderr().contains("metrics: the daemon serves"),
        "{resumed:?}"
    );
    let brief = place.read("anthill-out/sea/brief.md");
    assert!(brief.contains("tides.md"), "{brief}");
    place.run(["job", "resume", "sea"]).refused(6, "AH0403");

    let told = place.run(["job", "verdict", "sea", "tides.md", "good"]).ok();
    assert!(told.ends_with(": good\n"), "{told}");
    let again = place.run(["job", "verdict", "sea", "bad", "--answer", "The moon."]);
    again.refused(2, "AH0607");
    assert_eq!(listed(place).len(), 1, "all of that was one job");
    let trail = place.run(["audit", "list", "--limit", "3", "--json"]).json();
    let outcomes = [0_usize, 1, 2].map(|row| trail["changes"][row]["outcome"].clone());
    assert_eq!(outcomes, ["AH0607", "asked", "asked"], "{trail}");
}

/// The daemon reads the bundle from the folder that the command has named, wherever that was typed.
#[test]
fn invalidate_reruns_bundle_work_through_a_daemon() {
    let served = Served::start("");
    let place = &served.place;
    let trip = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/trip/job.toml");
    place
        .run([Path::new("run"), trip.as_path(), Path::new("--quiet")])
        .ok();
    let because = "the capital is meant";
    let mend = [
        "job",
        "invalidate",
        "trip",
        "route",
        "--because",
        because,
        "--quiet",
    ];
    place.run(mend).ok();
    let result = place.read("anthill-out/trip/trip.md");
    assert!(result.contains("Washington DC"), "{result}");
}

#[test]
fn cancelling_a_job_ends_its_watcher() {
    let served = Served::start("");
    let place = &served.place;
    documents(place);
    place.write("script.toml", STUCK);
    let running = begun(place, &["--quiet"]);
    let told = place.run(["job", "cancel", "sea"]).ok();
    assert!(told.ends_with(" is cancelled\n"), "{told}");
    running.end().refused(1, "AH0503");
    place.run(["job", "cancel", "sea"]).refused(6, "AH0403");
}

/// Ctrl-C is meant for the command. Who watches can come back.
#[test]
fn job_continues_after_its_watcher_is_interrupted() {
    let left_alone = Arc::new(AtomicBool::new(false));
    let may_answer = Arc::clone(&left_alone);
    let model = ModelServer::start(move |call| {
        wait_for("the watcher to go", || {
            may_answer.load(Ordering::SeqCst).then_some(())
        });
        call.says(call.honest().to_string())
    });
    let served = Served::start(&model.config(Protocol::Openai, ""));
    let place = &served.place;
    documents(place);
    let running = begun_on("fake/m", place, &[]);
    running.interrupt();
    let left = running.end();
    left_alone.store(true, Ordering::SeqCst);
    assert_eq!(left.exit(), Some(130), "{left:?}");
    for part in [
        " was not stopped; ",
        "anthill job watch job_",
        "anthill job cancel job_",
    ] {
        assert!(left.stderr().contains(part), "{left:?}");
    }
    let watched = place.run(["job", "watch", "sea", "--from", "1", "--json"]);
    watched.ok();
    let lines = watched.json_lines();
    let (end, events) = lines.split_last().expect("there are lines");
    assert_eq!(end["summary"]["status"], "succeeded", "{end}");
    let told = place.run(["job", "events", "sea", "--json"]).json_lines();
    assert_eq!(told, events, "it was shown the whole journal, and once");
    assert!(!place.path("anthill-out/sea/brief.md").exists());
    place.run(["job", "resume", "sea", "--quiet"]).ok();
    assert!(
        place.path("anthill-out/sea/brief.md").exists(),
        "a result is written when it is asked for"
    );
}

#[test]
fn a_watcher_reports_that_its_daemon_is_gone() {
    let mut served = Served::start("");
    documents(&served.place);
    served.place.write("script.toml", STUCK);
    let running = begun(&served.place, &["--json"]);
    running.wait_for_output("job_submitted");
    served.kill();
    running.wait_for_error("the daemon is unavailable; reconnecting");
    served.restart();
    running.wait_for_error("reconnected to the daemon");
    running.interrupt();
    assert_eq!(running.end().exit(), Some(130));
}

#[test]
fn a_local_command_ignores_the_api_key() {
    let mut served = Served::start("");
    let key = served.key("shop", "developer", "default");
    served.place = served.place.with_variable("ANTHILL_KEY", &key);
    served.place.run(["key", "list"]).ok();
    let url = format!("http://{}", served.http);
    served
        .place
        .run(["key", "list", "--server", &url])
        .refused(7, "AH0702");
}

/// It is written down beside the daemon, in whichever folder its commands are typed.
#[test]
fn job_show_names_the_config_of_another_directory() {
    let served = Served::start("");
    let socket = served.ready["socket"].as_str().expect("it has one");
    let client = workplace().with_variable("ANTHILL_CONFIG", "");
    documents(&client);
    client.write("mine.toml", "");
    let run = ["run", "job.toml", "--budget", "steps=1", "--quiet"];
    let configured = ["--config", "mine.toml", "--server", socket];
    client.run(run.iter().chain(&configured)).refused(3, "AH0502");
    let shown = client.run(["job", "show", "sea", "--server", socket]).ok();
    assert!(shown.contains(" --config mine.toml --server "), "{shown}");
}

/// Both commands look for a free folder before either job has begun.
#[test]
fn two_jobs_of_one_name_write_to_two_folders() {
    let served = Served::start("");
    let place = &served.place;
    documents(place);
    place.write("script.toml", SLOW);
    let questions = ["What moves the sea?", "Which waves follow the wind?"];
    let running = questions.map(|goal| {
        let run = ["run", "job.toml", "--model", "scripted/script.toml", "--quiet"];
        place.launch(run.into_iter().chain(["--goal", goal]))
    });
    for running in running {
        running.end().ok();
    }
    let mut answered = ["sea", "sea-2"].map(|folder| {
        let brief = place.read(Path::new("anthill-out").join(folder).join("brief.json"));
        let brief: Value = serde_json::from_str(&brief).expect("a brief is JSON");
        brief["question"].as_str().expect("a question").to_owned()
    });
    answered.sort();
    assert_eq!(answered, questions);
}

/// The client has its documents and its results, and the daemon does the work.
#[test]
fn a_command_works_over_http_with_a_key() {
    let served = Served::start("");
    let key = served.key("laptop", "developer", "web");
    let url = format!("http://{}", served.http);
    let client = workplace().with_variable("ANTHILL_KEY", &key);
    documents(&client);
    // What this machine keeps for itself is no document, whatever its name.
    client.write(
        "docs/own/journal.md",
        "The sea is private, and moves by itself.\n",
    );
    let own = ["--data-dir", "docs/own", "--server", &url];
    client.run(["run", "job.toml", "--quiet"].iter().chain(&own)).ok();
    let brief: Value = serde_json::from_str(&client.read("anthill-out/sea/brief.json")).expect("a brief");
    let cited = brief["citations"].as_array().expect("a list");
    let cited: Vec<&Value> = cited.iter().map(|citation| &citation["path"]).collect();
    assert!(cited.contains(&&json!("tides.md")), "{brief}");
    assert!(!brief.to_string().contains("private"), "{brief}");
    let jobs = client.run(["job", "list", "--json"].iter().chain(&own)).json();
    assert_eq!(jobs["jobs"][0]["tenant"], "web");

    let listing = ["job", "list", "--server", &url];
    workplace().run(listing).refused(7, "AH0701");
    let gone = ["job", "list", "--server", "http://127.0.0.1:1"];
    client.run(gone).refused(7, "AH0703");

    // The journals of all tenants are not this one's to walk.
    let ops = served.key("ops", "operator", "web");
    let ops = workplace().with_variable("ANTHILL_KEY", &ops);
    let verify = ["audit", "verify", "--server", &url];
    ops.run(verify).refused(7, "AH0702");
    let told = ops.run(verify.iter().chain(&["--job", "sea"])).ok();
    assert!(told.contains(" in 1 job, "), "{told}");
}

/// The daemon works with the bundle that it has under the name of the client's.
#[test]
fn listed_bundles_run_over_http() {
    let example = |name: &str| {
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
        examples.join(name)
    };
    let todo = example("todo").display().to_string();
    let served = Served::start(&format!("[serve.bundles]\ntodo = {todo:?}\n"));
    let key = served.key("laptop", "developer", "web");
    let client = workplace().with_variable("ANTHILL_KEY", &key);
    let url = format!("http://{}", served.http);
    let run = |name: &str| {
        let job = example(name).join("job.toml").display().to_string();
        client.run(["run", &job, "--quiet", "--server", &url])
    };
    run("todo").ok();
    let found = client.read("anthill-out/todo/todo.md");
    assert!(found.contains("(garden.md)"), "{found}");
    let told = run("trip").refused(2, "AH0115");
    assert!(told.contains("one of these: `todo`"), "{told}");

    // What was sent from here becomes an eval here, as long as it is the same.
    client.run(["init", "own"]).ok();
    let record = |documents: &str| {
        let record = ["eval", "record", "todo", "--out", "own/evals/todo.toml"];
        client.run(record.iter().chain(&["--input", documents, "--server", &url]))
    };
    record("own/roles").refused(1, "AH0109");
    record("own/notes").ok();
    let eval = client.read("own/evals/todo.toml");
    assert!(eval.contains("(garden.md)"), "{eval}");
}

#[test]
fn documented_team_setup_commands_work() {
    if Command::new("curl").arg("--version").output().is_err() {
        anthill_kit::counterparts::missing("`curl`");
        return;
    }
    let place = workplace();
    let documents = Path::new("examples/brief/documents");
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(documents)).expect("the example") {
        let entry = entry.expect("the example can be read");
        let bytes = fs::read(entry.path()).expect("a document");
        place.write(documents.join(entry.file_name()), bytes);
    }
    let pages = ["daemon", "tenants-and-keys", "runbook"];
    let script = pages
        .map(|page| commands(&format!("docs/operations/{page}.md")))
        .concat();
    let (before, after) = script
        .split_once("anthill serve --config team.toml\n")
        .expect("the manual starts a daemon");
    // Its ports may be taken on a machine that runs tests.
    let free = "[telemetry]\nmetrics_addr = \":0\"\n[serve]\nlisten = \":0\"\n[serve.folders]";
    let before = before.replace("[serve.folders]", free);
    let serving = shell(
        &place,
        &format!("{before}exec anthill serve --config team.toml\n"),
    );
    serving.wait_for_output("admin key");
    let told = serving.stdout();
    let http = told.lines().find_map(|line| line.trim().strip_prefix("http "));
    let http = http.expect("it says where it listens").trim();
    let using = shell(&place, &after.replace("http://127.0.0.1:7700", http));
    let told = using.end().ok();
    for part in [
        "job_",
        "event: end",
        "upload/b3:",
        "succeeded",
        "20.00",
        "the quota is gone",
    ] {
        assert!(told.contains(part), "`{part}` is missing: {told}");
    }
    serving.interrupt();
    serving.end().ok();
}

/// A shell in this folder that knows the program as its users do.
pub(crate) fn shell(place: &Workplace, script: &str) -> Running {
    let program = Path::new(env!("CARGO_BIN_EXE_anthill"));
    let folder = program.parent().expect("a folder").display();
    let script = format!("set -e\nPATH='{folder}':$PATH\n{script}");
    let mut command = Command::new("sh");
    command.args(["-c", &script]).current_dir(place.path(""));
    command.envs(loopback::variables(&place.path("")));
    Running::start(&mut command)
}
