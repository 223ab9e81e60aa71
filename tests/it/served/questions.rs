//! Tests of jobs that ask a person a question: they wait without a process and resume with the answer.

use anthill_kit::cli::Workplace;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::commands::{STUCK, begun, documents, listed};
use super::rig::Served;
use crate::cli::workplace;

/// A draft that is published only where a person says so.
const JOB: &str = r#"
name = "release"
goal = "Publish the notes."
shape = "plan"
bundle = "gate"

[[plan.nodes]]
id = "draft"
kind = "agent"
role = "writer"

[[plan.nodes]]
id = "approve"
kind = "ask"
deps = ["draft"]
instructions = "Publish it?"
choices = ["yes", "no"]

[[plan.nodes]]
id = "publish"
kind = "agent"
role = "publisher"
deps = ["approve"]
when = { of = "approve", is = "yes" }

[[plan.nodes]]
id = "keep"
kind = "agent"
role = "archivist"
deps = ["approve"]
when = { of = "approve", is = "no" }

[[plan.nodes]]
id = "end"
kind = "join"
deps = ["publish", "keep"]
"#;

/// Writes the job, with further keys of its question, and who works on it.
pub(crate) fn release(place: &Workplace, more: &str) {
    place.write(
        "job.toml",
        JOB.replace("choices =", &format!("{more}\nchoices =")),
    );
    place.write("gate/bundle.toml", "name = \"gate\"\n");
    for (role, made) in [
        ("writer", "notes"),
        ("publisher", "published"),
        ("archivist", "kept"),
    ] {
        let run = format!("run: {{program: [sh, programs/{role}]}}");
        let front = format!("---\nname: {role}\nanthill:\n  input: none\n  output: text\n  {run}\n---\n");
        place.write(format!("gate/roles/{role}.md"), front);
        let script = format!("read -r task\necho '{{\"finish\":\"{made}\"}}'\n");
        place.write(format!("gate/programs/{role}"), script);
    }
}

/// How the task of a node stands.
fn standing(place: &Workplace, node: &str) -> Value {
    let shown = place.run(["job", "show", "release", "--json"]).json();
    let mut tasks = shown["tasks"].as_array().expect("tasks").iter();
    let task = tasks.find(|task| task["node"] == node);
    task.expect("the node has a task")["status"].clone()
}

/// Waits until the job has ended well, and answers with who has answered its question, and what.
fn answered(place: &Workplace) -> (Value, Value) {
    wait_for("the end of the job", || {
        (listed(place)[0]["status"] == "succeeded").then_some(())
    });
    let events = place.run(["job", "events", "release", "--json"]).json_lines();
    let mut answers = events
        .iter()
        .filter(|event| event["event"] == "question_answered");
    let answer = answers.next().expect("the question has its answer");
    assert!(answers.next().is_none(), "and only one");
    (answer["fields"]["by"].clone(), answer["fields"]["text"].clone())
}

#[test]
fn question_survives_a_restart_and_answer_resumes_the_job() {
    let served = Served::start("");
    release(&served.place, "");
    let run = served.place.run(["run", "job.toml", "--quiet"]);
    let told = run.refused(3, "AH0509");
    assert!(told.contains("`approve` asks: Publish it? (yes, no)"), "{told}");
    assert!(run.stdout().contains(" approve ANSWER\n"), "{run:?}");
    let served = served.after_kill();
    let place = &served.place;
    assert_eq!(served.ready["open_jobs"], 0, "it needs no lead");
    let shown = place.run(["job", "show", "release"]).ok();
    assert!(
        shown.contains("asks       approve: Publish it? (yes or no)\n"),
        "{shown}"
    );
    let refused = place.run(["job", "answer", "release", "approve", "maybe"]);
    let told = refused.refused(6, "AH0712");
    assert!(told.contains("expected `yes` or `no`"), "{told}");
    place.run(["job", "answer", "release", "approve", "yes"]).ok();
    let (by, text) = answered(place);
    assert!(by.as_str().is_some_and(|by| by.starts_with("user ")), "{by}");
    assert_eq!(text, "yes");
    assert_eq!(
        (standing(place, "publish"), standing(place, "keep")),
        (json!("succeeded"), json!("skipped"))
    );
    let again = place.run(["job", "answer", "release", "approve", "yes"]).ok();
    assert!(again.ends_with(" has finished\n"), "{again}");
    let other = place.run(["job", "answer", "release", "approve", "no"]);
    other.refused(6, "AH0712");
}

#[test]
fn expired_question_uses_the_default_answer() {
    let served = Served::start("");
    release(&served.place, "wait = \"3s\"\notherwise = \"no\"");
    served
        .place
        .run(["run", "job.toml", "--quiet"])
        .refused(3, "AH0509");
    assert_eq!(answered(&served.place), (Value::Null, json!("no")));
    assert_eq!(standing(&served.place, "keep"), "succeeded");
}

/// The answer was refused as long as the tenant had as many jobs as it might, and its person had to try again and again.
#[test]
fn answer_is_accepted_while_no_job_slot_is_free() {
    let served = Served::start("[serve.tenants.default]\njobs_max = 1\n");
    let place = &served.place;
    release(place, "");
    place.run(["run", "job.toml", "--quiet"]).refused(3, "AH0509");
    documents(place);
    place.write("script.toml", STUCK);
    let running = begun(place, &["--quiet"]);
    let stands = |status: &str| {
        let is_so = |job: &Value| job["name"] == "release" && job["status"] == status;
        listed(place).iter().any(is_so)
    };
    place.run(["job", "answer", "release", "approve", "yes"]).ok();
    place
        .run(["job", "budget", "release", "--budget", "steps=1000"])
        .ok();
    assert_eq!(standing(place, "approve"), "succeeded");
    assert!(stands("paused"));
    place.run(["job", "cancel", "sea"]).ok();
    running.end().refused(1, "AH0503");
    wait_for("the end of the job", || stands("succeeded").then_some(()));
    assert_eq!(standing(place, "publish"), "succeeded");
}

#[test]
fn answer_resumes_the_job_without_a_daemon() {
    let place = workplace();
    release(&place, "");
    place.run(["run", "job.toml", "--quiet"]).refused(3, "AH0509");
    let resumed = place.run(["job", "resume", "release", "--quiet"]);
    resumed.refused(3, "AH0509");
    assert!(!place.path("anthill-out/release").exists(), "nothing came out");
    place
        .run(["job", "answer", "release", "approve", "no", "--quiet"])
        .ok();
    assert_eq!(place.read("anthill-out/release/release.md"), "kept\n");
}

#[test]
fn the_budget_of_a_running_job_is_raised() {
    let served = Served::start("");
    let place = &served.place;
    documents(place);
    place.write("script.toml", STUCK);
    let running = begun(place, &["--quiet", "--budget", "steps=50"]);
    place.run(["job", "budget", "sea", "--budget", "steps=1000"]).ok();
    let events = place.run(["job", "events", "sea", "--json"]).json_lines();
    let of_kind = |kind: &str| events.iter().filter(|event| event["event"] == kind).count();
    assert_eq!(
        (of_kind("budget_topped_up"), of_kind("lead_changed")),
        (1, 1),
        "{events:?}"
    );
    place.run(["job", "cancel", "sea"]).ok();
    running.end().refused(1, "AH0503");
}
