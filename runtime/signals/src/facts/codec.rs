//! The binary encoding of facts for store rows, wire batches and snapshot files. All three encode contents alike.
//!
//! A batch lists its writers, scopes, bundles and signals once in its header and refers to them by index, so a cell
//! takes about 50 bytes. Every value carries its kind and its length, so a corrupt or invalid value does not affect the
//! rest of the batch, as it would with one length for the whole batch. A self-describing format would take twice the
//! bytes.
//!
//! Different releases can run side by side without losing each other's facts. Kinds 1 to 6 are frozen: every
//! release treats trailing bytes or an unknown variant in them as corruption. A later release adds
//! information as a new kind with a matching key. It must not append fields to a known kind: an older node
//! would forward the value without them under the same stamp, and a newer node would take the two values for
//! equivocation (two values under one stamp).
//!
//! Kinds 7 to 254 permanently share one form ([`ExtensionFact`]), which does not refer to the
//! header's indexes. An older release merges, stores and forwards such facts unread, and can read them from its rows
//! after an upgrade. Their content is validated when it is read, never when it arrives, so that all releases hold the
//! same facts.
//!
//! Versions from [`VERSION_END`] on are an incompatible format. Versions below [`WIDE_TENANT_VERSION`] use
//! 32-bit tenant numbers. Facts with such numbers are still read, and [`crate::facts::legacy_tenants`]
//! expands them to full numbers.
//!
//! ```text
//! batch    = version:u8, time:number, writers, scopes, bundles, signals, value*
//! writers  = count, (known:number | 0 tenant:u128 node:u64, incarnation:number, write:number)*
//! scopes   = count, u64*    bundles = count, u32*    signals = count, 16 bytes*
//! value    = kind:u8, length:number, writer:place, write:signed (after the writer's), key, content
//! other    = at:number, about, key:(count, bytes), content:(count, bytes)    about = 0 | 1, 16 bytes
//! row      = key bytes (kind first, in order of kinds and ids, then the origin) -> version:u8, stamp, [origin], content
//! other    = kind:u8, about, key (no count), origin -> version:u8, stamp, at:number, content:(count, bytes)
//! snapshot = "ANTHILLK", version:u8, facts:u64, (length:u32, batch)*, 0:u32, BLAKE3 of all before it
//! ```

use anthill_contracts::knowledge::signal::FactOrigin;

use self::bytes::{ByteReader, put_origin, put_varint};
use crate::facts::fact::{
    Alias, CellKey, EXTENSION_CONTENT_BYTES_MAX, EXTENSION_KEY_BYTES_MAX, ExtensionFact, Fact, ScopeId,
    Stamp, Tombstone, is_extension_kind,
};

pub mod batch;
pub mod bytes;
mod checks;
pub mod snapshot;
mod values;

pub use self::batch::{BatchEncoder, DecodedBatch, decode_batch};
pub use self::checks::check;
pub(crate) use self::checks::{
    NAME_BYTES_MAX, PARENTS_MAX, REQUIRE_MAX, TERMS_MAX, VALUE_BYTES_MAX, is_within_limits,
};
pub use self::snapshot::{SNAPSHOT_MAGIC, SnapshotError, decode_snapshot, encode_snapshot};

/// The format version that this release writes.
pub const VERSION: u8 = WIDE_TENANT_VERSION;

/// The first version with 16-byte tenant IDs. Earlier versions used 4 bytes, so a tenant name with a colliding ID could be
/// found in minutes.
pub const WIDE_TENANT_VERSION: u8 = 128;

/// The first version with incompatible framing, which this release cannot read at all.
pub const VERSION_END: u8 = 192;

/// The reason why a value could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum FactDecodeError {
    #[error("the data is truncated")]
    Truncated,
    #[error("the data cannot be decoded")]
    Malformed,
    /// A newer release wrote it in an incompatible format. The data is not corrupt.
    #[error("the data was written by a newer version of anthill")]
    NewerVersion,
    #[error("the data exceeds the size limit")]
    TooLarge,
    /// It decodes to impossible values, such as more successes than runs or a time too far in the future.
    #[error("the data contains impossible values")]
    Impossible,
    #[error("invalid scope path")]
    InvalidScope,
    /// Its ID is not the hash of its content.
    #[error("the signal ID does not match its content")]
    IdMismatch,
}

