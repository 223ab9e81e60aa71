//! Extracts text from PDF, Office and email files, and scales images, in a child process with memory and time limits. Also writes tables.
//! Storage formats are in `store`.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.
#![cfg_attr(
    not(feature = "documents"),
    allow(unused, reason = "some items serve only the features that are off")
)]

#[cfg(not(feature = "documents"))]
mod absent;
#[cfg(feature = "documents")]
mod attachment;
#[cfg(feature = "documents")]
mod child;
#[cfg(feature = "documents")]
mod document;
mod formula;
mod kind;
#[cfg(feature = "documents")]
mod limits;
#[cfg(feature = "documents")]
mod mail;
#[cfg(feature = "documents")]
mod office;
#[cfg(feature = "documents")]
mod pdf;
#[cfg(feature = "documents")]
mod table;
mod table_writer;
#[cfg(feature = "documents")]
mod text;

#[cfg(not(feature = "documents"))]
pub use absent::{ChildExtractor, extract_if_requested};
#[cfg(feature = "documents")]
pub use child::{ChildExtractor, extract_if_requested};
pub use formula::unescape_formula;
pub use table_writer::TableWriter;
