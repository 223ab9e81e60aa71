//! Text extraction from PDF, Office and mail files, in a child process with memory and time limits.

mod child;
mod document;
mod kind;
mod limits;

pub use child::{ChildExtractor, extract_if_requested};
