//! Builds a tenant's guard book from the evidence for each guard.

use std::collections::BTreeMap;

use anthill_contracts::knowledge::signal::{
    FactOrigin, GUARD_SCHEMA, Guard, GuardMode, Polarity, Signal, SignalBody, SignalState,
};

use super::fact_store::FactStore;
use crate::beliefs::lifecycle;
use crate::beliefs::view::BeliefCache;
use crate::choice::guard::{GuardBook, GuardEntry, validate};
use crate::choice::outage::{OUTAGE_THRESHOLD, Outage};

/// The sources that mark a guard as written by a person. On the node where it was written, such a guard gets
/// the strongest configured mode at once.
const HUMAN_SOURCES: [&str; 2] = ["person", "operator"];

/// Returns the guards in effect for a tenant, each in the strongest mode that its evidence and `mode_max` allow.
///
/// An active guard gets `mode_max`. A guard on probation at most warns, unless a person wrote it on this node.
/// Quarantined, retired and revoked guards are omitted. Outages are included only if guards may block.
pub(super) fn build_book(held: &FactStore, tenant: u128, mode_max: GuardMode, now: u64) -> GuardBook {
    let is_guard = |signal: &Signal| match &signal.body {
        SignalBody::Action { schema, .. } if schema == GUARD_SCHEMA => signal.polarity == Polarity::Avoid,
        _ => {
            mode_max == GuardMode::Block
                && Outage::from_signal(signal).is_some_and(|outage| outage.is_recent(now))
        }
    };
    let known = held.replica.actions();
    let signals: Vec<_> = known
        .filter(|signal| is_guard(signal) && held.has_signal(tenant, signal.id))
        .collect();
    if signals.is_empty() {
        return GuardBook::default();
    }
    let view = BeliefCache::compute(&held.replica, held.origin(tenant), now, &held.params);
    let entries = signals
        .into_iter()
        .filter_map(|signal| match Outage::from_signal(signal) {
            Some(found) => outage_entry(held, signal, found, &view),
            None => guard_entry(held, signal, &view, now, mode_max),
        });
    GuardBook::new(entries.collect())
}

/// Returns the blocking entry for a tool outage, if a trusted node of this tenant has claimed it. Claims that came from
/// a job are ignored, so an agent cannot report an outage.
fn outage_entry(held: &FactStore, signal: &Signal, found: Outage, view: &BeliefCache) -> Option<GuardEntry> {
    let claims = held.replica.claims(signal.id).filter(|claim| {
        let is_ours = claim.author.tenant == view.origin().tenant;
        is_ours && claim.born_in.is_none() && view.is_trusted(claim.author)
    });
    let since = claims.map(|claim| claim.created.0).min()?;
    (!held.replica.is_signal_revoked(signal.id)).then(|| GuardEntry {
        signal: signal.id,
        scope: signal.scope.clone(),
        guard: Guard {
            tool: found.tool,
            when: Vec::new(),
            state: BTreeMap::new(),
        },
        mode: GuardMode::Block,
        evidence: format!("{OUTAGE_THRESHOLD} calls in a row got no answer"),
        since,
        outage: Some(found.address),
    })
}

/// Returns a guard's entry with its effective mode, or `None` if the signal is not a valid guard or is out of use.
fn guard_entry(
    held: &FactStore,
    signal: &Signal,
    view: &BeliefCache,
    now: u64,
    mode_max: GuardMode,
) -> Option<GuardEntry> {
    let SignalBody::Action { args, .. } = &signal.body else {
        return None;
    };
    let mut guard: Guard = serde_json::from_str(args).ok()?;
    validate(&guard).ok()?;
    for (key, value) in &signal.trigger.require {
        let known = guard.state.insert(key.clone(), value.clone());
        if known.is_some_and(|known| known != *value) {
            return None;
        }
    }
    let standing = lifecycle::compute_status(&held.replica, view, signal.id, now, &held.params);
    let own = |origin: FactOrigin| view.origin() == origin;
    let is_persons = own(signal.author)
        && signal.born_in.is_none()
        && signal.parents.is_empty()
        && HUMAN_SOURCES.contains(&signal.source.as_str());
    let mode = match standing.state {
        SignalState::Active => mode_max,
        SignalState::Probation if is_persons => mode_max,
        SignalState::Probation => mode_max.min(GuardMode::Warn),
        SignalState::Quarantined | SignalState::Retired => return None,
    };
    let mut reasons: Vec<String> = standing.reasons.iter().map(ToString::to_string).collect();
    if is_persons {
        reasons.insert(0, "a person says so".to_owned());
    }
    Some(GuardEntry {
        signal: signal.id,
        scope: signal.scope.clone(),
        guard,
        mode,
        evidence: reasons.join(", "),
        since: signal.created.0,
        outage: None,
    })
}

#[cfg(test)]
mod tests;
