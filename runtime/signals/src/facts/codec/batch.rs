//! Batches: many facts in one message, with dictionary encoding of their shared values.
//!
//! Each writer, scope, bundle and signal appears once in the header, and facts refer to it by index. A writer that both
//! ends already know is encoded as an index into their common list of origins; see [`BatchEncoder::new`].

use std::collections::HashMap;
use std::hash::Hash;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin};

use super::bytes::{ByteReader, put_count, put_origin, put_signed, put_text, put_varint};
use super::{FactDecodeError, VERSION, VERSION_END, checks, kind, values};
use crate::facts::fact::{Alias, CellKey, Fact, ScopeId, Stamp, Tombstone, is_extension_kind};

/// Maximum number of entries in one of the header's lists.
const DICTIONARY_ENTRIES_MAX: usize = 65_536;

/// A decoded batch.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct DecodedBatch {
    /// The facts that were decoded and are valid.
    pub facts: Vec<Fact>,
    /// The position of each fact among all values of the batch, including the rejected ones.
    pub positions: Vec<usize>,
    /// The error for each rejected value.
    pub errors: Vec<FactDecodeError>,
}

/// A dictionary that assigns consecutive indexes to distinct values.
#[derive(Debug, Clone)]
struct BatchDictionary<T> {
    indexes: HashMap<T, usize>,
    entries: Vec<T>,
}

impl<T: Copy + Eq + Hash> BatchDictionary<T> {
    fn new() -> Self {
        Self {
            indexes: HashMap::new(),
            entries: Vec::new(),
        }
    }

    fn intern(&mut self, thing: T) -> usize {
        let next = self.entries.len();
        let place = *self.indexes.entry(thing).or_insert(next);
        if place == next {
            self.entries.push(thing);
        }
        place
    }
}

/// Encodes a batch fact by fact, and tracks its size.
#[derive(Debug, Clone)]
pub struct BatchEncoder<'a> {
    common: &'a [FactOrigin],
    base: Option<u64>,
    writers: BatchDictionary<(FactOrigin, u32)>,
    /// The first sequence number of each writer. The others are encoded as offsets from it.
    first_seqs: Vec<u64>,
    scopes: BatchDictionary<ScopeId>,
    bundles: BatchDictionary<BundleClass>,
    signals: BatchDictionary<SignalId>,
    values: Vec<u8>,
    body: Vec<u8>,
    count: usize,
}

impl<'a> BatchEncoder<'a> {
    /// Starts a batch. `common` is a sorted list of origins that the decoding node also has. It may be empty.
    pub fn new(common: &'a [FactOrigin]) -> Self {
        Self {
            common,
            base: None,
            writers: BatchDictionary::new(),
            first_seqs: Vec::new(),
            scopes: BatchDictionary::new(),
            bundles: BatchDictionary::new(),
            signals: BatchDictionary::new(),
            values: Vec::new(),
            body: Vec::new(),
            count: 0,
        }
    }

    /// Returns the number of facts so far.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Returns the size of the batch so far in bytes, possibly overestimated by a few.
    pub fn len(&self) -> usize {
        24 + self.values.len()
            + self.writers.entries.len() * 32
            + self.scopes.entries.len() * 8
            + self.bundles.entries.len() * 4
            + self.signals.entries.len() * 16
    }

