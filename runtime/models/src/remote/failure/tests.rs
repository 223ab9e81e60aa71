//! Tests of classifying provider errors.

use std::time::Duration;

use anthill_contracts::fault::FaultKind;
use reqwest::StatusCode;
use serde_json::{Value, json};

use super::FailureKind::{Account, Filtered, Key, ModelMissing, Refused, TooLong, Transient, WrongEndpoint};
use super::{
    AttemptFailure, CODE_BYTES_MAX, DETAIL_CHARS_MAX, FailureKind, ProviderErrorBody, is_code,
    truncate_detail,
};

fn of(status: u16, body: &str) -> AttemptFailure {
    let status = StatusCode::from_u16(status).expect("a status");
    AttemptFailure::from_status(status, &ProviderErrorBody::from_body(body))
}

fn within(error: &Value) -> AttemptFailure {
    AttemptFailure::from_inline_error(
        &ProviderErrorBody::from_value(error, true).expect("said to be an error"),
    )
}

#[test]
fn each_status_maps_to_one_failure_kind() {
    for status in [408, 409, 425, 429, 500, 502, 503, 504, 529] {
        let failure = of(status, "");
        assert!(failure.is_retryable(), "{status}");
        assert_eq!(failure.into_error("p", "m", 2).fault(), FaultKind::Transient);
    }
    for (status, kind) in [
        (301, WrongEndpoint),
        (400, Refused),
        (401, Key),
        (402, Account),
        (403, Account),
        (404, WrongEndpoint),
        (405, WrongEndpoint),
        (407, WrongEndpoint),
        (413, TooLong),
        (422, Refused),
        (501, WrongEndpoint),
    ] {
        let failure = of(status, "");
        assert_eq!(failure.kind, kind, "{status}");
        assert!(!failure.is_retryable(), "{status}");
    }
}

#[test]
fn codes_override_statuses_and_messages_are_the_fallback() {
    let check = |status: u16, error: Value, kind: FailureKind| {
        let body = json!({ "error": error }).to_string();
        assert_eq!(of(status, &body).kind, kind, "{status} {body}");
    };
    check(
        429,
        json!({"code": "insufficient_quota", "message": "m"}),
        Account,
    );
    check(
        429,
        json!({"type": "billing_hard_limit_reached", "message": "m"}),
        Account,
    );
    check(
        429,
        json!({"code": "rate_limit_exceeded", "message": "too many tokens per minute"}),
        Transient,
    );
    check(
        429,
        json!({"message": "You exceeded your current quota."}),
        Account,
    );
    check(
        403,
        json!({"code": "unsupported_country_region_territory", "message": "m"}),
        Account,
    );
    check(403, json!({"code": "invalid_api_key", "message": "m"}), Key);
    check(
        403,
        json!({"message": "the API key has been revoked: invalid key"}),
        Key,
    );
    check(
        400,
        json!({"type": "invalid_request_error", "message": "Your credit balance is too low"}),
        Account,
    );
    check(
        400,
        json!({"code": "context_length_exceeded", "message": "m"}),
        TooLong,
    );
    check(
        400,
        json!({"message": "This model's maximum context length is 8192 tokens"}),
        TooLong,
    );
    check(
        500,
        json!({"message": "the request exceeds the available context size"}),
        TooLong,
    );
    check(503, json!({"message": "billing system down"}), Transient);
    check(400, json!({"code": "content_filter", "message": "m"}), Filtered);
    check(403, json!({"type": "moderation_error", "message": "m"}), Filtered);
    check(
        400,
        json!({"message": "blocked by our content management policy"}),
        Filtered,
    );
    check(
        404,
        json!({"code": "model_not_found", "message": "m"}),
        ModelMissing,
    );
    check(
        404,
        json!({"message": "model \"x\" not found, try pulling it first"}),
        ModelMissing,
    );
    check(
        400,
        json!({"message": "unknown parameter", "type": "invalid_request_error"}),
        Refused,
    );
}

/// Checks what errors under these statuses mean, each as its provider writes it.
#[track_caller]
fn check_all(kind: FailureKind, errors: &[(u16, Value)]) {
    for (status, body) in errors {
        assert_eq!(of(*status, &body.to_string()).kind, kind, "{status} {body}");
    }
}

