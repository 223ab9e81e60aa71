//! Loads hand-written job files and configuration files.
//!
//! The extension, `.json` or `.toml`, determines the format. Any other file, such as a pipe, is parsed as JSON if it
//! starts with a brace, which TOML never does.

use std::path::Path;

use anthill_bundle::parse_file::{self, FileSyntax};
use anthill_contracts::codes::Code;
use anthill_contracts::fault::UserError;
use anthill_text::long_integer::quote_long_integers;
use serde::de::DeserializeOwned;

use crate::read_file;

/// Maximum size of a hand-written file.
pub const BYTES_MAX: u64 = 1024 * 1024;

/// Reads and parses a hand-written file. `unreadable` is the error code to use if the file cannot be read.
pub fn load<T: DeserializeOwned>(path: &Path, unreadable: &'static Code) -> Result<T, UserError> {
    let text = read_file::text(path, BYTES_MAX).map_err(|error| error.to_user_error(path, unreadable))?;
    let parsed = match FileSyntax::detect(path, &text) {
        FileSyntax::Json => parse_file::parse_json(&quote_long_integers(&text)),
        _ => parse_file::parse_toml(&text),
    };
    parsed.map_err(|error| error.in_file(&path.display().to_string()))
}

#[cfg(test)]
mod tests;
