//! Pure functions on text: encodings, normalization, words, sentences, quotation matching and redaction.
//!
//! All comparisons of text use this crate, so the critic accepts a quotation that the search has found. Tests check that its work grows
//! linearly with a document.
//!
//! It may depend on `contracts`.

pub mod encoding;
pub mod exact;
pub mod figures;
pub mod fold;
pub mod line;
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
pub mod toml_file;
pub mod totals;
pub mod variables;
pub mod word;
