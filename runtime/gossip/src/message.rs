//! The wire format of gossip messages: a format version, a kind, and length-prefixed sections.
//!
//! Unknown sections and kinds from newer versions are skipped and not held against the sender. A version vector has two
//! encodings. The long form names each stream, in about 14 bytes. The short form requires that both nodes hold the same
//! streams, as they nearly always do. It has the low byte of each sequence number, in stream order, and a hash of the
//! whole vector. The receiver expands each byte to the matching number closest to its own, and checks the hash. On a
//! mismatch, the nodes fall back to the long form. With 64 origins, the short form takes 75 bytes instead of 900, in
//! every pull and reply.

use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_signals::facts::codec::bytes::{ByteReader, put_count, put_origin, put_varint};
use anthill_signals::facts::codec::{
    BatchEncoder, DecodedBatch, FactDecodeError, VERSION, VERSION_END, decode_batch,
};
use anthill_signals::facts::fact::Fact;
use anthill_signals::facts::replica::{OriginStream, VersionSpan, VersionVector};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GossipMessageKind {
    /// The sender's versions. Expects a reply.
    Pull,
    /// The facts that the requester lacks, and the sender's versions.
    Reply,
    /// New facts, or facts that the sender of a reply turned out to lack.
    Push,
    /// Range hashes, to find differences that versions do not reveal.
    Repair,
}

/// A span of a stream. `is_partial` is set if facts were omitted from it because the receiver may not see them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MessageSpan {
    pub(super) span: VersionSpan,
    pub(super) is_partial: bool,
}

#[derive(Debug)]
pub(super) struct MessageWriter {
    out: Vec<u8>,
}

/// An encoder for outgoing facts and, if signing is enabled, their proofs.
#[derive(Debug)]
pub(super) struct SignedBatchEncoder<'a> {
    packer: BatchEncoder<'a>,
    proofs: Vec<u8>,
}

impl<'a> SignedBatchEncoder<'a> {
    /// See [`BatchEncoder::new`] for `common`.
    pub(super) fn new(common: &'a [FactOrigin]) -> Self {
        Self {
            packer: BatchEncoder::new(common),
            proofs: Vec::new(),
        }
    }

    /// Adds a fact. `proof` must be `Some` (possibly empty) for every fact of a batch, or `None` for every fact.
    pub(super) fn push(&mut self, fact: &Fact, proof: Option<&[u8]>) {
        self.packer.push(fact);
        if let Some(proof) = proof {
            put_count(&mut self.proofs, proof.len());
            self.proofs.extend_from_slice(proof);
        }
    }

    pub(super) const fn count(&self) -> usize {
        self.packer.count()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.packer.is_empty()
    }

    /// Returns the encoded size in bytes, possibly overestimated by a few.
    pub(super) fn len(&self) -> usize {
        self.packer.len() + self.proofs.len()
    }
}

/// Section tags.
mod section {
    pub(super) const LONG: u8 = 1;
    pub(super) const SHORT: u8 = 2;
    pub(super) const PIECES: u8 = 3;
    pub(super) const FACTS: u8 = 4;
    pub(super) const TREE: u8 = 5;
    pub(super) const PROOFS: u8 = 6;
}

impl MessageWriter {
    pub(super) fn new(kind: GossipMessageKind) -> Self {
        let kind = match kind {
            GossipMessageKind::Pull => 1,
            GossipMessageKind::Reply => 2,
            GossipMessageKind::Push => 3,
            GossipMessageKind::Repair => 4,
        };
        Self {
            out: vec![VERSION, kind],
        }
    }

    fn write_section(&mut self, tag: u8, body: &[u8]) {
        self.out.push(tag);
        put_count(&mut self.out, body.len());
        self.out.extend_from_slice(body);
    }

    /// Writes a version vector in the long form, which names every stream.
    pub(super) fn write_long_versions(&mut self, versions: &VersionVector) {
        let mut body = Vec::with_capacity(versions.len() * 16);
        for (stream, count) in versions {
            put_origin(&mut body, stream.origin);
            put_varint(&mut body, stream.inc.into());
            put_varint(&mut body, *count);
        }
        self.write_section(section::LONG, &body);
    }

    /// Writes a version vector in the short form: a hash and one byte per stream.
    pub(super) fn write_short_versions(&mut self, versions: &VersionVector) {
        let mut body = hash_versions(versions).to_vec();
        for count in versions.values() {
            body.push(count.to_le_bytes()[0]);
        }
        self.write_section(section::SHORT, &body);
    }

