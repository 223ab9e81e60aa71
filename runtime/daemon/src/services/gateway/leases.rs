//! The task leases of one node: their tokens, the callers that hold them, and the cached responses to workers' messages.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_actors::inbox::{ResponseSlot, TaskInbox, lease_ended};
use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{NodeId, TenantId};
use anthill_contracts::job::protocol::ProgramMessage;
use anthill_contracts::ports::gateway::{MessageResponse, TaskMessage};
use anthill_contracts::ports::identity::{Caller, caller_id};

/// The number of responses that a lease caches for retries.
const CACHED_RESPONSES_MAX: usize = 128;

/// Maximum time that a request waits for its response. It is shorter than the idle timeout of proxies.
const RESPONSE_WAIT: Duration = Duration::from_secs(20);

/// The number of cleanup passes that an ended lease survives, so that it can still answer retries and report why it ended.
const RETENTION_SWEEPS: u8 = 3;

/// The number of cleanup passes that a suspended task's lease survives. It is high because the worker may not learn of the
/// suspension until its next heartbeat.
const SUSPENDED_RETENTION_SWEEPS: u8 = 60;

/// The node's leases, by token.
pub(super) struct Leases {
    node_id: NodeId,
    all: Mutex<BTreeMap<String, Lease>>,
}

struct Lease {
    owner: (String, TenantId),
    role: String,
    inbox: Arc<TaskInbox>,
    /// The latest messages by number, each with the digest of its content.
    messages: BTreeMap<u64, (Digest, ResponseSlot)>,
    /// The highest sequence number of a message whose cached response was evicted.
    last_evicted: u64,
    sweeps_since_end: u8,
}

pub(super) fn issuing_node(token: &str) -> Option<NodeId> {
    token.split_once('.')?.0.parse().ok()
}

fn lease_owner(caller: &Caller) -> (String, TenantId) {
    (caller_id(&caller.name).to_owned(), caller.acting_tenant())
}

fn invalid(message: &str) -> UserError {
    UserError::new(&codes::REQUEST_INVALID, message)
}

impl Lease {
    /// Queues a message unless its number was seen before, and returns the slot for its response.
    fn accept(
        &mut self,
        n: u64,
        message: Option<(Digest, &ProgramMessage)>,
    ) -> Result<ResponseSlot, UserError> {
        let renewed = self.inbox.renew();
        if n > 0 {
            self.inbox.mark_started();
        }
        let (digest, word) = match (n, message) {
            (0, None) => return renewed.map(|()| self.inbox.description()),
            (1.., Some(message)) => message,
            _ => {
                return Err(invalid(
                    "invalid `message`: number 0 has none, and every other number has one",
                ));
            }
        };
        match self.messages.get(&n) {
            Some((known, _)) if *known != digest => {
                return Err(invalid(&format!("number {n} was used for another message")));
            }
            // A cached response that tells the worker to run a step is invalid once the lease has ended.
            Some((_, slot)) if matches!(word, ProgramMessage::Step(_)) => {
                return renewed.map(|()| Arc::clone(slot));
            }
            Some((_, slot)) => return Ok(Arc::clone(slot)),
            None if n <= self.last_evicted => {
                return Err(invalid(&format!("the answer to message {n} is no longer stored")));
            }
            None => {}
        }
        let slot = self.inbox.push(word, None)?;
        self.messages.insert(n, (digest, Arc::clone(&slot)));
        if self.messages.len() > CACHED_RESPONSES_MAX
            && let Some((&oldest, _)) = self.messages.iter().find(|(_, (_, slot))| slot.initialized())
        {
            self.messages.remove(&oldest);
            self.last_evicted = self.last_evicted.max(oldest);
        }
        Ok(slot)
    }
}

impl Leases {
    pub(super) fn new(node_id: NodeId) -> Self {
        Self {
            node_id,
            all: Mutex::default(),
        }
    }

    /// Leases a task to `caller`, and returns the lease token.
    pub(super) fn grant(&self, caller: &Caller, role: &str, inbox: Arc<TaskInbox>) -> String {
        let token = format!("{}.{:032x}", self.node_id, crate::entropy::random());
        let lease = Lease {
            owner: lease_owner(caller),
            role: role.to_owned(),
            inbox,
            messages: BTreeMap::new(),
            last_evicted: 0,
            sweeps_since_end: 0,
        };
        self.lock().insert(token.clone(), lease);
        token
    }

    fn with_lease<T>(
        &self,
        caller: &Caller,
        token: &str,
        act: impl FnOnce(&mut Lease) -> Result<T, UserError>,
    ) -> Result<T, UserError> {
        let owner = lease_owner(caller);
        let mut all = self.lock();
        let lease = all.get_mut(token).filter(|lease| lease.owner == owner);
        act(lease.ok_or_else(|| lease_ended("this key holds no task with this token"))?)
    }

    /// Extends a lease, and returns its inbox.
    pub(super) fn renew(&self, caller: &Caller, token: &str) -> Result<Arc<TaskInbox>, UserError> {
        self.with_lease(caller, token, |lease| {
            lease.inbox.renew().map(|()| Arc::clone(&lease.inbox))
        })
    }

    /// Whether the task of an ended lease is expected to continue, for example because its node has stopped.
    pub(super) fn is_suspended(&self, caller: &Caller, token: &str) -> bool {
        let is_suspended = self.with_lease(caller, token, |lease| Ok(lease.inbox.is_suspended()));
        is_suspended.unwrap_or_else(|_| issuing_node(token).is_some_and(|node| node != self.node_id))
    }

    /// Handles a message at most once, and waits a limited time for its response.
    pub(super) async fn send(
        &self,
        caller: &Caller,
        message: TaskMessage,
    ) -> Result<MessageResponse, UserError> {
        let digest = |word| Digest::of(&serde_json::to_vec(word).unwrap_or_default());
        let word = message.message.as_ref().map(|word| (digest(word), word));
        let slot = self.with_lease(caller, &message.token, |lease| lease.accept(message.n, word))?;
        let TaskMessage { token, n, .. } = { message };
        let answer = tokio::time::timeout(RESPONSE_WAIT, slot.wait())
            .await
            .ok()
            .cloned();
        if n == 0 && answer.is_some() {
            self.renew(caller, &token)?.mark_started();
        }
        Ok(MessageResponse {
            pending: answer.is_none(),
            answer: answer.transpose()?.flatten(),
        })
    }

    /// Returns the tenant and role of each lease that has not ended.
    pub(super) fn active(&self) -> Vec<(TenantId, String)> {
        let all = self.lock();
        let open = all.values().filter(|lease| !lease.inbox.is_closed());
        open.map(|lease| (lease.owner.1.clone(), lease.role.clone()))
            .collect()
    }

    /// Removes the leases that ended several sweeps ago.
    pub(super) fn sweep(&self) {
        self.lock().retain(|_, lease| {
            lease.sweeps_since_end += u8::from(lease.inbox.is_closed());
            let kept = if lease.inbox.is_suspended() {
                SUSPENDED_RETENTION_SWEEPS
            } else {
                RETENTION_SWEEPS
            };
            lease.sweeps_since_end <= kept
        });
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Lease>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
