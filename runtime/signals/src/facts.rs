//! Facts: what is stored, merged and sent. Knows no reading of them.

pub mod codec;
pub mod dedup;
pub mod exchange;
pub mod fact;
pub mod fixed;
#[cfg(test)]
pub mod laws;
pub mod lineage;
pub mod redact;
pub mod replica;
pub mod short;
pub mod tally;
pub mod visibility;
pub mod writer;