/// The tag bytes of the built-in kinds of facts. Their encodings are frozen, and the list is closed.
pub(crate) mod kind {
    pub(crate) const SIGNAL: u8 = 1;
    pub(crate) const SCOPE: u8 = 2;
    pub(crate) const CELL: u8 = 3;
    pub(crate) const SCOPE_CELL: u8 = 4;
    pub(crate) const ALIAS: u8 = 5;
    pub(crate) const TOMB: u8 = 6;
}

/// Encodes a fact as a (key, value) row. Keys sort by kind and ID, and all values of one entry have the same key.
pub fn encode_row(fact: &Fact) -> (Vec<u8>, Vec<u8>) {
    let mut value = vec![VERSION];
    let stamp = fact.stamp();
    put_varint(&mut value, stamp.inc.into());
    put_varint(&mut value, stamp.seq);
    let key = row_key(fact);
    match fact {
        Fact::Signal { signal, .. } => {
            put_origin(&mut value, signal.author);
            values::put_signal(&mut value, signal);
        }
        Fact::Scope { origin, path, .. } => {
            put_origin(&mut value, *origin);
            bytes::put_text(&mut value, path.as_str());
        }
        Fact::Cell { cell, .. } => values::put_cell(&mut value, cell, 0),
        Fact::ScopeCell { cell, .. } => values::put_scope_cell(&mut value, cell, 0),
        Fact::Alias { origin, .. } => put_origin(&mut value, *origin),
        Fact::Tomb { tomb, .. } => {
            put_origin(&mut value, tomb.by);
            values::put_reason(&mut value, tomb.why);
            put_varint(&mut value, tomb.at);
        }
        Fact::Other { other, .. } => {
            put_varint(&mut value, other.at);
            values::put_bytes(&mut value, &other.content);
        }
    }
    (key, value)
}

/// Returns the key of a fact's row.
pub fn row_key(fact: &Fact) -> Vec<u8> {
    match fact {
        Fact::Signal { signal, .. } => {
            let mut out = vec![kind::SIGNAL];
            out.extend_from_slice(signal.id.as_bytes());
            put_origin(&mut out, signal.author);
            out
        }
        Fact::Scope { origin, path, .. } => {
            let mut out = vec![kind::SCOPE];
            out.extend_from_slice(&ScopeId::from_path(path).0.to_be_bytes());
            put_origin(&mut out, *origin);
            out
        }
        Fact::Cell { origin, key, .. } => {
            let mut out = vec![kind::CELL];
            out.extend_from_slice(key.signal.as_bytes());
            out.extend_from_slice(&key.scope.0.to_be_bytes());
            values::put_bundle(&mut out, key.bundle);
            put_origin(&mut out, *origin);
            out
        }
        Fact::ScopeCell { origin, scope, .. } => {
            let mut out = vec![kind::SCOPE_CELL];
            out.extend_from_slice(&scope.0.to_be_bytes());
            put_origin(&mut out, *origin);
            out
        }
        Fact::Alias { origin, alias, .. } => {
            let mut out = vec![kind::ALIAS];
            out.extend_from_slice(alias.stands.as_bytes());
            out.extend_from_slice(alias.follows.as_bytes());
            put_origin(&mut out, *origin);
            out
        }
        Fact::Tomb { tomb, .. } => {
            let mut out = vec![kind::TOMB];
            values::put_target(&mut out, tomb.target);
            put_origin(&mut out, tomb.by);
            out
        }
        Fact::Other { origin, other, .. } => {
            let mut out = vec![other.kind];
            values::put_about(&mut out, other.about);
            out.extend_from_slice(&other.key);
            put_origin(&mut out, *origin);
            out
        }
    }
}

/// Decodes a row. Checks only its structure, so that a node can always read back its own rows.
pub fn decode_row(key: &[u8], value: &[u8]) -> Result<Fact, FactDecodeError> {
    let (version, value) = value.split_first().ok_or(FactDecodeError::Truncated)?;
    if *version >= VERSION_END {
        return Err(FactDecodeError::NewerVersion);
    }
    let read = |bytes| ByteReader::with_version(bytes, *version);
    let mut key = read(key);
    let mut value = read(value);
    let stamp = Stamp {
        inc: value.varint_as()?,
        seq: value.varint()?,
    };
    let fact = decode_fact(&mut key, &mut value, stamp)?;
    if !key.is_empty() || !value.is_empty() {
        return Err(FactDecodeError::Malformed);
    }
    Ok(fact)
}

