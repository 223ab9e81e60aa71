//! Reads the snapshots of knowledge format 1, which stored a compressed copy of all facts for running jobs.

use std::collections::BTreeMap;
use std::io::Read as _;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::knowledge::recall::SnapshotRef;
use anthill_signals::facts::codec::decode_snapshot;
use anthill_signals::facts::fact::Fact;
use serde::de::IgnoredAny;
use serde_bytes::ByteBuf;

use crate::persistence::CopyReader;

/// Maximum decompressed size of a copy, in bytes.
const COPY_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// The fields of a copy: version, time, node, incarnation, groups, stream versions, facts and embeddings.
type EncodedCopy = (
    u8,
    IgnoredAny,
    IgnoredAny,
    IgnoredAny,
    IgnoredAny,
    IgnoredAny,
    ByteBuf,
    IgnoredAny,
);

/// A decoded copy of the knowledge: its `SnapshotRef`, the jobs that read it, and either its facts or the decoding error.
type DecodedCopy = (SnapshotRef, Vec<JobId>, Result<Vec<Fact>, String>);

/// Decodes the copies that jobs still read, oldest first.
pub(super) fn decode_copies(
    readers: &BTreeMap<JobId, CopyReader>,
    copies: &BTreeMap<Digest, Vec<u8>>,
) -> Vec<DecodedCopy> {
    let mut by_copy = BTreeMap::new();
    for (job_id, CopyReader { cut, copy }) in readers {
        let (_, jobs) = by_copy.entry((cut.at, *copy)).or_insert((*cut, Vec::new()));
        jobs.push(*job_id);
    }
    let open = |((_, copy), (cut, jobs))| {
        let bytes = copies.get(&copy).ok_or("the copy is missing or corrupt".into());
        let facts = bytes.and_then(|bytes| decode_facts(bytes));
        (cut, jobs, facts.map_err(|error| error.to_string()))
    };
    by_copy.into_iter().map(open).collect()
}

fn decode_facts(compressed: &[u8]) -> Result<Vec<Fact>, Box<dyn std::error::Error>> {
    let mut plain = Vec::new();
    zstd::Decoder::new(compressed)?
        .take(COPY_BYTES_MAX)
        .read_to_end(&mut plain)?;
    let (.., facts, _): EncodedCopy = rmp_serde::from_slice(&plain)?;
    Ok(decode_snapshot(&facts)?)
}
