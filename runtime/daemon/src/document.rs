//! Reads the files that people write: job file and configuration.
//!
//! The format follows the file's extension, `.json` or `.toml`; another file, such as a pipe, is JSON where it begins with
//! a brace, which no TOML does.

use std::path::Path;

use anthill_bundle::written::{self, Format};
use anthill_contracts::codes::Code;
use anthill_contracts::fault::UserError;
use serde::de::DeserializeOwned;

use crate::read_file;

/// Most bytes of a file that is written by hand.
pub const BYTES_MAX: u64 = 1024 * 1024;

/// Reads a value from a file that a person wrote; `unreadable` is the code of a file that cannot be read at all.
pub fn load<T: DeserializeOwned>(path: &Path, unreadable: &'static Code) -> Result<T, UserError> {
    let text = read_file::text(path, BYTES_MAX).map_err(|error| error.of(path, unreadable))?;
    let parsed = match Format::of(path, &text) {
        Format::Json => written::parse_json(&text),
        _ => written::parse_toml(&text),
    };
    parsed.map_err(|error| error.of(&path.display().to_string()))
}

#[cfg(test)]
mod tests;
