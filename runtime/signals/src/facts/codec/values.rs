//! The encoding of fact contents: everything except the origin, the stamp and the key.
//!
//! Fields have a fixed order, and the encodings of the built-in kinds are frozen. Every release treats a trailing byte
//! or an unknown variant as corruption.

use anthill_contracts::id::{JobId, SignalId};
use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, Polarity, Signal, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;

use super::FactDecodeError;
use super::bytes::{ByteReader, put_count, put_origin, put_signed, put_text, put_varint};
use crate::facts::fact::{
    EXTENSION_CONTENT_BYTES_MAX, EXTENSION_KEY_BYTES_MAX, EvidenceCell, EvidenceSums, ExtensionFact,
    ScopeCell, Stamp, TombstoneReason, TombstoneTarget, VOTES_MAX,
};

/// The decoding limit for any string in a signal. The exact limits are checked afterwards.
const TEXT_BYTES_MAX: usize = 4096;

/// The decoding limit for any list in a signal.
const LIST_MAX: usize = 64;

pub(super) fn put_bundle(out: &mut Vec<u8>, bundle: BundleClass) {
    out.extend_from_slice(&bundle.family.to_be_bytes());
    out.extend_from_slice(&bundle.exact.to_be_bytes());
}

pub(super) fn read_bundle(from: &mut ByteReader<'_>) -> Result<BundleClass, FactDecodeError> {
    Ok(BundleClass {
        family: u16::from_be_bytes(from.array()?),
        exact: u16::from_be_bytes(from.array()?),
    })
}

pub(super) fn read_signal_id(from: &mut ByteReader<'_>) -> Result<SignalId, FactDecodeError> {
    Ok(SignalId::from_bytes(from.array()?))
}

fn put_sums(out: &mut Vec<u8>, sums: &EvidenceSums) {
    put_varint(out, sums.n.into());
    put_varint(out, sums.y.into());
    put_signed(out, sums.adv);
}

fn read_sums(from: &mut ByteReader<'_>) -> Result<EvidenceSums, FactDecodeError> {
    Ok(EvidenceSums {
        n: from.varint_as()?,
        y: from.varint_as()?,
        adv: from.signed_varint()?,
    })
}

/// Writes a time as a signed offset from `base`.
fn put_time(out: &mut Vec<u8>, at: u64, base: u64) {
    put_signed(out, at.wrapping_sub(base).cast_signed());
}

fn read_time(from: &mut ByteReader<'_>, base: u64) -> Result<u64, FactDecodeError> {
    Ok(base.wrapping_add(from.signed_varint()?.cast_unsigned()))
}

pub(super) fn put_cell(out: &mut Vec<u8>, cell: &EvidenceCell, base: u64) {
    put_time(out, cell.at, base);
    out.push(cell.regime);
    out.push(cell.harm);
    put_varint(out, cell.total.into());
    put_sums(out, &cell.slow);
    put_sums(out, &cell.fast);
    put_varint(out, cell.held_n.into());
    put_varint(out, cell.held_y.into());
    out.push(cell.era);
}

pub(super) fn read_cell(
    from: &mut ByteReader<'_>,
    stamp: Stamp,
    base: u64,
) -> Result<EvidenceCell, FactDecodeError> {
    Ok(EvidenceCell {
        stamp,
        at: read_time(from, base)?,
        regime: from.byte()?,
        harm: from.byte()?,
        total: from.varint_as()?,
        slow: read_sums(from)?,
        fast: read_sums(from)?,
        held_n: from.varint_as()?,
        held_y: from.varint_as()?,
        era: from.byte()?,
    })
}

pub(super) fn put_scope_cell(out: &mut Vec<u8>, cell: &ScopeCell, base: u64) {
    put_time(out, cell.at, base);
    put_sums(out, &cell.slow);
    put_sums(out, &cell.fast);
    put_varint(out, cell.control_n.into());
    put_varint(out, cell.control_y.into());
    put_count(out, cell.votes.len());
    for (signal, regime) in &cell.votes {
        out.extend_from_slice(signal.as_bytes());
        out.push(*regime);
    }
}

