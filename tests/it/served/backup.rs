//! Backup and restore, and the readiness of a daemon whose store or fleet membership is broken.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use anthill_kit::cli::Workplace;
use anthill_kit::extent::endurance;
use anthill_kit::finished::Finished;
use anthill_kit::wait::wait_for;
use rusqlite::Connection;
use serde_json::{Value, json};

use super::commands::{documents, listed, shell};
use super::fleet::{FLEET, join, wait_for_same_knowledge, wait_for_state};
use super::rig::{Reply, Served};
use crate::cli::workplace;
use crate::manual::commands;

/// Backups that are taken under load: usually, in full, and in a long run.
const BACKUPS: [usize; 3] = [2, 10, 300];

/// Runs a command line whose words are separated by single spaces.
fn run(place: &Workplace, line: &str) -> Finished {
    place.run(line.split(' '))
}

/// Returns one field of each row of a list.
fn column(rows: &Value, field: &str) -> Value {
    let rows = rows.as_array().unwrap_or_else(|| panic!("no list: {rows}"));
    rows.iter().map(|row| row[field].clone()).collect()
}

/// Waits until `/readyz` contains this text, and returns its status.
#[track_caller]
fn readiness(served: &Served, text: &str) -> u16 {
    wait_for(text, || {
        let reply = served.ask_after_health("/readyz");
        let body = reply.text();
        assert!(!body.contains(".anthill") && !body.contains("job_"), "{body}");
        body.contains(text).then_some(reply.status)
    })
}

fn teach(place: &Workplace, text: &str) {
    place.run(["knowledge", "contribute", "read", "--do", text]).ok();
}

#[test]
fn restore_reports_its_rollback_and_needs_confirmation() {
    let served = Served::start("");
    let place = &served.place;
    documents(place);
    run(place, "run job.toml --quiet").ok();
    teach(place, "Trust the tide tables.");
    let leaked = served.key("leaked", "viewer", "web");
    let written = run(place, "backup saved --json").json();
    assert_eq!(
        (&written["jobs"], &written["skipped"]),
        (&json!(1), &json!([])),
        "{written}"
    );
    run(place, "backup saved").refused(2, "AH0213");

    let keys = run(place, "key list --json").json();
    let leaked_id = keys["keys"][0]["id"].as_str().expect("the newest key");
    place.run(["key", "revoke", leaked_id]).ok();
    let recent = served.key("recent", "viewer", "web");
    place.write(
        "job.toml",
        place.read("job.toml").replace("What moves", "What else moves"),
    );
    run(place, "run job.toml --quiet").ok();
    run(place, "pause tenant:web").ok();
    run(place, "knowledge revoke --tenant default").ok();
    let lost = listed(place).remove(0);

    let rollback = run(place, "restore saved --dry-run --json").json()["rollback"].take();
    let control = &rollback["control"];
    let journal = &rollback["journal"];
    assert_eq!(column(&control["keys_valid_again"], "name"), json!(["leaked"]));
    assert_eq!(column(&control["keys_lost"], "name"), json!(["recent"]));
    assert_eq!(control["holds"]["lost"], json!(["tenant:web"]));
    assert_eq!(column(&journal["jobs"], "job_id"), json!([lost["job_id"]]));
    assert_eq!(
        journal["spending"]["default"]["tokens_in"],
        lost["spent"]["tokens_in"]
    );
    assert_ne!(rollback["knowledge"]["revocations_lost"], json!([]), "{rollback}");
    run(place, "restore saved --replace").refused(4, "AH0201");

    let served = served.again_after(|place| {
        run(place, "restore saved").refused(2, "AH0213");
        assert_eq!(listed(place).len(), 2);
        let report = run(place, "restore saved --replace").ok();
        for part in [
            "valid again",
            leaked_id,
            "spending since",
            "the replaced data is in",
        ] {
            assert!(report.contains(part), "{part}: {report}");
        }
    });
    let status = |key: &str| served.call(("GET", "/v1/jobs"), Some(key), None).status;
    assert_eq!((status(&leaked), status(&recent)), (200, 401));
    assert_eq!(
        (listed(&served.place).len(), readiness(&served, "ready")),
        (1, 200)
    );
}

