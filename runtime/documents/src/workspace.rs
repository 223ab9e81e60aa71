//! Workspace files: the in-memory tree, stored changes, checkouts on disk, merges and patches.
//!
//! Edits never touch the disk, so no path, link or race can redirect them. The files are only written to a directory
//! for programs.

pub mod apply;
pub mod checkout;
mod disk;
pub mod ignored;
pub mod mask;
pub mod merge;
pub mod patch;
pub mod scan;
pub mod tree;

#[cfg(test)]
mod tests;
