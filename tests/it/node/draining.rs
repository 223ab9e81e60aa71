//! Draining a node, and resumption of its jobs by the next daemon.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::run::{JobEnd, JobUpdate};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore as _};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::{JobReads, JobUpdates, Resumption};
use anthill_contracts::ports::store::{JobFilter, JobStatus};
use anthill_host::services::jobs::stored_job_reads;
use anthill_kit::extent::{check_speed, endurance};
use anthill_kit::jobs::append_frames;
use futures::StreamExt as _;
use serde_json::json;
use tokio::sync::Semaphore;

use super::rig::{Act, Colony, PATIENCE, colony_with, patiently};
use super::service::{Facts, service, submission};
use super::steps;

/// More answers than any of these tests asks for.
const ENOUGH: usize = 100_000;

const INTERRUPTED: (JobStatus, Option<ReasonCode>) = (JobStatus::Paused, Some(ReasonCode::Interrupted));

/// A colony whose provider answers once the gate has permits.
pub(super) async fn gated() -> (Colony, Arc<Semaphore>) {
    let gate = Arc::new(Semaphore::new(0));
    let before = Arc::clone(&gate);
    let colony = colony_with(move |_, _| Act::Later(Arc::clone(&before))).await;
    (colony, gate)
}

/// Jobs that a daemon has taken in, and whose process died at once.
pub(super) async fn left_open(colony: &Colony, jobs: usize) -> Vec<JobId> {
    let spec = JobSpec {
        submitter: Some("key ci".to_owned()),
        ..colony.spec(json!({"knowledge": {"use": false}}))
    };
    let submitted = vec![JobEvent::JobSubmitted { spec: Arc::new(spec) }];
    let leave = |number: usize| {
        let frame = (submitted.clone(), Vec::new());
        async move {
            let job_id = JobId::new(1 + number as u64, 1);
            append_frames(&*colony.store, job_id, [frame]).await;
            job_id
        }
    };
    let leaving = futures::stream::iter(0..jobs).map(leave);
    leaving.buffered(1024).collect().await
}

/// Everything that a watcher hears: the numbers of frames, and the end.
async fn heard(mut updates: JobUpdates) -> (Vec<u64>, Option<JobEnd>) {
    let mut frames = Vec::new();
    while let Some(update) = patiently(updates.next()).await {
        match update.expect("the job can be watched") {
            JobUpdate::Events(frame) => frames.push(frame.seq),
            JobUpdate::Live { .. } | JobUpdate::Delayed { .. } => {}
            JobUpdate::Ended(end) => {
                assert!(
                    patiently(updates.next()).await.is_none(),
                    "nothing follows the end"
                );
                return (frames, Some(end));
            }
        }
    }
    (frames, None)
}

