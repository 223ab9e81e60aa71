//! The store on a real server: conformance, several nodes, races and faults.

use std::time::Duration;

use anthill_conformance::{self as conformance, Lead, Subject, samples};
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::{JobEvent, Reuse};
use anthill_contracts::ports::calls::CallFilter;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::store::{JobFilter, ReadModels as _, Store};
use anthill_kit::postgres::{Postgres, with_hosts};
use anthill_kit::tcp_proxy::TcpProxy;
use anthill_store::fold::{JobFold, ProjectionDelta};
use anthill_store::{SqliteStore, StoreOptions};
use futures::future::join_all;
use futures::join;

use super::*;
use crate::DatabaseUrl;

async fn connect(url: &str) -> Database {
    let url = DatabaseUrl::parse(url).expect("a URL");
    Database::connect(&url).await.expect("a schema")
}

fn open(db: &Database, name: &str) -> (PgStore, Arc<dyn Store>) {
    let store = PgStore::open(db, Arc::new(SystemClock::new()), name);
    (store.clone(), Arc::new(store))
}

async fn run(db: &Database, sql: &str) {
    db.connection()
        .await
        .expect("a connection")
        .execute_script(sql)
        .await
        .expect(sql);
}

/// Waits until a query returns a row.
async fn until(db: &Database, sql: &str) {
    let polling = async {
        while db.query(sql, &[]).await.expect(sql).is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), polling)
        .await
        .expect(sql);
}

async fn until_blocked(db: &Database, count: usize) {
    until(
        db,
        &format!("SELECT FROM pg_locks WHERE NOT granted HAVING count(*) >= {count}"),
    )
    .await;
}

fn literal(bytes: &[u8; 16]) -> String {
    format!("'\\x{:032x}'::bytea", u128::from_be_bytes(*bytes))
}

fn submitted() -> Vec<JobEvent> {
    let spec = Arc::new(samples::spec("default"));
    vec![JobEvent::JobSubmitted { spec }]
}

fn started(index: u32) -> Vec<JobEvent> {
    vec![JobEvent::TaskStarted {
        task_id: samples::reader(index),
        attempt: 1,
    }]
}

fn succeeded(output: &Blob, reused: Option<Reuse>) -> Vec<JobEvent> {
    let (task_id, output, memo) = (samples::reader(0), Some(output.digest()), Some(output.digest()));
    vec![JobEvent::TaskSucceeded {
        task_id,
        output,
        reused,
        memo,
    }]
}

fn paid(task_id: TaskId) -> (Vec<JobEvent>, Vec<Blob>) {
    let step = samples::model_step(task_id, 0);
    (
        vec![JobEvent::StepRecorded { task_id, step }],
        ["request", "answer"].map(samples::body).into(),
    )
}

async fn submit(store: &Arc<dyn Store>, number: u128) -> Lead {
    let mut lead = Lead::take(store, JobId::new(1, number)).await;
    lead.append(submitted(), Vec::new()).await;
    lead
}

