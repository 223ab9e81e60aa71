//! Pins: an operator's decision that a tenant's runs are shown a lesson regardless of its evidence.
//!
//! A pin is an extension fact, which older releases forward unread. The latest decision from any of the tenant's nodes
//! wins. Such facts expire, so nodes rewrite a pin, with its original decision time, until it is removed.

use std::collections::BTreeSet;

use anthill_contracts::id::SignalId;

use crate::facts::fact::{ExtensionFact, PIN_KIND};
use crate::facts::replica::Replica;

/// A decision to pin or unpin a lesson. The greater of two decisions wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PinDecision {
    /// The Unix time of the decision, in milliseconds.
    pub at: u64,
    pub is_pinned: bool,
}

impl PinDecision {
    /// Returns the fact that records this decision for `signal`.
    pub fn into_fact(self, signal: SignalId) -> ExtensionFact {
        ExtensionFact {
            kind: PIN_KIND,
            at: self.at,
            about: Some(signal),
            key: Vec::new(),
            content: [self.at.to_be_bytes().as_slice(), &[u8::from(self.is_pinned)]].concat(),
        }
    }
}

/// Returns a tenant's latest decision on a signal, and when it was last written.
pub fn latest_decision(replica: &Replica, tenant: u128, signal: SignalId) -> Option<(PinDecision, u64)> {
    let facts = replica.extensions_about(signal, PIN_KIND);
    let own = facts.filter(|(origin, _)| origin.tenant == tenant && !replica.is_revoked(*origin));
    let decisions = own.filter_map(|(_, other)| {
        let (at, flag) = other.content.split_first_chunk()?;
        let decision = PinDecision {
            // Clamp the time, because a future-dated decision could never be overridden.
            at: u64::from_be_bytes(*at).min(other.at),
            is_pinned: flag == [1],
        };
        Some((decision, other.at))
    });
    decisions.max()
}

/// Returns whether a tenant has pinned a signal.
pub fn is_pinned(replica: &Replica, tenant: u128, signal: SignalId) -> bool {
    latest_decision(replica, tenant, signal).is_some_and(|(decision, _)| decision.is_pinned)
}

/// Returns the signals that a tenant has pinned.
pub fn pinned_signals(replica: &Replica, tenant: u128) -> BTreeSet<SignalId> {
    let own = replica
        .extensions(PIN_KIND)
        .filter(|(origin, _)| origin.tenant == tenant);
    let signals = own.filter_map(|(_, other)| other.about);
    signals
        .filter(|signal| is_pinned(replica, tenant, *signal))
        .collect()
}
