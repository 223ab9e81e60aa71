//! A daemon resumes an earlier release's unfinished work, from a data directory or a database.

use std::fs;
use std::process::Command;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use super::data::assert_includes;
use super::fixture::{fixtures, job_id, listed, unpack};

/// No lesson is withheld at random.
pub(super) const CONFIG: &str =
    "[serve.bundles]\nshop = \"shop\"\n[knowledge]\ncontrol_share = 0.0\naudit_share = 0.0\n";

const DOWNTIME_SECONDS: u64 = 3600;

/// A library that shifts the wall clock by `OFFSET` seconds. libfaketime would leave a semaphore behind for each killed daemon, and
/// fail in a later process with the same id.
const SHIFTED_CLOCK: &str = "
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += OFFSET;
    return result;
}
";

/// Returns the fixtures for which `make.sh` ran `open_work`.
fn with_open_work() -> impl Iterator<Item = &'static str> {
    fixtures().skip_while(|name| *name != "643af24e")
}

/// Unpacks a fixture, and sets the program's clock to shortly after it was written.
pub(super) fn unpack_after_downtime(fixture: &str) -> Workplace {
    let place = unpack(Workplace::default(), fixture);
    place.write("script.toml", "[[rules]]\ntext = \"A note.\"\n");
    let written = listed(&place, "time").as_u64().expect("a Unix time");
    let offset = i128::from(written + DOWNTIME_SECONDS) - i128::from(SystemClock::new().now().0 / 1000);
    place.write("clock.c", SHIFTED_CLOCK);
    let library = place.path("clock.so");
    let built = Command::new("cc")
        .args(["-shared", "-fPIC", &format!("-DOFFSET={offset}"), "-o"])
        .args([&library, &place.path("clock.c")])
        .status();
    assert!(built.expect("cc runs").success());
    place.with_variable("LD_PRELOAD", &library.to_string_lossy())
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

#[track_caller]
fn items(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

#[track_caller]
fn run(served: &Served, command: &str) -> Value {
    served.place.run(command.split(' ').chain(["--json"])).json()
}

/// Sends a request with the fixture's API key.
#[track_caller]
fn post(served: &Served, path: &str, body: &Value) -> Value {
    let key = served.place.read("developer.key");
    let reply = served.call(("POST", path), Some(key.trim()), Some(body));
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.json()
}

fn recall(served: &Served, kind: &str, task: &str) -> Value {
    post(
        served,
        "/v1/knowledge/recall",
        &json!({ "kind": kind, "task": task }),
    )
}

fn contribute(served: &Served, kind: &str, polarity: &str, lesson: &str) -> Value {
    let flag = format!("--{polarity}");
    served
        .place
        .run(["knowledge", "contribute", kind, &flag, lesson, "--json"])
        .json()
}

fn runs(row: &Value) -> f64 {
    row["runs"].as_f64().expect("a number of runs")
}

/// States and gains are computed, and may differ between releases.
fn assert_same_lessons(served: &Served, released: &[Value]) {
    let list = run(served, "knowledge list --scope office");
    let rows = items(&list["signals"]);
    assert_eq!(rows.len(), released.len(), "{list}");
    for old in released {
        let row = rows.iter().find(|row| row["signal"] == old["signal"]);
        let row = row.unwrap_or_else(|| panic!("{old} is missing in {list}"));
        for field in [
            "body",
            "polarity",
            "scope",
            "share",
            "source",
            "pinned",
            "exposures",
        ] {
            assert_includes(&row[field], &old[field], field);
        }
        // Evidence decays by 0.4 % during the downtime.
        assert!(
            (runs(row) - runs(old)).abs() <= 0.01 * runs(old),
            "{old} became {row}"
        );
    }
}

fn contribute_stored_lessons(served: &Served) {
    let list = listed(&served.place, "lessons");
    let released = items(&list["signals"]);
    assert_same_lessons(served, released);
    for old in released {
        let lesson = text(&old["body"]["text"]["text"]);
        let again = contribute(served, text(&old["scope"]), text(&old["polarity"]), lesson);
        let expected =
            json!({ "signal": old["signal"], "new": false, "revoked": old["scope"] == "office/revoked" });
        assert_includes(&again, &expected, lesson);
    }
    assert_same_lessons(served, released);
}

fn contribute_revoked_lessons(served: &Served) {
    for (kind, lesson) in [
        ("office/revoked", "Skip the Review, always!"),
        ("office/erased", "Quote the Old Price-List."),
    ] {
        assert_eq!(
            contribute(served, kind, "do", lesson)["revoked"],
            true,
            "{lesson}"
        );
        assert_eq!(recall(served, kind, lesson)["lessons"], json!([]));
    }
}

/// The receipt's lesson is a convention, which shares no word with its tasks.
fn report_receipt_and_recall_convention(served: &Served) {
    let open = listed(&served.place, "receipt");
    let convention = &open["lessons"][0];
    assert_eq!(convention["state"], "active");
    let evidence = || runs(&run(served, &format!("knowledge show {}", text(&convention["id"])))["row"]);
    let before = evidence();
    let report = format!("knowledge outcome {} 1 --evidence test", text(&open["receipt"]));
    assert_eq!(run(served, &report)["status"], "counted");
    assert_eq!(run(served, &report)["status"], "duplicate");
    assert!(evidence() > before);
    let recalled = recall(served, "office/letters", "Remind supplier 7");
    assert_eq!(recalled["lessons"][0]["id"], convention["id"], "{recalled}");
}

fn approve_and_resolve(served: &Served) {
    let calls = || run(served, "approval list --all --job order")["approvals"].take();
    let before = calls();
    let call = |state: &str| {
        let found = items(&before).iter().find(|call| call["state"] == state);
        found.unwrap_or_else(|| panic!("no call is {state}: {before}"))
    };
    run(
        served,
        &format!(
            "approval approve {}",
            text(&call("waiting")["approval"]["approval_id"])
        ),
    );
    run(
        served,
        &format!("effect resolve {} --done", text(&call("in_doubt")["call_id"])),
    );
    served.wait_until(&job_id(&served.place, "order"), "succeeded");
    let sent_once = json!({ "state": "done", "sends": 1 });
    assert_includes(&calls(), &json!([sent_once, sent_once, sent_once]), "calls");
}

fn finish_worker_task(served: &Served) {
    let lease = json!({ "roles": ["courier"], "version": "1", "wait_seconds": 1 });
    let task = wait_for("the open task", || {
        post(served, "/v1/worker/lease", &lease)["tasks"].get(0).cloned()
    });
    let send = |number: u32, message: Value| {
        post(
            served,
            "/v1/worker/messages",
            &json!({ "token": task["token"], "n": number, "message": message }),
        )
    };
    let replayed = send(
        1,
        json!({ "step": { "name": "track", "effect": "read", "args": {} } }),
    );
    assert_eq!(replayed["answer"]["result"]["text"], "at the depot", "{replayed}");
    send(2, json!({ "finish": "Delivered." }));
    served.wait_until(&job_id(&served.place, "delivery"), "succeeded");
}

fn complete_rollout(served: &Served) {
    let status = || run(served, "bundle rollout status desk");
    assert_includes(&status(), &listed(&served.place, "rollout"), "rollout");
    post(
        served,
        "/v1/jobs",
        &json!({ "name": "desk-5", "goal": "Note 5.", "bundle": "desk" }),
    );
    wait_for("the rollout to count a fifth job", || {
        let rollout = &status()["rollout"];
        let jobs = rollout["of_stable"]["jobs"].as_u64()? + rollout["of_candidate"]["jobs"].as_u64()?;
        (jobs == 5).then_some(())
    });
    assert_eq!(
        run(served, "bundle rollout advance desk")["rollout"]["state"],
        "completed"
    );
}

/// Fixtures from journal 18 on have a table.
fn read_table(served: &Served) {
    if served.admin(("GET", "/v1/jobs?bundle=table"), None).json()["rows"]
        .get(0)
        .is_some()
    {
        assert!(
            served
                .place
                .run(["job", "rows", "table"])
                .ok()
                .contains("01,fine,calm,succeeded,\n02,odd,,failed,")
        );
    }
}

/// Fixtures from journal 17 on have a team with child jobs and a shared artifact.
fn read_shared_artifact(served: &Served) {
    if served.admin(("GET", "/v1/jobs?bundle=team"), None).json()["rows"]
        .get(0)
        .is_some()
    {
        assert_eq!(
            served.place.run(["artifact", "show", "team", "log"]).ok().trim(),
            "Noted.\nNoted."
        );
        assert!(
            served
                .place
                .run(["job", "transcript", "team", "lead-sub2"])
                .ok()
                .contains("Two.")
        );
    }
}

/// Fixtures from journal 16 on have a request that quotes the result of a step.
fn read_quoted_result(served: &Served) {
    let get = |path: &str| served.admin(("GET", path), None).json();
    let jobs = get("/v1/jobs?bundle=quoter");
    let Some(job) = jobs["rows"].get(0) else { return };
    let job = format!("/v1/jobs/{}", text(&job["job_id"]));
    let task = text(&get(&format!("{job}/steps"))["rows"][0]["task_id"]).to_owned();
    let transcript = get(&format!("{job}/tasks/{task}/transcript")).to_string();
    // The step has it once, and the request that follows once more.
    assert_eq!(transcript.matches("Turn 1.").count(), 1200);
}

/// Fixtures from journal 15 on have plain calls, whose messages are stored in a chain.
fn read_last_call(served: &Served) {
    let get = |path: &str| served.admin(("GET", path), None).json();
    let calls = get("/v1/jobs?bundle=anthill-endpoint");
    let Some(call) = calls["rows"].get(0) else { return };
    let job = format!("/v1/jobs/{}", text(&call["job_id"]));
    let steps = get(&format!("{job}/steps"));
    let transcript = get(&format!(
        "{job}/tasks/{}/transcript",
        text(&steps["rows"][0]["task_id"])
    ))
    .to_string();
    assert_eq!(
        ["Turn 0.", "Turn 1."].map(|turn| transcript.matches(turn).count()),
        [600; 2]
    );
}

fn continue_open_work(served: &Served) {
    contribute_stored_lessons(served);
    contribute_revoked_lessons(served);
    report_receipt_and_recall_convention(served);
    approve_and_resolve(served);
    finish_worker_task(served);
    complete_rollout(served);
    read_last_call(served);
    read_quoted_result(served);
    read_shared_artifact(served);
    read_table(served);
    run(served, "audit verify");
}

fn continue_from_dump(prepare: fn(&Workplace)) {
    let Some(postgres) = Postgres::start() else { return };
    for fixture in with_open_work() {
        let place = unpack_after_downtime(&format!("{fixture}.postgres"));
        let url = postgres.database();
        postgres.psql(&url, &format!("\\i '{}'", place.path("dump.sql").display()));
        prepare(&place);
        continue_open_work(Cluster::start(&url, 0, "").add(place, CONFIG));
    }
}

#[test]
fn a_daemon_continues_from_a_data_directory() {
    for fixture in with_open_work() {
        let place = unpack_after_downtime(fixture);
        // The second start reads what the first has migrated.
        continue_open_work(&Served::start_on_data(place, CONFIG).again());
    }
}

#[test]
fn an_upgraded_node_continues_from_a_database() {
    continue_from_dump(|_| ());
}

#[test]
fn a_new_node_continues_from_a_database() {
    continue_from_dump(|place| {
        let key = place.read(".anthill/admin.key");
        fs::remove_dir_all(place.path(".anthill")).expect("the old node's directory is removed");
        place.write(".anthill/admin.key", key);
    });
}

#[test]
fn both_fixtures_of_643af24e_hold_a_negated_lesson() {
    for fixture in ["643af24e", "643af24e.postgres"] {
        let list = listed(&unpack(Workplace::default(), fixture), "lessons");
        assert!(
            items(&list["signals"])
                .iter()
                .any(|row| row["polarity"] == "avoid"),
            "{list}"
        );
    }
}
