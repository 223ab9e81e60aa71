//! The files of a workspace: in memory, as stored changes, on disk, merged, and as a patch.
//!
//! Edits never touch a disk, so no path, link or race can lead one elsewhere. Only a program gets the files as a directory.

pub(crate) mod apply;
pub(crate) mod checkout;
mod disk;
pub(crate) mod ignored;
pub(crate) mod mask;
pub(crate) mod merge;
pub(crate) mod patch;
pub(crate) mod scan;
pub(crate) mod tree;

#[cfg(test)]
mod tests;
