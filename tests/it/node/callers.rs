//! Callers of one daemon: idempotent submission and tenant isolation.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId, TaskId};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::knowledge::verdict::JobVerdict;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::{InvalidWork, JobAdmission, JobControl, JobReads, Resumption};
use anthill_contracts::ports::store::{JobFilter, JobStatus};
use anthill_host::services::cluster::Cluster;
use anthill_host::services::jobs::{JobService, JobServiceArguments};
use anthill_kit::jobs::append_frames;
use futures::{FutureExt as _, StreamExt as _};
use serde_json::{Value, json};

use super::rig::{Act, Colony, PATIENCE, colony, patiently};
use super::service::{Facts, caller_of, service, submission};

/// Submits a job as a tenant, under a key.
async fn submit(
    (colony, service): (&Colony, &JobService),
    tenant: &str,
    own: Value,
    key: &str,
) -> Result<JobId, UserError> {
    let control = service.control(&caller_of(tenant));
    patiently(control.submit(submission(colony, own, Some(key)))).await
}

async fn jobs_of(colony: &Colony) -> usize {
    let jobs = colony.store.jobs(JobFilter::default()).await;
    jobs.expect("jobs are listed").len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idempotency_key_deduplicates_concurrently_and_across_restarts() {
    let colony = colony().await;
    let facts = Arc::new(Facts::default());
    let first = service(&colony, &facts, 8);
    let place = (&colony, &first);
    let (one, other) = tokio::join!(
        submit(place, "web", json!({}), "k"),
        submit(place, "web", json!({}), "k"),
    );
    let job_id = one.expect("it is accepted");
    assert_eq!(other, Ok(job_id));
    assert_eq!(jobs_of(&colony).await, 1);

    let differs = submit(place, "web", json!({"goal": "How do ants dig?"}), "k").await;
    assert_eq!(
        differs.map_err(|error| error.code),
        Err(&codes::SUBMISSION_DIFFERS)
    );
    let elsewhere = submit(place, "shop", json!({}), "k").await;
    assert_ne!(elsewhere.expect("another tenant has keys of its own"), job_id);
    patiently(first.drain(PATIENCE)).await;

    let colony = colony.again(|_, _| Act::Extract).await;
    let next = service(&colony, &facts, 8);
    let again = submit((&colony, &next), "web", json!({}), "k").await;
    assert_eq!(again, Ok(job_id));
    assert_eq!(jobs_of(&colony).await, 2);
}

/// A request that was refused would else have used up its key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_of_a_rejected_submission_can_be_reused() {
    let colony = colony().await;
    let facts = Arc::new(Facts::default());
    let service = service(&colony, &facts, 8);
    let place = (&colony, &service);
    let late = colony.folder.path().join("late");
    let of_late = || json!({"inputs": [{"path": late}]});
    let refused = submit(place, "web", of_late(), "k").await;
    assert_eq!(refused.map_err(|error| error.code), Err(&codes::INPUT_MISSING));
    let recorded = facts.rows();
    assert_eq!(recorded.len(), 1, "it was on its way");

    std::fs::create_dir(&late).expect("a folder can be made");
    std::fs::write(late.join("ants.md"), "Ants find food by following trails.\n")
        .expect("a file can be written");
    let job_id = submit(place, "web", of_late(), "k")
        .await
        .expect("now it is accepted");
    assert_eq!(facts.rows(), recorded, "under the id that was on record");
    assert_eq!(submit(place, "web", of_late(), "k").await, Ok(job_id));

    let refused = submit(place, "web", json!({"goal": ""}), "l").await;
    assert!(refused.is_err());
    let mended = submit(place, "web", json!({}), "l").await;
    assert_ne!(mended.expect("another job has the key now"), job_id);
}

/// A connection that breaks drops its request wherever that stands; a run that was half begun could never be ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_submission_leaves_one_complete_job() {
    let colony = colony().await;
    let facts = Arc::new(Facts::default());
    let service = service(&colony, &facts, 8);
    let control = service.control(&caller_of("web"));
    let submitting = control.submit(submission(&colony, json!({}), Some("k")));
    assert!(
        submitting.now_or_never().is_none(),
        "it is dropped after its first step"
    );
    let job_id = submit((&colony, &service), "web", json!({}), "k").await;
    let job_id = job_id.expect("it is accepted");
    assert_eq!(jobs_of(&colony).await, 1);
    assert_eq!(ended(&service, "web", job_id).await, JobStatus::Succeeded);
}

/// Takes no job in, and thinks about each until the test has let go of the other end.
struct Reluctant {
    thinking: Mutex<mpsc::Receiver<()>>,
    asked: AtomicUsize,
}

