//! The files of a workspace: in memory, as stored changes, on disk, merged, and as a patch.
//!
//! Edits never touch a disk, so no path, link or race can lead one elsewhere. Only a program gets the files as a directory.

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
