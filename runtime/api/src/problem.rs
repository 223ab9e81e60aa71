//! Errors as HTTP responses: a problem document (RFC 9457) with the stable code and the party that must act.
//!
//! Details of problems with the host machine are only for the log and for the daemon's owner, who connects
//! over the socket. Every response is therefore built in redacted form, and carries the full error as an
//! extension until the caller is known. A code path that forgets to restore the full error leaks nothing.

use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
pub use anthill_endpoint::http::http_status;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

/// Transient errors, after which the same request may be retried.
static TRANSIENT_CODES: [&Code; 8] = [
    &codes::DESCRIPTORS_EXHAUSTED,
    &codes::ISSUER_AWAY,
    &codes::KNOWLEDGE_AWAY,
    &codes::SERVER_BUSY,
    &codes::STORE_BUSY,
    &codes::DATABASE_UNAVAILABLE,
    &codes::OWNER_CHANGED,
    &codes::TENANT_LIMIT,
];

/// The value of `Retry-After` for a transient error.
const RETRY_AFTER_SECONDS: u64 = 2;

/// The cluster errors after which a request may still have taken effect.
pub(crate) static UNCERTAIN_CODES: [&Code; 2] = [&codes::DATABASE_UNAVAILABLE, &codes::OWNER_CHANGED];

/// A response extension that marks an error as one of `UNCERTAIN_CODES`.
#[derive(Clone)]
pub(crate) struct UncertainOutcome;

/// The party that must act to fix the problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Source")]
pub(crate) enum ProblemSource {
    /// The caller: the request cannot be processed as sent.
    Request,
    /// The author of the bundle: its files or its programs.
    Bundle,
    /// A model provider, or the account with it.
    Provider,
    /// The operator of the daemon.
    Anthill,
}

/// The body of every error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ProblemBody {
    /// The problem type: `urn:anthill:` followed by the code.
    #[serde(rename = "type")]
    pub(crate) kind: String,
    /// A short summary of the problem type.
    pub(crate) title: String,
    /// The HTTP status code.
    pub(crate) status: u16,
    /// A one-line description of the problem.
    pub(crate) detail: String,
    /// The stable error code, such as `AH0401`. `anthill explain CODE` describes it.
    pub(crate) code: String,
    /// A one-line suggested fix.
    pub(crate) remedy: String,
    /// The party that must act to fix the problem.
    pub(crate) source: ProblemSource,
}

/// An error that converts into a problem document response.
#[derive(Debug)]
pub(crate) struct Problem(pub(crate) UserError);

impl Problem {
    /// Creates the error for an invalid request. A request that is too large gets its own code.
    pub(crate) fn rejected(status: StatusCode, detail: &str) -> Self {
        let code = match status {
            StatusCode::PAYLOAD_TOO_LARGE => &codes::FILE_TOO_LARGE,
            _ => &codes::REQUEST_INVALID,
        };
        Self(UserError::new(code, detail))
    }

    /// Builds the response with an explicit status, which can be more specific than the one for its code.
    pub(crate) fn with_status(self, status: StatusCode) -> Response {
        let Self(error) = self;
        if status == StatusCode::INTERNAL_SERVER_ERROR {
            tracing::error!(
                code = error.code.id,
                detail = error.message,
                "a request failed with an internal error"
            );
        }
        let told = redact_error(&error);
        let is_all = told == error;
        let mut response = Self::build_response(told, status);
        if !is_all {
            response.extensions_mut().insert(UnredactedError(error));
        }
        response
    }

    fn build_response(UserError { code, message }: UserError, status: StatusCode) -> Response {
        let body = ProblemBody {
            kind: format!("urn:anthill:{}", code.id),
            title: code.title.to_owned(),
            status: status.as_u16(),
            detail: message,
            code: code.id.to_owned(),
            remedy: code.remedy.to_owned(),
            source: problem_source(code, status),
        };
        let body = serde_json::to_vec(&body).expect("texts and a number are JSON");
        let kind = (CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        let mut response = (status, [kind], body).into_response();
        if is_one_of(code, &TRANSIENT_CODES) {
            let wait = HeaderValue::from(RETRY_AFTER_SECONDS);
            response.headers_mut().insert(RETRY_AFTER, wait);
        }
        if is_one_of(code, &UNCERTAIN_CODES) {
            response.extensions_mut().insert(UncertainOutcome);
        }
        if status == StatusCode::UNAUTHORIZED {
            let scheme = HeaderValue::from_static("Bearer");
            response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
        }
        response
    }
}

/// A response extension with the full error, present if the body was redacted.
#[derive(Clone)]
struct UnredactedError(UserError);

/// Restores the full error in a response to the daemon's owner.
pub(crate) fn unredact(mut answer: Response) -> Response {
    match answer.extensions_mut().remove::<UnredactedError>() {
        Some(UnredactedError(error)) => Problem::build_response(error, answer.status()),
        None => answer,
    }
}

/// Redacts an error for callers other than the owner, and logs the full error.
pub(crate) fn redact_error(error: &UserError) -> UserError {
    let told = error.clone().for_callers();
    // A stopped store has already logged its reason, and every later request would repeat it.
    if told != *error && !is_one_of(error.code, &[&codes::STORE_STOPPED, &codes::JOURNAL_GONE]) {
        tracing::warn!(
            code = error.code.id,
            detail = error.message,
            "a request failed because of a problem on this machine"
        );
    }
    told
}

/// Returns the problem document of an error, for a caller who does not own the daemon.
pub fn problem_response(error: UserError) -> Response {
    Problem(error).into_response()
}

impl From<UserError> for Problem {
    fn from(error: UserError) -> Self {
        Self(error)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = http_status(self.0.code);
        self.with_status(status)
    }
}

fn is_one_of(code: &Code, others: &[&Code]) -> bool {
    others.iter().any(|other| other.id == code.id)
}

fn problem_source(code: &Code, status: StatusCode) -> ProblemSource {
    if code.id == codes::BUNDLE_INVALID.id {
        return ProblemSource::Bundle;
    }
    match (code.exit, status) {
        (5, _) => ProblemSource::Provider,
        (_, status) if status.is_client_error() => ProblemSource::Request,
        _ => ProblemSource::Anthill,
    }
}

#[cfg(test)]
mod tests;