async fn conforms(url: &str) {
    let db = connect(url).await;
    let tables = "jobs frames blobs blob_references released snapshots journals unprojected unprojected_memos details calls memos spending";
    let deletes: Vec<_> = tables
        .split(' ')
        .map(|table| format!("DELETE FROM anthill.{table}"))
        .collect();
    conformance::run(|| {
        tokio::task::block_in_place(|| futures::executor::block_on(run(&db, &deletes.join(";"))));
        let store = open(&db, "one").1;
        let db = db.clone();
        Subject {
            store,
            reopen: Box::new(move |_| open(&db, "one").1),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn store_conforms() {
    let Some(server) = Postgres::start() else { return };
    conforms(&server.url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn store_conforms_behind_a_transaction_pooler() {
    let Some(server) = Postgres::start() else { return };
    let Some(pooler) = server.pgbouncer(&server.url()) else {
        return;
    };
    conforms(&pooler.url()).await;
}

#[tokio::test]
async fn unprojected_and_damaged_journals_still_exist() {
    let Some(server) = Postgres::start() else { return };
    let db = connect(&server.url()).await;
    let (engine, store) = open(&db, "one");
    let jobs = [0, 1, 2, 3].map(|number| JobId::new(1, number));
    for number in 0..3 {
        submit(&store, number).await;
    }
    store.jobs(JobFilter::default()).await.expect("a read");
    assert_eq!(engine.tenants().await, Ok([TenantId::default()].into()));
    for (table, job_id) in [("journals", jobs[1]), ("frames", jobs[2])] {
        let job_id = literal(job_id.as_bytes());
        run(
            &db,
            &format!("DELETE FROM anthill.{table} WHERE job_id = {job_id}"),
        )
        .await;
    }
    assert_eq!(
        engine.jobs_without_journal(jobs.into()).await,
        Ok([jobs[3]].into())
    );
    assert_eq!(engine.jobs_without_journal(Vec::new()).await, Ok([].into()));
}

#[tokio::test]
async fn nodes_share_one_database() {
    let Some(server) = Postgres::start() else { return };
    let db = connect(&server.url()).await;
    Box::pin(a_takeover_and_an_append_are_serialized(&db)).await;
    Box::pin(a_lease_respects_owners_and_departures(&db)).await;
    Box::pin(a_dead_nodes_frames_are_read_elsewhere(&db)).await;
    Box::pin(a_stale_projection_changes_nothing(&db)).await;
    Box::pin(a_sweep_keeps_the_blob_of_an_append_in_flight(&db)).await;
    Box::pin(lost_frames_fail_their_job_alone(&db)).await;
    Box::pin(damage_is_reported_and_hides_no_other_job(&db)).await;
}

async fn a_takeover_and_an_append_are_serialized(db: &Database) {
    let (_, one) = open(db, "one");
    let (_, two) = open(db, "two");
    let old = submit(&one, 1).await;
    let mut other = db.connection().await.expect("a connection");
    let job_id = old.job_id;

    // An append waits for an open takeover, and is refused.
    other.begin().await.expect("a transaction");
    let takeover = format!(
        "SELECT anthill.take_lease({}, 'node', 'request')",
        literal(job_id.as_bytes())
    );
    other.execute_script(&takeover).await.expect("a lease");
    let (late, ()) = join!(old.try_append(1, 2, started(1), Vec::new()), async {
        until_blocked(db, 1).await;
        other.commit().await.expect("a commit");
    });
    assert_eq!(
        late,
        Err(StoreError::Fenced {
            job_id,
            epoch: 1,
            current: 2
        })
    );
    run(db, &takeover).await;

    // A takeover waits for an append that has passed the fence, and sees its frame.
    let old = Lead::take(&one, job_id).await;
    assert_eq!(old.epoch, 3, "the repeated request got no further epoch");
    other.begin().await.expect("a transaction");
    other
        .execute_script("LOCK anthill.frames IN SHARE MODE")
        .await
        .expect("a lock");
    let takeover = async {
        until_blocked(db, 1).await;
        let commit = async {
            until_blocked(db, 2).await;
            other.commit().await.expect("a commit");
        };
        join!(Lead::take(&two, job_id), commit).0
    };
    let (appended, new) = join!(old.try_append(3, 2, started(1), Vec::new()), takeover);
    assert_eq!((appended, new.epoch, new.seq), (Ok(()), 4, 2));
}

async fn a_lease_respects_owners_and_departures(db: &Database) {
    let store = open(db, "one").1;
    let job_id = JobId::new(1, 2);
    let [owner, stranger] = [1, 2].map(|byte| NodeId::from_bytes([byte; 16]));
    let node = literal(owner.as_bytes());
    let job = literal(job_id.as_bytes());
    run(
        db,
        &format!(
            "SELECT anthill.join_node({node}, '{{}}'); SELECT anthill.acquire({node}, {job}, 'default', NULL)"
        ),
    )
    .await;
    assert_eq!(
        store.take_lease(job_id, stranger).await,
        Err(StoreError::Owned { job_id, owner })
    );
    assert_eq!(
        store.take_lease(job_id, owner).await,
        Ok(Lease {
            epoch: 1,
            last_seq: 0
        })
    );
    let mut other = db.connection().await.expect("a connection");
    other.begin().await.expect("a transaction");
    other
        .execute_script(&format!("SELECT anthill.depart({node}, NULL)"))
        .await
        .expect("a departure");
    let (late, ()) = join!(store.take_lease(job_id, owner), async {
        until_blocked(db, 1).await;
        other.commit().await.expect("a commit");
    });
    assert_eq!(late, Err(StoreError::LeaseLost));
}

async fn a_dead_nodes_frames_are_read_elsewhere(db: &Database) {
    let two = open(db, "two").0;
    let tenant = samples::spec("default").tenant;
    two.start_change_feed(Timestamp(0)).await.expect("a read");
    let mut job_id = JobId::new(1, 3);
    // Each read is the first to meet the frames of its own job.
    for read in 0..6 {
        let mut lead = submit(&open(db, "one").1, 30 + read).await;
        let output = samples::body(&format!("output {read}"));
        let (events, blobs) = paid(samples::reader(0));
        lead.append(events, blobs).await;
        let call = Box::new(samples::call(samples::reader(0), 0));
        lead.append(
            vec![JobEvent::CallDecided {
                task_id: samples::reader(0),
                call,
            }],
            Vec::new(),
        )
        .await;
        lead.append(succeeded(&output, None), vec![output.clone()]).await;
        job_id = lead.job_id;
        drop(lead);
        let is_seen = match read {
            0 => two
                .job(job_id)
                .await
                .expect("a read")
                .is_some_and(|row| row.seq == 4),
            1 => two.jobs(JobFilter::default()).await.expect("a read")[0].job_id == job_id,
            2 => two.calls(CallFilter::default()).await.expect("a read").len() == 3,
            3 => {
                two.spent(Timestamp(0)).await.expect("a read")[&tenant]
                    .known
                    .usd_micro
                    == 4 * samples::cost().usd_micro
            }
            4 => two
                .memo(samples::asker(), tenant.clone(), output.digest())
                .await
                .expect("a read")
                .is_some(),
            _ => two.open_jobs().await.expect("a read")[&(tenant.clone(), None)] == 7,
        };
        assert!(is_seen, "read {read}");
    }
    assert!(two.take_appends().is_empty(), "it follows only its own frames");
    let mut lead = Lead::take(&(Arc::new(two.clone()) as _), job_id).await;
    lead.append(started(1), Vec::new()).await;
    assert_eq!(
        two.foreign_frames(job_id, 2..9).await,
        Ok(BTreeSet::from([2, 3, 4]))
    );
    let restarted = open(db, "two").0;
    restarted.start_change_feed(Timestamp(0)).await.expect("a read");
    assert_eq!(restarted.take_appends().into_keys().collect::<Vec<_>>(), [job_id]);
    let spent = two.spent(Timestamp(0)).await;
    two.remove(job_id, 5).await.expect("a removal");
    assert_eq!(two.spent(Timestamp(0)).await, spent, "spending outlives its job");
}

async fn a_stale_projection_changes_nothing(db: &Database) {
    let (_, one) = open(db, "one");
    let (_, two) = open(db, "two");
    let mut lead = submit(&one, 4).await;
    let job_id = lead.job_id;
    for index in 0..20 {
        lead.append(started(index), Vec::new()).await;
        let (here, there) = join!(one.tasks(job_id), two.tasks(job_id));
        assert_eq!(
            (here.as_ref().map(Vec::len), &there),
            (Ok(index as usize + 1), &here)
        );
    }
    lead.append(
        succeeded(&samples::body("late"), None),
        vec![samples::body("late")],
    )
    .await;
    let before = (one.job(job_id).await, one.tasks(job_id).await);
    let mut fold = JobFold::new(job_id);
    let mut delta = ProjectionDelta::default();
    let mut stale = rows::ProjectionChanges::default();
    for frame in one.frames(job_id, 1, 3).await.expect("a read") {
        fold.apply(frame, &mut delta);
    }
    stale.add(job_id, 0, &fold, &delta);
    assert_eq!(stale.store(db).await, Ok(Vec::new()));
    assert_eq!((two.job(job_id).await, two.tasks(job_id).await), before);
}

async fn a_sweep_keeps_the_blob_of_an_append_in_flight(db: &Database) {
    let (_, one) = open(db, "one");
    let (_, two) = open(db, "two");
    two.sweep().await.expect("a sweep");
    let [shared, own] = ["in flight", "gone"].map(samples::body);
    let mut old = submit(&one, 5).await;
    old.append(succeeded(&shared, None), vec![shared.clone(), own.clone()])
        .await;
    two.remove(old.job_id, 2).await.expect("a removal");
    let mut new = submit(&one, 6).await;
    let mut other = db.connection().await.expect("a connection");
    other.begin().await.expect("a transaction");
    other
        .execute_script("LOCK anthill.frames IN SHARE MODE")
        .await
        .expect("a lock");
    let sweep = async {
        // The append has found the blob, and has not committed its reference.
        until_blocked(db, 1).await;
        let commit = async {
            until_blocked(db, 2).await;
            other.commit().await.expect("a commit");
        };
        join!(two.sweep(), commit).0
    };
    let ((), freed) = join!(new.append(succeeded(&shared, None), vec![shared.clone()]), sweep);
    assert_eq!(freed.map(|freed| freed.bodies), Ok(1));
    assert_eq!(two.blob(shared.digest()).await, Ok(shared));

    // Work that was swept since it was found cannot be reused. The frame before it is written.
    let reuse = Reuse {
        job_id: old.job_id,
        task_id: samples::reader(0),
        saved: samples::cost(),
        score: None,
    };
    let frames = [
        (3, started(1)),
        (4, succeeded(&own, Some(reuse))),
        (5, started(2)),
    ];
    let outcomes = join_all(frames.map(|(seq, events)| new.try_append(1, seq, events, Vec::new()))).await;
    assert_eq!(
        outcomes[..2],
        [Ok(()), Err(StoreError::NoBlob { digest: own.digest() })]
    );
    assert_eq!(
        two.frames(new.job_id, 1, 9).await.map(|frames| frames.len()),
        Ok(3)
    );
}

#[tokio::test]
async fn read_redoes_a_projection_lost_in_a_crash() {
    let Some(server) = Postgres::start() else { return };
    let db = &connect(&server.url()).await;
    let store = open(db, "one").1;
    run(db, "CREATE SEQUENCE projections").await;
    // The first projection succeeds, and is undone as it commits.
    run(
        db,
        "CREATE FUNCTION undo() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('projections') = 1 THEN
            UPDATE anthill.journals SET (seq, head, summary) = (old.seq, old.head, old.summary);
            INSERT INTO anthill.unprojected VALUES (old.job_id) ON CONFLICT DO NOTHING;
        END IF; RETURN NULL; END $$",
    )
    .await;
    run(db, "CREATE CONSTRAINT TRIGGER undo AFTER UPDATE OF seq ON anthill.journals INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION undo()").await;
    let lead = submit(&store, 7).await;
    assert_eq!(
        store.job(lead.job_id).await.expect("a read").map(|row| row.seq),
        Some(1)
    );
}

async fn lost_frames_fail_their_job_alone(db: &Database) {
    let store = open(db, "one").1;
    let mut lead = submit(&store, 7).await;
    let mut other = submit(&store, 8).await;
    lead.append(started(0), Vec::new()).await;
    run(
        db,
        &format!(
            "DELETE FROM anthill.frames WHERE job_id = {} AND seq = 2",
            literal(lead.job_id.as_bytes())
        ),
    )
    .await;
    let (appended, ()) = join!(
        lead.try_append(1, 3, started(1), Vec::new()),
        other.append(started(0), Vec::new())
    );
    for outcome in [
        appended,
        store.take_lease(lead.job_id, samples::node_id()).await.map(drop),
    ] {
        let error = outcome.expect_err("the journal is shorter").to_string();
        assert!(
            error.contains("acknowledged frame 2") && error.contains("asynchronous replica"),
            "{error}"
        );
    }
    assert_eq!(
        store.frames(lead.job_id, 1, 9).await.map(|frames| frames.len()),
        Ok(1)
    );
}

async fn damage_is_reported_and_hides_no_other_job(db: &Database) {
    let changes = [
        ("UPDATE anthill.frames SET at = 7 WHERE seq = 2", 2),
        ("DELETE FROM anthill.frames WHERE seq = 2", 2),
        ("DELETE FROM anthill.frames WHERE seq = 3", 3),
        (
            "UPDATE anthill.blobs SET body = 'other' FROM anthill.blob_references r WHERE r.digest = blobs.digest",
            3,
        ),
    ];
    let store = open(db, "one").1;
    for (number, (change, seq)) in (90..).zip(changes) {
        let mut lead = submit(&store, number).await;
        let output = samples::body(change);
        lead.append(started(0), Vec::new()).await;
        lead.append(succeeded(&output, None), vec![output]).await;
        store.job(lead.job_id).await.expect("a read");
        run(
            db,
            &format!("{change} AND job_id = {}", literal(lead.job_id.as_bytes())),
        )
        .await;
        let flaws = store.verify(Some(lead.job_id)).await.expect("an audit").flaws;
        assert_eq!(
            flaws.iter().map(|flaw| flaw.seq).collect::<Vec<_>>(),
            [seq],
            "{change}"
        );
    }
    let mut lead = Lead::take(&store, JobId::new(1, 90)).await;
    let reader = open(db, "two").1;
    lead.append(started(1), Vec::new()).await;
    assert!(matches!(
        reader.job(lead.job_id).await,
        Err(StoreError::Corrupt { .. })
    ));
    assert_eq!(
        reader.jobs(JobFilter::default()).await.expect("a list")[0].job_id,
        JobId::new(1, 93)
    );
}

#[tokio::test]
async fn appends_survive_unknown_commits_and_a_crash() {
    let Some(mut server) = Postgres::start() else {
        return;
    };
    let proxy = TcpProxy::start([server.address()]);
    let direct = connect(&server.url()).await;
    let store = open(
        &connect(&with_hosts(&server.url(), &[proxy.address()])).await,
        "one",
    )
    .1;
    let witness = open(&direct, "two").1;
    let lead = submit(&store, 1).await;

    // The commit succeeds unseen. The second time, the job is also taken over before the frame is sent again.
    for seq in [2, 3] {
        proxy.drop_replies();
        let (appended, ()) = join!(lead.try_append(1, seq, started(0), Vec::new()), async {
            until(&direct, &format!("SELECT FROM anthill.frames WHERE seq = {seq}")).await;
            if seq == 3 {
                assert_eq!(Lead::take(&witness, lead.job_id).await.seq, 3);
            }
            proxy.heal();
        });
        assert_eq!(appended, Ok(()));
    }

    // The server dies within an append, with more frames queued.
    let lead = Lead::take(&store, lead.job_id).await;
    let mut other = direct.connection().await.expect("a connection");
    other.begin().await.expect("a transaction");
    other
        .execute_script("LOCK anthill.frames IN SHARE MODE")
        .await
        .expect("a lock");
    let mut queued = Vec::new();
    for seq in 4..=9 {
        queued.push(
            store
                .enqueue(lead.frame(lead.epoch, seq, started(1), Vec::new()))
                .await
                .expect("room"),
        );
        until_blocked(&direct, 1).await;
    }
    server.crash();
    let restarting = tokio::task::spawn_blocking(move || {
        server.restart();
        server
    });
    let (outcomes, _server) = join!(join_all(queued), restarting);
    assert_eq!(outcomes, vec![Ok(()); 6]);
    let report = witness.verify(None).await.expect("an audit");
    assert_eq!((report.frames, report.flaws), (9, Vec::new()));
}

#[tokio::test]
async fn an_import_copies_exact_frames_and_resumes() {
    let Some(server) = Postgres::start() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let clock = Arc::new(SystemClock::new());
    let source =
        Arc::new(SqliteStore::open(folder.path(), clock.clone(), StoreOptions::default()).expect("a store"));
    let old = source.clone() as Arc<dyn Store>;
    let (target, new) = open(&connect(&server.url()).await, "one");
    let job_id = submit(&old, 1).await.job_id;
    assert_eq!(
        target.import(&source, job_id).await.map(|head| head.last_seq),
        Ok(1)
    );
    for number in [1, 2] {
        let mut lead = if number == 1 {
            Lead::take(&old, job_id).await
        } else {
            submit(&old, number).await
        };
        let (events, blobs) = paid(samples::reader(0));
        let append = Append {
            at: clock.now(),
            ..lead.frame(lead.epoch, 2, events, blobs)
        };
        old.append(append).await.expect("an append");
        lead.seq += 1;
        let large = Blob::new(vec![b'a'; 5_000_000]);
        lead.append(succeeded(&large, None), vec![large]).await;
        lead.append(started(1), Vec::new()).await;
    }
    old.remove(JobId::new(1, 2), 4).await.expect("a removal");
    for _ in 0..2 {
        assert_eq!(
            target.import(&source, job_id).await.map(|head| head.last_seq),
            Ok(4)
        );
        target
            .import_removed_costs(&source, Digest::of(b"origin"))
            .await
            .expect("an import");
    }
    assert_eq!(new.frames(job_id, 1, 9).await, old.frames(job_id, 1, 9).await);
    assert_eq!(new.job(job_id).await, old.job(job_id).await);
    assert_eq!(new.verify(None).await, old.verify(None).await);
    assert_eq!(new.spent(Timestamp(0)).await, old.spent(Timestamp(0)).await);
    assert_eq!(Lead::take(&new, job_id).await.epoch, 3);

    let other = submit(&old, 3).await.job_id;
    Lead::take(&new, other).await.append(started(0), Vec::new()).await;
    assert!(matches!(
        target.import(&source, other).await,
        Err(StoreError::Invalid { .. })
    ));
}