    /// Writes facts and the version spans that they cover. `common` lists the streams that both nodes hold, and may be
    /// empty.
    pub(super) fn write_facts(
        &mut self,
        pieces: &[MessageSpan],
        facts: SignedBatchEncoder<'_>,
        common: &[OriginStream],
    ) {
        let mut body = list_hash(common).to_vec();
        for piece in pieces {
            let VersionSpan { stream, after, upto } = piece.span;
            if let Ok(place) = common.binary_search(&stream) {
                put_count(&mut body, (place + 1) << 1 | usize::from(piece.is_partial));
            } else {
                body.push(u8::from(piece.is_partial));
                put_origin(&mut body, stream.origin);
                put_varint(&mut body, stream.inc.into());
            }
            put_varint(&mut body, upto);
            put_varint(&mut body, upto.saturating_sub(after));
        }
        self.write_section(section::PIECES, &body);
        let SignedBatchEncoder { packer, proofs } = facts;
        if !packer.is_empty() {
            self.write_section(section::FACTS, &packer.finish());
        }
        if !proofs.is_empty() {
            self.write_section(section::PROOFS, &proofs);
        }
    }

    pub(super) fn write_tree(&mut self, body: &[u8]) {
        self.write_section(section::TREE, body);
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.out
    }
}

/// A received message, split into its undecoded sections.
#[derive(Debug)]
pub(super) struct MessageReader<'a> {
    pub(super) kind: GossipMessageKind,
    long: Option<&'a [u8]>,
    short: Option<&'a [u8]>,
    pieces: Option<&'a [u8]>,
    facts: Option<&'a [u8]>,
    proofs: Option<&'a [u8]>,
    pub(super) tree: Option<&'a [u8]>,
}

/// The version vector in a peer's message.
#[derive(Debug, PartialEq)]
pub(super) enum PeerVersions {
    Absent,
    /// A short form that does not match this replica's versions.
    Undecodable,
    /// The versions, and whether they used the short encoding (which implies that both nodes hold the same streams).
    Decoded(VersionVector, bool),
}

/// The facts of a message and the version spans that they cover.
#[derive(Debug, Default)]
pub(super) struct FactPayload<'a> {
    pub(super) spans: Vec<MessageSpan>,
    pub(super) batch: DecodedBatch,
    /// The proof of each value in the batch. Empty if the sender does not sign.
    pub(super) proofs: Vec<&'a [u8]>,
}

impl<'a> MessageReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self, FactDecodeError> {
        let mut from = ByteReader::new(bytes);
        if from.byte()? >= VERSION_END {
            return Err(FactDecodeError::NewerVersion);
        }
        let kind = match from.byte()? {
            1 => GossipMessageKind::Pull,
            2 => GossipMessageKind::Reply,
            3 => GossipMessageKind::Push,
            4 => GossipMessageKind::Repair,
            _ => return Err(FactDecodeError::NewerVersion),
        };
        let mut read = Self {
            kind,
            long: None,
            short: None,
            pieces: None,
            facts: None,
            proofs: None,
            tree: None,
        };
        while !from.is_empty() {
            let tag = from.byte()?;
            let length = from.varint_as()?;
            let body = Some(from.take(length)?);
            match tag {
                section::LONG => read.long = body,
                section::SHORT => read.short = body,
                section::PIECES => read.pieces = body,
                section::FACTS => read.facts = body,
                section::TREE => read.tree = body,
                section::PROOFS => read.proofs = body,
                _ => {}
            }
        }
        Ok(read)
    }

    /// Decodes the sender's versions. The short form is decoded relative to `mine`.
    pub(super) fn decode_versions(&self, mine: &VersionVector) -> Result<PeerVersions, FactDecodeError> {
        if let Some(body) = self.long {
            return read_long(body).map(|versions| PeerVersions::Decoded(versions, false));
        }
        let Some(body) = self.short else {
            return Ok(PeerVersions::Absent);
        };
        Ok(
            read_short(body, mine).map_or(PeerVersions::Undecodable, |versions| {
                PeerVersions::Decoded(versions, true)
            }),
        )
    }

    /// Decodes the facts. Returns `Ok(None)` if they were encoded against a stream list other than `common`.
    pub(super) fn decode_facts(
        &self,
        common: &[OriginStream],
    ) -> Result<Option<FactPayload<'a>>, FactDecodeError> {
        let Some(body) = self.pieces else {
            return Ok(Some(FactPayload::default()));
        };
        let mut from = ByteReader::new(body);
        let written_for: [u8; 4] = from.array()?;
        let common = match written_for {
            [0, 0, 0, 0] => &[],
            hash if hash == list_hash(common) => common,
            _ => return Ok(None),
        };
        let mut spans = Vec::new();
        while !from.is_empty() {
            spans.push(read_span(&mut from, common)?);
        }
        let batch = match self.facts {
            Some(bytes) => decode_batch(bytes, &origins(common))?,
            None => DecodedBatch::default(),
        };
        let proofs = read_proofs(self.proofs.unwrap_or_default())?;
        Ok(Some(FactPayload { spans, batch, proofs }))
    }
}

