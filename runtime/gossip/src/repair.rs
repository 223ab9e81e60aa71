//! Anti-entropy repair: finds entries that a replica has lost or never received, although its version covers them.
//!
//! A hash tree covers all entries that both nodes may hold, with sixteen ranges of key hashes per level. Two nodes
//! compare the top level, then only the ranges that differ, down to short lists of entries, and send each other what is
//! missing. The size of one exchange is limited, so a large difference takes several.

use anthill_signals::facts::codec::bytes::{ByteReader, put_count};
use anthill_signals::facts::codec::{FactDecodeError, encode_row};
use anthill_signals::facts::fact::Fact;

/// Maximum size of a range whose entries are listed individually.
const LEAF_ENTRIES: usize = 16;

/// Maximum number of ranges in one message. Each takes 133 bytes.
const RANGES_MAX: usize = 64;

/// Maximum number of entries listed or requested in one message.
const ENTRIES_MAX: usize = 1024;

/// The deepest level. A key hash has sixteen digits of four bits.
const DEPTH_MAX: u8 = 15;

/// Opcodes of repair messages. Any new operation must be length-prefixed, so that older versions can skip it.
mod op {
    pub(super) const HASHES: u8 = 1;
    pub(super) const ENTRIES: u8 = 2;
    pub(super) const WANT: u8 = 3;
}

/// A sorted list with one (key hash, row hash) pair for each entry of the replica.
#[derive(Debug, Clone, Default)]
pub(super) struct RangeHashTree(Vec<(u64, u64)>);

/// The repair state: a hash tree that is cached for a few rounds.
#[derive(Debug, Clone, Default)]
pub(super) struct RepairState {
    tree: RangeHashTree,
    /// The peer and the round for which the tree was built.
    built_for: Option<(u64, u64)>,
}

/// Number of rounds for which a tree is reused.
const TREE_ROUNDS: u64 = 3;

/// Returns the hash that identifies a fact's entry in repair messages.
pub(super) fn key_hash(fact: &Fact) -> u64 {
    key_and_row_hashes(fact).0
}

fn key_and_row_hashes(fact: &Fact) -> (u64, u64) {
    let (key, value) = encode_row(fact);
    let first = |hash: blake3::Hash| {
        let (first, _) = hash
            .as_bytes()
            .split_first_chunk()
            .expect("a hash has thirty-two bytes");
        u64::from_be_bytes(*first)
    };
    let of_key = first(blake3::hash(&key));
    let mut hasher = blake3::Hasher::new();
    hasher.update(&key).update(&value);
    (of_key, first(hasher.finalize()))
}

/// Returns the inclusive range of key hashes that share their first `4 * depth` bits with `prefix`.
fn range(prefix: u64, depth: u8) -> (u64, u64) {
    let free = 64 - 4 * u32::from(depth);
    if free >= 64 {
        return (0, u64::MAX);
    }
    (prefix, prefix | ((1 << free) - 1))
}

fn child_prefix(prefix: u64, depth: u8, place: u64) -> u64 {
    prefix | (place << (60 - 4 * u32::from(depth)))
}

impl RangeHashTree {
    pub(super) fn from_facts(facts: impl Iterator<Item = Fact>) -> Self {
        let mut entries: Vec<(u64, u64)> = facts.map(|fact| key_and_row_hashes(&fact)).collect();
        entries.sort_unstable();
        Self(entries)
    }

    fn entries_in(&self, prefix: u64, depth: u8) -> &[(u64, u64)] {
        let (from, to) = range(prefix, depth);
        let start = self.0.partition_point(|(key, _)| *key < from);
        let end = self.0.partition_point(|(key, _)| *key <= to);
        &self.0[start..end]
    }

    fn hash(&self, prefix: u64, depth: u8) -> u64 {
        let entries = self.entries_in(prefix, depth);
        entries
            .iter()
            .fold(0, |sum: u64, (_, row)| sum.wrapping_add(*row))
    }

    fn put_hashes(&self, out: &mut Vec<u8>, prefix: u64, depth: u8) {
        out.push(op::HASHES);
        out.push(depth);
        out.extend_from_slice(&prefix.to_be_bytes());
        for place in 0..16 {
            let hash = self.hash(child_prefix(prefix, depth, place), depth + 1);
            out.extend_from_slice(&hash.to_be_bytes());
        }
    }

    fn put_entries(&self, out: &mut Vec<u8>, prefix: u64, depth: u8) -> usize {
        let entries = self.entries_in(prefix, depth);
        out.push(op::ENTRIES);
        out.push(depth);
        out.extend_from_slice(&prefix.to_be_bytes());
        put_count(out, entries.len());
        for (key, row) in entries {
            out.extend_from_slice(&key.to_be_bytes());
            out.extend_from_slice(&row.to_be_bytes());
        }
        entries.len()
    }