    /// Returns the size of the values alone in bytes, before compression.
    pub const fn values_len(&self) -> usize {
        self.values.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn push(&mut self, fact: &Fact) {
        let origin = fact.origin();
        let stamp = fact.stamp();
        let writer = self.writers.intern((origin, stamp.inc));
        if writer == self.first_seqs.len() {
            self.first_seqs.push(stamp.seq);
        }
        self.body.clear();
        put_count(&mut self.body, writer);
        let since = stamp.seq.wrapping_sub(self.first_seqs[writer]);
        put_signed(&mut self.body, since.cast_signed());
        let kind = self.put_content(fact);
        self.values.push(kind);
        put_count(&mut self.values, self.body.len());
        self.values.extend_from_slice(&self.body);
        self.count += 1;
    }

    fn put_content(&mut self, fact: &Fact) -> u8 {
        match fact {
            Fact::Signal { signal, .. } => {
                self.body.extend_from_slice(signal.id.as_bytes());
                values::put_signal(&mut self.body, signal);
                kind::SIGNAL
            }
            Fact::Scope { path, .. } => {
                put_text(&mut self.body, path.as_str());
                kind::SCOPE
            }
            Fact::Cell { key, cell, .. } => {
                let places = [
                    self.signals.intern(key.signal),
                    self.scopes.intern(key.scope),
                    self.bundles.intern(key.bundle),
                ];
                for place in places {
                    put_count(&mut self.body, place);
                }
                let base = *self.base.get_or_insert(cell.at);
                values::put_cell(&mut self.body, cell, base);
                kind::CELL
            }
            Fact::ScopeCell { scope, cell, .. } => {
                let place = self.scopes.intern(*scope);
                put_count(&mut self.body, place);
                let base = *self.base.get_or_insert(cell.at);
                values::put_scope_cell(&mut self.body, cell, base);
                kind::SCOPE_CELL
            }
            Fact::Alias { alias, .. } => {
                self.body.extend_from_slice(alias.stands.as_bytes());
                self.body.extend_from_slice(alias.follows.as_bytes());
                kind::ALIAS
            }
            Fact::Tomb { tomb, .. } => {
                values::put_target(&mut self.body, tomb.target);
                values::put_reason(&mut self.body, tomb.why);
                put_varint(&mut self.body, tomb.at);
                kind::TOMB
            }
            Fact::Other { other, .. } => {
                values::put_extension(&mut self.body, other);
                other.kind
            }
        }
    }

    /// Returns the encoded batch.
    pub fn finish(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.len());
        out.push(VERSION);
        put_varint(&mut out, self.base.unwrap_or(0));
        put_count(&mut out, self.writers.entries.len());
        for ((origin, inc), first) in self.writers.entries.iter().zip(&self.first_seqs) {
            if let Ok(place) = self.common.binary_search(origin) {
                put_count(&mut out, place + 1);
            } else {
                out.push(0);
                put_origin(&mut out, *origin);
            }
            put_varint(&mut out, u64::from(*inc));
            put_varint(&mut out, *first);
        }
        put_count(&mut out, self.scopes.entries.len());
        for scope in &self.scopes.entries {
            out.extend_from_slice(&scope.0.to_be_bytes());
        }
        put_count(&mut out, self.bundles.entries.len());
        for bundle in &self.bundles.entries {
            values::put_bundle(&mut out, *bundle);
        }
        put_count(&mut out, self.signals.entries.len());
        for signal in &self.signals.entries {
            out.extend_from_slice(signal.as_bytes());
        }
        out.extend_from_slice(&self.values);
        out
    }
}

/// The header of a batch: its base time and its dictionaries.
struct BatchHeader {
    base: u64,
    writers: Vec<(FactOrigin, u32, u64)>,
    scopes: Vec<ScopeId>,
    bundles: Vec<BundleClass>,
    signals: Vec<SignalId>,
}

/// Decodes a batch. Fails only if the header is unreadable. Otherwise returns every valid value, and an error for each
/// invalid one. `common` must be the list of origins that the encoder was given.
pub fn decode_batch(bytes: &[u8], common: &[FactOrigin]) -> Result<DecodedBatch, FactDecodeError> {
    let (version, rest) = bytes.split_first().ok_or(FactDecodeError::Truncated)?;
    if *version >= VERSION_END {
        return Err(FactDecodeError::NewerVersion);
    }
    let mut from = ByteReader::with_version(rest, *version);
    let front = read_header(&mut from, common)?;
    let mut batch = DecodedBatch::default();
    while !from.is_empty() {
        let Some((kind, body)) = read_frame(&mut from) else {
            // The framing is broken, so no later value can be located.
            batch.errors.push(FactDecodeError::Truncated);
            break;
        };
        match read_value(kind, from.sub_reader(body), &front) {
            Ok(fact) => {
                batch.positions.push(batch.facts.len() + batch.errors.len());
                batch.facts.push(fact);
            }
            Err(error) => batch.errors.push(error),
        }
    }
    Ok(batch)
}

