//! Prefix affinity: routes requests that share a long prefix to the same server and slot, whose KV cache may still hold
//! it.
//!
//! The choice depends only on a hash of the prefix, so all nodes of a cluster agree without coordination.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::model::{Message, ModelRequest};

use crate::config::ProviderConfig;

/// The number of leading prompt bytes (about 1,000 tokens) that select the server and slot. A shorter prompt
/// needs no affinity, because it is cheap to evaluate again.
const PREFIX_BYTES: usize = 4096;

/// Maximum number of requests in flight per `ServerPlacement`. Further requests spill over to the next server
/// or slot, so that a large `map` node still uses every slot.
const QUEUE_MAX: usize = 8;

/// The time for which a server is avoided after a failure.
const FAILURE_COOLDOWN: Duration = Duration::from_secs(10);

/// A server and, optionally, one of its slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct ServerPlacement {
    /// 0 for `base_url`, then the `replicas`.
    pub(crate) server: usize,
    /// `None` lets the server choose.
    pub(crate) slot: Option<u32>,
}

/// The load and health of a provider's servers.
#[derive(Debug, Default)]
pub(crate) struct Affinity(Mutex<AffinityState>);

#[derive(Debug, Default)]
struct AffinityState {
    in_flight: BTreeMap<ServerPlacement, usize>,
    avoided_until: BTreeMap<usize, Duration>,
}

/// Counts a request as in flight on its server and slot until this guard is dropped.
pub(crate) struct PlacementGuard<'a> {
    affinity: &'a Affinity,
    pub(crate) placement: ServerPlacement,
}

impl Affinity {
    /// Chooses the server and slot for an attempt.
    pub(crate) fn assign(
        &self,
        config: &ProviderConfig,
        request: &ModelRequest,
        now: Duration,
    ) -> PlacementGuard<'_> {
        let has_choice = !config.replicas.is_empty() || config.slots.is_some();
        let prefix = has_choice.then(|| prefix_hash(request)).flatten();
        let slots: Vec<Option<u32>> = match config.slots.filter(|_| prefix.is_some()) {
            Some(slots) => (0..slots).map(Some).collect(),
            None => vec![None],
        };
        let places = (0..=config.replicas.len()).flat_map(|server| {
            slots
                .iter()
                .map(move |slot| ServerPlacement { server, slot: *slot })
        });
        let mut state = self.lock();
        let rank = |place: &ServerPlacement| {
            let avoided = state
                .avoided_until
                .get(&place.server)
                .filter(|until| now < **until)
                .copied();
            let load = state.in_flight.get(place).copied().unwrap_or(0);
            // Rendezvous hashing: adding or avoiding a server moves only that server's prefixes.
            let draw = prefix.map(|prefix| rendezvous_hash(prefix, *place));
            (
                avoided,
                if prefix.is_some() { load / QUEUE_MAX } else { load },
                draw,
            )
        };
        let placement = places.min_by_key(rank).unwrap_or_default();
        *state.in_flight.entry(placement).or_default() += 1;
        PlacementGuard {
            affinity: self,
            placement,
        }
    }

    fn lock(&self) -> MutexGuard<'_, AffinityState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PlacementGuard<'_> {
    /// Avoids this server for [`FAILURE_COOLDOWN`] after it has failed.
    pub(crate) fn mark_failed(&self, now: Duration) {
        self.affinity
            .lock()
            .avoided_until
            .insert(self.placement.server, now + FAILURE_COOLDOWN);
    }
}

impl Drop for PlacementGuard<'_> {
    fn drop(&mut self) {
        self.affinity
            .lock()
            .in_flight
            .entry(self.placement)
            .and_modify(|load| *load -= 1);
    }
}

/// Ranks a server and slot for a prefix. The hash input must never change, because daemons of all versions must agree.
fn rendezvous_hash(prefix: Digest, placement: ServerPlacement) -> Digest {
    let ServerPlacement { server, slot } = placement;
    let name = format!("Placement {{ server: {server}, slot: {slot:?} }}");
    Digest::of_parts([prefix.as_bytes().as_slice(), name.as_bytes()])
}

/// Returns the hash of the prompt's prefix, or `None` if the prompt is shorter than [`PREFIX_BYTES`].
fn prefix_hash(request: &ModelRequest) -> Option<Digest> {
    let tools = request.tools.iter().map(|tool| tool.description.as_str());
    let raw = request
        .raw
        .iter()
        .flat_map(|raw| std::iter::once(&raw.fields).chain(raw.conversation()));
    let texts = std::iter::once(request.system.as_str())
        .chain(raw.map(String::as_str))
        .chain(tools)
        .chain(request.messages.iter().map(Message::text));
    let start: Vec<u8> = texts.flat_map(str::bytes).take(PREFIX_BYTES).collect();
    (start.len() == PREFIX_BYTES).then(|| Digest::of_parts([request.model.name().as_bytes(), &start]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rendezvous_hash_is_the_released_one() {
        let prefix = Digest::of(b"prefix");
        let released = Digest::of_parts([
            prefix.as_bytes().as_slice(),
            b"Placement { server: 1, slot: Some(2) }",
        ]);
        assert_eq!(
            rendezvous_hash(
                prefix,
                ServerPlacement {
                    server: 1,
                    slot: Some(2)
                }
            ),
            released
        );
    }
}
