//! What later requests may refer to without sending it: items of earlier responses, and the state that providers want back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::job::protocol::{Earlier, Question, Reply, RequestedCall};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum size of all entries. The oldest are forgotten first.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// The size that an entry is assumed to have beside its texts.
const ENTRY_BYTES: usize = 128;

/// The recent entries of one server. Clones share them.
#[derive(Clone, Default)]
pub struct Memory(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    values: BTreeMap<String, Arc<str>>,
    order: VecDeque<(String, usize)>,
    bytes: usize,
}

/// The entries that one tenant can see.
#[derive(Clone)]
pub struct ScopedMemory(Memory, String);

/// Returns an id that no other response has.
pub(crate) fn new_id() -> String {
    let keyed = RandomState::new();
    format!("{:016x}{:016x}", keyed.hash_one(0), keyed.hash_one(1))
}

impl Memory {
    /// Returns the entries of a tenant.
    pub fn of(&self, tenant: &str) -> ScopedMemory {
        ScopedMemory(self.clone(), tenant.to_owned())
    }
}

impl ScopedMemory {
    pub(crate) fn keep(&self, id: &str, value: &impl Serialize) {
        let (key, value) = (
            format!("{} {id}", self.1),
            serde_json::to_string(value).unwrap_or_default(),
        );
        let bytes = ENTRY_BYTES + 2 * key.len() + value.len();
        let mut entries = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.values.insert(key.clone(), value.into());
        entries.order.push_back((key, bytes));
        entries.bytes += bytes;
        while entries.bytes > BYTES_MAX
            && let Some((oldest, bytes)) = entries.order.pop_front()
        {
            entries.values.remove(&oldest);
            entries.bytes -= bytes;
        }
    }

    pub(crate) fn find<T: DeserializeOwned>(&self, id: &str) -> Option<T> {
        let entries = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        let value = Arc::clone(entries.values.get(&format!("{} {id}", self.1))?);
        drop(entries);
        serde_json::from_str(&value).ok()
    }

    pub(crate) fn keep_state(&self, reply: &Reply) {
        if let Some((call, state)) = reply.calls.first().zip(reply.state.as_ref()) {
            self.keep(&format!("state {}", call.id), &(&reply.calls, state));
        }
    }

    /// Adds the state of each earlier response. Some servers number their calls from 0, so the calls must be equal too.
    pub(crate) fn restore_states(&self, question: &mut Question) {
        let mut restored = BTreeSet::new();
        for turn in question.before.iter_mut().rev() {
            if let Earlier::Called { calls, state, .. } = turn
                && let Some(first) = calls.first()
                // Or a small request could repeat one large state without limit.
                && restored.insert(first.id.clone())
                && let Some((known, kept)) =
                    self.find::<(Vec<RequestedCall>, _)>(&format!("state {}", first.id))
                && known == *calls
            {
                *state = Some(kept);
            }
        }
    }
}
