//! Extracts text from PDF, Office and email files, and scales images, in a child process with memory and time limits. Also writes tables.
//! Storage formats are in `store`.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

mod attachment;
mod child;
mod document;
mod formula;
mod kind;
mod limits;
mod mail;
mod office;
mod pdf;
mod table;
mod table_writer;
mod text;

pub use child::{ChildExtractor, extract_if_requested};
pub use formula::unescape_formula;
pub use table_writer::TableWriter;