#[test]
fn restore_lists_writes_that_could_be_repeated() {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let place = workplace().with_variable("PATH", &path.to_string_lossy());
    let role = "---\ntools: [mail]\nanthill:\n  input: none\n  output: json\n  run: {program: [sh, programs/send]}\n---\n";
    let program = "read -r task\necho '{\"tool\":{\"name\":\"mail\",\"args\":{}}}'\nread -r sent\necho '{\"finish\":1}'\n";
    let tool =
        "description = \"Sends.\"\neffect = \"irreversible\"\narguments = \"letter\"\nprogram = [\"cat\"]\n";
    for (path, text) in [
        ("post/bundle.toml", "name = \"post\"\n"),
        ("post/contracts/letter.json", "{\"type\": \"object\"}"),
        ("post/tools/mail.toml", tool),
        ("post/roles/sender.md", role),
        ("post/programs/send", program),
        (
            "post/plans/default.toml",
            "[[nodes]]\nid = \"send\"\nkind = \"agent\"\nrole = \"sender\"\n",
        ),
        (
            "job.toml",
            "name = \"post\"\ngoal = \"Send it.\"\nbundle = \"post\"\n",
        ),
        (
            "policy.toml",
            "[[rules]]\nname = \"ask\"\ntools = [\"mail\"]\ndecision = \"ask\"\n",
        ),
    ] {
        place.write(path, text);
    }
    run(&place, "run job.toml --policy policy.toml").refused(3, "AH0510");
    assert_eq!(run(&place, "backup saved --json").json()["skipped"], json!([]));
    let waiting = run(&place, "approval list --json").json();
    let id = waiting["approvals"][0]["approval"]["approval_id"].as_str();
    place.run(["approval", "approve", id.expect("an ID")]).ok();

    let report = run(&place, "restore saved --replace --json").json();
    let journal = &report["rollback"]["journal"];
    assert_eq!(column(&journal["writes"], "tool"), json!(["mail"]));
    let job = &journal["jobs"][0];
    assert_eq!(
        (&job["before"], &job["after"]),
        (&json!("succeeded"), &json!("paused"))
    );
    assert!(
        report["warnings"].to_string().contains("1 unfinished job"),
        "{report}"
    );
    assert_eq!(run(&place, "approval list --json").json(), waiting);
    assert_eq!(
        fs::read_dir(place.path(".anthill/job-policies"))
            .expect("it is restored")
            .count(),
        1
    );
}

#[test]
fn documented_backup_and_restore_work_and_stay_local() {
    let place = workplace();
    run(&place, "backup saved").refused(4, "AH0207");
    run(&place, "key create ci").ok();
    let printed = shell(&place, &commands("docs/operations/backup.md")).end().ok();
    assert!(
        printed.contains("restored .anthill; the replaced data is in"),
        "{printed}"
    );
    let report = run(&place, "restore anthill.backup --data-dir empty").ok();
    assert!(
        report.contains("rolls back everything since 20") && report.contains("no data to compare"),
        "{report}"
    );
    run(&place, "key create other --data-dir fresh").ok();
    let report = run(&place, "restore anthill.backup --dry-run --data-dir fresh").ok();
    assert!(report.contains("shares no job and no API key"), "{report}");

    let refused = run(&place, "backup other --server daemon.sock").refused(2, "AH0114");
    assert!(refused.contains("local data directory"), "{refused}");
    let ran = run(
        &place.with_variable("ANTHILL_SERVER", "daemon.sock"),
        "backup other",
    );
    assert!(
        ran.exit() == Some(0) && ran.stderr().contains("local data directory"),
        "{ran:?}"
    );
}

#[test]
fn every_backup_under_load_restores_and_verifies() {
    let served = Served::start("[serve.keep]\njobs = \"1ms\"\n");
    let place = &served.place;
    let url = format!("http://{}", served.http);
    let client = workplace().with_variable("ANTHILL_KEY", &served.admin_key);
    documents(&client);
    client.write("notes/bundle.toml", "name = \"notes\"\n");
    let backups_begun = AtomicUsize::new(0);
    let round = |number: usize| {
        // Uploads are kept for an hour. With a new one in each round, a longer backup would make the next one longer still.
        let backup = backups_begun.load(Ordering::Relaxed);
        client.write(
            "docs/round.md",
            format!("# Round\n\nThe sea moved {backup} times.\n"),
        );
        client.write("notes/roles/writer.md", format!("Write {number} lines.\n"));
        for line in ["bundle push notes", "run job.toml --quiet"] {
            run(&client, &format!("{line} --server {url}")).ok();
        }
    };
    round(0);
    thread::scope(|scope| {
        let backups = scope.spawn(|| {
            for _ in 0..endurance(BACKUPS) {
                backups_begun.fetch_add(1, Ordering::Relaxed);
                let written = run(place, "backup saved --replace --json").json();
                assert_eq!(
                    (&written["skipped"], &written["missing"]),
                    (&json!([]), &json!([]))
                );
                run(place, "restore saved --data-dir copy").ok();
                run(place, "audit verify --data-dir copy").ok();
                assert!(
                    place.path("copy/bundles/default").is_dir() && place.path("copy/admin.key").is_file()
                );
                fs::remove_dir_all(place.path("copy")).expect("it exists");
            }
        });
        for number in (1..).take_while(|_| !backups.is_finished()) {
            run(place, "gc").ok();
            round(number);
        }
    });
    fs::remove_dir_all(place.path(".anthill/bundles/default")).expect("it exists");
    let missing = run(place, "backup saved --replace --json").json()["missing"].take();
    assert!(missing.to_string().contains("bundles/default/"), "{missing}");
}

