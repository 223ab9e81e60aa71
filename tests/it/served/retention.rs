//! Tests of garbage collection: jobs and their blobs are removed when they expire or to free quota, unless they are
//! pinned with `job keep`.

use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::{Clock as _, SystemClock, Timestamp};
use anthill_contracts::ports::knowledge::{KnowledgeBatch, KnowledgeStore as _};
use anthill_contracts::ports::store::ReadModels as _;
use anthill_kit::cli::Workplace;
use anthill_kit::jobs::append_frames;
use anthill_kit::wait::wait_for;
use anthill_store::{KnowledgeDb, SqliteStore, StoreOptions};
use serde_json::{Value, json};

use super::commands::{documents, listed};
use super::rig::Served;

/// Writes down a job of January 1970.
pub(crate) fn add_old_job(place: &Workplace, job_id: JobId) {
    add_old_job_with(place, job_id, Blob::new(*b"The moon did."));
}

/// The same with this result.
fn add_old_job_with(place: &Workplace, job_id: JobId, result: Blob) {
    let spec = json!({ "name": "old", "goal": "What moved the sea?" });
    let spec = serde_json::from_value(spec).expect("the spec is complete");
    let succeeded = JobEvent::JobSucceeded {
        output: Some(result.digest()),
        wall_ms: 1,
    };
    let events = vec![JobEvent::JobSubmitted { spec: Arc::new(spec) }, succeeded];
    let clock = Arc::new(SystemClock::new());
    let store = SqliteStore::open(&place.path(".anthill"), clock, StoreOptions::default());
    let store = store.expect("the daemon has stopped");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(append_frames(&store, job_id, [(events, vec![result])]));
}

#[test]
fn expired_jobs_are_removed_unless_pinned() {
    let served = Served::start("[serve.keep]\njobs = \"1day\"\n");
    documents(&served.place);
    served.place.run(["run", "job.toml", "--quiet"]).ok();
    let job_id = JobId::new(1, 1);
    let served = served.again_after(|place| add_old_job(place, job_id));
    let place = &served.place;
    let old = job_id.to_string();
    let gc = |more: &[&str]| place.run(["gc", "--json"].iter().chain(more)).json();

    let shop = served.key("shop", "operator", "shop");
    let path = format!("/v1/jobs/{old}/keep");
    let kept = json!({ "is_kept": true });
    let strange = served.call(("POST", &path), Some(&shop), Some(&kept));
    assert_eq!(strange.status, 404, "{}", strange.text());
    place.run(["job", "keep", &old]).ok();
    let stays = gc(&[]);
    assert_eq!(
        (&stays["jobs"], &stays["kept"]),
        (&json!(0), &json!(1)),
        "{stays}"
    );
    place.run(["job", "keep", &old, "--release"]).ok();

    let expected = gc(&["--dry-run"]);
    assert_eq!(
        (&expected["jobs"], &expected["bodies"]),
        (&json!(1), &json!(1)),
        "{expected}"
    );
    assert_eq!(gc(&[]), expected);
    place.run(["job", "show", &old]).refused(6, "AH0401");
    let names: Vec<Value> = listed(place).iter().map(|job| job["name"].clone()).collect();
    assert_eq!(names, ["sea"], "the other one is younger than a day");
    place.run(["audit", "verify"]).ok();

    let (place, finished) = served.stop();
    finished.ok();
    let alone = place.run(["gc", "--config", "anthill.toml"]).ok();
    assert_eq!(
        alone,
        "removed 0 jobs, 0 bodies, 0 receipts, 0 uploads and 0 program directories: 0 bytes\n"
    );
}