fn read_proofs(body: &[u8]) -> Result<Vec<&[u8]>, FactDecodeError> {
    let mut from = ByteReader::new(body);
    let mut proofs = Vec::new();
    while !from.is_empty() {
        let length = from.varint_as()?;
        proofs.push(from.take(length)?);
    }
    Ok(proofs)
}

fn read_span(from: &mut ByteReader<'_>, common: &[OriginStream]) -> Result<MessageSpan, FactDecodeError> {
    let head: usize = from.varint_as()?;
    let stream = match head >> 1 {
        0 => OriginStream {
            origin: from.origin()?,
            inc: from.varint_as()?,
        },
        place => *common.get(place - 1).ok_or(FactDecodeError::Malformed)?,
    };
    let upto = from.varint()?;
    let after = upto
        .checked_sub(from.varint()?)
        .ok_or(FactDecodeError::Malformed)?;
    Ok(MessageSpan {
        span: VersionSpan { stream, after, upto },
        is_partial: head & 1 == 1,
    })
}

fn read_long(body: &[u8]) -> Result<VersionVector, FactDecodeError> {
    let mut from = ByteReader::new(body);
    let mut versions = VersionVector::new();
    while !from.is_empty() {
        let stream = OriginStream {
            origin: from.origin()?,
            inc: from.varint_as()?,
        };
        versions.insert(stream, from.varint()?);
    }
    Ok(versions)
}

/// Returns `None` if the peer's streams differ from ours, or its sequence numbers are too far from ours.
fn read_short(body: &[u8], mine: &VersionVector) -> Option<VersionVector> {
    let (hash, low) = body.split_first_chunk::<8>()?;
    if low.len() != mine.len() {
        return None;
    }
    let versions = mine.iter().zip(low).map(|((stream, mine), low)| {
        // The distance from ours, between -128 and 127.
        let ahead = low.wrapping_sub(mine.to_le_bytes()[0]).cast_signed();
        (*stream, mine.wrapping_add_signed(ahead.into()))
    });
    let versions: VersionVector = versions.collect();
    (hash_versions(&versions) == *hash).then_some(versions)
}

pub(super) fn hash_versions(versions: &VersionVector) -> [u8; 8] {
    let mut hasher = blake3::Hasher::new();
    for (stream, count) in versions {
        hash_stream(&mut hasher, stream);
        hasher.update(&count.to_le_bytes());
    }
    let mut out = [0; 8];
    hasher.finalize_xof().fill(&mut out);
    out
}

fn hash_stream(hasher: &mut blake3::Hasher, stream: &OriginStream) {
    hasher
        .update(&stream.origin.tenant.to_le_bytes())
        .update(&stream.origin.node.to_le_bytes())
        .update(&stream.inc.to_le_bytes());
}

/// Hashes a list of streams. Only the empty list hashes to zero.
fn list_hash(streams: &[OriginStream]) -> [u8; 4] {
    if streams.is_empty() {
        return [0; 4];
    }
    let mut hasher = blake3::Hasher::new();
    for stream in streams {
        hash_stream(&mut hasher, stream);
    }
    let mut out = [0; 4];
    hasher.finalize_xof().fill(&mut out);
    // Zero means no list.
    out[0] |= 1;
    out
}

/// Returns the distinct origins of a sorted list of streams.
pub(super) fn origins(streams: &[OriginStream]) -> Vec<FactOrigin> {
    let mut origins: Vec<FactOrigin> = streams.iter().map(|stream| stream.origin).collect();
    origins.dedup();
    origins
}

/// Returns, for each stream, the first gapless span of the newly written `facts`.
pub(super) fn contiguous_spans(facts: &[Fact]) -> Vec<MessageSpan> {
    let mut pieces: Vec<MessageSpan> = Vec::new();
    for fact in facts {
        let stream = fact.stream();
        let seq = fact.stamp().seq;
        match pieces.iter_mut().find(|piece| piece.span.stream == stream) {
            Some(piece) if piece.span.upto + 1 == seq => piece.span.upto = seq,
            // Facts after a gap are still sent, but the span does not cover them or the gap.
            Some(_) => {}
            None => pieces.push(MessageSpan {
                span: VersionSpan {
                    stream,
                    after: seq.saturating_sub(1),
                    upto: seq,
                },
                is_partial: false,
            }),
        }
    }
    pieces
}