async fn is_led(reads: &dyn JobReads, job_id: JobId) -> bool {
    reads.show(job_id).await.expect("the job is there").is_led
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_journals_the_in_flight_response() {
    let (colony, gate) = gated().await;
    let run = colony.submit(json!({})).await;
    colony.oracle.wait_asked(1).await;
    let answer = async { gate.add_permits(1) };
    // The lead is told first, and then the provider answers.
    let (ends, ()) = patiently(async { tokio::join!(biased; colony.node.drain(PATIENCE), answer) }).await;
    let ends: Vec<_> = ends
        .into_iter()
        .map(|(job_id, end)| (job_id, (end.status, end.reason)))
        .collect();
    assert_eq!(ends, [(run.job_id, INTERRUPTED)]);
    assert_eq!(steps(&colony.events(run.job_id).await), 1);
    assert_eq!(colony.oracle.asked().len(), 1);
    let refused = patiently(colony.node.submit(colony.spec(json!({})))).await;
    let refused = refused.err().expect("no job begins any more");
    assert_eq!(refused.code, &codes::SERVER_BUSY);

    let colony = colony.again(|_, _| Act::Extract).await;
    let end = colony.resume(run.job_id, None).await;
    assert_eq!(end.status, JobStatus::Succeeded, "{}", end.detail);
    assert_eq!(steps(&colony.events(run.job_id).await), 4);
    assert_eq!(
        colony.oracle.asked().len(),
        3,
        "what is recorded is not asked again"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_times_out_on_a_hung_provider() {
    let colony = colony_with(|_, _| Act::Hang).await;
    let run = colony.submit(json!({})).await;
    colony.oracle.wait_asked(1).await;
    let ends = patiently(colony.node.drain(Duration::from_millis(20))).await;
    let ends: Vec<_> = ends
        .into_iter()
        .map(|(job_id, end)| (job_id, (end.status, end.reason)))
        .collect();
    assert_eq!(ends, [(run.job_id, INTERRUPTED)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resumed_jobs_leave_half_the_slots_for_new_ones() {
    const OPEN: usize = 200;
    const ROOM: usize = 8;
    let (colony, gate) = gated().await;
    let open = left_open(&colony, OPEN).await;
    let service = service(&colony, &Arc::default(), ROOM);
    assert_eq!(service.open().await, Ok(OPEN));
    let reads = service.reads(&Caller::owner());
    let control = service.control(&Caller::owner());
    colony.oracle.wait_asked(ROOM / 2).await;
    let everything = JobFilter {
        rows_max: 2 * OPEN,
        ..JobFilter::default()
    };
    let listed = reads.list(everything.clone()).await.expect("jobs are listed");
    assert!(listed.len() == OPEN && listed.iter().all(|job| job.is_led));

    let new = patiently(control.submit(submission(&colony, json!({}), None))).await;
    let new = new.expect("there is room for it");
    colony.oracle.wait_asked(ROOM / 2 + 1).await;
    let jobs: Vec<JobId> = open.into_iter().chain([new]).collect();
    let leads = || {
        jobs.iter()
            .filter(|job_id| colony.node.is_leading(**job_id))
            .count()
    };
    assert_eq!(leads(), ROOM / 2 + 1);

    gate.add_permits(ENOUGH);
    patiently(async {
        loop {
            assert!(leads() <= ROOM);
            let jobs = reads.list(everything.clone()).await.expect("jobs are listed");
            if jobs.iter().all(|job| job.row.status == JobStatus::Succeeded) {
                assert_eq!(jobs.len(), OPEN + 1);
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queued_job_can_be_watched_resumed_and_cancelled() {
    let (colony, gate) = gated().await;
    let open = left_open(&colony, 4).await;
    let service = service(&colony, &Arc::default(), 3);
    assert_eq!(service.open().await, Ok(4));
    let reads = service.reads(&Caller::owner());
    let control = service.control(&Caller::owner());
    colony.oracle.wait_asked(1).await;
    let watched = reads.watch(open[3], 1).await.expect("it can be watched");

    let cancelled = patiently(control.cancel(open[1])).await;
    assert_eq!(cancelled.map(|end| end.status), Ok(JobStatus::Cancelled));
    assert!(!is_led(&*reads, open[1]).await);
    let resumed = patiently(control.resume(open[2], Resumption::default())).await;
    assert_eq!(resumed, Ok(()));
    colony.oracle.wait_asked(2).await;
    assert!(!colony.node.is_leading(open[3]) && is_led(&*reads, open[3]).await);

    let opening = async { gate.add_permits(ENOUGH) };
    let ((frames, end), ()) = tokio::join!(biased; heard(watched), opening);
    let end = end.expect("it comes to its end");
    assert_eq!(end.status, JobStatus::Succeeded, "{}", end.detail);
    let row = reads.show(open[3]).await.expect("it is there").row;
    assert!(frames.into_iter().eq(1..=row.seq), "every frame once, in order");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_resumes_drained_jobs_but_not_paused_ones() {
    let colony = colony_with(|_, _| Act::Hang).await;
    let facts = Arc::new(Facts::default());
    let first = service(&colony, &facts, 8);
    let own = colony.submit(json!({})).await.job_id;
    let control = first.control(&Caller::owner());
    let daemons = patiently(control.submit(submission(&colony, json!({}), Some("once")))).await;
    let daemons = daemons.expect("it is accepted");
    colony.oracle.wait_asked(2).await;
    assert_eq!(patiently(first.drain(Duration::ZERO)).await.len(), 2);
    let refused = patiently(control.submit(submission(&colony, json!({}), None))).await;
    assert_eq!(refused.map_err(|error| error.code), Err(&codes::SERVER_BUSY));

    let colony = colony.again(|_, _| Act::Extract).await;
    let next = service(&colony, &facts, 8);
    assert_eq!(next.open().await, Ok(1));
    let reads = next.reads(&Caller::owner());
    let updates = reads.watch(daemons, 1).await.expect("it can be watched");
    let end = heard(updates).await.1.expect("it comes to its end");
    assert_eq!(end.status, JobStatus::Succeeded, "{}", end.detail);
    let paused = reads.show(own).await.expect("it is there");
    assert_eq!((paused.row.status, paused.row.reason), INTERRUPTED);
    assert!(!paused.is_led);
}

/// Such a job had brought down each daemon that was started after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_that_keeps_crashing_daemons_is_quarantined() {
    // With the first the job gets on, for its documents are listed. The last one lives without it for some seconds.
    const DEATHS: usize = 5;
    let mut colony = colony_with(|_, _| Act::Hang).await;
    let job_id = left_open(&colony, 1).await[0];
    let facts = Arc::new(Facts::default());
    let damaged = ControlRow {
        name: "open".to_owned(),
        version: 0,
        value: Vec::new(),
    };
    let written = facts.swap(ControlSpace::Starts, damaged).await;
    assert_eq!(
        written,
        Ok(true),
        "the record of an earlier start, which is replaced"
    );
    for _ in 0..DEATHS {
        let daemon = service(&colony, &facts, 8);
        assert_eq!(daemon.open().await, Ok(1));
        colony.oracle.wait_asked(1).await;
        // Nothing has drained it: for the next one it has died.
        drop(daemon);
        colony = colony.again(|_, _| Act::Hang).await;
    }
    let partial = Blob::new(b"what there is".to_vec());
    let paused = JobEvent::JobPaused {
        reason: ReasonCode::Interrupted,
        partial: Some(partial.digest()),
        wall_ms: 0,
        detail: String::new(),
        until: None,
        obstacle: None,
        provider: None,
    };
    append_frames(&*colony.store, job_id, [(vec![paused], vec![partial.clone()])]).await;
    let daemon = service(&colony, &facts, 8);
    assert_eq!(daemon.open().await, Ok(1));
    let reads = daemon.reads(&Caller::owner());
    let updates = reads.watch(job_id, 1).await.expect("it can be watched");
    let end = heard(updates).await.1.expect("it is told how the job stands");
    assert_eq!(
        (end.status, end.reason),
        (JobStatus::Paused, Some(ReasonCode::Poison))
    );
    assert!(end.detail.contains("anthill job resume"), "{}", end.detail);
    assert_eq!(
        end.output,
        Some(partial.digest()),
        "its readers keep what they had"
    );
    assert!(colony.oracle.asked().is_empty(), "it did not go on");
    let control = daemon.control(&Caller::owner());
    let resumed = patiently(control.resume(job_id, Resumption::default())).await;
    assert_eq!(resumed, Ok(()));
    colony.oracle.wait_asked(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_starting_daemon_finds_all_of_many_open_jobs() {
    let open = endurance([2_000, 10_000, 100_000]);
    let colony = colony_with(|_, _| Act::Hang).await;
    left_open(&colony, open).await;
    let newest = JobFilter {
        rows_max: 1,
        ..JobFilter::default()
    };
    // The tables are made in the background; a daemon finds them made.
    assert_eq!(colony.store.jobs(newest).await.map(|jobs| jobs.len()), Ok(1));
    let service = service(&colony, &Arc::default(), 2);
    let clock = SystemClock::new();
    assert_eq!(service.open().await, Ok(open));
    check_speed("finding the open jobs", clock.mono(), Duration::from_secs(2));
    patiently(service.drain(Duration::ZERO)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_only_watch_works_with_or_without_a_lead() {
    let (colony, gate) = gated().await;
    left_open(&colony, 1).await;
    let led = colony.submit(json!({})).await.job_id;
    colony.oracle.wait_asked(1).await;
    let beside = |is_held: bool| {
        stored_job_reads(
            Arc::clone(&colony.store),
            Arc::new(SystemClock::new()),
            Arc::new(move || is_held),
        )
    };

    let gone = beside(false);
    assert!(!is_led(&*gone, led).await);
    let (frames, end) = heard(gone.watch(led, 2).await.expect("it can be watched")).await;
    assert_eq!(frames.first(), Some(&2));
    assert_eq!(
        end.map(|end| (end.status, end.problem)),
        Some((JobStatus::Running, None))
    );

    let held = beside(true);
    let jobs = held.list(JobFilter::default()).await.expect("jobs are listed");
    let views: Vec<_> = jobs
        .iter()
        .map(|job| (job.row.job_id == led, job.is_led))
        .collect();
    assert_eq!(
        views,
        [(true, true), (false, false)],
        "one process carries out one job"
    );
    let updates = held.watch(led, 1).await.expect("it can be watched");
    gate.add_permits(ENOUGH);
    let (frames, end) = heard(updates).await;
    assert_eq!(end.map(|end| end.status), Some(JobStatus::Succeeded));
    let row = held.show(led).await.expect("it is there").row;
    assert!(frames.into_iter().eq(1..=row.seq), "every frame once, in order");
}