#[test]
fn gc_removes_expired_jobs_despite_failed_quota_check() {
    let served = Served::start("");
    documents(&served.place);
    served.place.run(["run", "job.toml", "--quiet"]).ok();
    let (place, _) = served.stop();
    add_old_job(&place, JobId::new(1, 1));
    let views = rusqlite::Connection::open(place.path(".anthill/views.db")).expect("it opens");
    let damaged = views.execute("UPDATE jobs SET tenant = '?' WHERE row ->> 'name' = 'sea'", []);
    assert_eq!(damaged, Ok(1));
    drop(views);

    place.write("quota.toml", "serve.tenants.default.jobs_bytes_max = 1");
    let gc = |words: &str| place.run(words.split(' '));
    let preview = gc("gc --config quota.toml --dry-run").refused(4, "AH0214");
    assert!(preview.contains("would remove 1 job, but"), "{preview}");
    let error = gc("gc --config quota.toml").refused(4, "AH0214");
    assert!(error.contains("removed 1 job, but"), "{error}");
    let rest = gc("gc --config anthill.toml --json").json();
    assert_eq!(
        [&rest["jobs"], &rest["bodies"]],
        [0, 0],
        "the failed round has finished, and one without quotas needs no sizes"
    );
}

#[test]
fn stale_sizes_remove_no_more_jobs_than_current_ones() {
    let served = Served::start("");
    let served = served.again_after(|place| {
        let now = SystemClock::new().now();
        for number in 0..8 {
            add_old_job(place, JobId::new(now.0, number));
        }
        alter_views(place, "UPDATE jobs SET bytes = 1000");
        alter_views(place, FAIL_REMOVALS);
        let quota = "[serve.tenants.default]\njobs_bytes_max = 8000\nkeep = \"36500days\"\n";
        place.write("anthill.toml", place.read("anthill.toml") + quota);
    });
    let place = &served.place;
    assert_eq!(place.run(["gc", "--json"]).json()["early"], 2);
    let second = place.run(["gc"]);
    assert_eq!(listed(place).len(), 6);
    second.refused(4, "AH0214");
    let audit = place.run(["audit", "list", "--json"]).ok();
    assert!(audit.contains("AH0214: removed 0 jobs"), "{audit}");

    let served = served.again_after(|place| {
        std::fs::remove_file(place.path(".anthill/views.db")).expect("it exists");
    });
    assert_eq!(served.place.run(["gc", "--json"]).json()["jobs"], 0);
    assert_eq!(listed(&served.place).len(), 6);
}

const FAIL_REMOVALS: &str =
    "CREATE TRIGGER fail BEFORE DELETE ON jobs BEGIN SELECT RAISE(ABORT, 'I/O error'); END";

fn alter_views(place: &Workplace, sql: &str) {
    let views = rusqlite::Connection::open(place.path(".anthill/views.db")).expect("it opens");
    views.execute_batch(sql).expect("valid SQL");
}

fn text_of_views(place: &Workplace) -> String {
    let files = ["views.db", "views.db-wal"]
        .map(|name| std::fs::read(place.path(".anthill").join(name)).expect("it exists"));
    String::from_utf8_lossy(&files.concat()).into_owned()
}

#[test]
fn read_models_recover_from_failed_writes_without_restart() {
    let served = Served::start("[serve.tenants.default]\njobs_bytes_max = 1_000_000\n");
    let place = &served.place;
    documents(place);
    let run = |user| place.run(["run", "job.toml", "--quiet", "--user", user]).ok();
    run("u-erased");
    assert_eq!(listed(place).len(), 1);
    alter_views(place, FAIL_REMOVALS);
    let spent = || {
        let store = SqliteStore::open_read_only(&place.path(".anthill")).expect("it opens");
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(store.spent(Timestamp(0))).expect("a read")
    };
    let spent_before = spent();

    let error = place
        .run(["erase", "user", "u-erased", "--yes"])
        .refused(7, "AH0816");
    assert!(error.contains("the data is removed, but"), "{error}");
    assert_eq!(spent(), spent_before, "a removed job counts once");
    run("u-later");
    let read = || (listed(place), place.run(["job", "show", "sea", "--json"]).json());
    let from_journal = read();
    assert_eq!(from_journal.0.len(), 1);
    place.run(["gc"]).refused(4, "AH0214");
    let has_readiness = |status| (served.ask_after_health("/readyz").status == status).then_some(());
    wait_for("readiness to fail", || has_readiness(503));

    alter_views(place, "DROP TRIGGER fail");
    wait_for("a retry", || {
        (place.run(["gc", "--dry-run"]).exit() == Some(0)).then_some(())
    });
    wait_for("readiness to return", || has_readiness(200));
    assert_eq!(read(), from_journal);
    let text = text_of_views(place);
    assert!(text.contains("u-later") && !text.contains("u-erased"));
}

