//! One set of words for text: how bytes become characters, when two texts are the same words, what a word and a
//! sentence are, and where in a text a quotation or a secret stands.
//!
//! Everything that compares text stands on this crate, so that a quotation that the search finds is one that the
//! critic accepts. It holds pure functions alone: bytes and characters in, places out. Work that grows with a
//! document is counted, and tests hold the counts to a straight line.

pub mod encoding;
pub mod exact;
pub mod figures;
pub mod fold;
pub mod line;
pub mod name;
pub mod overlap;
pub mod page_url;
pub mod quotation;
pub mod redact;
pub mod retry_after;
pub mod script;
pub mod sentence;
pub mod toml_file;
pub mod variables;
pub mod word;
