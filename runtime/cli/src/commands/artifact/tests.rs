//! Tests of reading artifacts that a job reused from other jobs.

use std::sync::Arc;

use anthill_contracts::id::{ArtifactId, StepId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::event::{JobEvent, Reuse};
use anthill_contracts::ports::clock::SystemClock;
use anthill_host::services::jobs::stored_job_reads;
use anthill_kit::jobs::append_frames;
use anthill_store::{SqliteStore, StoreOptions};

use super::*;

/// Writes the only frame of a job.
async fn write(store: &SqliteStore, job_id: JobId, events: Vec<JobEvent>, blobs: Vec<Blob>) {
    let spec = serde_json::from_value(json!({ "name": "notes", "goal": "What is still to do?" }));
    let submitted = JobEvent::JobSubmitted {
        spec: Arc::new(spec.expect("the spec is complete")),
    };
    let events = [submitted].into_iter().chain(events).collect();
    append_frames(store, job_id, [(events, blobs)]).await;
}

fn version(owner: TaskId, number: u32, body: &Blob) -> JobEvent {
    let version = ArtifactVersion {
        artifact_id: ArtifactId::derive(owner, "notes"),
        name: "notes".to_owned(),
        version: number,
        parent: None,
        body: body.digest(),
        bytes: body.bytes().len() as u64,
        owner,
        key: ToolCallId::derive(StepId::derive(owner, number), "post_artifact", "{}"),
        contract: "notes".to_owned(),
        model: "none".to_owned(),
        trust: ContentTrust::External,
        change: None,
    };
    JobEvent::ArtifactPosted {
        task_id: owner,
        version: Arc::new(version),
    }
}

/// Only the job that has made them names the bodies of earlier versions, and it may be gone.
#[tokio::test]
async fn reused_artifacts_are_read_from_a_surviving_source_job() {
    let folder = tempfile::tempdir().expect("a folder");
    let clock = Arc::new(SystemClock::new());
    let store = SqliteStore::open(folder.path(), clock, StoreOptions::default()).expect("the store opens");
    let [maker, gone, taker] = [1, 2, 3].map(|number| JobId::new(1, number));
    let bodies = ["Call Ann.", "Call Anna."].map(|text| Blob::new(text.as_bytes()));
    let reader = |job_id| TaskId::derive(job_id, "read", None);
    let posted = [1, 2].into_iter().zip(&bodies);
    let posted = posted.map(|(number, body)| version(reader(maker), number, body));
    write(&store, maker, posted.collect(), bodies.to_vec()).await;
    let reused = [gone, maker].into_iter().zip(0..);
    let reused = reused.map(|(job_id, index)| JobEvent::TaskSucceeded {
        task_id: TaskId::derive(taker, "read", Some(index)),
        output: Some(bodies[1].digest()),
        reused: Some(Reuse {
            job_id,
            task_id: reader(job_id),
            saved: Amount::ZERO,
            score: None,
        }),
        memo: None,
    });
    write(&store, taker, reused.collect(), Vec::new()).await;

    let jobs = stored_job_reads(Arc::new(store), Arc::new(SystemClock::new()), Arc::new(|| false));
    let all = all_versions(&*jobs, taker)
        .await
        .expect("what is gone is left out");
    let from: Vec<Option<JobId>> = all.iter().map(|held| held.reused_from).collect();
    assert_eq!(from, [Some(maker); 2]);
    let id = taker.to_string();
    let found = find_versions(&*jobs, &id, "notes").await;
    let (named_in, versions) = found.expect("there is one artifact");
    for (version, body) in versions.iter().zip(&bodies) {
        let read = jobs.body(named_in, version.version.body).await;
        assert_eq!(read.expect("the job names it").bytes(), body.bytes());
    }
    assert!(jobs.body(taker, bodies[0].digest()).await.is_err());
}