/// Checks that the origin at the end of a row's key equals `origin`. Keys from older releases have no origin, because those
/// releases stored one row per entry for all origins.
fn check_key_origin(key: &mut ByteReader<'_>, origin: FactOrigin) -> Result<FactOrigin, FactDecodeError> {
    if key.is_empty() || key.origin()? == origin {
        return Ok(origin);
    }
    Err(FactDecodeError::Malformed)
}

fn decode_fact(
    key: &mut ByteReader<'_>,
    value: &mut ByteReader<'_>,
    stamp: Stamp,
) -> Result<Fact, FactDecodeError> {
    Ok(match key.byte()? {
        kind::SIGNAL => {
            let id = values::read_signal_id(key)?;
            let author = check_key_origin(key, value.origin()?)?;
            let signal = Box::new(values::read_signal(value, id, author)?);
            Fact::Signal { stamp, signal }
        }
        kind::SCOPE => {
            let id = u64::from_be_bytes(key.array()?);
            let origin = check_key_origin(key, value.origin()?)?;
            decode_scope(value, origin, stamp, ScopeId(id))?
        }
        kind::CELL => Fact::Cell {
            key: CellKey {
                signal: values::read_signal_id(key)?,
                scope: ScopeId(u64::from_be_bytes(key.array()?)),
                bundle: values::read_bundle(key)?,
            },
            origin: key.origin()?,
            cell: values::read_cell(value, stamp, 0)?,
        },
        kind::SCOPE_CELL => Fact::ScopeCell {
            scope: ScopeId(u64::from_be_bytes(key.array()?)),
            origin: key.origin()?,
            cell: values::read_scope_cell(value, stamp, 0)?,
        },
        kind::ALIAS => Fact::Alias {
            alias: Alias {
                stands: values::read_signal_id(key)?,
                follows: values::read_signal_id(key)?,
            },
            origin: check_key_origin(key, value.origin()?)?,
            stamp,
        },
        kind::TOMB => Fact::Tomb {
            stamp,
            tomb: Tombstone {
                target: values::read_target(key)?,
                by: check_key_origin(key, value.origin()?)?,
                why: values::read_reason(value)?,
                at: value.varint()?,
            },
        },
        kind if is_extension_kind(kind) => decode_extension(key, value, kind, stamp)?,
        _ => return Err(FactDecodeError::Malformed),
    })
}

/// Decodes an extension fact. Its key is the part of the row's key that precedes the origin.
fn decode_extension(
    key: &mut ByteReader<'_>,
    value: &mut ByteReader<'_>,
    kind: u8,
    stamp: Stamp,
) -> Result<Fact, FactDecodeError> {
    let about = values::read_about(key)?;
    let length = key
        .remaining()
        .checked_sub(key.origin_len())
        .ok_or(FactDecodeError::Truncated)?;
    if length > EXTENSION_KEY_BYTES_MAX {
        return Err(FactDecodeError::TooLarge);
    }
    let name = key.take(length)?.to_vec();
    let origin = key.origin()?;
    let other = Box::new(ExtensionFact {
        kind,
        at: value.varint()?,
        about,
        key: name,
        content: values::bytes(value, EXTENSION_CONTENT_BYTES_MAX)?,
    });
    Ok(Fact::Other { origin, stamp, other })
}

/// Decodes a scope's path, and checks that it hashes to `id`.
fn decode_scope(
    from: &mut ByteReader<'_>,
    origin: FactOrigin,
    stamp: Stamp,
    id: ScopeId,
) -> Result<Fact, FactDecodeError> {
    let path = from
        .text(1024)?
        .parse()
        .map_err(|_| FactDecodeError::InvalidScope)?;
    if ScopeId::from_path(&path) != id {
        return Err(FactDecodeError::IdMismatch);
    }
    Ok(Fact::Scope { origin, stamp, path })
}

#[cfg(test)]
mod tests;
