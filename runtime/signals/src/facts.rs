//! Facts: the data that is stored, merged and replicated. This module does not interpret them.

pub mod codec;
pub mod dedup;
pub mod exchange;
pub mod fact;
pub mod fixed;
#[cfg(test)]
pub mod laws;
pub mod legacy_tenants;
pub mod lineage;
pub mod redact;
pub mod replica;
pub mod tally;
pub mod visibility;
pub mod writer;
