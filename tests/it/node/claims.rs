//! Job claiming by one node of a cluster whose tables are in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::id::JobId;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::{Clock, SystemClock, Timestamp};
use anthill_contracts::ports::cluster::{Acquisition, Assignment, Coordinator as _, NodeCard};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use anthill_host::services::cluster::{Cluster, ClusterArguments};
use anthill_host::services::jobs::JobService;
use anthill_store::ownership::MemoryCoordinator;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::draining::{gated, left_open};
use super::faulty_store::{Fickle, Whim};
use super::rig::{Act, Colony, colony, colony_with, patiently};
use super::service::{service, service_in, submission};

/// Starts the colony's node in a cluster in which these jobs are due, each after this many deaths without progress.
async fn join(colony: &Colony, due: &[(JobId, u32)]) -> (Cluster, JobService) {
    let tables = Arc::new(MemoryCoordinator::default());
    let clock = Arc::new(SystemClock::new());
    let node_id = colony.node.id();
    let cluster = Cluster::join(ClusterArguments {
        node_id,
        card: NodeCard {
            lease_ms: 600_000,
            ..NodeCard::default()
        },
        prompt: Arc::clone(&tables) as _,
        patient: Arc::clone(&tables) as _,
        clock: Arc::clone(&clock) as Arc<dyn Clock>,
    });
    let cluster = cluster.await.expect("it joins");
    for (job_id, deaths) in due.iter().copied() {
        let job = colony.node.row(job_id).await.expect("the job exists");
        let acquiring = tables.acquire(Acquisition {
            node_id,
            job_id,
            tenant: job.tenant.clone(),
            tenant_jobs_max: None,
        });
        acquiring.await.expect("the node is live");
        let row = Assignment {
            wake_at: Some(Timestamp(0)),
            deaths,
            progress: job.spent.steps + job.tasks_succeeded,
            ..Assignment::new(job_id, job.tenant)
        };
        tables.assign(node_id, vec![row]).await.expect("it is stored");
    }
    let service = service_in(cluster.clone(), clock, colony, &Arc::default(), 8);
    assert_eq!(service.open().await, Ok(0));
    cluster.poll_now();
    (cluster, service)
}

async fn until(mut is_so: impl AsyncFnMut() -> bool) {
    patiently(async {
        while !is_so().await {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

async fn reach(colony: &Colony, job_id: JobId, status: JobStatus) -> JobRow {
    let row = async || colony.node.row(job_id).await.expect("the job exists");
    until(async || row().await.status == status).await;
    row().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_claims_only_due_jobs_and_one_crash_suspect() {
    let colony = colony_with(|_, _| Act::Hang).await;
    let first = service(&colony, &Arc::default(), 8);
    let mut jobs = Vec::new();
    for _ in 0..5 {
        let submitted = first
            .control(&Caller::owner())
            .submit(submission(&colony, json!({}), None))
            .await;
        jobs.push(submitted.expect("it is accepted"));
    }
    colony.oracle.wait_asked(jobs.len()).await;
    first.drain(Duration::ZERO).await;
    let gate = Arc::new(Semaphore::new(0));
    let later = Arc::clone(&gate);
    let colony = colony.again(move |_, _| Act::Later(Arc::clone(&later))).await;
    let (cluster, service) = join(&colony, &[(jobs[0], 2), (jobs[1], 2), (jobs[2], 1), (jobs[3], 3)]).await;

    colony.oracle.wait_asked(2).await;
    let waiting = jobs[usize::from(colony.node.is_leading(jobs[0]))];
    let reads = service.reads(&Caller::owner());
    until(async || {
        reads.why(waiting).await.expect("it exists").reasons[0]
            .text
            .contains("one per node")
    })
    .await;
    assert!(colony.node.is_leading(jobs[2]) && colony.node.leads() == 2);
    gate.add_permits(1000);
    for job_id in &jobs[..3] {
        reach(&colony, *job_id, JobStatus::Succeeded).await;
    }
    until(async || cluster.coordinator().owned().await == Ok(Vec::new())).await;
    for (job_id, reason) in [(jobs[3], ReasonCode::Poison), (jobs[4], ReasonCode::Interrupted)] {
        let view = reads.show(job_id).await.expect("it exists");
        assert_eq!((view.row.reason, view.is_led), (Some(reason), false));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unstartable_job_is_quarantined_and_leaves_no_owner() {
    let colony = colony().await;
    let job_id = left_open(&colony, 1).await[0];
    std::fs::remove_dir_all(colony.folder.path().join("docs")).expect("the folder exists");
    let (cluster, service) = join(&colony, &[(job_id, 0)]).await;
    let submitted = service
        .control(&Caller::owner())
        .submit(submission(&colony, json!({}), None))
        .await;
    assert_eq!(
        submitted.map_err(|problem| problem.code),
        Err(&codes::INPUT_MISSING)
    );
    let row = reach(&colony, job_id, JobStatus::Paused).await;
    assert_eq!(row.reason, Some(ReasonCode::Poison));
    assert!(
        row.detail
            .is_some_and(|detail| detail.contains(codes::INPUT_MISSING.id))
    );
    until(async || cluster.coordinator().owned().await == Ok(Vec::new())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_does_not_count_against_a_wall_budget() {
    let (colony, gate) = gated().await;
    colony.node.outages().start();
    let mut run = colony.submit(json!({"budget": {"wall": "20ms"}})).await;
    colony.oracle.wait_asked(1).await;
    sleep(Duration::from_millis(100)).await;
    gate.add_permits(1000);
    let end = patiently(run.watch.end()).await;
    assert_eq!(end.status, JobStatus::Succeeded, "{}", end.detail);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lead_that_lost_its_lease_is_not_restarted() {
    let colony = colony().await;
    let store = Fickle::before(Arc::clone(&colony.store), Whim::LosesLeaseAt(2));
    let colony = colony.behind(|_| Arc::clone(&store) as _).await;
    let (job_id, end) = colony.run(json!({})).await;
    assert_eq!(
        end.problem.map(|problem| problem.code),
        Some(&codes::OWNER_CHANGED)
    );
    until(async || colony.node.tenant_of(job_id).is_none()).await;
    assert_eq!(
        store.shown.load(Ordering::Relaxed),
        2,
        "one crash, and one try to take the lease"
    );
}