#[test]
fn damaged_store_fails_readiness_until_restored() {
    let served = Served::start("");
    documents(&served.place);
    run(&served.place, "run job.toml --quiet").ok();
    run(&served.place, "backup saved").ok();
    assert_eq!(readiness(&served, "ready"), 200);
    let head = |address: &str, path: &str| {
        let key = format!("Authorization: Bearer {}\r\n", served.admin_key);
        let reply = Reply::of(address, ("HEAD", path), (&key, ""));
        (reply.status, reply.body.len())
    };
    for path in ["/readyz", "/healthz", "/metrics"] {
        assert_eq!(head(&served.health, path), (200, 0), "{path}");
    }
    for path in ["/v1/health", "/v1/metrics"] {
        assert_eq!(head(&served.http, path), (200, 0), "{path}");
    }

    let journal = Connection::open(served.place.path(".anthill/journal.db")).expect("it opens");
    assert_eq!(
        journal.execute("DELETE FROM frames WHERE id & 0xffff = 2", []),
        Ok(1)
    );
    drop(journal);
    let frames = format!(
        "/v1/jobs/{}/frames",
        listed(&served.place)[0]["job_id"].as_str().expect("an ID")
    );
    assert_eq!(
        served
            .call(("GET", &frames), Some(&served.admin_key), None)
            .json()["code"],
        "AH0204"
    );
    assert_eq!(readiness(&served, "AH0204"), 503);
    assert_eq!(head(&served.health, "/readyz"), (503, 0));

    let served = served.again_after(|place| {
        assert!(run(place, "doctor").refused(4, "AH0204").contains("frame 2"));
        run(place, "backup saved --replace").refused(4, "AH0204");
    });
    assert_eq!(readiness(&served, "anthill restore FILE"), 503);
    let doctor = run(&served.place, "doctor --server");
    assert!(
        doctor.exit() == Some(7) && doctor.stdout().contains("AH0204"),
        "{doctor:?}"
    );
    let key = served.admin_key.clone();
    let (place, finished) = served.stop();
    assert!(finished.stderr().contains("frame 2"), "{finished:?}");
    run(&place, "restore saved --replace").ok();
    assert_eq!(readiness(&Served::start_for(place, &key), "ready"), 200);
}

#[test]
fn restored_node_rejoins_its_fleet_or_fails_readiness() {
    let [one, two] = [(); 2].map(|()| Served::start(FLEET));
    join(&one, &two);
    for node in [&one, &two] {
        run(&node.place, "backup saved").ok();
    }
    teach(&two.place, "Read the footnotes first.");
    wait_for_same_knowledge(&one, &two);
    let set_mode = |place: &Workplace, mode: u32| {
        let key = place.path(".anthill/fleet/node.key");
        fs::set_permissions(key, Permissions::from_mode(mode)).expect("it exists");
    };
    let two = two.again_after(|place| {
        assert!(run(place, "restore saved --replace").ok().contains("1 signal"));
        set_mode(place, 0o644);
    });
    assert_eq!(readiness(&two, "chmod 600 fleet/node.key"), 503);
    wait_for_state(&one, "two", "down");
    assert_eq!(
        one.ask_after_health("/readyz").status,
        200,
        "its only peer is down"
    );
    set_mode(&two.place, 0o660);
    assert_eq!(readiness(&two, "ready"), 200);
    teach(&two.place, "Compare the dates of all sources.");
    wait_for_same_knowledge(&one, &two);
    for node in [&one, &two] {
        let known = run(&node.place, "knowledge list --json").ok();
        assert!(
            known.contains("footnotes") && known.contains("dates of all"),
            "{known}"
        );
    }

    run(&one.place, "node revoke two").ok();
    assert_eq!(readiness(&two, "revoked"), 503);
    let report = run(&one.place, "restore saved --dry-run").ok();
    assert!(
        report.contains("nodes revoked since") && report.contains("two ("),
        "{report}"
    );
    let two =
        two.again_after(|place| fs::remove_file(place.path(".anthill/fleet/node.pem")).expect("it exists"));
    assert_eq!(readiness(&two, "`anthill node join` has not succeeded"), 503);
}
