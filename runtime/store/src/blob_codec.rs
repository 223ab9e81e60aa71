//! The stored form of a blob: compressed if that saves space, and checked against its digest when read.

use std::cell::RefCell;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::ports::store::StoreError;
use zstd::bulk::Compressor;

/// Maximum size of a blob. It also limits how much a corrupt length can make a reader allocate.
pub(crate) const BLOB_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Smaller blobs are not compressed, because the header would outweigh the saving.
const COMPRESS_BYTES_MIN: usize = 128;

/// The level at which the compressor still keeps up with the disk.
const COMPRESS_LEVEL: i32 = 3;

/// The encoding of a stored blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlobEncoding {
    Plain,
    /// The output of [`compress`].
    Zstd,
}

/// Rejects a blob that is too large to store.
pub fn check_length(bytes: usize) -> Result<(), StoreError> {
    if bytes > BLOB_BYTES_MAX {
        let detail = format!("a blob of {bytes} bytes exceeds the limit of {BLOB_BYTES_MAX}");
        return Err(StoreError::Invalid { detail });
    }
    Ok(())
}

/// Decodes a stored blob whose uncompressed length is `bytes`, and checks it against its digest.
pub fn decode_blob(
    digest: Digest,
    stored: Vec<u8>,
    encoding: BlobEncoding,
    bytes: usize,
) -> Result<Blob, StoreError> {
    if bytes > BLOB_BYTES_MAX {
        return Err(corrupt_blob(digest, "length exceeds the limit"));
    }
    let plain = match encoding {
        BlobEncoding::Plain => stored,
        BlobEncoding::Zstd => zstd::bulk::decompress(&stored, bytes)
            .map_err(|error| corrupt_blob(digest, &error.to_string()))?,
    };
    let blob = Blob::new(plain);
    if blob.digest() == digest && blob.bytes().len() == bytes {
        return Ok(blob);
    }
    Err(corrupt_blob(digest, "content does not match the digest"))
}

thread_local! {
    /// Reused, because setting up its tables takes longer than compressing most blobs.
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = const { RefCell::new(None) };
}

/// Compresses `bytes`. Returns `None` if that would not save space.
pub fn compress(bytes: &[u8]) -> Option<Vec<u8>> {
    if bytes.len() < COMPRESS_BYTES_MIN {
        return None;
    }
    let packed = COMPRESSOR.with_borrow_mut(|compressor| {
        let compressor = match compressor {
            Some(compressor) => compressor,
            None => compressor.insert(Compressor::new(COMPRESS_LEVEL).ok()?),
        };
        compressor.compress(bytes).ok()
    })?;
    (packed.len() < bytes.len()).then_some(packed)
}

pub(crate) fn corrupt_blob(digest: Digest, detail: &str) -> StoreError {
    StoreError::Corrupt {
        detail: format!("blob {digest}: {detail}"),
    }
}
