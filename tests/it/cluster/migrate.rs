//! `anthill migrate` moves data directories of every format, and their jobs run in one place only.

use std::sync::Arc;

use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::store::{Close as _, JournalStore as _};
use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::postgres::{PASSWORD, Postgres};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;
use anthill_store::{SqliteStore, StoreOptions};
use futures::executor::block_on;
use serde_json::{Value, json};

use crate::compat::fixture::{RETENTION, fixtures, job_id, listed, unpack};

#[test]
fn directories_of_every_format_migrate() {
    let Some(postgres) = Postgres::start() else { return };
    for release in fixtures() {
        let place = unpack(Workplace::default(), release).with_variable("ANTHILL_STORE", &postgres.url());
        let moved = place.run(["migrate", "--json"]).json();
        let audit = listed(&place, "audit");
        for count in ["jobs", "frames"] {
            assert_eq!(moved[count], audit[count], "{count} of {release}");
        }
        assert!(moved["facts"].as_u64() > Some(0), "{release}: {moved}");
        postgres.psql(&postgres.url(), "DROP SCHEMA anthill CASCADE");
    }
}

/// Does what a crash just before a job's first frame does.
fn leave_a_lease_without_a_frame(place: &Workplace) {
    let store = SqliteStore::open(
        &place.path(".anthill"),
        Arc::new(SystemClock::new()),
        StoreOptions::default(),
    );
    let store = store.expect("it opens");
    block_on(store.take_lease(JobId::new(1, 1), NodeId::new(1, 1))).expect("the job has no other writer");
    store.close().expect("it closes");
}

/// Starts a move, makes it stall at its last step, and kills it there.
fn kill_at_last_step(postgres: &Postgres, place: &Workplace) {
    let url = postgres.url();
    let stall =
        "CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); END';
         CREATE TRIGGER stall BEFORE UPDATE ON anthill.migration EXECUTE FUNCTION stall()";
    postgres.psql(&url, stall);
    let moving = place.launch(["migrate", "--to", &url]);
    let stalled = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    wait_for("the last step", || {
        postgres
            .psql(&url, &format!("SELECT 1 {stalled}"))
            .contains('1')
            .then_some(())
    });
    moving.kill();
    postgres.psql(
        &url,
        &format!("SELECT pg_terminate_backend(pid) {stalled}; DROP FUNCTION stall CASCADE"),
    );
}

#[test]
fn killed_migration_resumes_and_its_jobs_continue() {
    let Some(postgres) = Postgres::start() else { return };
    let (url, place) = (postgres.url(), unpack(Workplace::default(), "a1f324c"));
    let migrate = ["migrate", "--to", &url];
    place.write("script.toml", "[[rules]]\nlatency = \"10m\"\n");
    let mut daemon = Served::start_on_data(place, RETENTION);
    let upload: Value = serde_json::from_str(&daemon.place.read("upload.json")).expect("it is JSON");
    let job = json!({
        "name": "sea", "goal": "What moves the sea?", "model": "scripted/script.toml",
        "inputs": [{ "path": upload["path"] }],
    });
    let key = daemon.place.read("developer.key").trim().to_owned();
    let running = daemon.submit(&key, &job);
    daemon.place.run(migrate).refused(4, "AH0201");
    daemon.kill();
    let place = daemon.place;
    leave_a_lease_without_a_frame(&place);
    let before = place.run(["audit", "verify", "--json"]).json();

    kill_at_last_step(&postgres, &place);
    let early = Workplace::default().run(["serve", "--store", &url]);
    assert!(early.refused(4, "AH0811").contains("partly moved"));
    for command in [&["serve"][..], &["run", "job.toml"]] {
        let refused = place.run(command);
        assert!(
            refused.stderr().contains("belongs to a cluster"),
            "{}",
            refused.stderr()
        );
    }

    let printed = place.run(migrate).ok();
    assert!(
        printed.contains("verified") && !printed.contains(PASSWORD),
        "{printed}"
    );
    let again = place.run(["migrate", "--to", &url, "--json"]).json();
    assert_eq!(
        (&again["was_finished"], &again["frames"]),
        (&json!(true), &before["frames"])
    );
    assert_eq!(again["audit_head"], before["trail"]["head"]);
    let elsewhere = place.run(["migrate", "--to", &postgres.database()]);
    assert!(elsewhere.refused(4, "AH0811").contains("already moved"));
    let other = unpack(Workplace::default(), "journal-8");
    other.run(migrate).refused(4, "AH0811");
    other.run(["job", "list"]).ok();

    // A node with an empty directory has the job, its upload, the keys, the hold, the bundle and the knowledge.
    let fresh = Workplace::default();
    fresh.write(".anthill/admin.key", place.read(".anthill/admin.key"));
    fresh.write(
        "script.toml",
        "[[rules]]\nwhen = { prompt = \"note\" }\ntext = \"A note.\"\n[[rules]]\nextract = true\n",
    );
    let mut cluster = Cluster::start(&url, 0, "");
    let node = &*cluster.add(fresh, RETENTION);
    node.wait_until(&running, "succeeded");
    let held = node.submit(
        &key,
        &json!({ "name": "note", "goal": "Write.", "bundle": "notes" }),
    );
    assert!(
        node.wait_until(&held, "paused")
            .to_string()
            .contains("under review")
    );
    node.place.run(["resume", "bundle:notes"]).ok();
    let question = job_id(&place, "question");
    node.place
        .run(["job", "answer", &question, "approve", "yes"])
        .ok();
    node.wait_until(&question, "succeeded");
    assert!(
        node.place
            .run(["knowledge", "list", "--json"])
            .ok()
            .contains("Read the headings first.")
    );

    // Without its marker, the directory is as it was.
    std::fs::remove_file(place.path(".anthill/cluster")).expect("the marker exists");
    assert_eq!(place.run(["audit", "verify", "--json"]).json(), before);
}
