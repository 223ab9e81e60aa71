//! HTTP conventions that the server and its clients share.

use std::error::Error;
use std::net::IpAddr;

use anthill_contracts::codes::{self, Code};
use http::StatusCode;
use url::Url;

/// Returns the HTTP status for an error code. It is derived from the error's process exit code, except for the special cases
/// in this function. Only a bug in anthill is an internal server error.
pub fn http_status(code: &Code) -> StatusCode {
    let is = |others: &[&Code]| others.iter().any(|other| other.id == code.id);
    if is(&[&codes::CALLER_UNKNOWN]) {
        return StatusCode::UNAUTHORIZED;
    }
    if is(&[&codes::CALLER_REFUSED]) {
        return StatusCode::FORBIDDEN;
    }
    if is(&[&codes::FILE_TOO_LARGE]) {
        return StatusCode::PAYLOAD_TOO_LARGE;
    }
    if is(&[&codes::BLOB_NOT_FOUND]) {
        return StatusCode::NOT_FOUND;
    }
    if is(&[
        &codes::JOB_ENDED,
        &codes::UPGRADE_OPEN,
        &codes::ERASURE_BLOCKED,
        &codes::CALL_CLOSED,
        &codes::DATA_IN_USE,
        &codes::FENCED,
        &codes::LEASE_ENDED,
        &codes::ROLLOUT_STATE,
        &codes::SUBMISSION_DIFFERS,
    ]) {
        return StatusCode::CONFLICT;
    }
    if is(&[&codes::BUDGET_SPENT]) {
        return StatusCode::PAYMENT_REQUIRED;
    }
    if is(&[&codes::TENANT_LIMIT]) {
        return StatusCode::TOO_MANY_REQUESTS;
    }
    if is(&[&codes::KNOWLEDGE_AWAY]) {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    if is(&[&codes::SERVER_AWAY]) {
        return StatusCode::GATEWAY_TIMEOUT;
    }
    if is(&[&codes::DISK_FULL, &codes::TENANT_FULL]) {
        return StatusCode::INSUFFICIENT_STORAGE;
    }
    match code.exit {
        // Exit code 5 means that the job named a model that is unknown or has no key or price, which is
        // rejected before any call.
        2 | 5 => StatusCode::BAD_REQUEST,
        6 => StatusCode::NOT_FOUND,
        // The job's outcome conflicts with the request.
        1 | 3 => StatusCode::CONFLICT,
        // A problem with the disk, a system limit or the daemon, which is transient or needs an operator.
        4 | 7 | 130 => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Whether a URL's host is `localhost` or a loopback address.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let address = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

/// Parses a URL that cannot be impersonated in transit: HTTPS, or HTTP on a loopback address.
pub fn secure_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok();
    let is_safe = |url: &Url| url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url));
    url.filter(is_safe).ok_or_else(|| {
        format!("invalid address `{text}`: expected `https://...`, or `http://...` on this machine")
    })
}

/// Returns the message of an error's root cause, which usually comes from the operating system.
pub fn root_cause(error: &dyn Error) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}
