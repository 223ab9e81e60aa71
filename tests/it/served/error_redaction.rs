//! Tests that only the host's owner sees the details of host failures. Remote callers get the kind of failure, but no
//! path.

use std::fs;
use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::SystemClock;
use anthill_kit::cli::Workplace;
use anthill_kit::jobs::append_frames;
use anthill_store::{SqliteStore, StoreOptions};
use rusqlite::Connection;
use serde_json::json;

use super::rig::Served;
use crate::cli::workplace;

/// The data directory of every daemon here.
const DATA: &str = ".anthill";

/// Writes down two jobs of a tenant, each with this result.
fn add_jobs(place: &Workplace, jobs: [JobId; 2], result: &Blob) {
    let spec = json!({ "name": "sea", "goal": "What moves the sea?", "tenant": "web" });
    let spec = Arc::new(serde_json::from_value(spec).expect("the spec is complete"));
    let succeeded = JobEvent::JobSucceeded {
        output: Some(result.digest()),
        wall_ms: 1,
    };
    let events = vec![JobEvent::JobSubmitted { spec }, succeeded];
    let store = SqliteStore::open(
        &place.path(DATA),
        Arc::new(SystemClock::new()),
        StoreOptions::default(),
    );
    let store = store.expect("the daemon has stopped");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    for job_id in jobs {
        let frame = (events.clone(), vec![result.clone()]);
        runtime.block_on(append_frames(&store, job_id, [frame]));
    }
}

/// Loses the files of long bodies, and changes the journal of the second job.
fn damage(place: &Workplace) {
    fs::remove_dir_all(place.path(DATA).join("blobs")).expect("the body is long enough for a file");
    let journal = Connection::open(place.path(DATA).join("journal.db")).expect("it opens");
    let changed = journal.execute("UPDATE frames SET at = at + 1 WHERE id >> 32 = 2", []);
    assert_eq!(changed, Ok(1));
}

#[test]
fn remote_errors_hide_the_data_directory() {
    let served = Served::start("");
    let [viewer, developer] = ["viewer", "developer"].map(|role| served.key(role, role, "web"));
    // Where bundles would be kept lies a file.
    let bundles = served.place.path(DATA).join("bundles");
    fs::write(&bundles, "").expect("it is written");
    let client = workplace().with_variable("ANTHILL_KEY", &developer);
    client.write("notes/bundle.toml", "name = \"notes\"\n");
    client.write("notes/roles/writer.md", "Be brief.\n");
    let url = format!("http://{}", served.http);
    let pushed = client.run(["bundle", "push", "notes", "--server", &url]);
    let told = pushed.refused(4, "AH0202");
    assert!(!told.contains(DATA), "{told}");
    fs::remove_file(bundles).expect("it is there");

    let jobs = [1, 2].map(|number| JobId::new(1, number));
    let result = Blob::new(vec![b'a'; 1024 * 1024]);
    let served = served.again_after(|place| {
        add_jobs(place, jobs, &result);
        damage(place);
    });
    let [lost, changed] = jobs.map(|job_id| format!("/v1/jobs/{job_id}"));
    for path in [
        format!("{lost}/bodies/{}", result.digest()),
        format!("{changed}/frames"),
    ] {
        let reply = served.call(("GET", &path), Some(&viewer), None);
        assert_eq!(reply.json()["code"], "AH0204", "{path}: {}", reply.text());
        assert!(!reply.text().contains(DATA), "{path}: {}", reply.text());
    }
}
