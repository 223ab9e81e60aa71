//! Storage: the logic that all engines share, and the `SQLite` engine for journals, blobs, projections, knowledge and
//! control data.
//!
//! [`journal`] decides without I/O who may append and how frames are chained, and the simulator runs the same code. A
//! writer thread commits appends in groups, and stops at the first failed write. [`fold`] computes the projections,
//! which live in a separate file that may be deleted. Updating them within the append would halve the write rate, and
//! tie their format to the journal's.
//!
//! This crate may depend on `contracts`, `text`, `otp` and `endpoint`.

mod archive;
mod bundles;
pub mod control;
mod encoding;
mod engine;
pub mod fold;
pub mod growth;
pub mod journal;
pub mod listing;
mod memory;
pub mod metrics;
mod node_directory;
pub mod ownership;
pub mod packing;
pub mod recent;
mod sqlite;
pub mod tail;
#[cfg(test)]
mod testing;
mod uploads;

pub use archive::{Archive, ArchiveEntry, ArchiveLimits};
pub use bundles::BundleFolder;
pub use encoding::{decode_events, encode_events};
pub use engine::Engine;
pub use growth::{Grown, NewFrame};
pub use memory::MemoryKnowledge;
pub use node_directory::NodeDirectory;
pub use sqlite::{
    CheckStage, ControlDb, Damage, Exported, ExportedFrame, KnowledgeDb, SqliteStore, StoreOptions, backup,
    check_formats, check_integrity, verify_trail,
};
pub use uploads::{DirectoryFiles, UploadDraft, UploadFolder};
