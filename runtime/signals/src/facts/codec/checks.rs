//! Validation of decoded facts: rejects values that no honest writer can produce.
//!
//! The checks depend only on the fact itself, so that every node decides alike. They reject only impossible
//! and oversized values; implausible ones are handled by the trust weights. The limits are permanent, like
//! the encodings: if one release accepted a fact that another rejects, the fleet's replicas would diverge.

use anthill_contracts::knowledge::signal::{SIGNAL_TEXT_BYTES_MAX, Signal, SignalBody};

use super::FactDecodeError;
use crate::facts::dedup;
use crate::facts::fact::{
    EvidenceCell, EvidenceSums, ExtensionFact, Fact, ScopeCell, VOTES_MAX, is_extension_kind,
};

/// Maximum size of an action's arguments, in bytes.
const ARGS_BYTES_MAX: usize = 1024;

/// Maximum length of a schema name or of an attribute name in a trigger, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 64;

/// Maximum length of a source or of an attribute value in a trigger, in bytes.
pub(crate) const VALUE_BYTES_MAX: usize = 256;

/// Maximum number of attributes that a trigger requires.
pub(crate) const REQUIRE_MAX: usize = 8;
/// Maximum number of terms in a trigger.
pub(crate) const TERMS_MAX: usize = 16;
/// Maximum number of parents of a signal.
pub(crate) const PARENTS_MAX: usize = 4;

/// The largest debiased outcome, as a fraction. It is 4/3 at the highest label noise of 20 %.
const OUTCOME_MAX: (i64, i64) = (4, 3);

/// Maximum magnitude of one advantage. An advantage is an outcome minus a baseline, minus the gains of at most eight other
/// signals.
const ADVANTAGE_MAX: i64 = 16;

/// The tolerance for rounding errors. Sums lose up to one bit each time that they are decayed.
const ROUNDING_TOLERANCE: i64 = 4096;

/// The latest valid Unix time, in milliseconds: the year 5138.
const AT_MAX: u64 = 100_000_000_000_000;

/// Checks that a fact's values are possible and within the size limits.
pub fn check(fact: &Fact) -> Result<(), FactDecodeError> {
    match fact {
        Fact::Signal { signal, .. } => check_signal(signal),
        Fact::Cell { cell, .. } => check_cell(cell),
        Fact::ScopeCell { cell, .. } => check_scope_cell(cell),
        Fact::Alias { alias, .. } if alias.stands >= alias.follows => Err(FactDecodeError::Impossible),
        Fact::Tomb { tomb, .. } => check_time(tomb.at),
        Fact::Other { other, .. } => check_extension(other),
        Fact::Alias { .. } | Fact::Scope { .. } => Ok(()),
    }
}

/// Checks an extension fact's envelope. Its content is validated only when it is read, even by releases that
/// know the kind: if one release rejected a fact that another forwards, replicas would diverge.
fn check_extension(fact: &ExtensionFact) -> Result<(), FactDecodeError> {
    if !is_extension_kind(fact.kind) {
        return Err(FactDecodeError::Malformed);
    }
    if !fact.is_well_formed() {
        return Err(FactDecodeError::TooLarge);
    }
    check_time(fact.at)
}

/// Whether a signal's body and lists are within their size limits.
pub(crate) fn is_within_limits(signal: &Signal) -> bool {
    let body_fits = match &signal.body {
        SignalBody::Text { text } => text.len() <= SIGNAL_TEXT_BYTES_MAX,
        SignalBody::Action { schema, args } => schema.len() <= NAME_BYTES_MAX && args.len() <= ARGS_BYTES_MAX,
    };
    body_fits
        && signal.trigger.require.len() <= REQUIRE_MAX
        && signal.trigger.terms.len() <= TERMS_MAX
        && signal.parents.len() <= PARENTS_MAX
}

fn check_signal(signal: &Signal) -> Result<(), FactDecodeError> {
    let mut required = signal.trigger.require.iter();
    let texts_fit = signal.source.len() <= VALUE_BYTES_MAX
        && required.all(|(name, value)| name.len() <= NAME_BYTES_MAX && value.len() <= VALUE_BYTES_MAX);
    if !is_within_limits(signal) || !texts_fit {
        return Err(FactDecodeError::TooLarge);
    }
    if !dedup::has_valid_id(signal) {
        return Err(FactDecodeError::IdMismatch);
    }
    if signal.id.is_measure() {
        return Err(FactDecodeError::Impossible);
    }
    check_time(signal.created.0)
}

const fn check_time(at: u64) -> Result<(), FactDecodeError> {
    if at > AT_MAX {
        return Err(FactDecodeError::Impossible);
    }
    Ok(())
}

fn check_sums(sums: &EvidenceSums) -> Result<(), FactDecodeError> {
    let n = i64::from(sums.n);
    check_outcome_sum(sums.n, sums.y)?;
    if sums.adv.unsigned_abs() > (n * ADVANTAGE_MAX + ROUNDING_TOLERANCE).unsigned_abs() {
        return Err(FactDecodeError::Impossible);
    }
    Ok(())
}

fn check_outcome_sum(n: u32, y: u32) -> Result<(), FactDecodeError> {
    let (above, below) = OUTCOME_MAX;
    if i64::from(y) * below > i64::from(n) * above + ROUNDING_TOLERANCE {
        return Err(FactDecodeError::Impossible);
    }
    Ok(())
}

fn check_cell(cell: &EvidenceCell) -> Result<(), FactDecodeError> {
    check_time(cell.at)?;
    check_sums(&cell.slow)?;
    check_sums(&cell.fast)?;
    check_outcome_sum(cell.held_n, cell.held_y)
}

fn check_scope_cell(cell: &ScopeCell) -> Result<(), FactDecodeError> {
    if cell.votes.len() > VOTES_MAX {
        return Err(FactDecodeError::TooLarge);
    }
    check_time(cell.at)?;
    check_sums(&cell.slow)?;
    check_sums(&cell.fast)?;
    check_outcome_sum(cell.control_n, cell.control_y)
}

#[cfg(test)]
mod tests;
