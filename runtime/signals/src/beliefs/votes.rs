//! Drift detection and voting for new regimes, and the discounting of this node's own cells afterwards.

use std::collections::BTreeSet;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::FactOrigin;

use crate::beliefs::change_point::{has_scope_changed, was_recently_discounted};
use crate::beliefs::regime::scope_change_id;
use crate::beliefs::view::{EvidenceReader, ReadContext};
use crate::facts::fact::{CellKey, Fact, ScopeId, VOTES_MAX};
use crate::facts::replica::Replica;
use crate::facts::writer::FactWriter;

/// Discounts the writer's own cell to the agreed regime. Call this before each write of evidence, so that new runs
/// belong to the cell's regime. Returns the fact if the cell changed.
pub fn discount_cell(
    replica: &mut Replica,
    writer: &mut FactWriter,
    reader: &ReadContext<'_>,
    scope: ScopeId,
    signal: SignalId,
) -> Option<Fact> {
    let regime = reader.view.agreed_regime(scope, signal);
    let key = CellKey {
        signal,
        scope,
        bundle: reader.bundle,
    };
    let held = replica.cell(&key, writer.origin).unwrap_or_default();
    if !regime.supersedes(&held) {
        return None;
    }
    Some(writer.update_cell(replica, key, reader.now, |cell| {
        *cell = regime.discount(*cell, reader.params);
    }))
}

/// Whether a signal has drifted in a scope: its recent outcomes differ significantly from its earlier ones.
pub fn has_drifted(reader: &EvidenceReader<'_>, signal: SignalId, scope: ScopeId) -> bool {
    deviates(reader, signal, scope, drift_threshold(reader, signal, scope))
}

/// Returns the z-score above which this node treats a signal as drifted and votes for a new regime. It is lower if another
/// signal in the scope has drifted recently, since they may share the cause, and lowest during a drift alarm, since a change
/// is then certain.
fn drift_threshold(reader: &EvidenceReader<'_>, signal: SignalId, scope: ScopeId) -> f64 {
    let params = reader.context.params;
    if reader.context.view.is_alarmed() {
        return params.drift_alarm_z;
    }
    let is_fresh = |broken| {
        was_recently_discounted(
            reader.fast_evidence(broken, scope),
            reader.slow_evidence(broken, scope),
        )
    };
    let mut broken = reader.context.view.drifted_signals(scope);
    if broken.any(|sibling| sibling != signal && is_fresh(sibling)) {
        params.drift_sibling_z
    } else {
        params.drift_z
    }
}

/// Whether a signal's recent outcomes differ from its earlier ones by more than `z` standard deviations.
fn deviates(reader: &EvidenceReader<'_>, signal: SignalId, scope: ScopeId, z: f64) -> bool {
    let params = reader.context.params;
    let fast = reader.fast_evidence(signal, scope);
    if fast.n < params.drift_runs_min {
        return false;
    }
    let old = reader.slow_evidence(signal, scope).without(fast);
    // Most runs of a young signal are recent. An apparent change is then just a bad start, after which the
    // signal stopped being selected.
    if old.n < params.drift_runs_min.max(2.0 * fast.n) {
        return false;
    }
    deviation_z_score((fast.n, fast.y), (old.n, old.y)) > z
}

/// Returns the z-score of the difference between two samples, each given as (runs, outcome sum). It is the root of the
/// likelihood-ratio statistic (Wilks 1938). Near 0 and 1, the difference of means divided by its standard error raises
/// many more false alarms.
pub fn deviation_z_score(left: (f64, f64), right: (f64, f64)) -> f64 {
    let pooled = (left.1 + right.1) / (left.0 + right.0);
    let both = divergence(left.0, left.1, pooled) + divergence(right.0, right.1, pooled);
    (2.0 * both.max(0.0)).sqrt()
}

/// Returns the log likelihood ratio of a sample under its own mean against `mean`.
fn divergence(runs: f64, sum: f64, mean: f64) -> f64 {
    let own = (sum / runs).clamp(0.0, 1.0);
    let mean = mean.clamp(1e-9, 1.0 - 1e-9);
    let part = |own: f64, mean: f64| if own > 0.0 { own * (own / mean).ln() } else { 0.0 };
    runs * (part(own, mean) + part(1.0 - own, 1.0 - mean))
}

