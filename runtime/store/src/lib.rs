//! Journals, blobs, tables for readers and the knowledge of nodes: what every engine has in common, and the engine on
//! `SQLite`. Beside them lies what a daemon keeps: its small facts, and the documents and bundles that its callers have sent.
//!
//! It is cut so that each promise has one home. [`journal`] decides, without I/O, who may append and how
//! frames are chained; the simulator runs the very same code. The writer thread makes appends durable in groups and
//! stops for good at the first failed write. [`fold`] says, again without I/O, what people see of a journal; the
//! projector writes its rows beside the journal, into a file that may be deleted at any time. Readers never wait for
//! the writer. The way rejected was to update the tables within the append: it halves the rate and ties the format of
//! what people see to the format of what must last.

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
    check_formats, check_integrity, formats, verify_trail,
};
pub use uploads::{DirectoryFiles, UploadDraft, UploadFolder};
