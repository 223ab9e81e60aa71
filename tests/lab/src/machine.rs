//! What experiments find on this machine: manual pages, files to compress, and tables of outcomes in a folder that is
//! named. Where it lacks them, the experiment is left out by name; nothing stands in for it.

pub mod files;
pub mod manual;
pub mod outcomes;