/// Votes for a new regime for each signal in `signals` that has drifted, and for the scope itself if it has changed. Returns
/// the fact to store if a new vote was cast.
///
/// A vote always proposes the regime that follows the agreed one, so an origin votes only once until a quorum accepts it.
/// Acceptance discounts the old evidence. Another drift can be detected only when both samples of the drift test (recent and
/// earlier runs) consist of runs made after that, which takes at least one fast half-life.
pub fn vote(
    replica: &mut Replica,
    writer: &mut FactWriter,
    reader: &ReadContext<'_>,
    scope: ScopeId,
    signals: impl IntoIterator<Item = SignalId>,
) -> Option<Fact> {
    let reading = reader.reader(replica);
    let new: Vec<(SignalId, u8)> = signals
        .into_iter()
        .filter_map(|signal| drift_vote(&reading, writer.origin, scope, signal))
        .chain(scope_change_vote(&reading, writer.origin, scope))
        .collect();
    cast_votes(replica, writer, scope, reader.now, new)
}

/// Returns the vote for a drifted signal, unless `own` has already cast it.
fn drift_vote(
    reader: &EvidenceReader<'_>,
    own: FactOrigin,
    scope: ScopeId,
    signal: SignalId,
) -> Option<(SignalId, u8)> {
    let next = reader
        .context
        .view
        .agreed_regime(scope, signal)
        .drifts
        .checked_add(1)?;
    let cast = reader.replica.scope_cell(scope, own);
    let is_cast = cast.is_some_and(|cell| cell.vote_for(signal) >= next);
    (!is_cast && has_drifted(reader, signal, scope)).then_some((signal, next))
}

/// Returns the vote for a changed scope, unless `own` has already cast it.
fn scope_change_vote(reader: &EvidenceReader<'_>, own: FactOrigin, scope: ScopeId) -> Option<(SignalId, u8)> {
    let turn = scope_change_id(scope);
    let next = reader
        .context
        .view
        .agreed_regime(scope, turn)
        .era
        .checked_add(1)?;
    let cast = reader.replica.scope_cell(scope, own);
    let is_cast = cast.is_some_and(|cell| cell.vote_for(turn) >= next);
    (!is_cast && has_scope_changed(reader, scope)).then_some((turn, next))
}

/// Runs the periodic pass over all scopes, about once per rebuild of the beliefs. Discounts this origin's cells of drifted
/// signals, and joins the pending votes that this origin's evidence supports. It is cheap for scopes without votes. Returns
/// the new facts.
///
/// Without this pass, a node that rarely works in a scope would vote late and delay the quorum. Confirming a suspicion takes
/// less evidence than raising one among thousands of signals, so a lower z-score is enough. The deviation must still show in
/// evidence that this origin trusts, so votes alone never make a node vote. This pass starts votes on signals only during an
/// alarm: at other times, testing so often multiplies false votes and saves little time.
pub fn confirm_votes(replica: &mut Replica, writer: &mut FactWriter, reader: &ReadContext<'_>) -> Vec<Fact> {
    let scopes: Vec<ScopeId> = replica.scopes_with_evidence().collect();
    let mut facts = Vec::new();
    for scope in scopes {
        facts.extend(discount_drifted_cells(replica, writer, reader, scope));
        let mut votes = pending_votes(replica, writer.origin, reader, scope);
        votes.retain(|(signal, _)| {
            let keys = replica.keys_for_signal(*signal);
            let bundles = keys.iter().filter(|key| key.scope == scope).map(|key| key.bundle);
            bundles
                .map(|bundle| ReadContext { bundle, ..*reader })
                .any(|reader| {
                    deviates(
                        &reader.reader(replica),
                        *signal,
                        scope,
                        reader.params.drift_second_z,
                    )
                })
        });
        votes.extend(own_votes(replica, writer.origin, reader, scope));
        facts.extend(cast_votes(replica, writer, scope, reader.now, votes));
    }
    facts
}

