//! Benchmark of journal appends against a plain batched `INSERT` of the same bytes into a table with the same key.
//!
//! `tests/lab/cluster/measure.py` runs it. Both sides keep the same number of frames in flight, and alternate in short
//! time slices.

use std::sync::Arc;

use anthill_conformance::Lead;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::store::Store;
use anthill_kit::postgres::Postgres;
use anthill_store::{Engine as _, encode_events};
use futures::future::join_all;

use super::PgStore;
use crate::columns::{bigint, job_id_param};
use crate::{Database, DatabaseUrl};

/// The number of frames that each job appends in one time slice.
const FRAMES: u64 = 40;

/// The number of measured time slices. One extra slice runs as a warm-up.
const SLICES: u64 = 9;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement, not a check"]
#[expect(clippy::print_stdout, reason = "the figures are its result")]
async fn appends_against_a_plain_insert() {
    let server = Postgres::start().expect("PostgreSQL is installed");
    server.set("fsync", "on");
    let db = Database::connect(&DatabaseUrl::parse(&server.url()).expect("a URL"))
        .await
        .expect("a schema");
    let table =
        "CREATE TABLE plain (seq bigint, job_id bytea, hash bytea, body bytea, PRIMARY KEY (job_id, seq))";
    db.execute(table, &[]).await.expect("a table");
    let plain = db.with_reserved_pool();
    let clock = Arc::new(SystemClock::new());
    let engine = PgStore::open(&db, clock.clone(), "bench");
    let store: Arc<dyn Store> = Arc::new(engine.clone());
    let events = vec![JobEvent::PlanRefused {
        proposal: 1,
        reasons: vec!["x".repeat(580)],
    }];
    let body = encode_events(&events).expect("a frame");
    for jobs in [1, 16, 64, 256] {
        let ids: Vec<_> = (0..jobs).map(|number| JobId::new(jobs, number.into())).collect();
        let mut leads = join_all(ids.iter().map(|job_id| Lead::take(&store, *job_id))).await;
        let mut slices = Vec::new();
        for slice in 0..=SLICES {
            let began = clock.mono();
            for seq in slice * FRAMES..(slice + 1) * FRAMES {
                insert(&plain, &ids, seq, &body).await;
            }
            let inserted = clock.mono();
            let append = async |lead: &mut Lead| {
                for _ in 0..FRAMES {
                    lead.append(events.clone(), Vec::new()).await;
                }
            };
            join_all(leads.iter_mut().map(append)).await;
            let acknowledged = clock.mono();
            // The projection follows in the background, but is part of the cost of an append.
            assert!(engine.sync_projections().await);
            let rate = |from, to: std::time::Duration| {
                (jobs * FRAMES) as f64 / to.saturating_sub(from).as_secs_f64()
            };
            let plain = rate(began, inserted);
            let appends = rate(inserted, clock.mono());
            slices.push([
                appends,
                plain,
                appends / plain,
                rate(inserted, acknowledged) / plain,
            ]);
        }
        let [appends, plain, ratio, unprojected] = [0, 1, 2, 3].map(|figure| {
            let mut values: Vec<_> = slices[1..].iter().map(|slice| slice[figure]).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        });
        println!("RATE {jobs} {appends:.0} {plain:.0} {ratio:.2} {unprojected:.2}");
    }
}

/// Inserts one row for each job in one statement.
async fn insert(db: &Database, jobs: &[JobId], seq: u64, body: &[u8]) {
    let ids: Vec<_> = jobs.iter().map(job_id_param).collect();
    let hashes = vec![&body[..32]; jobs.len()];
    let bodies = vec![body; jobs.len()];
    let sql = "INSERT INTO plain SELECT $1, * FROM unnest($2, $3, $4)";
    db.execute(sql, &[&bigint(seq), &ids, &hashes, &bodies])
        .await
        .expect("an insert");
}
