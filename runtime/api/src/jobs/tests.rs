//! Tests of the job routes: page limits, blob caching by `ETag`, and idempotency keys.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use http::HeaderValue;
use serde_json::json;

use super::*;
use crate::testing::{Answered, OneJob};

fn job() -> Arc<OneJob> {
    Arc::new(OneJob::new(3, 1))
}

fn at(job: &OneJob) -> InPath<JobPath> {
    InPath(JobPath {
        job_id: job.row.job_id,
    })
}

#[tokio::test]
async fn a_full_page_of_jobs_names_the_next_one() {
    for (limit, rows) in [(None, JOBS_DEFAULT), (Some(7), 7)] {
        let query = JobsQuery {
            limit,
            ..JobsQuery::default()
        };
        let Json(page) = list(job().session(), InQuery(query)).await.expect("a page");
        assert_eq!(page.rows.len(), rows);
        assert_eq!(page.next, Some(job().row.job_id.to_string()));
    }
}

/// Some frames hold lists of ten thousand items; a thousand of these would fill the memory.
#[tokio::test]
async fn frame_pages_are_limited_in_bytes() {
    let all = u64::try_from(FRAMES_PER_READ).expect("it is small") + 6;
    let large = Arc::new(OneJob::new(all, FRAME_BYTES_MAX / FRAMES_PER_READ));
    let page = |from| {
        let query = RowsQuery { from, limit: None };
        frames(Arc::clone(&large).session(), at(&large), InQuery(query))
    };
    let Json(first) = page(None).await.expect("a page");
    let next = first.next.expect("there is more");
    assert_eq!((first.rows.len(), next.as_str()), (FRAMES_PER_READ, "65"));
    let Json(last) = page(Some(65)).await.expect("a page");
    assert_eq!((last.rows.len(), last.next), (6, None));
}

#[tokio::test]
async fn journal_pages_honor_the_requested_limit() {
    let long = Arc::new(OneJob::new(200, 1));
    for (limit, rows, next) in [(Some(130), 130, Some("131")), (None, 200, None)] {
        let query = RowsQuery { from: None, limit };
        let read = frames(Arc::clone(&long).session(), at(&long), InQuery(query)).await;
        let Json(page) = read.expect("a page");
        let seqs: Vec<u64> = page.rows.iter().map(|frame| frame.seq).collect();
        assert_eq!(seqs, (1..=rows).collect::<Vec<_>>());
        assert_eq!(page.next.as_deref(), next);
    }
}

async fn body_of(digest: Digest, known: &str) -> Result<Response, Problem> {
    let job = job();
    let at = InPath(BlobPath {
        job_id: job.row.job_id,
        digest,
    });
    let mut headers = HeaderMap::new();
    headers.insert(IF_NONE_MATCH, HeaderValue::from_str(known).expect("a header"));
    body(job.session(), at, headers).await
}

#[tokio::test]
async fn blobs_support_etag_revalidation() {
    let digest = job().body.digest();
    let tag = format!("\"{digest}\"");
    let answered = Answered::of(body_of(digest, "\"b3:0\"").await.expect("it is there")).await;
    assert_eq!(answered.body, b"a body");
    assert_eq!(answered.headers[ETAG], tag.as_str());
    assert_eq!(answered.headers["content-type"], OCTET_STREAM);
    assert_eq!(answered.headers[X_CONTENT_TYPE_OPTIONS], "nosniff");
    for known in ["*".to_owned(), tag.clone(), format!("\"b3:0\", W/{tag}")] {
        let answered = Answered::of(body_of(digest, &known).await.expect("it is there")).await;
        assert_eq!(answered.status, StatusCode::NOT_MODIFIED, "{known}");
        assert!(answered.body.is_empty(), "{known}");
        assert_eq!(answered.headers[ETAG], tag.as_str());
    }
    // A client cannot find out by its hash whether there is a body that it may not see.
    let unknown = body_of(Digest::of(b"another"), "*").await;
    let Problem(error) = unknown.expect_err("the job does not name it");
    assert_eq!(error.code, &codes::BLOB_NOT_FOUND);
}

#[tokio::test]
async fn submission_uses_the_idempotency_key_header() {
    let job = job();
    let spec = || {
        let spec = json!({ "name": "ants", "goal": "How do ants find paths?" });
        InBody(serde_json::from_value(spec).expect("a job"))
    };
    let mut headers = HeaderMap::new();
    for key in [None, Some("first-try")] {
        if let Some(key) = key {
            headers.insert(IDEMPOTENCY_KEY, HeaderValue::from_static(key));
        }
        let submitted = submit(Arc::clone(&job).session(), headers.clone(), spec()).await;
        let Json(SubmitResponse { job_id }) = submitted.expect("it is taken in");
        assert_eq!(job_id, job.row.job_id);
    }
    let keys = job.keys.lock().expect("no panic while it is held").clone();
    assert_eq!(keys, [None, Some("first-try".to_owned())]);
}

/// It ran as another tenant than it named, without a word.
#[tokio::test]
async fn a_spec_cannot_override_tenant_or_submitter() {
    for (field, value, is_taken) in [
        ("tenant", json!("web"), true),
        ("tenant", json!("default"), true),
        ("tenant", json!("ops"), false),
        ("submitter", json!(null), true),
        ("submitter", json!("key x"), false),
    ] {
        let mut spec = json!({ "name": "ants", "goal": "How do ants find paths?" });
        spec[field] = value;
        let mut session = job().session();
        session.caller.tenant = Some("web".parse().expect("a tenant"));
        let body = InBody(serde_json::from_value(spec.clone()).expect("a job"));
        let submitted = submit(session, HeaderMap::new(), body).await;
        assert_eq!(submitted.is_ok(), is_taken, "{spec}");
    }
}

#[tokio::test]
async fn an_unknown_job_is_not_found() {
    let at = InPath(JobPath {
        job_id: JobId::new(2, 2),
    });
    let Problem(error) = show(job().session(), at, InQuery(ShowQuery::default()))
        .await
        .expect_err("there is one job");
    assert_eq!(error.code, &codes::JOB_NOT_FOUND);
}

#[test]
fn only_a_single_valid_traceparent_is_used() {
    const SPAN: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    for (sent, expected) in [
        (vec![], None),
        (vec![SPAN], Some(SPAN.to_owned())),
        (vec![SPAN, SPAN], None),
        (vec!["the-one-before"], None),
    ] {
        let mut headers = HeaderMap::new();
        for span in sent.iter().copied() {
            headers.append(TRACEPARENT, HeaderValue::from_static(span));
        }
        let found = trace_parent(&headers).map(|span| span.to_string());
        assert_eq!(found, expected, "{sent:?}");
    }
}
