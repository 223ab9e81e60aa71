//! Pure functions on text: encodings, normalization, words, sentences, quotation matching and redaction.
//!
//! All text comparisons use this crate, so the critic accepts any quotation that the search has found. Tests check that
//! its cost grows linearly with document size.
//!
//! This crate may depend on `contracts`.

pub mod encoding;
pub mod escape;
pub mod fold;
pub mod humanize;
pub mod line;
pub mod long_integer;
pub mod name;
pub mod network;
pub mod overlap;
pub mod page_url;
pub mod quotation;
pub mod redact;
pub mod retry_after;
pub mod script;
pub mod sentence;
pub mod share;
pub mod surrogate;
pub mod toml_file;
pub mod totals;
pub mod variables;
pub mod word;