#[test]
fn restart_clears_read_models_after_a_failed_removal() {
    let served = Served::start("");
    let place = &served.place;
    documents(place);
    place
        .run(["run", "job.toml", "--quiet", "--user", "u-erased"])
        .ok();
    assert_eq!(listed(place).len(), 1);
    alter_views(place, FAIL_REMOVALS);
    place
        .run(["erase", "user", "u-erased", "--yes"])
        .refused(7, "AH0816");
    assert!(text_of_views(place).contains("u-erased"));

    let served = served.again_after(|place| alter_views(place, "DROP TRIGGER fail"));
    wait_for("the file to be cleared", || {
        (!text_of_views(&served.place).contains("u-erased")).then_some(())
    });
}

/// Receipts stayed for a month whatever their tenant's limits were, and could fill the file that all tenants learn in.
#[test]
fn receipts_are_removed_with_their_jobs_under_tenant_limits() {
    let served = Served::start("[serve.folders]\ndocs = \"docs\"\n");
    documents(&served.place);
    let place = &served.place;
    let [_, _, kept, _] = ["brief", "small", "small", "patient"].map(|tenant| {
        let job = json!({ "name": "sea", "tenant": tenant, "goal": "What moves the sea?", "inputs": [{ "path": "docs" }] });
        let job = served.call(("POST", "/v1/jobs"), Some(&served.admin_key), Some(&job)).json();
        let job_id = job["job_id"].as_str().expect("an id").to_owned();
        // The stream of its events ends with it.
        served.call(("GET", &format!("/v1/jobs/{job_id}/events")), Some(&served.admin_key), None);
        job_id
    });
    place.run(["job", "keep", &kept]).ok();
    let receipts = || {
        let knowledge = KnowledgeDb::open_read_only(&place.path(".anthill")).expect("it opens");
        let knowledge = knowledge.expect("something was learned");
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let rows = runtime.block_on(knowledge.receipts_since(Timestamp(0), 1000));
        rows.expect("they are read").len() as u64
    };
    for limit in [
        "[serve.tenants.brief]\nkeep = \"1ms\"\n",
        "[serve.tenants.small]\njobs_bytes_max = 1\n",
    ] {
        place.write("anthill.toml", place.read("anthill.toml") + limit);
        place.run(["reload"]).ok();
        let before = receipts();
        let expected = place.run(["gc", "--json", "--dry-run"]).json();
        assert_eq!((&expected["jobs"], receipts()), (&json!(1), before), "{expected}");
        assert_eq!(
            place.run(["gc", "--json"]).json()["receipts"],
            expected["receipts"]
        );
        assert!(receipts() < before, "{limit}: {expected}");
        assert_eq!(expected["receipts"], before - receipts());
    }
    assert!(receipts() > 0, "those of the two jobs that stay");
    assert_eq!(place.run(["gc", "--json"]).json()["receipts"], 0);
    let jobs = place.run(["job", "list", "--tenant", "small", "--json"]).json();
    assert_eq!(
        (&jobs["jobs"][0]["job_id"], &jobs["jobs"][1]),
        (&json!(kept), &Value::Null)
    );

    let (place, _) = served.stop();
    let aged = age_receipts(&place);
    let collected = || {
        place.run(["gc", "--json"]).json()["receipts"]
            .as_u64()
            .expect("a count")
    };
    let expired = collected();
    assert!(0 < expired && expired < aged, "{expired} of {aged}");
    // A damaged receipt names no job, so it expires.
    let file = rusqlite::Connection::open(place.path(".anthill/knowledge.db")).expect("it opens");
    let damage = "UPDATE receipts SET hash = x'00' WHERE receipt_id = (SELECT min(receipt_id) FROM receipts)";
    file.execute(damage, []).expect("it is changed");
    drop(file);
    assert_eq!(collected(), 1);
    place.run(["job", "keep", &kept, "--release"]).ok();
    assert_eq!(collected(), aged - expired - 1);
}

