//! Tests that event streams resume at the client's position and end with the run.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::job::run::SharedFrame;
use http::HeaderValue;
use http_body_util::BodyExt as _;
use serde_json::Value;

use super::*;
use crate::testing::{Answered, Behind, OneJob};

/// Frames of the job that is followed.
const FRAMES: u64 = 5;

fn job(behind: Behind) -> OneJob {
    OneJob {
        behind,
        ..OneJob::new(FRAMES, 1)
    }
}

/// Follows a job from a frame on, or behind the last one that was seen.
async fn followed(job: OneJob, from: Option<u64>, seen: Option<&str>) -> Result<Response, Problem> {
    let at = InPath(JobPath {
        job_id: job.row.job_id,
    });
    let mut headers = HeaderMap::new();
    if let Some(seen) = seen {
        let seen = HeaderValue::from_str(seen).expect("it may stand in a header");
        headers.insert(LAST_EVENT_ID, seen);
    }
    follow(
        Arc::new(job).session(),
        at,
        InQuery(EventsQuery { from }),
        headers,
    )
    .await
}

/// The events of a text: name, id and data of each.
fn events(text: &str) -> Vec<(String, Option<u64>, Value)> {
    let field = |event: &str, name: &str| -> Option<String> {
        let line = event.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.trim().to_owned())
    };
    let event = |event: &str| {
        let data = field(event, "data:").expect("an event has data");
        (
            field(event, "event:").expect("an event has a name"),
            field(event, "id:").map(|id| id.parse().expect("an id is a number")),
            serde_json::from_str(&data).expect("the data is JSON"),
        )
    };
    text.split_terminator("\n\n").map(event).collect()
}

async fn heard(response: Result<Response, Problem>) -> Vec<(String, Option<u64>, Value)> {
    let answered = Answered::of(response.expect("it can be followed")).await;
    assert_eq!(answered.status, StatusCode::OK);
    assert_eq!(answered.headers["content-type"], "text/event-stream");
    assert_eq!(answered.headers[NO_BUFFERING.0], NO_BUFFERING.1);
    events(&String::from_utf8(answered.body).expect("events are text"))
}

#[tokio::test]
async fn a_stream_resumes_after_the_last_event_id() {
    for seen in 0..FRAMES {
        let last = seen.to_string();
        // Where the query still says where it began, the header counts.
        let heard = heard(followed(job(Behind::End), Some(1), Some(&last)).await).await;
        let (end, frames) = heard.split_last().expect("there are events");
        let ids: Vec<u64> = frames.iter().filter_map(|(_, id, _)| *id).collect();
        assert_eq!(ids, (seen + 1..=FRAMES).collect::<Vec<_>>());
        for (name, id, frame) in frames {
            assert_eq!((name.as_str(), frame["seq"].as_u64()), (FRAME_EVENT, *id));
        }
        assert_eq!((end.0.as_str(), end.1), (END_EVENT, None));
        assert_eq!(end.2["status"], "succeeded");
    }
}

#[test]
fn a_frame_is_serialized_once_for_all_clients() {
    let frame = Arc::new(SharedFrame::from(job(Behind::End).frames.remove(0)));
    let sent = || encode_update(Ok(JobUpdate::Events(Arc::clone(&frame))), None).expect("it can be written");
    let one = sent();
    let other = sent();
    assert!(one.starts_with(b"event: frame\nid: 1\ndata: {"), "{one:?}");
    assert_eq!(one.as_ptr(), other.as_ptr());
}

#[tokio::test]
async fn fully_seen_ended_job_returns_no_content() {
    let last = FRAMES.to_string();
    let response = followed(job(Behind::End), None, Some(&last)).await;
    let answered = Answered::of(response.expect("the job is there")).await;
    assert_eq!(answered.status, StatusCode::NO_CONTENT);
    assert!(answered.body.is_empty());

    // Without having seen anything it is told how the job has ended.
    let heard = heard(followed(job(Behind::End), Some(FRAMES + 1), None).await).await;
    assert_eq!(heard.len(), 1);
    assert_eq!(heard[0].0, END_EVENT);
}

#[tokio::test]
async fn read_error_ends_the_stream_with_a_problem() {
    let heard = heard(followed(job(Behind::Failing), None, None).await).await;
    assert_eq!(heard.len() as u64, FRAMES + 1);
    let (name, _, end) = &heard[heard.len() - 1];
    assert_eq!(name, END_EVENT);
    assert_eq!(end["problem"]["code"], codes::STORE_BUSY.id);
}

#[test]
fn only_the_owner_sees_host_error_details() {
    let owner = Caller::owner();
    let other = Caller {
        is_owner: false,
        ..owner.clone()
    };
    for code in [&codes::DISK_FULL, &codes::DATA_CORRUPT] {
        let problem = UserError::new(code, "`/srv/anthill/journal.db` is broken");
        let ended = JobUpdate::Ended(JobEnd::from_error(problem.clone()));
        for update in [Ok(ended), Err(problem)] {
            for (caller, is_told) in [(&owner, true), (&other, false)] {
                let event =
                    encode_update(redact_for(caller, update.clone()), None).expect("it can be written");
                let event = String::from_utf8_lossy(&event).into_owned();
                assert_eq!(event.contains("/srv"), is_told, "{event}");
            }
        }
    }
}

/// A client that is told of an end stays away, and the job goes on without it.
#[test]
fn storage_outage_is_reported_as_a_delay() {
    for (code, waits) in [
        (&codes::DISK_FULL, true),
        (&codes::STORE_STOPPED, true),
        (&codes::STORE_BUSY, false),
    ] {
        let problem = UserError::new(code, "why");
        let ended = JobUpdate::Ended(JobEnd::from_error(problem.clone()));
        for update in [Ok(ended), Err(problem)] {
            assert_eq!(
                delay_reason(&update).as_deref(),
                waits.then_some("why"),
                "{}",
                code.id
            );
        }
    }
}

#[tokio::test]
async fn an_invalid_start_position_is_rejected() {
    for wrong in ["", "ants", "-1", "99999999999999999999"] {
        let refused = followed(job(Behind::End), None, Some(wrong)).await;
        let Problem(error) = refused.expect_err("it is no number");
        assert_eq!(error.code, &codes::REQUEST_INVALID, "{wrong}");
    }
    let beyond = u64::MAX.to_string();
    let response = followed(job(Behind::Silence), None, Some(&beyond)).await;
    assert_eq!(
        response.expect("the job is there").status(),
        StatusCode::NO_CONTENT
    );
}

/// The next piece of a stream.
async fn next(body: &mut Body) -> Vec<u8> {
    let frame = body.frame().await.expect("the stream goes on");
    let data = frame.expect("nothing breaks").into_data();
    data.expect("an event is data").to_vec()
}

#[tokio::test(start_paused = true)]
async fn a_quiet_stream_sends_a_comment() {
    let response = followed(job(Behind::Silence), Some(FRAMES), None).await;
    let mut body = response.expect("the job is there").into_body();
    assert!(next(&mut body).await.starts_with(b"event: frame\n"));
    let second = Duration::from_secs(1);
    for _ in 0..3 {
        let early = time::timeout(KEEP_ALIVE_INTERVAL.saturating_sub(second), next(&mut body)).await;
        assert!(early.is_err(), "it is not time yet");
        let comment = time::timeout(2 * second, next(&mut body)).await;
        assert_eq!(comment.expect("it is time"), b":\n\n");
    }
}
