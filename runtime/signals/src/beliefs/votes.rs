//! Votes for a new regime: when a reader takes a signal to have broken, and what it does about its own entries.

use std::collections::BTreeSet;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::Origin;

use crate::beliefs::regime::turn_of;
use crate::beliefs::turn::{has_turned, is_cut_of_late};
use crate::beliefs::view::{ReadContext, Reading};
use crate::facts::fact::{CellKey, Fact, ScopeId, VOTES_MAX};
use crate::facts::replica::Replica;
use crate::facts::writer::Writer;

/// Cuts the origin's own entry to the regime that its view sees. Done before each write of evidence, so that what is
/// added belongs to the regime that the entry says. Answers the fact where there was something to do.
pub fn fold(
    replica: &mut Replica,
    writer: &mut Writer,
    reader: &ReadContext<'_>,
    scope: ScopeId,
    signal: SignalId,
) -> Option<Fact> {
    let regime = reader.view.carried(scope, signal);
    let key = CellKey {
        signal,
        scope,
        bundle: reader.bundle,
    };
    let held = replica.cell(&key, writer.origin).unwrap_or_default();
    if !regime.is_past(&held) {
        return None;
    }
    Some(writer.cell(replica, key, reader.now, |cell| {
        *cell = regime.cut(*cell, reader.params);
    }))
}

/// Whether a signal has broken in a scope, as far as the reader can see: what it has done of late differs from what it
/// did before by more than chance.
pub fn has_broken(reading: &Reading<'_>, signal: SignalId, scope: ScopeId) -> bool {
    deviates(reading, signal, scope, enough(reading, signal, scope))
}

/// How many standard deviations are enough for an own vote: fewer where a sibling has broken of late, as whatever broke
/// it may well have broken others, and fewest under the alarm, as something has surely changed.
fn enough(reading: &Reading<'_>, signal: SignalId, scope: ScopeId) -> f64 {
    let params = reading.by.params;
    if reading.by.view.is_alarmed() {
        return params.drift_alarm_z;
    }
    let is_fresh = |broken| is_cut_of_late(reading.fast(broken, scope), reading.slow(broken, scope));
    let mut broken = reading.by.view.broken(scope);
    if broken.any(|sibling| sibling != signal && is_fresh(sibling)) {
        params.drift_sibling_z
    } else {
        params.drift_z
    }
}

/// Whether what a signal has done of late differs by more than a number of standard deviations from what it did before.
fn deviates(reading: &Reading<'_>, signal: SignalId, scope: ScopeId, z: f64) -> bool {
    let params = reading.by.params;
    let fast = reading.fast(signal, scope);
    if fast.n < params.drift_runs_min {
        return false;
    }
    let old = reading.slow(signal, scope).without(fast);
    // While a signal is young its recent runs are most of its runs, and what looks like a change is a bad start that
    // ends it: a learner stops trying when it has been unlucky.
    if old.n < params.drift_runs_min.max(2.0 * fast.n) {
        return false;
    }
    deviation((fast.n, fast.y), (old.n, old.y)) > z
}

/// How many standard deviations lie between the means of two samples of outcomes, each given as runs and their sum: the
/// root of the likelihood ratio (Wilks 1938). Near 0 and 1 the plain difference of means, measured in its standard
/// error, raises many more false alarms.
pub fn deviation(left: (f64, f64), right: (f64, f64)) -> f64 {
    let pooled = (left.1 + right.1) / (left.0 + right.0);
    let both = divergence(left.0, left.1, pooled) + divergence(right.0, right.1, pooled);
    (2.0 * both.max(0.0)).sqrt()
}

/// How much likelier a sample is under its own mean than under this one, as a logarithm.
fn divergence(runs: f64, sum: f64, mean: f64) -> f64 {
    let own = (sum / runs).clamp(0.0, 1.0);
    let mean = mean.clamp(1e-9, 1.0 - 1e-9);
    let part = |own: f64, mean: f64| if own > 0.0 { own * (own / mean).ln() } else { 0.0 };
    runs * (part(own, mean) + part(1.0 - own, 1.0 - mean))
}

/// Votes for a new regime of each of these signals that has broken, and of the scope itself where it has turned.
/// Answers the fact where there is a new vote.
///
/// A vote is for the regime after the one that the view sees. So there is at most one until it is heard, and the next
/// needs evidence from after the cut on both sides of the comparison: at least a fast half-life lies between.
pub fn vote(
    replica: &mut Replica,
    writer: &mut Writer,
    reader: &ReadContext<'_>,
    scope: ScopeId,
    signals: impl IntoIterator<Item = SignalId>,
) -> Option<Fact> {
    let reading = reader.of(replica);
    let new: Vec<(SignalId, u8)> = signals
        .into_iter()
        .filter_map(|signal| new_vote(&reading, writer.origin, scope, signal))
        .chain(turn_vote(&reading, writer.origin, scope))
        .collect();
    cast_votes(replica, writer, scope, reader.now, new)
}

/// The vote that `own` has not cast yet for a signal that has broken.
fn new_vote(reading: &Reading<'_>, own: Origin, scope: ScopeId, signal: SignalId) -> Option<(SignalId, u8)> {
    let next = reading.by.view.carried(scope, signal).own.checked_add(1)?;
    let cast = reading.replica.scope_cell(scope, own);
    let is_cast = cast.is_some_and(|cell| cell.vote_for(signal) >= next);
    (!is_cast && has_broken(reading, signal, scope)).then_some((signal, next))
}