/// Dates all receipts to 1970, and returns their number.
fn age_receipts(place: &Workplace) -> u64 {
    let knowledge =
        KnowledgeDb::open(&place.path(".anthill"), StoreOptions::default()).expect("the daemon has stopped");
    tokio::runtime::Runtime::new()
        .expect("a runtime")
        .block_on(async {
            let mut issued = knowledge
                .receipts_since(Timestamp(0), 1000)
                .await
                .expect("they are read");
            let forgotten: Vec<_> = issued.iter().map(|row| row.receipt_id).collect();
            let count = forgotten.len() as u64;
            for row in &mut issued {
                row.at = Timestamp(1);
                row.conclusion = None;
            }
            let empty = KnowledgeBatch::default;
            for batch in [
                KnowledgeBatch { forgotten, ..empty() },
                KnowledgeBatch { issued, ..empty() },
            ] {
                knowledge.commit(batch).await.expect("it is stored");
            }
            count
        })
}

/// A result of 40 000 bytes that is like no other one and cannot be compressed.
fn large_result(number: u128) -> Blob {
    let parts = (0..1_250_u32).flat_map(|part| {
        let digest = Digest::of_parts([number.to_le_bytes().as_slice(), &part.to_le_bytes()]);
        *digest.as_bytes()
    });
    Blob::new(parts.collect::<Vec<u8>>())
}

/// One tenant filled the journal, and none could write any more.
#[test]
fn full_quota_evicts_the_tenants_oldest_jobs() {
    let served = Served::start(
        "[serve.folders]\ndocs = \"docs\"\n[serve.keep]\njobs = \"100years\"\n\
         [serve.tenants.default]\njobs_bytes_max = 100000\n",
    );
    documents(&served.place);
    let served = served.again_after(|place| {
        for number in 1..=3 {
            add_old_job_with(place, JobId::new(1, number), large_result(number));
        }
    });
    let place = &served.place;
    let job = json!({ "name": "sea", "goal": "What moves the sea?", "inputs": [{ "path": "docs" }] });
    let submit = |key: &str| served.call(("POST", "/v1/jobs"), Some(key), Some(&job));
    let refused = submit(&served.admin_key);
    assert_eq!(
        (refused.status, &refused.json()["code"]),
        (507, &json!("AH0714")),
        "{}",
        refused.text()
    );
    let neighbour = submit(&served.key("shop", "developer", "shop"));
    assert_eq!(neighbour.status, 200, "{}", neighbour.text());

    let gc = |more: &[&str]| place.run(["gc", "--json"].iter().chain(more)).json();
    let check = |told: &Value, expected: [u64; 3]| {
        let counts = ["jobs", "early", "kept"].map(|count| told[count].as_u64());
        assert_eq!(counts, expected.map(Some), "{told}");
    };
    let allow = |from: &str, to: &str| {
        let config = place.read("anthill.toml").replace(from, to);
        place.write("anthill.toml", config);
        let told = place.run(["reload", "--json"]).json();
        assert_eq!(told["changed"], json!(["serve.tenants"]));
    };
    let oldest = JobId::new(1, 1).to_string();
    place.run(["job", "keep", &oldest]).ok();
    check(&gc(&["--dry-run"]), [2, 2, 1]);
    allow("= 100000", "= 900000");
    check(&gc(&["--dry-run"]), [0, 0, 0]);
    allow("= 900000", "= 100000");
    check(&gc(&[]), [2, 2, 1]);
    let taken_in = submit(&served.admin_key);
    assert_eq!(taken_in.status, 200, "{}", taken_in.text());
    place.run(["job", "show", &oldest]).ok();
}