/// One document that a filter flagged was taken for the account, and stopped the whole job for good.
#[test]
fn content_filtering_is_not_an_account_error() {
    check_all(
        Filtered,
        &[
            (
                403,
                json!({"error": {"code": 403, "message": "m requires moderation on X. Your input was flagged for \"violence\"."}}),
            ),
            (
                403,
                json!({"error": {"code": 403, "message": "not let through", "metadata": {"reasons": ["violence"]}}}),
            ),
            (
                403,
                json!({"code": "The caller does not have permission to execute the specified operation",
                    "error": "Content violates usage guidelines. Failed check: SAFETY_CHECK_TYPE_BIO"}),
            ),
            (400, json!({"error": {"message": "Content Exists Risk"}})),
            (
                400,
                json!({"error": {"code": "invalid_prompt", "message": "Your prompt was flagged: see our usage policy."}}),
            ),
        ],
    );
    check_all(
        Account,
        &[(
            403,
            json!({"error": {"message": "Your account was suspended for requests against our usage policies."}}),
        )],
    );
}

/// A job waited for ever for a request to fit that no minute would let through.
#[test]
fn request_larger_than_the_rate_limit_is_too_long() {
    let limit = |asked: &str| format!("Rate limit reached for m on tokens per min (TPM): {asked}.");
    check_all(
        TooLong,
        &[
            (
                429,
                json!({"error": {"code": "rate_limit_exceeded", "message": "Request too large for m. The input or output tokens must be reduced."}}),
            ),
            (
                429,
                json!({"error": {"type": "tokens", "message": limit("Limit 30000, Requested 40100")}}),
            ),
            (
                429,
                json!({"error": {"message": limit("Limit: 30,000, Used: 0, Requested: 40,100")}}),
            ),
        ],
    );
    check_all(
        Transient,
        &[
            (
                429,
                json!({"error": {"message": limit("Limit 12,000, Used 11542, Requested 985")}}),
            ),
            (
                429,
                json!({"error": {"message": limit("Limit 12000, Requested 12000")}}),
            ),
        ],
    );
}

/// A minute's limit was taken for an empty account, because its words lead to the page about bills.
#[test]
fn rate_limit_that_mentions_billing_is_transient() {
    let quota = "You exceeded your current quota, please check your plan and billing details.";
    let retry = json!([{"@type": "google.rpc.RetryInfo", "retryDelay": "1.5s"}]);
    let gemini =
        json!([{"error": {"code": 429, "message": quota, "status": "RESOURCE_EXHAUSTED", "details": retry}}]);
    assert_eq!(
        of(429, &gemini.to_string()).retry_after(),
        Some(Duration::from_millis(1500))
    );
    check_all(
        Transient,
        &[
            (429, gemini),
            (
                429,
                json!({"error": {"code": "rate_limit_exceeded", "message": "Slow down. Upgrade at https://x.example/settings/billing"}}),
            ),
            (
                429,
                json!({"error": {"message": format!("{quota} Please retry in 1.07s.")}}),
            ),
            (
                400,
                json!({"error": {"type": "ThrottlingException", "message": "Too many tokens"}}),
            ),
        ],
    );
    check_all(
        Account,
        &[
            (
                429,
                json!({"error": {"code": "insufficient_quota", "message": quota}}),
            ),
            (429, json!({"error": {"message": quota}})),
            (
                429,
                json!({"error": {"message": "Your account is suspended", "type": "exceeded_current_quota_error"}}),
            ),
        ],
    );
    let waits = "An error occurred (ThrottlingException): Too many tokens, please wait before trying again.";
    assert_eq!(within(&json!({ "message": waits })).kind, Transient);
}

