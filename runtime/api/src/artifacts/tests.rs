//! Tests that subscribers receive each artifact version once, and of line diffs between versions.

use std::sync::Arc;

use anthill_contracts::id::{ArtifactId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust};
use anthill_contracts::job::event::JobEvent;
use http::HeaderValue;

use super::*;
use crate::testing::{Answered, OneJob};

/// Frames of the job; each but the last posts a version.
const FRAMES: u64 = 4;

fn job() -> OneJob {
    let mut job = OneJob::new(FRAMES, 1);
    let owner = TaskId::derive(job.row.job_id, "read", None);
    for (number, frame) in (1..).zip(&mut job.frames[..3]) {
        let version = ArtifactVersion {
            artifact_id: ArtifactId::derive(owner, "notes"),
            name: "notes".to_owned(),
            version: number,
            parent: None,
            body: job.body.digest(),
            bytes: 6,
            owner,
            key: ToolCallId::derive(StepId::derive(owner, number), "post_artifact", "{}"),
            contract: "notes".to_owned(),
            model: "none".to_owned(),
            trust: ContentTrust::External,
            change: None,
        };
        frame.events.push(JobEvent::ArtifactPosted {
            task_id: owner,
            version: Arc::new(version),
        });
    }
    job
}

async fn followed(job: OneJob, seen: Option<&str>) -> Answered {
    let at = InPath(JobPath {
        job_id: job.row.job_id,
    });
    let mut headers = HeaderMap::new();
    if let Some(seen) = seen {
        let seen = HeaderValue::from_str(seen).expect("it may stand in a header");
        headers.insert(LAST_EVENT_ID, seen);
    }
    let answer = follow(Arc::new(job).session(), at, headers).await;
    Answered::of(answer.expect("the job is there")).await
}

#[tokio::test]
async fn a_subscription_resumes_after_the_last_seen_version() {
    for (seen, expected) in [
        (None, &["1.2", "2.2", "3.2", "5.0"][..]),
        (Some("1.1"), &["1.2", "2.2", "3.2", "5.0"]),
        (Some("2.2"), &["3.2", "5.0"]),
        (Some("3.2"), &["5.0"]),
    ] {
        let answered = followed(job(), seen).await;
        let text = String::from_utf8(answered.body).expect("events are text");
        let ids: Vec<&str> = text
            .lines()
            .filter_map(|line| line.strip_prefix("id: "))
            .collect();
        assert_eq!(ids, expected, "{seen:?}: {text}");
        assert_eq!(text.matches("event: artifact\n").count(), ids.len() - 1, "{text}");
        assert!(text.contains("event: end\n"), "{text}");
    }
    let all_seen = followed(job(), Some("5.0")).await;
    assert_eq!(all_seen.status, StatusCode::NO_CONTENT);
}

/// It comes back with the id of the last event, and would hear of the versions in that frame once more.
#[tokio::test]
async fn subscriber_keeps_its_position_if_nothing_is_read() {
    let unread = OneJob {
        frames: Vec::new(),
        ..job()
    };
    let answered = followed(unread, Some("2.2")).await;
    let text = String::from_utf8(answered.body).expect("events are text");
    assert!(text.starts_with("event: end\nid: 2.2\n"), "{text}");
}

/// The answer for a job with this one body, compared with itself.
async fn compared_with_itself(bytes: usize) -> Result<Response, Problem> {
    let job = OneJob {
        body: Blob::new(vec![b'x'; bytes]),
        ..OneJob::new(1, 1)
    };
    let job_id = job.row.job_id;
    let digest = job.body.digest();
    let at = InPath(BlobPath { job_id, digest });
    diff(Arc::new(job).session(), at, InQuery(DiffQuery { from: digest })).await
}

#[tokio::test]
async fn diff_rejects_oversized_blobs() {
    let same = compared_with_itself(DIFF_BYTES_MAX)
        .await
        .expect("it is short enough");
    assert_eq!(Answered::of(same).await.body, b"");
    let Problem(error) = compared_with_itself(DIFF_BYTES_MAX + 1)
        .await
        .expect_err("it is too long");
    assert_eq!(error.code, &codes::FILE_TOO_LARGE);
}

#[test]
fn differences_are_returned_as_a_unified_diff() {
    let [older, newer] = ["one\ntwo\n", "one\nthree\n"].map(|text| Blob::new(text.as_bytes()));
    let told = unified_diff(older.digest(), &older, newer.digest(), &newer);
    let expected = format!(
        "--- {}\n+++ {}\n@@ -1,2 +1,2 @@\n one\n-two\n+three\n",
        older.digest(),
        newer.digest()
    );
    assert_eq!(told, expected);
}