    /// Compares a peer's repair message with this tree.
    fn compare(&self, mut from: ByteReader<'_>, findings: &mut TreeDiff) -> Result<(), FactDecodeError> {
        while !from.is_empty() {
            match from.byte()? {
                op::HASHES => self.compare_hashes(&mut from, findings)?,
                op::ENTRIES => self.compare_entries(&mut from, findings)?,
                op::WANT => {
                    for _ in 0..from.count(8, ENTRIES_MAX)? {
                        findings.to_send.push(u64::from_be_bytes(from.array()?));
                    }
                }
                0 => return Err(FactDecodeError::Malformed),
                _ => {
                    let length = from.varint_as()?;
                    from.take(length)?;
                    findings.unknown += 1;
                }
            }
        }
        Ok(())
    }

    fn compare_hashes(
        &self,
        from: &mut ByteReader<'_>,
        findings: &mut TreeDiff,
    ) -> Result<(), FactDecodeError> {
        let depth = from.byte()?;
        let prefix = u64::from_be_bytes(from.array()?);
        if depth >= DEPTH_MAX || prefix != range_start(prefix, depth) {
            return Err(FactDecodeError::Impossible);
        }
        let tree = self;
        for place in 0..16 {
            let theirs = u64::from_be_bytes(from.array()?);
            let below = child_prefix(prefix, depth, place);
            let depth = depth + 1;
            let differs = tree.hash(below, depth) != theirs;
            if !differs || findings.ranges >= RANGES_MAX || findings.listed_entries >= ENTRIES_MAX {
                continue;
            }
            if tree.entries_in(below, depth).len() <= LEAF_ENTRIES || depth >= DEPTH_MAX {
                findings.listed_entries += tree.put_entries(&mut findings.body, below, depth);
            } else {
                tree.put_hashes(&mut findings.body, below, depth);
            }
            findings.ranges += 1;
        }
        Ok(())
    }

    fn compare_entries(
        &self,
        from: &mut ByteReader<'_>,
        findings: &mut TreeDiff,
    ) -> Result<(), FactDecodeError> {
        let depth = from.byte()?;
        let prefix = u64::from_be_bytes(from.array()?);
        if depth > DEPTH_MAX || prefix != range_start(prefix, depth) {
            return Err(FactDecodeError::Impossible);
        }
        let mine = self.entries_in(prefix, depth);
        let mut theirs = Vec::new();
        for _ in 0..from.count(16, ENTRIES_MAX * 2)? {
            theirs.push((
                u64::from_be_bytes(from.array()?),
                u64::from_be_bytes(from.array()?),
            ));
        }
        theirs.sort_unstable();
        for entry in &theirs {
            if mine.binary_search(entry).is_err() && findings.wanted.len() < ENTRIES_MAX {
                findings.wanted.push(entry.0);
            }
        }
        for entry in mine {
            if theirs.binary_search(entry).is_err() && findings.to_send.len() < ENTRIES_MAX {
                findings.to_send.push(entry.0);
            }
        }
        Ok(())
    }
}

/// The reply to a repair message.
#[derive(Debug, Default)]
pub(super) struct RepairReply {
    /// The encoded ranges that differ, and the requested keys.
    pub(super) body: Vec<u8>,
    /// Key hashes of the facts that the peer lacks.
    pub(super) to_send: Vec<u64>,
    /// Number of operations of unknown kinds, from a newer version.
    pub(super) unknown: u64,
    /// Whether decoding failed before the end of the message.
    pub(super) is_malformed: bool,
}

impl RepairState {
    /// Returns whether the cached tree was built for this peer and is recent enough.
    pub(super) fn has_tree_for(&self, peer: u64, round: u64) -> bool {
        self.built_for
            .is_some_and(|(node, at)| node == peer && at + TREE_ROUNDS >= round)
    }

    /// Caches a tree that was built for `peer` in `round`.
    pub(super) fn set_tree(&mut self, tree: RangeHashTree, peer: u64, round: u64) {
        self.tree = tree;
        self.built_for = Some((peer, round));
    }

    pub(super) const fn invalidate(&mut self) {
        self.built_for = None;
    }

    /// Returns the first message of a comparison: the top-level hashes.
    pub(super) fn first_message(&self) -> Vec<u8> {
        let mut body = Vec::new();
        self.tree.put_hashes(&mut body, 0, 0);
        body
    }

    /// Compares a peer's repair message with the tree, and builds the reply.
    pub(super) fn reply(&self, body: &[u8]) -> RepairReply {
        let mut findings = TreeDiff::default();
        let compared = self.tree.compare(ByteReader::new(body), &mut findings);
        if !findings.wanted.is_empty() {
            findings.body.push(op::WANT);
            put_count(&mut findings.body, findings.wanted.len());
            for key in &findings.wanted {
                findings.body.extend_from_slice(&key.to_be_bytes());
            }
        }
        RepairReply {
            body: findings.body,
            to_send: findings.to_send,
            unknown: findings.unknown,
            is_malformed: compared.is_err(),
        }
    }
}

/// The differences found while processing one repair message.
#[derive(Debug, Default)]
struct TreeDiff {
    body: Vec<u8>,
    ranges: usize,
    listed_entries: usize,
    wanted: Vec<u64>,
    to_send: Vec<u64>,
    /// Number of operations of unknown kinds, from a newer version.
    unknown: u64,
}

fn range_start(prefix: u64, depth: u8) -> u64 {
    let free = 64 - 4 * u32::from(depth);
    if free >= 64 { 0 } else { prefix >> free << free }
}

#[cfg(test)]
mod tests;