/// Trouble with the account was told as the failure of one document after the other.
#[test]
fn account_errors_are_recognized_in_bad_requests() {
    let invalid = |message: &str| json!({"error": {"type": "invalid_request_error", "message": message}});
    check_all(
        Account,
        &[
            (400, invalid("You have reached your specified API usage limits.")),
            (400, invalid("This organization has been disabled.")),
            (400, invalid("User location is not supported for the API use.")),
            (422, json!({"detail": "Inactive subscription"})),
            (
                400,
                json!({"error": {"message": "Max budget: 10.0", "type": "budget_exceeded", "code": "400"}}),
            ),
        ],
    );
    let reason = json!([{"@type": "google.rpc.ErrorInfo", "reason": "API_KEY_INVALID"}]);
    check_all(
        Key,
        &[
            (
                400,
                json!([{"error": {"code": 400, "message": "m", "status": "INVALID_ARGUMENT", "details": reason}}]),
            ),
            (400, invalid("API key not valid. Please pass a valid API key.")),
            (400, invalid("Please pass a valid API key")),
            (
                400,
                invalid("The security token included in the request is expired"),
            ),
            (
                401,
                invalid("Incorrect API key provided: find yours at https://x.example/account/api-keys"),
            ),
        ],
    );
    check_all(
        ModelMissing,
        &[
            (
                404,
                json!({"error": {"code": "DeploymentNotFound", "message": "It does not exist."}}),
            ),
            (400, invalid("acme/m-1 is not a valid model ID")),
            (400, json!({"error": {"type": "ModelNotFound", "message": "m"}})),
        ],
    );
    // The account is only named there, and another sentence says what is wrong.
    check_all(
        Refused,
        &[(
            400,
            invalid("The field `tide` is invalid. Ask your account manager."),
        )],
    );
}

