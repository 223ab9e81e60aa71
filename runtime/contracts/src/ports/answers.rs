//! Answers that were given to requests with an idempotency key: a caller that has not heard one sends its request again, and
//! hears the same.

use serde::{Deserialize, Serialize};

use crate::codes;
use crate::digest::Digest;
use crate::fault::UserError;
use crate::id::TenantId;
use crate::ports::colony::Answer;
use crate::ports::identity::{Caller, caller_id};

/// Most characters of an idempotency key.
pub const KEY_CHARS_MAX: usize = 200;

/// Refuses an idempotency key that could not be told from another one by a person.
pub fn check_key(key: &str) -> Result<(), UserError> {
    if (1..=KEY_CHARS_MAX).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    let message = format!("invalid idempotency key: expected 1 to {KEY_CHARS_MAX} visible ASCII characters");
    Err(UserError::new(&codes::REQUEST_INVALID, message))
}

/// A key with those who use it: each caller has keys of its own, for each tenant in whose name it acts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestKey {
    /// The tenant; `None` for all.
    pub tenant: Option<TenantId>,
    /// The name of the caller.
    pub caller: String,
    /// The key.
    pub key: String,
}

impl RequestKey {
    /// The key of a caller.
    pub fn of(caller: &Caller, key: &str) -> Result<Self, UserError> {
        check_key(key)?;
        Ok(Self {
            tenant: caller.tenant.clone(),
            caller: caller_id(&caller.name).to_owned(),
            key: key.to_owned(),
        })
    }
}

/// An answer as it was given. Fields are only ever added at the end, with a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenAnswer {
    /// The hash of the request.
    pub asked: Digest,
    /// Its status, as HTTP numbers it.
    pub status: u16,
    /// The content type of its body.
    pub content_type: Option<String>,
    /// Its body.
    pub body: String,
}

impl GivenAnswer {
    /// Most bytes of a body that is kept.
    pub const BODY_BYTES_MAX: usize = 60 * 1024;
}

/// The outcome of claiming a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyClaim {
    /// The caller runs the request, and then calls `keep` or `forget`.
    Granted,
    /// Another node is running a request with this key.
    InFlight,
    /// An earlier request got this answer.
    Answered(GivenAnswer),
}

/// Keeps answers for a day.
pub trait GivenAnswers: Send + Sync {
    /// Claims a key against other nodes; the caller excludes its own node's requests. If the daemon dies before the request ends,
    /// retries get the answer `interrupted`, or run again if there is none.
    fn claim(&self, key: RequestKey, interrupted: Option<GivenAnswer>) -> Answer<'_, KeyClaim>;

    /// Keeps the answer that is about to be given under a key. Answers when that is durable.
    fn keep(&self, key: RequestKey, given: GivenAnswer) -> Answer<'_, ()>;

    /// Releases a claim without an answer.
    fn forget(&self, key: RequestKey) -> Answer<'_, ()>;
}

#[cfg(test)]
mod tests;