fn read_header(from: &mut ByteReader<'_>, common: &[FactOrigin]) -> Result<BatchHeader, FactDecodeError> {
    let base = from.varint()?;
    let mut writers = Vec::new();
    for _ in 0..from.count(3, DICTIONARY_ENTRIES_MAX)? {
        let origin = match from.varint_as::<usize>()? {
            0 => from.origin()?,
            place => *common.get(place - 1).ok_or(FactDecodeError::Malformed)?,
        };
        writers.push((origin, from.varint_as()?, from.varint()?));
    }
    let scopes = (0..from.count(8, DICTIONARY_ENTRIES_MAX)?)
        .map(|_| from.array().map(|bytes| ScopeId(u64::from_be_bytes(bytes))))
        .collect::<Result<_, _>>()?;
    let bundles = (0..from.count(4, DICTIONARY_ENTRIES_MAX)?)
        .map(|_| values::read_bundle(from))
        .collect::<Result<_, _>>()?;
    let signals = (0..from.count(16, DICTIONARY_ENTRIES_MAX)?)
        .map(|_| values::read_signal_id(from))
        .collect::<Result<_, _>>()?;
    Ok(BatchHeader {
        base,
        writers,
        scopes,
        bundles,
        signals,
    })
}

fn read_frame<'a>(from: &mut ByteReader<'a>) -> Option<(u8, &'a [u8])> {
    let kind = from.byte().ok()?;
    let length = from.varint_as().ok()?;
    Some((kind, from.take(length).ok()?))
}

fn read_indexed<T: Copy>(from: &mut ByteReader<'_>, list: &[T]) -> Result<T, FactDecodeError> {
    let place: usize = from.varint_as()?;
    list.get(place).copied().ok_or(FactDecodeError::Malformed)
}

/// Decodes and validates one value.
fn read_value(kind: u8, mut from: ByteReader<'_>, front: &BatchHeader) -> Result<Fact, FactDecodeError> {
    let (origin, inc, first) = read_indexed(&mut from, &front.writers)?;
    let seq = first.wrapping_add(from.signed_varint()?.cast_unsigned());
    let stamp = Stamp { inc, seq };
    let fact = read_content(kind, &mut from, front, origin, stamp)?;
    if !from.is_empty() {
        return Err(FactDecodeError::Malformed);
    }
    checks::check(&fact)?;
    Ok(fact)
}

fn read_content(
    kind: u8,
    from: &mut ByteReader<'_>,
    front: &BatchHeader,
    origin: FactOrigin,
    stamp: Stamp,
) -> Result<Fact, FactDecodeError> {
    Ok(match kind {
        kind::SIGNAL => {
            let id = values::read_signal_id(from)?;
            let signal = Box::new(values::read_signal(from, id, origin)?);
            Fact::Signal { stamp, signal }
        }
        kind::SCOPE => {
            let path = from
                .text(1024)?
                .parse()
                .map_err(|_| FactDecodeError::InvalidScope)?;
            Fact::Scope { origin, stamp, path }
        }
        kind::CELL => Fact::Cell {
            origin,
            key: CellKey {
                signal: read_indexed(from, &front.signals)?,
                scope: read_indexed(from, &front.scopes)?,
                bundle: read_indexed(from, &front.bundles)?,
            },
            cell: values::read_cell(from, stamp, front.base)?,
        },
        kind::SCOPE_CELL => Fact::ScopeCell {
            origin,
            scope: read_indexed(from, &front.scopes)?,
            cell: values::read_scope_cell(from, stamp, front.base)?,
        },
        kind::ALIAS => Fact::Alias {
            origin,
            stamp,
            alias: Alias {
                stands: values::read_signal_id(from)?,
                follows: values::read_signal_id(from)?,
            },
        },
        kind::TOMB => Fact::Tomb {
            stamp,
            tomb: Tombstone {
                by: origin,
                target: values::read_target(from)?,
                why: values::read_reason(from)?,
                at: from.varint()?,
            },
        },
        _ if is_extension_kind(kind) => Fact::Other {
            origin,
            stamp,
            other: Box::new(values::read_extension(from, kind)?),
        },
        _ => return Err(FactDecodeError::Malformed),
    })
}

#[cfg(test)]
mod tests;