#[test]
fn error_messages_are_found_in_all_common_shapes() {
    let check = |body: &str, message: &str, kind: &str| {
        let said = ProviderErrorBody::from_body(body);
        assert_eq!(
            (said.message.as_str(), said.kind.as_str()),
            (message, kind),
            "{body}"
        );
    };
    check(
        r#"{"error": {"message": "a\n b", "type": "t", "code": "c"}}"#,
        "a b",
        "c",
    );
    check(
        r#"{"error": {"message": "a", "type": "t", "code": "429"}}"#,
        "a",
        "t",
    );
    check(
        r#"{"type": "error", "error": {"type": "t", "message": "a"}}"#,
        "a",
        "t",
    );
    check(r#"{"error": "a"}"#, "a", "");
    check(r#"{"error": "a", "code": "c"}"#, "a", "c");
    check(r#"{"detail": "a"}"#, "a", "");
    check(r#"{"message": "a"}"#, "a", "");
    check(r#"{"errors": [{"message": "a", "code": 7}]}"#, "a", "");
    check(
        r#"[{"error": {"message": "a", "status": "NOT_FOUND"}}]"#,
        "a",
        "NOT_FOUND",
    );
    check(r#"{"object": "error", "message": "a", "code": 40303}"#, "a", "");
    check(
        r#"{"error": {"message": "Provider returned error", "metadata": {"raw": "b"}}}"#,
        "Provider returned error: b",
        "",
    );
    check(r#"{"error_code": 17, "error_msg": "a"}"#, "a", "");
    check(r#"{"text": "a", "error_code": 50002}"#, "a", "");
    check("data: {\"error\": \"a\"}\n\n", "a", "");
    check("<html>\n a </html>", "<html> a </html>", "");
    check(r#"{"error": {"odd": 1}}"#, r#"{"odd":1}"#, "");
}

#[test]
fn a_normal_response_is_not_an_error() {
    for answer in [
        json!({"choices": [], "error": null}),
        json!({"choices": [{"delta": {}}], "error": {}}),
        json!({"type": "message_start", "message": {"usage": {}}}),
        json!({"type": "ping", "message": "still here"}),
        json!({"id": "x", "usage": {"prompt_tokens": 1}}),
        json!({"base_resp": {"status_code": 0, "status_msg": ""}, "choices": []}),
        json!({"text": "more", "error_code": 0}),
    ] {
        assert_eq!(ProviderErrorBody::from_value(&answer, false), None, "{answer}");
    }
}

#[test]
fn an_embedded_error_keeps_its_status() {
    assert_eq!(within(&json!({"code": "401", "message": "m"})).kind, Key);
    assert_eq!(within(&json!({"code": 503, "message": "m"})).kind, Transient);
    assert_eq!(
        within(&json!({"type": "overloaded_error", "message": "m"})).kind,
        Transient
    );
    assert_eq!(within(&json!({"code": 400, "message": "m"})).kind, Refused);
    assert_eq!(
        within(&json!(null)).kind,
        Transient,
        "nothing said is nothing known"
    );
    assert_eq!(
        within(&json!({"code": 429, "message": "m", "type": "t"})).to_string(),
        "the response contains an error (code 429): m (t)"
    );
}

#[test]
fn messages_are_truncated_at_char_boundaries() {
    assert_eq!(truncate_detail("short"), "short");
    let short = truncate_detail(&"漢".repeat(DETAIL_CHARS_MAX + 5));
    assert_eq!(short.chars().count(), DETAIL_CHARS_MAX + 1);
    assert!(short.ends_with('…'));
}

#[test]
fn an_outline_omits_the_providers_message() {
    let said = r#"{"error": {"message": "cannot read: my secret plan"}}"#;
    assert_eq!(of(503, said).summary(), "HTTP 503");
    assert_eq!(of(401, said).summary(), "HTTP 401");
    let overloaded = within(&json!({"type": "overloaded_error", "message": "my secret plan"}));
    assert_eq!(overloaded.summary(), "the response contains an error");
    let coded = within(&json!({"code": 529, "message": "my secret plan"}));
    assert_eq!(coded.summary(), "the response contains an error (code 529)");
}

#[test]
fn confidential_input_is_not_echoed_in_errors() {
    let said =
        ProviderErrorBody::from_body(r#"{"error": {"message": "bad text: my secret", "code": "bad_input"}}"#)
            .without_message();
    assert_eq!(
        AttemptFailure::from_status(StatusCode::BAD_REQUEST, &said).to_string(),
        "HTTP 400: bad_input"
    );
    let said =
        ProviderErrorBody::from_body(r#"{"error": {"message": "m", "code": "my secret"}}"#).without_message();
    assert_eq!(
        AttemptFailure::from_status(StatusCode::BAD_REQUEST, &said).to_string(),
        "HTTP 400"
    );
}

/// An account is flagged in the words that documents are, and the job of such an account ended for good.
#[test]
fn a_flagged_account_is_not_content_filtering() {
    let flagged = "Your account was flagged for potential abuse. If you feel this is an error, contact us";
    let restricted = "Your organization was restricted by our moderation team";
    let terminated = json!({"code": "access_terminated", "message": "a violation of our usage policies"});
    let errors = [
        (403, json!({ "message": flagged })),
        (403, json!({ "message": restricted })),
        (403, terminated),
    ];
    check_all(Account, &errors);
}

#[test]
fn an_overlong_name_is_not_an_error_code() {
    let longest = format!("a_{}", "b".repeat(CODE_BYTES_MAX - 2));
    assert!(is_code(&longest));
    assert!(!is_code(&format!("{longest}b")));
}

#[test]
fn a_spend_cap_is_not_a_rate_limit() {
    let limited = |message: &str, details: Value| {
        (
            429,
            json!({"type": "error", "error": {"type": "rate_limit_error", "message": message, "details": details}}),
        )
    };
    check_all(
        Account,
        &[
            limited("m", json!({"error_code": "enforced_spend_limit_reached"})),
            limited("Your project has exceeded its monthly spending cap.", Value::Null),
        ],
    );
    check_all(
        Transient,
        &[
            limited("m", json!({"error_code": null})),
            limited("Your monthly plan allows 50 requests per minute.", Value::Null),
        ],
    );
}

#[test]
fn an_error_at_the_top_level_of_an_event_is_found() {
    for (event, kind) in [
        (
            json!({"object": "error", "message": "m", "type": "BadRequestError", "code": 400}),
            Refused,
        ),
        (
            json!({"type": "error", "code": "context_length_exceeded", "message": "m", "param": null}),
            TooLong,
        ),
        (json!({"type": "ThrottlingException", "message": "m"}), Transient),
        (json!({"choices": [], "message": "m", "code": 402}), Account),
        (json!({"message": "m"}), Transient),
    ] {
        let failure =
            ProviderErrorBody::from_value(&event, false).map(|said| AttemptFailure::from_inline_error(&said));
        assert_eq!(failure.map(|failure| failure.kind), Some(kind), "{event}");
    }
}

#[test]
fn final_codes_within_a_stream_are_not_retried() {
    for (code, kind) in [
        ("misalignment_policy_violation", Filtered),
        ("data_residency_mismatch", Refused),
        ("invalid_base64_image", Refused),
        ("image_parse_error", Refused),
        ("image_too_small", Refused),
        ("empty_image_file", Refused),
        ("image_file_not_found", Refused),
        ("unsupported_image_media_type", Refused),
        ("failed_to_download_image", Refused),
        ("server_error", Transient),
        ("vector_store_timeout", Transient),
    ] {
        let failure = within(&json!({"error": {"code": code, "message": "m"}}));
        assert_eq!(failure.kind, kind, "{code}");
    }
}
