//! The write path to the journal: buffering events, and appending them as frames.

pub(super) mod buffer;
pub(super) mod coalescing;
mod frames;