/// The vote that `own` has not cast yet for a scope that has turned.
fn turn_vote(reading: &Reading<'_>, own: Origin, scope: ScopeId) -> Option<(SignalId, u8)> {
    let turn = turn_of(scope);
    let next = reading.by.view.carried(scope, turn).era.checked_add(1)?;
    let cast = reading.replica.scope_cell(scope, own);
    let is_cast = cast.is_some_and(|cell| cell.vote_for(turn) >= next);
    (!is_cast && has_turned(reading, scope)).then_some((turn, next))
}

/// Looks at all scopes, about as often as the view is taken: cuts this origin's own entries of signals that have
/// broken, and seconds what others have voted for and have not carried yet, where the reader's own facts point the same
/// way. It costs little where no vote was ever cast. Answers the facts that are new.
///
/// A node that meets a scope seldom would be late with its own vote, and the quorum waits for it. A suspicion needs
/// less to be confirmed than to be raised among thousands of signals, so a lower deviation is enough; it still has to
/// lie in evidence that this reader believes, so votes alone, however many, move no node that does not see it. Own
/// votes on signals are cast here under the alarm alone. At other times looks that follow each other so closely
/// multiply the false votes and gain a single round.
pub fn second(replica: &mut Replica, writer: &mut Writer, reader: &ReadContext<'_>) -> Vec<Fact> {
    let scopes: Vec<ScopeId> = replica.scope_ids().collect();
    let mut facts = Vec::new();
    for scope in scopes {
        facts.extend(cut_own(replica, writer, reader, scope));
        let mut votes = open_votes(replica, writer.origin, reader, scope);
        votes.retain(|(signal, _)| {
            let keys = replica.keys_of(*signal);
            let bundles = keys.iter().filter(|key| key.scope == scope).map(|key| key.bundle);
            bundles
                .map(|bundle| ReadContext { bundle, ..*reader })
                .any(|reader| deviates(&reader.of(replica), *signal, scope, reader.params.drift_second_z))
        });
        votes.extend(own_votes(replica, writer.origin, reader, scope));
        facts.extend(cast_votes(replica, writer, scope, reader.now, votes));
    }
    facts
}

/// What `own` votes for itself when it looks at a scope: a turn, and under the alarm each signal that has broken.
fn own_votes(
    replica: &Replica,
    own: Origin,
    reader: &ReadContext<'_>,
    scope: ScopeId,
) -> BTreeSet<(SignalId, u8)> {
    let mut votes = BTreeSet::new();
    let view = reader.view;
    if view.is_calm(scope) && !view.is_alarmed() {
        return votes;
    }
    for bundle in view.bundles(scope, reader.bundle) {
        let reading = ReadContext { bundle, ..*reader }.of(replica);
        votes.extend(turn_vote(&reading, own, scope));
        if view.is_alarmed() {
            votes.extend(
                view.signals(scope)
                    .filter_map(|signal| new_vote(&reading, own, scope, signal)),
            );
        }
    }
    votes
}

/// Cuts the origin's own entries of a scope's broken signals, used or not; see [`fold`]. Of what is not cut yet only
/// the late runs are read, which fade fast, and a signal of which nothing is known is tried again.
fn cut_own(
    replica: &mut Replica,
    writer: &mut Writer,
    reader: &ReadContext<'_>,
    scope: ScopeId,
) -> Vec<Fact> {
    let mut facts = Vec::new();
    for signal in reader.view.broken(scope) {
        let mut keys = replica.keys_of(signal);
        keys.retain(|key| key.scope == scope && replica.cell(key, writer.origin).is_some());
        keys.sort_unstable();
        for key in keys {
            let reader = ReadContext {
                bundle: key.bundle,
                ..*reader
            };
            facts.extend(fold(replica, writer, &reader, scope, signal));
        }
    }
    facts
}

/// What trusted origins have voted for beyond the regimes that the view sees, and `own` has not.
fn open_votes(
    replica: &Replica,
    own: Origin,
    reader: &ReadContext<'_>,
    scope: ScopeId,
) -> Vec<(SignalId, u8)> {
    let cast = replica.scope_cell(scope, own);
    let cells = replica.scope_cells(scope);
    let heard = cells.filter(|(origin, cell)| !cell.votes.is_empty() && reader.view.is_trusted(*origin));
    let open: BTreeSet<(SignalId, u8)> = heard
        .flat_map(|(_, cell)| &cell.votes)
        .filter_map(|(signal, regime)| {
            let next = reader.view.carried(scope, *signal).own.checked_add(1)?;
            let is_cast = cast.is_some_and(|cell| cell.vote_for(*signal) >= next);
            (*regime >= next && !is_cast).then_some((*signal, next))
        })
        .collect();
    open.into_iter().collect()
}

/// Writes votes down, where there are any.
fn cast_votes(
    replica: &mut Replica,
    writer: &mut Writer,
    scope: ScopeId,
    now: u64,
    votes: Vec<(SignalId, u8)>,
) -> Option<Fact> {
    if votes.is_empty() {
        return None;
    }
    Some(writer.scope_cell(replica, scope, now, |cell| {
        for vote in votes {
            cast_vote(&mut cell.votes, vote, turn_of(scope));
        }
    }))
}

/// Enters a vote; where there are too many, the one for the lowest regime goes, but never that for the turn of the
/// scope.
fn cast_vote(votes: &mut Vec<(SignalId, u8)>, (signal, regime): (SignalId, u8), turn: SignalId) {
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
