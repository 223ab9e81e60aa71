//! The coordinator on a real server.

use anthill_conformance as conformance;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::cluster::Renewal;
use anthill_kit::postgres::Postgres;

use super::*;
use crate::url::DatabaseUrl;

const ONE: NodeId = NodeId::from_bytes([1; 16]);
const OTHER: NodeId = NodeId::from_bytes([2; 16]);
const JOB: JobId = JobId::from_bytes([3; 16]);

async fn connect(url: &str) -> Database {
    let url = DatabaseUrl::parse(url).expect("a URL");
    Database::connect(&url).await.expect("it connects")
}

fn acquisition(node_id: NodeId) -> Acquisition {
    Acquisition {
        node_id,
        job_id: JOB,
        tenant: TenantId::default(),
        tenant_jobs_max: None,
    }
}

#[tokio::test]
async fn the_coordinator_conforms_and_survives_races() {
    let Some(server) = Postgres::start() else { return };
    let url = server.url();
    let pooler = server.pgbouncer(&url);
    let database = connect(&url).await;
    conformance::ownership::run(|| Arc::new(PgCoordinator::new(&database))).await;
    if let Some(pooler) = &pooler {
        server.psql(&url, "DELETE FROM anthill.departed");
        let indirect = connect(&pooler.url()).await;
        conformance::ownership::run(|| Arc::new(PgCoordinator::new(&indirect))).await;
    }
    what_waits_for_an_expiry_is_refused(&database).await;
    a_claim_without_a_reply_is_read_back(&database).await;
    versions_rise_over_all_spaces(&database).await;
    a_rejected_submission_leaves_no_row(&database).await;
    a_renewal_gives_up_behind_a_stuck_commit(&database).await;
}

async fn what_waits_for_an_expiry_is_refused(database: &Database) {
    let coordinator = PgCoordinator::new(database);
    coordinator
        .join(ONE, NodeCard::default())
        .await
        .expect("it joins");
    coordinator.acquire(acquisition(ONE)).await.expect("it acquires");
    let next_epoch = async |holder: NodeId| {
        let sql = "SELECT granted FROM anthill.next_epoch($1, $2)";
        let rows = database
            .query(sql, &[&JOB.as_bytes().as_slice(), &node_id_param(holder)])
            .await;
        rows.expect("a row")[0].get::<_, Option<i64>>(0)
    };
    assert_eq!((next_epoch(ONE).await, next_epoch(OTHER).await), (Some(1), None));

    let mut expiry = database.connection().await.expect("a connection");
    expiry.begin().await.expect("it begins");
    let departing = expiry
        .query("SELECT anthill.depart($1, 0)", &[&node_id_param(ONE)])
        .await;
    departing.expect("it departs");
    let commit_once_all_wait = async {
        let sql = "SELECT FROM pg_locks WHERE NOT granted";
        while expiry.execute(sql, &[]).await.expect("locks") < 3 {}
        expiry.commit().await.expect("it commits");
    };
    let poll = Poll {
        node_id: ONE,
        renewal: Some(Renewal { applied: 0, jobs: 0 }),
    };
    let (polled, acquired, epoch, ()) = tokio::join!(
        coordinator.poll(poll),
        coordinator.acquire(acquisition(ONE)),
        next_epoch(ONE),
        commit_once_all_wait
    );
    assert_eq!(polled.expect("it polls").nodes, []);
    assert!(matches!(acquired, Err(StoreError::LeaseLost)));
    assert_eq!(epoch, None);
    assert_eq!(next_epoch(OTHER).await, Some(3), "the expiry has fenced epoch 1");
}

async fn a_claim_without_a_reply_is_read_back(database: &Database) {
    let coordinator = PgCoordinator::new(database);
    coordinator
        .join(OTHER, NodeCard::default())
        .await
        .expect("it joins");
    let claim = JobClaimRequest {
        node_id: OTHER,
        now: Timestamp(0),
        offers: Resources::new(),
        jobs_max: 1,
        tenant_jobs_max: BTreeMap::new(),
    };
    // The attempt that committed, as a node sees it that never got its reply.
    let unheard = async || {
        PgCoordinator::new(database)
            .claim(claim.clone())
            .await
            .expect("it claims")
    };
    let rows = unheard().await;
    assert_eq!(rows.len(), 1);
    assert_eq!(coordinator.claim(claim.clone()).await.expect("a repeat"), rows);
    assert_eq!(coordinator.claim(claim.clone()).await.expect("the next"), []);

    let due = Assignment {
        wake_at: Some(Timestamp(0)),
        ..Assignment::new(JOB, TenantId::default())
    };
    coordinator.assign(OTHER, vec![due]).await.expect("it releases");
    assert_eq!(unheard().await, [], "an attempt that arrives late claims nothing");
}

async fn versions_rise_over_all_spaces(database: &Database) {
    for space in ["holds", "keys", "of a newer program"] {
        database
            .execute("SELECT anthill.touch($1)", &[&space])
            .await
            .expect("a change");
    }
    let node_id = OTHER;
    let renewal = None;
    let polled = PgCoordinator::new(database).poll(Poll { node_id, renewal }).await;
    let versions = polled.expect("it polls").versions.into_iter();
    let versions: Vec<_> = versions
        .map(|(space, version)| (space.as_str(), version))
        .collect();
    assert_eq!(versions, [("keys", 2), ("holds", 1), ("settings", 3)]);
}

async fn a_rejected_submission_leaves_no_row(database: &Database) {
    let coordinator = PgCoordinator::new(database);
    let job_id = JobId::from_bytes([4; 16]);
    let acquiring = coordinator.acquire(Acquisition {
        job_id,
        ..acquisition(OTHER)
    });
    acquiring.await.expect("it acquires");
    let released = Assignment::new(job_id, TenantId::default());
    coordinator
        .assign(OTHER, vec![released])
        .await
        .expect("it releases");
    let sql = "SELECT FROM anthill.jobs WHERE job_id = $1";
    assert_eq!(
        database.execute(sql, &[&job_id.as_bytes().as_slice()]).await,
        Ok(0)
    );
}

async fn a_renewal_gives_up_behind_a_stuck_commit(database: &Database) {
    let mut stuck = database.connection().await.expect("a connection");
    stuck
        .execute_script("BEGIN; SELECT FROM anthill.nodes FOR UPDATE")
        .await
        .expect("it locks");
    let node_id = OTHER;
    let renewal = Some(Renewal { applied: 0, jobs: 0 });
    let polled = PgCoordinator::new(database).poll(Poll { node_id, renewal }).await;
    assert!(
        matches!(&polled, Err(StoreError::Unavailable { detail }) if detail.contains("55P03")),
        "{polled:?}"
    );
}
