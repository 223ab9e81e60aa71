//! After a database restore, no write is repeated without a person's consent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::ModelServer;
use anthill_kit::postgres::{Postgres, programs};
use anthill_kit::wait::wait_for;
use serde_json::json;

use crate::erasure::{approval, approve, config, dump, job, play, shop};

const KEYED: &str = "effect = 'idempotent_write'\nkey = { header = 'Idempotency-Key', lifetime = '24h' }";

fn keys_of_writes(model: &ModelServer, to: &str) -> Vec<String> {
    let calls = model.calls();
    let paid = calls
        .iter()
        .filter(|call| call.target() == "/pay" && String::from_utf8_lossy(call.bytes()).contains(to));
    paid.map(|call| call.header("idempotency-key").unwrap_or_default().to_owned())
        .collect()
}

/// Loads a dump into a new database and marks it. Returns its URL.
fn restore(postgres: &Postgres, backup: &str) -> String {
    let url = postgres.database();
    let place = Workplace::default().with_variable("ANTHILL_STORE", &url);
    assert!(
        place
            .run(["restore", "--hold"])
            .stderr()
            .contains("restore the backup into it first")
    );
    let psql = programs().expect("PostgreSQL is installed").join("psql");
    let loaded = std::process::Command::new(psql)
        .args(["-Xq", "-v", "ON_ERROR_STOP=1", &url, "-f"])
        .arg(place.write("backup.sql", backup))
        .output();
    assert!(
        loaded.as_ref().is_ok_and(|output| output.status.success()),
        "{loaded:?}"
    );
    let held = place.run(["restore", "--hold"]);
    held.ok();
    assert!(held.stdout().contains("spending, revocations") && held.stdout().contains("erasures"));
    url
}

#[test]
fn restore_holds_jobs_and_resends_only_journaled_writes() {
    let Some(postgres) = Postgres::start() else { return };
    let is_open = Arc::new(AtomicBool::new(false));
    let gate = Arc::clone(&is_open);
    // The job `early` gets as far as its write, and the others wait for their model.
    let model = ModelServer::start(move |call| {
        if call.target() == "/pay" || !call.user().contains("early") {
            wait_for("the backup", || gate.load(Ordering::SeqCst).then_some(()));
        }
        play(call)
    });
    let writes = |to: &str| keys_of_writes(&model, to);
    let pay = |to: &str| format!("call pay {{\"to\":\"{to}\"}}");

    let mut first = Cluster::start(&postgres.url(), 0, "");
    first.add(shop(&model, KEYED), &config(&model, ""));
    Workplace::default()
        .with_variable("ANTHILL_STORE", &postgres.url())
        .run(["restore", "--hold"])
        .refused(4, "AH0811");
    let node = &first[0];
    let jobs = ["early", "late"].map(|to| node.submit(&node.admin_key, &job(&pay(to))));
    let settings = json!({ "job": { "name": "chat", "bundle": "shop", "model": "fake/m" } });
    for text in ["Hello.".to_owned(), pay("queued")] {
        node.admin(
            ("POST", "/v1/conversations/a/messages"),
            Some(&json!({ "text": text, "settings": settings })),
        );
    }
    wait_for("three waiting calls", || (model.calls().len() == 4).then_some(()));
    let backup = dump(&postgres.url());
    is_open.store(true, Ordering::SeqCst);
    wait_for("the writes", || (writes("").len() == 3).then_some(()));
    let key = first.admin_key().to_owned();
    drop(first);

    let url = restore(&postgres, &backup);
    let mut cluster = Cluster::start(&url, 0, "");
    let place = shop(&model, KEYED);
    place.write(".anthill/admin.key", &key);
    place.write(
        "tick.toml",
        "name = 'tick'\ngoal = 'early tick'\nbundle = 'shop'\nmodel = 'fake/m'",
    );
    cluster.add(
        place,
        &config(
            &model,
            "triggers.tick = { cron = '* * * * * *', job = 'tick.toml' }",
        ),
    );
    let node = &cluster[0];
    for job_id in &jobs {
        wait_for("the hold", || {
            (node.job(job_id)["reason"] == "held").then_some(())
        });
    }
    assert_eq!(writes("").len(), 3);

    node.place.run(["resume", "effects"]).ok();
    node.wait_until(&jobs[0], "succeeded");
    let early = writes("early");
    assert_eq!(early, [early[0].clone(), early[0].clone()]);
    let waiting = || {
        node.admin(("GET", "/v1/approvals"), None).json()["rows"]
            .as_array()
            .map(Vec::len)
    };
    wait_for("two approvals", || (waiting() == Some(2)).then_some(()));
    assert!(approval(node).to_string().contains("restored from a backup"));
    assert_eq!([writes("late").len(), writes("queued").len()], [1, 1]);
    approve(node);
    wait_for("the approved write", || (writes("late").len() == 2).then_some(()));

    node.wait_until(&node.submit(&key, &job(&pay("new"))), "succeeded");
    let has_ticked = || {
        model
            .calls()
            .iter()
            .any(|call| call.target() != "/pay" && call.user().contains("tick"))
    };
    assert!(!has_ticked());
    node.place.run(["resume", "triggers"]).ok();
    wait_for("the schedule", || has_ticked().then_some(()));
}
