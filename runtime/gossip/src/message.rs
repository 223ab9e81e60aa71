//! The wire format of gossip messages: a format version, a kind, and length-prefixed sections.
//!
//! Unknown sections and kinds from newer versions are skipped and not held against the sender. A version vector has two
//! encodings. The long form names each stream, in about 14 bytes. The short form is for two nodes that hold the same
//! streams, as they nearly always do: the low byte of each sequence number in stream order, and a hash over the streams
//! and numbers. The reader picks the number with that low byte that is closest to its own, and checks the result
//! against the hash; on a mismatch the long form follows. With 64 origins that is 75 bytes instead of 900, in every
//! pull and reply.

use anthill_contracts::knowledge::signal::Origin;
use anthill_signals::facts::codec::bytes::{ByteReader, put_count, put_number, put_origin};
use anthill_signals::facts::codec::{Batch, Flaw, Packer, VERSION, VERSION_END, unpack};
use anthill_signals::facts::fact::Fact;
use anthill_signals::facts::replica::{Span, Stream, Versions};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The sender's versions. Expects a reply.
    Ask,
    /// The facts that the requester lacks, and the sender's versions.
    Answer,
    /// New facts, or facts that the sender of a reply turned out to lack.
    Give,
    /// Range hashes, to find differences that versions do not reveal.
    Tree,
}

/// A span of a stream, and whether facts that the receiver may not see were omitted from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) span: Span,
    pub(super) is_partial: bool,
}

#[derive(Debug)]
pub(super) struct Writing {
    out: Vec<u8>,
}

/// An encoder for outgoing facts and, if signing is enabled, their proofs.
#[derive(Debug)]
pub(super) struct SignedPacker<'a> {
    packer: Packer<'a>,
    proofs: Vec<u8>,
}

impl<'a> SignedPacker<'a> {
    /// See [`Packer::new`] for `common`.
    pub(super) fn new(common: &'a [Origin]) -> Self {
        Self {
            packer: Packer::new(common),
            proofs: Vec::new(),
        }
    }

    /// Adds a fact. Either all facts must have a proof, which may be empty, or none.
    pub(super) fn push(&mut self, fact: &Fact, proof: Option<&[u8]>) {
        self.packer.push(fact);
        if let Some(proof) = proof {
            put_count(&mut self.proofs, proof.len());
            self.proofs.extend_from_slice(proof);
        }
    }

    /// Returns the number of facts.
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

impl Writing {
    pub(super) fn new(kind: Kind) -> Self {
        let kind = match kind {
            Kind::Ask => 1,
            Kind::Answer => 2,
            Kind::Give => 3,
            Kind::Tree => 4,
        };
        Self {
            out: vec![VERSION, kind],
        }
    }

    fn section(&mut self, tag: u8, body: &[u8]) {
        self.out.push(tag);
        put_count(&mut self.out, body.len());
        self.out.extend_from_slice(body);
    }

    /// Writes a version vector in the long form, which names every stream.
    pub(super) fn long(&mut self, versions: &Versions) {
        let mut body = Vec::with_capacity(versions.len() * 16);
        for (stream, count) in versions {
            put_origin(&mut body, stream.origin);
            put_number(&mut body, stream.inc.into());
            put_number(&mut body, *count);
        }
        self.section(section::LONG, &body);
    }

    /// Writes a version vector in the short form: a hash and one byte per stream.
    pub(super) fn short(&mut self, versions: &Versions) {
        let mut body = hash_of(versions).to_vec();
        for count in versions.values() {
            body.push(count.to_le_bytes()[0]);
        }
        self.section(section::SHORT, &body);
    }

    /// Writes facts and the spans that they complete. `common` lists the streams that both nodes hold, and may be
    /// empty.
    pub(super) fn facts(&mut self, pieces: &[Piece], facts: SignedPacker<'_>, common: &[Stream]) {
        let mut body = list_hash(common).to_vec();
        for piece in pieces {
            let Span { stream, after, upto } = piece.span;
            if let Ok(place) = common.binary_search(&stream) {
                put_count(&mut body, (place + 1) << 1 | usize::from(piece.is_partial));
            } else {
                body.push(u8::from(piece.is_partial));
                put_origin(&mut body, stream.origin);
                put_number(&mut body, stream.inc.into());
            }
            put_number(&mut body, upto);
            put_number(&mut body, upto.saturating_sub(after));
        }
        self.section(section::PIECES, &body);
        let SignedPacker { packer, proofs } = facts;
        if !packer.is_empty() {
            self.section(section::FACTS, &packer.finish());
        }
        if !proofs.is_empty() {
            self.section(section::PROOFS, &proofs);
        }
    }

    pub(super) fn tree(&mut self, body: &[u8]) {
        self.section(section::TREE, body);
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.out
    }
}

/// A received message, split into its undecoded sections.
#[derive(Debug)]
pub(super) struct Reading<'a> {
    pub(super) kind: Kind,
    long: Option<&'a [u8]>,
    short: Option<&'a [u8]>,
    pieces: Option<&'a [u8]>,
    facts: Option<&'a [u8]>,
    proofs: Option<&'a [u8]>,
    pub(super) tree: Option<&'a [u8]>,
}

/// The version vector in a peer's message.
#[derive(Debug, PartialEq)]
pub(super) enum Theirs {
    Unsaid,
    /// A short form that does not match this replica's versions.
    Unreadable,
    /// The versions, and whether they came in the short form, in which case both nodes hold the same streams.
    Told(Versions, bool),
}

