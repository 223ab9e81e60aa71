//! Tests of paging through calls, and of parsing an approval's body strictly.

use serde_json::json;

use super::*;
use crate::route::router;
use crate::testing::{Answered, OneJob, ask, call, request};

/// Sends a request to a job with five calls, of which the second and the fifth wait for approval.
async fn send(route: (&str, &str), body: &str) -> Answered {
    let state = |position| match position {
        1 | 4 => CallState::Waiting,
        _ => CallState::Done,
    };
    let job = OneJob {
        calls: (0..5).map(|position| call(position, state(position))).collect(),
        ..OneJob::new(1, 1)
    };
    let mut asked = request(route, "any", body.to_owned());
    asked.extensions_mut().insert(Arc::new(job).session());
    ask(&router(&routes()), asked).await
}

/// Returns the positions of the calls on each page of a list.
async fn pages(list: &str) -> Value {
    let mut pages = Vec::new();
    let mut path = list.to_owned();
    loop {
        let page = send(("GET", &path), "").await.json();
        let rows = page["rows"].as_array().expect("a list");
        pages.push(rows.iter().map(|row| row["position"].clone()).collect::<Value>());
        match page["next"].as_str() {
            Some(next) => path = format!("{list}&after={next}"),
            None => return pages.into(),
        }
    }
}

/// The job returns at most three calls at once, as a service does whose page is full in bytes.
#[tokio::test]
async fn a_short_page_does_not_end_the_list() {
    assert_eq!(pages("/v1/effects?limit=100").await, json!([[0, 1, 2], [3, 4]]));
    assert_eq!(pages("/v1/effects?state=done").await, json!([[0, 2, 3]]));
    assert_eq!(pages("/v1/approvals?limit=1").await, json!([[1], [4]]));
    assert_eq!(pages("/v1/approvals?state=done").await, json!([[]]));
}

#[tokio::test]
async fn invalid_filters_are_rejected() {
    for query in ["after=7", "state=maybe", "limit=0", "job=1"] {
        let answered = send(("GET", &format!("/v1/effects?{query}")), "").await;
        assert_eq!(answered.status, StatusCode::BAD_REQUEST, "{query}");
    }
}

/// A client that sends `null` by mistake must not approve the arguments that it meant to replace.
#[tokio::test]
async fn edited_arguments_must_be_an_object() {
    let approval = call(1, CallState::Waiting).row.approval.expect("it waits");
    let path = format!("/v1/approvals/{}/approve", approval.approval_id);
    for (body, arguments) in [
        ("", json!({ "amount": 80 })),
        (r#"{"arguments": {"amount": 5}}"#, json!({ "amount": 5 })),
        (r#"{"arguments": {}}"#, json!({})),
    ] {
        assert_eq!(send(("POST", &path), body).await.json()["arguments"], arguments);
    }
    for value in ["null", "[]", "5", r#""{}""#] {
        let answered = send(("POST", &path), &format!(r#"{{"arguments": {value}}}"#)).await;
        assert_eq!(answered.status, StatusCode::BAD_REQUEST, "{value}");
    }
    let misspelled = send(("POST", &path), r#"{"args": {"amount": 5}}"#).await;
    assert_eq!(misspelled.status, StatusCode::BAD_REQUEST);
}
