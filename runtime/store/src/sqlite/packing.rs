//! Compression of the small values that a large job stores many of: frames, and the rows of its projections.

use std::cell::RefCell;

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::get_frame_content_size;

use crate::encoding::BODY_BYTES_MAX;

/// The first byte of a compressed frame. An uncompressed one starts with its event format, which is never 0.
const COMPRESSED_FRAME: u8 = 0;

/// Smaller frames repeat too little to gain from compression.
const FRAME_BYTES_MIN: usize = 384;

/// The fastest level that still codes the literals.
const LEVEL: i32 = 1;

/// The text that the rows of a table's projections have in common. Changing it needs a new format of `views.db`.
const ROW_DICTIONARY: &str = concat!(
    r#"{"version":{"artifact_id":"artifact_","name":"-fields","version":1,"parent":null,"body":"b3:","bytes":,"owner":"task_","#,
    r#""key":"call_","contract":"-fields","model":"","trust":"internal"},"reviews":[],"at":1"#,
    r#"{"task_id":"task_","node":"rows","label":"row ","status":"succeeded","attempt":1,"reason":null,"detail":null,"#,
    r#""spent":{"tokens_in":,"tokens_out":,"usd_micro":0,"tool_calls":0,"steps":1,"wall_ms":0,"agents":1,"search_steps":0},"#,
    r#""reused":null,"output":"b3:","started_at":1,"ended_at":1,"model":null,"score":null,"estimated":false,"role":"","tiers":[],"#,
    r#""question":null,"level":0,"attempt_at":1"#,
    r#"","step_id":"step_","seq":0,"kind":{"model":{"model":"","counted":"provider"}},"cost":{"tokens_in":,"tokens_out":,"#,
    r#""usd_micro":0,"tool_calls":0,"steps":1,"wall_ms":0,"agents":0,"search_steps":0},"request":"b3:","answer":"b3:","at":1,"#,
    r#""details":{"billing":{"tokens_cached":0,"tokens_cache_written":0,"cache_saved_usd_micro":0,"at_bound":{"tokens_in":0,"#,
    r#""tokens_out":0,"usd_micro":0,"tool_calls":0,"steps":0,"wall_ms":0,"agents":0,"search_steps":0}},"#,
    r#""warnings":[{"unpriced":{"model":""}}],"new_conversation":false,"mismatch":null,"summary":false,"cached":false,"#,
    r#""cache_key":null,"of_program":false,"failure":null,"arrival":null,"names":[],"chains":["b3:"#,
);

// These are reused, because setting one up takes longer than most of its calls.
thread_local! {
    static ROW_COMPRESSOR: RefCell<Option<Compressor<'static>>> = RefCell::new(Compressor::with_dictionary(LEVEL, ROW_DICTIONARY.as_bytes()).ok());
    static ROW_DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = RefCell::new(Decompressor::with_dictionary(ROW_DICTIONARY.as_bytes()).ok());
    static FRAME_COMPRESSOR: RefCell<Option<Compressor<'static>>> = RefCell::new(Compressor::new(LEVEL).ok());
    static FRAME_DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = RefCell::new(Decompressor::new().ok());
}

/// Returns the stored form of a frame's body if that is shorter. The frame's hash covers the body, not its stored form.
pub(crate) fn pack_frame(body: &[u8]) -> Option<Vec<u8>> {
    if body.len() < FRAME_BYTES_MIN {
        return None;
    }
    let mut packed =
        FRAME_COMPRESSOR.with_borrow_mut(|compressor| compressor.as_mut()?.compress(body).ok())?;
    packed.insert(0, COMPRESSED_FRAME);
    (packed.len() < body.len()).then_some(packed)
}

/// Returns a frame's body. A stored form that cannot be decompressed is returned as it is, and so fails its hash.
pub(crate) fn unpack_frame(stored: Vec<u8>) -> Vec<u8> {
    let [COMPRESSED_FRAME, packed @ ..] = &*stored else {
        return stored;
    };
    FRAME_DECOMPRESSOR
        .with_borrow_mut(|decompressor| decompress(decompressor.as_mut()?, packed))
        .unwrap_or(stored)
}

/// Compresses the JSON of a row.
pub(crate) fn pack_row(json: &str) -> Option<Vec<u8>> {
    ROW_COMPRESSOR.with_borrow_mut(|compressor| compressor.as_mut()?.compress(json.as_bytes()).ok())
}

/// Returns the JSON of a compressed row, or `None` if it is damaged.
pub(crate) fn unpack_row(packed: &[u8]) -> Option<Vec<u8>> {
    ROW_DECOMPRESSOR.with_borrow_mut(|decompressor| decompress(decompressor.as_mut()?, packed))
}

fn decompress(decompressor: &mut Decompressor<'_>, packed: &[u8]) -> Option<Vec<u8>> {
    let bytes = usize::try_from(get_frame_content_size(packed).ok()??).ok()?;
    decompressor.decompress(packed, bytes.min(BODY_BYTES_MAX)).ok()
}