impl JobAdmission for Reluctant {
    fn admit(&self, _: &Caller, _: JobSpec) -> Result<JobSpec, UserError> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        // The end of the channel is what it waits for.
        let _ = self.thinking.lock().expect("no test panics with it").recv();
        Err(UserError::new(&codes::REQUEST_INVALID, "not this one"))
    }
}

/// Each may have sent megabytes, and any number of them can come and go behind one job that takes its time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn submission_dropped_while_queued_never_runs() {
    let colony = colony().await;
    let (think, thinking) = mpsc::channel();
    let admission = Arc::new(Reluctant {
        thinking: Mutex::new(thinking),
        asked: AtomicUsize::new(0),
    });
    let service = JobService::new(JobServiceArguments {
        node: colony.node.clone(),
        cluster: Cluster::standalone(colony.node.id(), Arc::new(SystemClock::new())),
        store: Arc::clone(&colony.store),
        control: Some(Arc::new(Facts::default())),
        admission: Arc::clone(&admission) as _,
        clock: Arc::new(SystemClock::new()),
        jobs_max: 8,
    });
    let control = service.control(&caller_of("web"));
    let submitting = || control.submit(submission(&colony, json!({}), Some("k")));
    let mut first = submitting();
    assert!(first.as_mut().now_or_never().is_none(), "it has its turn");
    assert!(submitting().now_or_never().is_none(), "it goes away before");
    drop(think);
    for submitted in [first, submitting()] {
        let refused = patiently(submitted).await;
        assert_eq!(refused.map_err(|error| error.code), Err(&codes::REQUEST_INVALID));
    }
    assert_eq!(admission.asked.load(Ordering::SeqCst), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tenant_of_a_job_comes_from_its_caller() {
    let colony = colony().await;
    let facts = Arc::default();
    let service = service(&colony, &facts, 8);
    let job_id = submit((&colony, &service), "web", json!({"tenant": "shop"}), "k").await;
    let row = colony.store.job(job_id.expect("it is accepted")).await;
    let row = row.expect("it can be read").expect("it is there");
    assert_eq!(
        (row.tenant.as_str(), row.submitter.as_deref()),
        ("web", Some("key of web"))
    );
}

/// How a job of a tenant stands when nothing more happens to it.
async fn ended(service: &JobService, tenant: &str, job_id: JobId) -> JobStatus {
    let reads = service.reads(&caller_of(tenant));
    let updates = reads.watch(job_id, 1).await.expect("it can be watched");
    patiently(updates.for_each(|_| std::future::ready(()))).await;
    reads.show(job_id).await.expect("it is there").row.status
}

/// Runs a job of a tenant to its end.
async fn finished((colony, service): (&Colony, &JobService), tenant: &str, goal: &str) -> JobId {
    let job_id = submit((colony, service), tenant, json!({"goal": goal}), "k").await;
    let job_id = job_id.expect("it is accepted");
    assert_eq!(ended(service, tenant, job_id).await, JobStatus::Succeeded);
    job_id
}

/// What a caller is told, but for the id that it has asked for.
fn told<T>(answer: Result<T, UserError>, job_id: JobId) -> Option<(&'static str, String)> {
    let problem = answer.err()?;
    Some((
        problem.code.id,
        problem.message.replace(&job_id.to_string(), "JOB"),
    ))
}

/// What each method answers that takes the id of a job.
async fn asked_for(
    (reads, control): (&dyn JobReads, &dyn JobControl),
    job_id: JobId,
    task_id: TaskId,
    body: Digest,
) -> Vec<Option<(&'static str, String)>> {
    let invalid = InvalidWork {
        task_id,
        because: "it is wrong".to_owned(),
    };
    let anew = Resumption {
        model: None,
        invalid: Some(invalid),
        ..Resumption::default()
    };
    vec![
        told(reads.show(job_id).await, job_id),
        told(reads.plan(job_id).await, job_id),
        told(reads.tasks(job_id).await, job_id),
        told(reads.steps(job_id).await, job_id),
        told(reads.artifacts(job_id).await, job_id),
        told(reads.frames(job_id, 1, 10).await, job_id),
        told(reads.body(job_id, body).await, job_id),
        told(reads.verify(Some(job_id)).await, job_id),
        told(reads.watch(job_id, 1).await, job_id),
        told(control.resume(job_id, Resumption::default()).await, job_id),
        told(control.resume(job_id, anew).await, job_id),
        told(control.cancel(job_id).await, job_id),
        told(
            control
                .judge(job_id, JobVerdict::on_task(task_id, Rating::Bad))
                .await,
            job_id,
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_tenants_jobs_appear_as_not_found() {
    let colony = colony().await;
    let service = service(&colony, &Arc::default(), 8);
    let place = (&colony, &service);
    let theirs = finished(place, "web", "How do ants find food?").await;
    let own = finished(place, "shop", "How do ants carry food?").await;
    let reads = service.reads(&caller_of("shop"));
    let control = service.control(&caller_of("shop"));
    let caller = (&*reads, &*control);
    let steps = colony.store.steps(theirs).await.expect("steps are listed");
    let task_id = steps[0].task_id;
    let body = steps[0].request;

    let unknown = asked_for(caller, JobId::new(1, 99), task_id, body).await;
    assert!(unknown.iter().all(|told| {
        told.as_ref()
            .is_some_and(|told| told.0 == codes::JOB_NOT_FOUND.id)
    }));
    assert_eq!(asked_for(caller, theirs, task_id, body).await, unknown);
    let untouched = colony.store.job(theirs).await.expect("it can be read");
    assert_eq!(untouched.map(|row| row.status), Some(JobStatus::Succeeded));

    // By its hash, the body of another job is as good as none; and so is its task.
    for digest in [body, Digest::of(b"no body at all")] {
        let expected = (codes::BLOB_NOT_FOUND.id, format!("there is no blob {digest}"));
        assert_eq!(told(reads.body(own, digest).await, own), Some(expected));
    }
    let judged = control
        .judge(own, JobVerdict::on_task(task_id, Rating::Good))
        .await;
    assert_eq!(judged.map_err(|error| error.code), Err(&codes::TASK_NOT_FOUND));

    let listed = |tenant: Option<&str>| {
        let tenant = tenant.map(|name| name.parse().expect("a tenant"));
        reads.list(JobFilter {
            tenant,
            ..JobFilter::default()
        })
    };
    for (tenant, expected) in [
        (None, vec![own]),
        (Some("shop"), vec![own]),
        (Some("web"), Vec::new()),
    ] {
        let jobs = listed(tenant).await.expect("jobs are listed");
        assert_eq!(
            jobs.iter().map(|job| job.row.job_id).collect::<Vec<_>>(),
            expected
        );
    }
    let all = service.reads(&Caller::owner()).list(JobFilter::default()).await;
    assert_eq!(all.expect("jobs are listed").len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tenant_can_read_every_blob_of_its_job() {
    let colony = colony().await;
    let service = service(&colony, &Arc::default(), 8);
    let job_id = finished((&colony, &service), "web", "How do ants find food?").await;
    let reads = service.reads(&caller_of("web"));
    let events = colony.events(job_id).await;
    let mut named: Vec<Digest> = events.iter().flat_map(JobEvent::blob_digests).collect();
    assert!(named.len() > 8, "steps, artifacts and results: {named:?}");
    named.extend(events.iter().filter_map(|event| match event {
        JobEvent::JobSubmitted { spec } => match &spec.bundle {
            Some(BundleRef::Kept { address, .. }) => Some(*address),
            Some(BundleRef::Folder(_)) | None => None,
        },
        _ => None,
    }));
    for digest in named {
        let body = reads.body(job_id, digest).await;
        assert_eq!(body.map(|body| body.digest()), Ok(digest));
    }
}

/// A lead had stopped because its store did not say what had become of an answer. That was on record, and when its person gave it
/// once more, the job stood still.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_answer_resumes_a_job_without_a_lead() {
    let colony = colony().await;
    let question = json!({"id": "approve", "kind": "ask", "instructions": "Publish it?"});
    let plan = json!({"nodes": [question]});
    let (job_id, end) = colony.run(json!({"shape": "plan", "plan": plan})).await;
    assert_eq!(end.reason, Some(ReasonCode::Unanswered), "{}", end.detail);
    let task_id = TaskId::derive(job_id, "approve", None);
    let body = Blob::new(br#""yes""#.to_vec());
    let recorded = vec![
        JobEvent::LeadChanged {
            node_id: NodeId::new(1, 1),
            epoch: 2,
        },
        JobEvent::QuestionAnswered {
            task_id,
            text: "yes".to_owned(),
            by: Some("ann".to_owned()),
        },
        JobEvent::TaskSucceeded {
            task_id,
            output: Some(body.digest()),
            reused: None,
            memo: None,
        },
    ];
    append_frames(&*colony.store, job_id, [(recorded, vec![body])]).await;
    let service = service(&colony, &Arc::default(), 8);
    let control = service.control(&Caller::owner());
    let told = patiently(control.answer(job_id, task_id, "yes".to_owned())).await;
    assert_eq!(told, Ok(()));
    let has_succeeded = async || {
        let row = colony.store.job(job_id).await.expect("it can be read");
        row.is_some_and(|row| row.status == JobStatus::Succeeded)
    };
    patiently(async {
        while !has_succeeded().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}