/// Returns the votes that `own` starts in the periodic pass. It may vote that the scope has changed and, during a drift
/// alarm, that individual signals have drifted.
fn own_votes(
    replica: &Replica,
    own: FactOrigin,
    reader: &ReadContext<'_>,
    scope: ScopeId,
) -> BTreeSet<(SignalId, u8)> {
    let mut votes = BTreeSet::new();
    let view = reader.view;
    if view.is_stable(scope) && !view.is_alarmed() {
        return votes;
    }
    for bundle in view.bundles(scope, reader.bundle) {
        let reading = ReadContext { bundle, ..*reader }.reader(replica);
        votes.extend(scope_change_vote(&reading, own, scope));
        if view.is_alarmed() {
            votes.extend(
                view.signals(scope)
                    .filter_map(|signal| drift_vote(&reading, own, scope, signal)),
            );
        }
    }
    votes
}

/// Discounts the writer's own cells for all drifted signals of a scope, even unused signals; see [`discount_cell`]. This is
/// needed because only the recent runs of an undiscounted cell are read. Those decay fast, and a signal that is left without
/// evidence would be tried again.
fn discount_drifted_cells(
    replica: &mut Replica,
    writer: &mut FactWriter,
    reader: &ReadContext<'_>,
    scope: ScopeId,
) -> Vec<Fact> {
    let mut facts = Vec::new();
    for signal in reader.view.drifted_signals(scope) {
        let mut keys = replica.keys_for_signal(signal);
        keys.retain(|key| key.scope == scope && replica.cell(key, writer.origin).is_some());
        keys.sort_unstable();
        for key in keys {
            let reader = ReadContext {
                bundle: key.bundle,
                ..*reader
            };
            facts.extend(discount_cell(replica, writer, &reader, scope, signal));
        }
    }
    facts
}

/// Returns the votes for a new regime that trusted origins have cast and `own` has not.
fn pending_votes(
    replica: &Replica,
    own: FactOrigin,
    reader: &ReadContext<'_>,
    scope: ScopeId,
) -> Vec<(SignalId, u8)> {
    let cast = replica.scope_cell(scope, own);
    let cells = replica.scope_cells(scope);
    let heard = cells.filter(|(origin, cell)| !cell.votes.is_empty() && reader.view.is_trusted(*origin));
    let open: BTreeSet<(SignalId, u8)> = heard
        .flat_map(|(_, cell)| &cell.votes)
        .filter_map(|(signal, regime)| {
            let next = reader.view.agreed_regime(scope, *signal).drifts.checked_add(1)?;
            let is_cast = cast.is_some_and(|cell| cell.vote_for(*signal) >= next);
            (*regime >= next && !is_cast).then_some((*signal, next))
        })
        .collect();
    open.into_iter().collect()
}

/// Writes the votes, if there are any.
fn cast_votes(
    replica: &mut Replica,
    writer: &mut FactWriter,
    scope: ScopeId,
    now: u64,
    votes: Vec<(SignalId, u8)>,
) -> Option<Fact> {
    if votes.is_empty() {
        return None;
    }
    Some(writer.update_scope_cell(replica, scope, now, |cell| {
        for vote in votes {
            insert_vote(&mut cell.votes, vote, scope_change_id(scope));
        }
    }))
}

/// Inserts a vote. If the list is full, evicts the vote for the lowest regime, but never the vote on the whole scope.
fn insert_vote(votes: &mut Vec<(SignalId, u8)>, (signal, regime): (SignalId, u8), turn: SignalId) {
    votes.retain(|(voted, _)| *voted != signal);
    while votes.len() >= VOTES_MAX {
        let of_signals = votes.iter().enumerate().filter(|(_, (voted, _))| *voted != turn);
        let lowest = of_signals.min_by_key(|(_, (_, regime))| *regime);
        let Some((place, _)) = lowest else { break };
        votes.remove(place);
    }
    votes.push((signal, regime));
    votes.sort_unstable();
}

#[cfg(test)]
mod tests;