pub(super) fn read_scope_cell(
    from: &mut ByteReader<'_>,
    stamp: Stamp,
    base: u64,
) -> Result<ScopeCell, FactDecodeError> {
    let mut cell = ScopeCell {
        stamp,
        at: read_time(from, base)?,
        slow: read_sums(from)?,
        fast: read_sums(from)?,
        control_n: from.varint_as()?,
        control_y: from.varint_as()?,
        votes: Vec::new(),
    };
    for _ in 0..from.count(17, VOTES_MAX)? {
        cell.votes.push((read_signal_id(from)?, from.byte()?));
    }
    Ok(cell)
}

/// Writes a signal without its ID and its author.
pub(super) fn put_signal(out: &mut Vec<u8>, signal: &Signal) {
    put_text(out, signal.scope.as_str());
    out.push(match signal.polarity {
        Polarity::Do => 0,
        Polarity::Avoid => 1,
    });
    match &signal.body {
        SignalBody::Text { text } => {
            out.push(0);
            put_text(out, text);
        }
        SignalBody::Action { schema, args } => {
            out.push(1);
            put_text(out, schema);
            put_text(out, args);
        }
    }
    put_varint(out, signal.tokens.into());
    put_count(out, signal.trigger.require.len());
    for (name, value) in &signal.trigger.require {
        put_text(out, name);
        put_text(out, value);
    }
    put_count(out, signal.trigger.terms.len());
    for term in &signal.trigger.terms {
        out.extend_from_slice(&term.to_be_bytes());
    }
    put_count(out, signal.parents.len());
    for parent in &signal.parents {
        out.extend_from_slice(parent.as_bytes());
    }
    match signal.born_in {
        None => out.push(0),
        Some(job_id) => {
            out.push(1);
            out.extend_from_slice(job_id.as_bytes());
        }
    }
    put_varint(out, signal.created.0);
    put_bundle(out, signal.bundle);
    match signal.share {
        Visibility::Private => out.push(0),
        Visibility::Tenant => out.push(1),
        Visibility::Group(group) => {
            out.push(2);
            put_varint(out, group.into());
        }
        Visibility::Public => out.push(3),
    }
    put_text(out, &signal.source);
}

pub(super) fn read_signal(
    from: &mut ByteReader<'_>,
    id: SignalId,
    author: FactOrigin,
) -> Result<Signal, FactDecodeError> {
    Ok(Signal {
        id,
        author,
        scope: from
            .text(TEXT_BYTES_MAX)?
            .parse()
            .map_err(|_| FactDecodeError::InvalidScope)?,
        polarity: match from.byte()? {
            0 => Polarity::Do,
            1 => Polarity::Avoid,
            _ => return Err(FactDecodeError::Malformed),
        },
        body: match from.byte()? {
            0 => SignalBody::Text {
                text: from.text(TEXT_BYTES_MAX)?,
            },
            1 => SignalBody::Action {
                schema: from.text(TEXT_BYTES_MAX)?,
                args: from.text(TEXT_BYTES_MAX)?,
            },
            _ => return Err(FactDecodeError::Malformed),
        },
        tokens: from.varint_as()?,
        trigger: read_trigger(from)?,
        parents: {
            let count = from.count(16, LIST_MAX)?;
            (0..count)
                .map(|_| read_signal_id(from))
                .collect::<Result<_, _>>()?
        },
        born_in: match from.byte()? {
            0 => None,
            1 => Some(JobId::from_bytes(from.array()?)),
            _ => return Err(FactDecodeError::Malformed),
        },
        created: Timestamp(from.varint()?),
        bundle: read_bundle(from)?,
        share: match from.byte()? {
            0 => Visibility::Private,
            1 => Visibility::Tenant,
            2 => Visibility::Group(from.varint_as()?),
            3 => Visibility::Public,
            _ => return Err(FactDecodeError::Malformed),
        },
        source: from.text(TEXT_BYTES_MAX)?,
    })
}

