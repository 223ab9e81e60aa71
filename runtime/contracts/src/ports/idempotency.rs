//! Stored responses to requests with an idempotency key, so that a caller that retries a request receives the same
//! response.

use serde::{Deserialize, Serialize};

use crate::codes;
use crate::digest::Digest;
use crate::fault::UserError;
use crate::id::TenantId;
use crate::ports::identity::{Caller, caller_id};
use crate::ports::services::PortFuture;

/// Maximum length of an idempotency key, in characters.
pub const KEY_CHARS_MAX: usize = 200;

/// Checks that an idempotency key consists of 1 to [`KEY_CHARS_MAX`] visible ASCII characters, so that a person can
/// distinguish it from other keys.
pub fn check_key(key: &str) -> Result<(), UserError> {
    if (1..=KEY_CHARS_MAX).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    let message = format!("invalid idempotency key: expected 1 to {KEY_CHARS_MAX} visible ASCII characters");
    Err(UserError::new(&codes::REQUEST_INVALID, message))
}

/// An idempotency key with its namespace. Each caller has a separate namespace for each tenant that it acts for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestKey {
    /// The caller's tenant; `None` if it has access to all tenants.
    pub tenant: Option<TenantId>,
    /// The caller's ID.
    pub caller: String,
    pub key: String,
}

impl RequestKey {
    /// Validates `key` and scopes it to `caller`.
    pub fn of(caller: &Caller, key: &str) -> Result<Self, UserError> {
        check_key(key)?;
        Ok(Self {
            tenant: caller.tenant.clone(),
            caller: caller_id(&caller.name).to_owned(),
            key: key.to_owned(),
        })
    }
}

/// A stored HTTP response. Add fields only at the end, with a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotentResponse {
    /// The hash of the request.
    pub asked: Digest,
    /// The HTTP status code.
    pub status: u16,
    pub content_type: Option<String>,
    pub body: String,
}

impl IdempotentResponse {
    /// Maximum size of a stored response body, in bytes.
    pub const BODY_BYTES_MAX: usize = 60 * 1024;
}

/// The outcome of claiming a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyClaim {
    /// The caller must run the request, and then call `keep` or `forget`.
    Granted,
    /// Another node is running a request with this key.
    InFlight,
    /// An earlier request with this key received this response.
    Answered(IdempotentResponse),
}

/// Stores the responses to idempotent requests for one day.
pub trait IdempotencyStore: Send + Sync {
    /// Claims a key, so that other nodes do not run the same request. The caller must exclude concurrent
    /// requests on its own node.
    ///
    /// If the daemon dies before the request ends, retries receive the `interrupted` response, or run again if that is
    /// `None`.
    fn claim(&self, key: RequestKey, interrupted: Option<IdempotentResponse>) -> PortFuture<'_, KeyClaim>;

    /// Stores the response that is about to be sent for `key`. Returns once it is durable.
    fn keep(&self, key: RequestKey, given: IdempotentResponse) -> PortFuture<'_, ()>;

    /// Releases a claim without storing a response.
    fn forget(&self, key: RequestKey) -> PortFuture<'_, ()>;
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{IdempotencyStore as GivenAnswers, IdempotentResponse as GivenAnswer};

#[cfg(test)]
mod tests;
