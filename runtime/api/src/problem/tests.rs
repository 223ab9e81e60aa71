//! Tests that each error code has an HTTP status, and that a problem names who must act.

use super::*;
use crate::testing::Answered;

fn problem(code: &'static Code) -> UserError {
    UserError::new(code, "it went wrong")
}

async fn told(code: &'static Code) -> Answered {
    Answered::of(Problem(problem(code)).into_response()).await
}

#[test]
fn only_a_defect_is_an_internal_error() {
    for code in codes::ALL {
        let is_internal = http_status(code) == StatusCode::INTERNAL_SERVER_ERROR;
        assert_eq!(is_internal, code.id == codes::DEFECT.id, "{}", code.id);
    }
}

#[tokio::test]
async fn a_problem_includes_code_remedy_and_source() {
    for (code, status, source) in [
        (&codes::JOB_NOT_FOUND, 404, "request"),
        (&codes::BUNDLE_INVALID, 400, "bundle"),
        (&codes::KEY_MISSING, 400, "provider"),
        (&codes::DISK_FULL, 507, "anthill"),
        (&codes::DEFECT, 500, "anthill"),
    ] {
        let answered = told(code).await;
        assert_eq!(answered.headers[CONTENT_TYPE], PROBLEM_JSON);
        assert_eq!(answered.status.as_u16(), status, "{}", code.id);
        let expected = serde_json::json!({
            "type": format!("urn:anthill:{}", code.id),
            "title": code.title,
            "status": status,
            "detail": problem(code).for_callers().message,
            "code": code.id,
            "remedy": code.remedy,
            "source": source,
        });
        assert_eq!(answered.json(), expected);
    }
}

#[tokio::test]
async fn transient_errors_have_retry_after() {
    for (code, comes_back) in [
        (&codes::SERVER_BUSY, true),
        (&codes::KNOWLEDGE_AWAY, true),
        (&codes::STORE_STOPPED, false),
        (&codes::JOB_ENDED, false),
    ] {
        let headers = told(code).await.headers;
        assert_eq!(headers.contains_key(RETRY_AFTER), comes_back, "{}", code.id);
    }
}

#[tokio::test]
async fn an_unknown_caller_gets_www_authenticate() {
    let headers = told(&codes::CALLER_UNKNOWN).await.headers;
    assert_eq!(headers[WWW_AUTHENTICATE], "Bearer");
}

#[tokio::test]
async fn status_override_applies_to_response_and_body() {
    let problem = Problem::rejected(StatusCode::METHOD_NOT_ALLOWED, "use GET");
    let answered = Answered::of(problem.with_status(StatusCode::METHOD_NOT_ALLOWED)).await;
    assert_eq!(answered.status, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(answered.json()["status"], 405);
    assert_eq!(answered.json()["code"], codes::REQUEST_INVALID.id);
}