/// The facts of a message and the spans that they complete.
#[derive(Debug, Default)]
pub(super) struct Given<'a> {
    pub(super) pieces: Vec<Piece>,
    pub(super) batch: Batch,
    /// The proof of each value in the batch. Empty if the sender does not sign.
    pub(super) proofs: Vec<&'a [u8]>,
}

impl<'a> Reading<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self, Flaw> {
        let mut from = ByteReader::new(bytes);
        if from.byte()? >= VERSION_END {
            return Err(Flaw::Newer);
        }
        let kind = match from.byte()? {
            1 => Kind::Ask,
            2 => Kind::Answer,
            3 => Kind::Give,
            4 => Kind::Tree,
            _ => return Err(Flaw::Newer),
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
            let length = from.small()?;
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
    pub(super) fn theirs(&self, mine: &Versions) -> Result<Theirs, Flaw> {
        if let Some(body) = self.long {
            return read_long(body).map(|versions| Theirs::Told(versions, false));
        }
        let Some(body) = self.short else {
            return Ok(Theirs::Unsaid);
        };
        Ok(read_short(body, mine).map_or(Theirs::Unreadable, |versions| Theirs::Told(versions, true)))
    }

    /// Decodes the facts. Returns `Ok(None)` if they were encoded against a stream list other than `common`.
    pub(super) fn given(&self, common: &[Stream]) -> Result<Option<Given<'a>>, Flaw> {
        let Some(body) = self.pieces else {
            return Ok(Some(Given::default()));
        };
        let mut from = ByteReader::new(body);
        let written_for: [u8; 4] = from.array()?;
        let common = match written_for {
            [0, 0, 0, 0] => &[],
            hash if hash == list_hash(common) => common,
            _ => return Ok(None),
        };
        let mut pieces = Vec::new();
        while !from.is_empty() {
            pieces.push(read_piece(&mut from, common)?);
        }
        let batch = match self.facts {
            Some(bytes) => unpack(bytes, &origins(common))?,
            None => Batch::default(),
        };
        let proofs = read_proofs(self.proofs.unwrap_or_default())?;
        Ok(Some(Given {
            pieces,
            batch,
            proofs,
        }))
    }
}

fn read_proofs(body: &[u8]) -> Result<Vec<&[u8]>, Flaw> {
    let mut from = ByteReader::new(body);
    let mut proofs = Vec::new();
    while !from.is_empty() {
        let length = from.small()?;
        proofs.push(from.take(length)?);
    }
    Ok(proofs)
}

fn read_piece(from: &mut ByteReader<'_>, common: &[Stream]) -> Result<Piece, Flaw> {
    let head: usize = from.small()?;
    let stream = match head >> 1 {
        0 => Stream {
            origin: from.origin()?,
            inc: from.small()?,
        },
        place => *common.get(place - 1).ok_or(Flaw::Damaged)?,
    };
    let upto = from.number()?;
    let after = upto.checked_sub(from.number()?).ok_or(Flaw::Damaged)?;
    Ok(Piece {
        span: Span { stream, after, upto },
        is_partial: head & 1 == 1,
    })
}

fn read_long(body: &[u8]) -> Result<Versions, Flaw> {
    let mut from = ByteReader::new(body);
    let mut versions = Versions::new();
    while !from.is_empty() {
        let stream = Stream {
            origin: from.origin()?,
            inc: from.small()?,
        };
        versions.insert(stream, from.number()?);
    }
    Ok(versions)
}

/// Returns `None` if the peer's streams differ from ours, or its sequence numbers are too far from ours.
fn read_short(body: &[u8], mine: &Versions) -> Option<Versions> {
    let (hash, low) = body.split_first_chunk::<8>()?;
    if low.len() != mine.len() {
        return None;
    }
    let versions = mine.iter().zip(low).map(|((stream, mine), low)| {
        // The distance from ours, between -128 and 127.
        let ahead = low.wrapping_sub(mine.to_le_bytes()[0]).cast_signed();
        (*stream, mine.wrapping_add_signed(ahead.into()))
    });
    let versions: Versions = versions.collect();
    (hash_of(&versions) == *hash).then_some(versions)
}

/// Hashes a version vector.
pub(super) fn hash_of(versions: &Versions) -> [u8; 8] {
    let mut hasher = blake3::Hasher::new();
    for (stream, count) in versions {
        hash_stream(&mut hasher, stream);
        hasher.update(&count.to_le_bytes());
    }
    let mut out = [0; 8];
    hasher.finalize_xof().fill(&mut out);
    out
}

fn hash_stream(hasher: &mut blake3::Hasher, stream: &Stream) {
    hasher
        .update(&stream.origin.tenant.to_le_bytes())
        .update(&stream.origin.node.to_le_bytes())
        .update(&stream.inc.to_le_bytes());
}

/// Hashes a list of streams. Only the empty list hashes to zero.
fn list_hash(streams: &[Stream]) -> [u8; 4] {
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
pub(super) fn origins(streams: &[Stream]) -> Vec<Origin> {
    let mut origins: Vec<Origin> = streams.iter().map(|stream| stream.origin).collect();
    origins.dedup();
    origins
}

/// Returns, for each stream, the first gapless span of the newly written `facts`.
pub(super) fn runs(facts: &[Fact]) -> Vec<Piece> {
    let mut pieces: Vec<Piece> = Vec::new();
    for fact in facts {
        let stream = fact.stream();
        let seq = fact.stamp().seq;
        match pieces.iter_mut().find(|piece| piece.span.stream == stream) {
            Some(piece) if piece.span.upto + 1 == seq => piece.span.upto = seq,
            // Facts after a gap are still sent, but the span does not cover them or the gap.
            Some(_) => {}
            None => pieces.push(Piece {
                span: Span {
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
