//! Snapshot files: all facts of a replica, or the facts after given versions, with a checksum.
//!
//! A snapshot is a sequence of size-limited batches, followed by a hash of everything before it. A truncated or
//! modified snapshot is rejected as a whole, before any of it is merged. The hash is not a signature, so a snapshot is
//! only as trustworthy as the source of the file.

use anthill_contracts::codes::{self, Code};

use super::batch::{BatchEncoder, DecodedBatch, decode_batch};
use super::bytes::ByteReader;
use super::{FactDecodeError, VERSION, VERSION_END};
use crate::facts::fact::Fact;

/// The first bytes of every snapshot.
pub const SNAPSHOT_MAGIC: &[u8] = b"ANTHILLK";

/// The size at which a batch is closed.
const BATCH_BYTES: usize = 64 * 1024;

/// The reason why a snapshot was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The data does not have a snapshot's header.
    #[error("invalid snapshot: expected a file written by `anthill knowledge export`")]
    NotASnapshot,
    /// A newer release wrote it in an incompatible format.
    #[error("unsupported snapshot format version {version}: a newer version of anthill is required")]
    Newer {
        /// The snapshot's format version.
        version: u8,
    },
    /// It was truncated or modified.
    #[error("the snapshot is corrupt: its content does not match its checksum")]
    Corrupt,
}

impl SnapshotError {
    /// Returns the stable error code.
    pub const fn code(&self) -> &'static Code {
        match self {
            Self::Newer { .. } => &codes::DATA_TOO_NEW,
            Self::NotASnapshot | Self::Corrupt => &codes::SNAPSHOT_INVALID,
        }
    }
}

/// Encodes facts as a snapshot.
pub fn encode_snapshot<'a>(facts: impl IntoIterator<Item = &'a Fact>) -> Vec<u8> {
    let mut out = SNAPSHOT_MAGIC.to_vec();
    out.push(VERSION);
    let count_at = out.len();
    out.extend_from_slice(&[0; 8]);
    let mut packer = BatchEncoder::new(&[]);
    let mut count = 0_u64;
    for fact in facts {
        packer.push(fact);
        count += 1;
        if packer.len() >= BATCH_BYTES {
            let full = std::mem::replace(&mut packer, BatchEncoder::new(&[]));
            put_batch(&mut out, full);
        }
    }
    if !packer.is_empty() {
        put_batch(&mut out, packer);
    }
    out.extend_from_slice(&[0; 4]);
    out[count_at..count_at + 8].copy_from_slice(&count.to_be_bytes());
    let hash = blake3::hash(&out);
    out.extend_from_slice(hash.as_bytes());
    out
}

fn put_batch(out: &mut Vec<u8>, packer: BatchEncoder<'_>) {
    let batch = packer.finish();
    let length =
        u32::try_from(batch.len()).expect("a batch is closed at 64 KiB and a fact is far below 4 GiB");
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(&batch);
}

/// Decodes a snapshot, skipping invalid facts.
pub fn decode_snapshot(bytes: &[u8]) -> Result<Vec<Fact>, SnapshotError> {
    decode_snapshot_with_errors(bytes).map(|batch| batch.facts)
}

/// Decodes a snapshot, returning its valid facts and the errors for the others.
pub fn decode_snapshot_with_errors(bytes: &[u8]) -> Result<DecodedBatch, SnapshotError> {
    let Some((content, hash)) = bytes.split_last_chunk::<32>() else {
        return Err(SnapshotError::NotASnapshot);
    };
    let Some(rest) = content.strip_prefix(SNAPSHOT_MAGIC) else {
        return Err(SnapshotError::NotASnapshot);
    };
    let Some((version, rest)) = rest.split_first() else {
        return Err(SnapshotError::NotASnapshot);
    };
    if *version >= VERSION_END {
        return Err(SnapshotError::Newer { version: *version });
    }
    if blake3::hash(content).as_bytes() != hash {
        return Err(SnapshotError::Corrupt);
    }
    read_batches(rest).map_err(|_| SnapshotError::Corrupt)
}

fn read_batches(bytes: &[u8]) -> Result<DecodedBatch, FactDecodeError> {
    let mut from = ByteReader::new(bytes);
    let promised = u64::from_be_bytes(from.array()?);
    let mut all = DecodedBatch::default();
    loop {
        let length = u32::from_be_bytes(from.array()?);
        if length == 0 {
            break;
        }
        let batch = decode_batch(from.take(length as usize)?, &[])?;
        let before = all.facts.len() + all.errors.len();
        all.positions
            .extend(batch.positions.iter().map(|place| before + place));
        all.facts.extend(batch.facts);
        all.errors.extend(batch.errors);
    }
    let found = (all.facts.len() + all.errors.len()) as u64;
    if found != promised || !from.is_empty() {
        return Err(FactDecodeError::Malformed);
    }
    Ok(all)
}
