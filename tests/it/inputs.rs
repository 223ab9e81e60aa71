//! Files and programs as people have them.

mod agent_files;
mod archives;
mod documents;
mod programs;
mod questions;
mod tables;
