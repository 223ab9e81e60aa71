//! Data directories written by earlier releases can be opened, listed, verified and resumed.

use std::collections::BTreeSet;

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::fixture::{RETENTION, fixtures, job_id, listed, unpack};
use crate::cli::workplace;
use crate::served::rig::Served;

/// A model that fails a job which reads a document again.
const NO_READING: &str =
    "[[rules]]\nwhen = { kind = \"read\" }\nfault = \"refused\"\n[[rules]]\nextract = true\n";

const NOTE: &str = "[[rules]]\ntext = \"A later note.\"\n";

/// Names in the events of 393d53f that a1f324c already printed differently.
const RENAMED: [(&str, &str); 3] = [
    (r#""findings":"#, r#""violations":"#),
    (r#""kind":"documents""#, r#""kind":"list""#),
    (r#""kind":"verify""#, r#""kind":"check""#),
];

/// Checks that JSON has everything that a release printed. Objects may have more fields.
#[track_caller]
pub(super) fn assert_includes(now: &Value, released: &Value, path: &str) {
    match (now, released) {
        (Value::Object(now), Value::Object(released)) => {
            for (field, released) in released {
                let now = now
                    .get(field)
                    .unwrap_or_else(|| panic!("{path}.{field} is missing"));
                assert_includes(now, released, &format!("{path}.{field}"));
            }
        }
        (Value::Array(now), Value::Array(released)) => {
            assert_eq!(now.len(), released.len(), "the length of {path}");
            for (index, (now, released)) in now.iter().zip(released).enumerate() {
                assert_includes(now, released, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(now, released, "{path}"),
    }
}

fn events(place: &Workplace, name: &str) -> Vec<Value> {
    let printed = place.run(["job", "events", &job_id(place, name), "--json"]);
    printed.ok();
    printed.json_lines()
}

fn released_events(place: &Workplace, name: &str) -> Vec<Value> {
    let mut lines = place.read(format!("listed/{name}.jsonl"));
    for (old, new) in RENAMED {
        lines = lines.replace(old, new);
    }
    let event = |line| serde_json::from_str(line).expect("each line is JSON");
    lines.lines().map(event).collect()
}

/// Returns a field of each event of one kind, as JSON text.
fn fields(events: &[Value], kind: &str, pointer: &str) -> Vec<String> {
    let of_kind = events.iter().filter(|event| event["event"] == kind);
    let field = |event: &Value| {
        event["fields"]
            .pointer(pointer)
            .expect("the event has the field")
            .to_string()
    };
    of_kind.map(field).collect()
}

/// Checks that a job has succeeded by appending to its old journal, without repeating a step or a finished task.
#[track_caller]
fn assert_resumed(place: &Workplace, name: &str) {
    let before = released_events(place, name);
    let all = events(place, name);
    let (old, new) = all.split_at(before.len());
    assert_includes(&json!(old), &json!(before), name);
    assert_eq!(
        fields(new, "job_succeeded", "/output").len(),
        1,
        "{name}: {new:?}"
    );
    let steps = fields(&all, "step_recorded", "/step/step_id");
    assert_eq!(
        steps.iter().collect::<BTreeSet<_>>().len(),
        steps.len(),
        "{name} repeated a step"
    );
    let working = [
        fields(new, "task_started", "/task_id"),
        fields(new, "step_recorded", "/task_id"),
    ]
    .concat();
    for finished in fields(old, "task_succeeded", "/task_id") {
        assert!(
            !working.contains(&finished),
            "{name} repeated the task {finished}"
        );
    }
    place.run(["audit", "verify"]).ok();
}

/// Resumes a job without a daemon, and checks that its brief cites both documents.
#[track_caller]
fn resume(place: &Workplace, name: &str, flags: &[&str]) {
    let job = job_id(place, name);
    let command = ["--config", "anthill.toml", "job", "resume", &job, "--out", name];
    place.run(command.iter().chain(flags)).ok();
    assert_resumed(place, name);
    // The fixtures learned something after the job had begun.
    let cuts = fields(&events(place, name), "knowledge_cut", "/cut/digest");
    assert!(cuts.len() <= 1, "{name} lost its snapshot of the knowledge");
    assert_cites_both(&place.read(format!("{name}/brief.md")));
}

#[track_caller]
fn assert_cites_both(brief: &str) {
    assert!(brief.contains("tides.md") && brief.contains("wind.md"), "{brief}");
}

fn wait_until(served: &Served, job: &str, status: &str) -> Value {
    wait_for(status, || {
        let path = format!("/v1/jobs/{job}");
        let row = served.call(("GET", &path), Some(&served.admin_key), None).json();
        assert_ne!(row["status"], "failed", "{row}");
        (row["status"] == status).then_some(row)
    })
}

/// Submits a job with the fixture's API key, and returns its id.
#[track_caller]
fn submit(served: &Served, job: &Value) -> String {
    let key = served.place.read("developer.key");
    let reply = served.call(("POST", "/v1/jobs"), Some(key.trim()), Some(job));
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["job_id"]
        .as_str()
        .expect("a job has an id")
        .to_owned()
}

#[test]
fn job_list_and_audit_match_the_release_output() {
    for release in fixtures() {
        let place = unpack(workplace(), release);
        let jobs = listed(&place, "jobs");
        let check = || {
            assert_includes(&place.run(["job", "list", "--json"]).json(), &jobs, release);
            let audit = place.run(["audit", "verify", "--json"]).json();
            assert_includes(&audit, &listed(&place, "audit"), release);
        };
        check();
        // The doctor opens the directory for writing, which migrates it.
        place.run(["doctor"]).ok();
        check();
        for job in jobs["jobs"].as_array().expect("a list of jobs") {
            let name = job["name"].as_str().expect("a job has a name");
            assert_includes(
                &json!(events(&place, name)),
                &json!(released_events(&place, name)),
                name,
            );
        }
        assert_cites_both(
            &place
                .run(["artifact", "show", &job_id(&place, "ended"), "brief"])
                .ok(),
        );
    }
}

#[test]
fn knowledge_and_its_export_are_read() {
    // Beliefs fade with time, so only the identity of the contributed lesson is compared.
    let lesson = |list: &Value| {
        let mut signals = list["signals"].as_array().expect("a list of signals").iter();
        let found = signals.find(|signal| signal.to_string().contains("Read the headings first."));
        found.unwrap_or_else(|| panic!("the lesson is missing: {list}"))["signal"].clone()
    };
    for release in fixtures() {
        let place = unpack(workplace(), release);
        let empty = workplace();
        let released = lesson(&listed(&place, "knowledge"));
        assert!(released.is_string());
        let export = place.path("knowledge.export").display().to_string();
        empty.run(["knowledge", "import", &export]).ok();
        // A job opens the knowledge for writing, which migrates it.
        place.run(["run", "job.toml"]).ok();
        for place in [&place, &empty] {
            assert_eq!(
                lesson(&place.run(["knowledge", "list", "--json"]).json()),
                released
            );
        }
    }
}

#[test]
fn killed_and_paused_jobs_resume_without_repeating_work() {
    for release in fixtures() {
        let place = unpack(workplace(), release);
        let model = ModelServer::honest();
        let scripts = "[models.scripts]\n\"script.toml\" = \"script.toml\"\n";
        model.configure(&place, Protocol::Openai, scripts);
        place.write("script.toml", NO_READING);
        resume(&place, "killed", &[]);
        resume(&place, "budget", &["--budget", "steps=100"]);
        resume(&place, "provider", &[]);
    }
}

#[test]
fn stored_ledger_keeps_calls_and_accepts_a_resolution() {
    let place = unpack(workplace(), "journal-7");
    let call =
        |tool: &str| place.run(["audit", "calls", "--tool", tool, "--json"]).json()["calls"][0].clone();
    assert_eq!(
        [&call("pay")["outcome"], &call("lose")["outcome"]],
        ["done", "in_doubt"]
    );
    assert_eq!(call("mail")["rule"], "patient");
    let doubted = call("lose");
    place.write("empty.toml", "");
    // The exit code depends on whether the approval of `mail` has expired by now.
    place.run([
        "effect",
        "resolve",
        doubted["key"].as_str().expect("an ID"),
        "--done",
        "--policy=empty.toml",
    ]);
    assert_eq!(call("lose")["outcome"], "done");
}

#[test]
fn daemon_resumes_jobs_paused_by_a_provider_outage() {
    let place = unpack(workplace(), "a1f324c");
    let model = ModelServer::honest();
    let served = Served::start_on_data(place, &model.config(Protocol::Openai, RETENTION));
    served.place.run(["resume", "provider:fake"]).ok();
    wait_until(&served, &job_id(&served.place, "provider"), "succeeded");
    assert_resumed(&served.place, "provider");
}

#[test]
fn a_daemon_keeps_the_key_upload_hold_bundle_and_question() {
    let place = unpack(workplace(), "a1f324c");
    place.write("script.toml", NOTE);
    let served = Served::start_on_data(place, RETENTION);
    let place = &served.place;

    let upload: Value = serde_json::from_str(&place.read("upload.json")).expect("the upload is JSON");
    let inputs = json!([{ "path": upload["path"] }]);
    let reading = submit(
        &served,
        &json!({ "name": "sea", "goal": "What moves the sea?", "inputs": inputs }),
    );
    wait_until(&served, &reading, "succeeded");
    assert_cites_both(&place.run(["artifact", "show", &reading, "brief"]).ok());

    let writing = submit(
        &served,
        &json!({ "name": "note", "goal": "Write.", "bundle": "notes" }),
    );
    let held = wait_until(&served, &writing, "paused");
    assert_eq!(held["reason"], "held");
    assert!(held.to_string().contains("under review"), "{held}");
    place.run(["resume", "bundle:notes"]).ok();
    wait_until(&served, &writing, "succeeded");

    let question = job_id(place, "question");
    place.run(["job", "answer", &question, "approve", "yes"]).ok();
    wait_until(&served, &question, "succeeded");
    assert_resumed(place, "question");
    let list = place.run(["artifact", "list", &question, "--json"]).json();
    for (index, note) in ["A note.", "A later note."].into_iter().enumerate() {
        let artifact = list["artifacts"][index]["version"]["artifact_id"].as_str();
        let shown = place.run(["artifact", "show", &question, artifact.expect("an artifact id")]);
        assert_eq!(shown.ok().trim(), note);
    }
}
