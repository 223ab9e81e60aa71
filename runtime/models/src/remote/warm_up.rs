//! Prompt cache warm-up: sends the first of several requests with a common prefix ahead of the others.
//!
//! A provider creates a cache entry only once a response has started. Without the warm-up, table rows or
//! subtasks that start together would each pay to write that entry.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{DeltaSink, ModelRequest};
use anthill_contracts::ports::tool::json_bytes;
use tokio::sync::watch;

/// Providers do not cache a prefix below about 1 000 tokens.
const PREFIX_BYTES_MIN: usize = 4096;

/// Maximum time that requests wait for the first one with the same prefix. By then the provider has processed
/// that prompt, even if the model is still reasoning.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The time for which providers keep an unused entry.
const CACHE_LIFETIME: Duration = Duration::from_mins(5);

/// Maximum number of prefixes that are remembered.
const PREFIXES_MAX: usize = 1024;

/// The recent prefixes of one provider, each with the time of its last use and whether its first response has started.
#[derive(Default)]
pub(super) struct WarmUps(Mutex<BTreeMap<Digest, (Duration, watch::Receiver<bool>)>>);

impl WarmUps {
    /// Waits until a request may be sent, and returns the delta sink to use for it. Requests with the same prompt
    /// prefix wait for the first of them, until its sink receives a delta or is dropped, or for at most `WAIT_MAX`.
    pub(super) async fn wait(&self, request: &ModelRequest, now: Duration, deltas: DeltaSink) -> DeltaSink {
        let Some(prefix) = prefix_hash(request) else {
            return deltas;
        };
        let mut started = {
            let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let is_cached = |used: Duration| now < used + CACHE_LIFETIME;
            let Some((used, started)) = recent.get_mut(&prefix).filter(|(used, _)| is_cached(*used)) else {
                if recent.len() >= PREFIXES_MAX {
                    recent.clear();
                }
                let (start, started) = watch::channel(false);
                recent.insert(prefix, (now, started));
                return Arc::new(move |delta| {
                    start.send_replace(true);
                    deltas(delta);
                });
            };
            *used = now;
            started.clone()
        };
        // Proceed whether the first request has started, ended or stalled.
        drop(tokio::time::timeout(WAIT_MAX, started.wait_for(|started| *started)).await);
        deltas
    }
}

/// Returns the hash of the prompt prefix that a task's first request shares with other requests. Returns `None`
/// if the prefix is too short to be cached.
fn prefix_hash(request: &ModelRequest) -> Option<Digest> {
    let [first] = &request.messages[..] else {
        return None;
    };
    let shared = first.text().get(..request.hints.shared_bytes?)?;
    let descriptions = request.tools.iter().map(|tool| tool.description.as_str());
    let texts = descriptions.chain([request.model.name(), &request.system, shared]);
    let schemas = request.tools.iter().map(|tool| json_bytes(&tool.schema));
    let bytes: usize = texts.clone().map(str::len).chain(schemas).sum();
    (bytes >= PREFIX_BYTES_MIN).then(|| Digest::of_parts(texts.map(str::as_bytes)))
}