fn read_trigger(from: &mut ByteReader<'_>) -> Result<Trigger, FactDecodeError> {
    let mut trigger = Trigger::default();
    for _ in 0..from.count(2, LIST_MAX)? {
        let name = from.text(TEXT_BYTES_MAX)?;
        trigger.require.insert(name, from.text(TEXT_BYTES_MAX)?);
    }
    for _ in 0..from.count(4, LIST_MAX)? {
        trigger.terms.push(u32::from_be_bytes(from.array()?));
    }
    Ok(trigger)
}

pub(super) fn put_target(out: &mut Vec<u8>, target: TombstoneTarget) {
    match target {
        TombstoneTarget::Signal(id) => {
            out.push(0);
            out.extend_from_slice(id.as_bytes());
        }
        TombstoneTarget::Origin(of) => {
            out.push(1);
            put_origin(out, of);
        }
        TombstoneTarget::Tenant(tenant) => {
            out.push(2);
            out.extend_from_slice(&tenant.to_be_bytes());
        }
    }
}

pub(super) fn read_target(from: &mut ByteReader<'_>) -> Result<TombstoneTarget, FactDecodeError> {
    Ok(match from.byte()? {
        0 => TombstoneTarget::Signal(read_signal_id(from)?),
        1 => TombstoneTarget::Origin(from.origin()?),
        2 => TombstoneTarget::Tenant(from.tenant()?),
        _ => return Err(FactDecodeError::Malformed),
    })
}

pub(super) fn put_reason(out: &mut Vec<u8>, reason: TombstoneReason) {
    out.push(match reason {
        TombstoneReason::Quarantine => 0,
        TombstoneReason::Equivocation => 1,
        TombstoneReason::Erasure => 2,
    });
}

pub(super) fn read_reason(from: &mut ByteReader<'_>) -> Result<TombstoneReason, FactDecodeError> {
    Ok(match from.byte()? {
        0 => TombstoneReason::Quarantine,
        1 => TombstoneReason::Equivocation,
        2 => TombstoneReason::Erasure,
        _ => return Err(FactDecodeError::Malformed),
    })
}

/// Writes the optional signal that an extension fact is about.
pub(super) fn put_about(out: &mut Vec<u8>, about: Option<SignalId>) {
    match about {
        None => out.push(0),
        Some(signal) => {
            out.push(1);
            out.extend_from_slice(signal.as_bytes());
        }
    }
}

pub(super) fn read_about(from: &mut ByteReader<'_>) -> Result<Option<SignalId>, FactDecodeError> {
    Ok(match from.byte()? {
        0 => None,
        1 => Some(read_signal_id(from)?),
        _ => return Err(FactDecodeError::Malformed),
    })
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

pub(super) fn bytes(from: &mut ByteReader<'_>, most: usize) -> Result<Vec<u8>, FactDecodeError> {
    let count = from.count(1, most)?;
    from.take(count).map(<[u8]>::to_vec)
}

/// Writes an extension fact without its kind.
pub(super) fn put_extension(out: &mut Vec<u8>, fact: &ExtensionFact) {
    put_varint(out, fact.at);
    put_about(out, fact.about);
    put_bytes(out, &fact.key);
    put_bytes(out, &fact.content);
}

pub(super) fn read_extension(from: &mut ByteReader<'_>, kind: u8) -> Result<ExtensionFact, FactDecodeError> {
    Ok(ExtensionFact {
        kind,
        at: from.varint()?,
        about: read_about(from)?,
        key: bytes(from, EXTENSION_KEY_BYTES_MAX)?,
        content: bytes(from, EXTENSION_CONTENT_BYTES_MAX)?,
    })
}

#[cfg(test)]
mod tests;
