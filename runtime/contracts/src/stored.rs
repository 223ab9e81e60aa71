//! Encodes and decodes stored records. Decoding distinguishes data that a newer version wrote from corrupt data.
//!
//! Records written by older versions always decode. If a record has an intact hash and is well-formed, but does not match
//! its type, it must therefore come from a newer version. Callers must check the hash first.

use std::fmt::Display;

use rmp_serde::decode::{Error as DecodeError, ReadRefReader};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize as _, Serialize};

use crate::job::event::{BASE_FORMAT, JobEvent};
use crate::ports::store::StoreError;

/// Encodes `record` in `format` and appends it to `bytes`. Formats after the base format encode fields by
/// name, so any optional field can be omitted.
pub fn encode(
    record: &(impl Serialize + ?Sized),
    format: u8,
    bytes: &mut Vec<u8>,
) -> Result<(), rmp_serde::encode::Error> {
    if format > BASE_FORMAT {
        rmp_serde::encode::write_named(bytes, record)
    } else {
        rmp_serde::encode::write(bytes, record)
    }
}

/// Decodes a `MessagePack` record. `what` names it in the error, which is `TooNew` or `Corrupt`.
pub fn decode<T: DeserializeOwned>(what: impl Display, bytes: &[u8]) -> Result<T, StoreError> {
    rmp_serde::from_slice(bytes).map_err(|error| classify_decode_error(&what, bytes, &error))
}

/// Decodes the events of a frame, and returns whether there are trailing bytes.
///
/// This function is not generic, and uses the same deserializer as [`decode`], so that the decoding code for events is
/// compiled only once for all crates.
pub fn decode_events(bytes: &[u8]) -> Result<(Vec<JobEvent>, bool), StoreError> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    let events = Vec::deserialize(&mut decoder)
        .map_err(|error| classify_decode_error(&"a journal frame", bytes, &error))?;
    Ok((events, !is_at_end(&mut decoder)))
}

/// Decodes a JSON record, with the same errors as [`decode`].
pub fn decode_json<T: DeserializeOwned>(what: impl Display, bytes: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(bytes).map_err(|error| {
        if serde_json::from_slice::<serde_json::Map<String, serde_json::Value>>(bytes).is_ok() {
            too_new(&what, &error)
        } else {
            corrupt(&what, &error)
        }
    })
}

fn classify_decode_error(what: &dyn Display, bytes: &[u8], error: &DecodeError) -> StoreError {
    if is_record(bytes) {
        too_new(what, error)
    } else {
        corrupt(what, error)
    }
}

fn is_at_end(decoder: &mut rmp_serde::Deserializer<ReadRefReader<'_, [u8]>>) -> bool {
    // Reading a `u8` fails with this error only if no bytes are left, because it reads no nested values.
    matches!(u8::deserialize(decoder), Err(DecodeError::InvalidMarkerRead(_)))
}

/// Returns whether the bytes are exactly one `MessagePack` array or map that is not empty.
fn is_record(bytes: &[u8]) -> bool {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    matches!(bytes.first(), Some(0x81..=0x8f | 0x91..=0x9f | 0xdc..=0xdf))
        && IgnoredAny::deserialize(&mut decoder).is_ok()
        && is_at_end(&mut decoder)
}

fn too_new(what: &dyn Display, error: &dyn Display) -> StoreError {
    let error = error.to_string();
    // Drop the list of known variants, which is long and unhelpful.
    let unknown = error.split(", expected one of").next().unwrap_or_default();
    StoreError::TooNew {
        detail: format!("{what} has an unknown layout: {unknown}"),
    }
}

fn corrupt(what: &dyn Display, error: &dyn Display) -> StoreError {
    StoreError::Corrupt {
        detail: format!("{what}: {error}"),
    }
}

#[cfg(test)]
mod tests;
