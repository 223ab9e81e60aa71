//! Text extraction from PDF, Office and mail files, in a child process with memory and time limits.

mod child;
mod document;
mod kind;
mod limits;
mod mail;
mod office;
mod pdf;
mod table;
mod text;

pub use child::{ChildExtractor, extract_if_requested};
