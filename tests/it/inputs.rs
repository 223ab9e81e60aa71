//! Real-world input files and programs.

mod agent_files;
mod archives;
mod documents;
mod programs;
mod questions;
mod tables;
