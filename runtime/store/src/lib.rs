//! Storage: the logic that all engines share, and the `SQLite` engine for journals, blobs, projections, knowledge and
//! control data.
//!
//! [`journal`] decides without I/O who may append and how frames are chained, and the simulator runs the same
//! code. A writer thread commits appends in groups, and stops at the first failed write. [`fold`] computes
//! the projections, which live in a separate file that may be deleted. Updating them in the append's
//! transaction would halve the write rate, and tie their format to the journal's.
//!
//! This crate may depend on `contracts`, `text`, `otp` and `endpoint`.

mod archive;
pub mod blob_cache;
pub mod blob_codec;
mod bundles;
pub mod change_feed;
pub mod control;
mod encoding;
mod engine;
pub mod fold;
pub mod journal;
pub mod listing;
mod memory;
pub mod metrics;
mod node_directory;
pub mod ownership;
mod sqlite;
pub mod tail;
#[cfg(test)]
mod testing;
mod uploads;

pub use archive::{ArchiveEntry, ArchiveLimits, ArchiveReader};
pub use bundles::BundleFolder;
pub use change_feed::{JobAppends, NewFrame};
pub use encoding::{decode_events, encode_events};
pub use engine::Engine;
pub use memory::MemoryKnowledge;
pub use node_directory::NodeDirectory;
pub use sqlite::{
    CheckStage, ControlDb, Damage, ExportedFrame, ExportedPage, KnowledgeDb, SqliteStore, StoreOptions,
    backup, check_formats, check_integrity, verify_audit_log,
};
pub use uploads::{LocalFileStore, StagedUpload, UploadFolder};
