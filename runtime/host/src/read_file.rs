//! Reads user-specified files with a size limit.
//!
//! A regular file that exceeds the limit is rejected before it is read. Pipes and devices have no size to check, so
//! they are read up to the limit. If the format has a known prefix, a mismatch is detected in the first bytes, so that
//! an endless device uses no memory.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
use anthill_contracts::text_file;

use crate::display;

/// The path that means standard input.
const STANDARD_INPUT: &str = "-";

/// The number of bytes read before the prefix is checked.
const HEAD_BYTES: u64 = 4096;

/// The permission bits that a key file must not have: any access by its group or others, except reading by the group.
const FORBIDDEN_KEY_MODE_BITS: u32 = 0o037;

/// Constraints on a file that is read.
#[derive(Debug, Clone, Copy)]
pub struct FileConstraints {
    pub bytes_max: u64,
    /// The prefix that every file of the format starts with; empty if there is none.
    pub prefix: &'static [u8],
}

/// An error from reading a file.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file exceeds the size limit.
    #[error("the file is too large: the limit is {}", display::bytes(*.bytes_max))]
    TooLarge { bytes_max: u64 },
    /// The file does not start with the prefix of its format.
    #[error("the file is not in the expected format")]
    WrongFormat,
    /// The path is a directory.
    #[error("expected a file, found a directory")]
    IsDirectory,
    /// The file is not text in a known encoding.
    #[error(transparent)]
    NotText(#[from] text_file::NotText),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl ReadError {
    /// Converts this to a user error. `unreadable` is the code for every error except an oversized file.
    pub fn to_user_error(&self, path: &Path, unreadable: &'static Code) -> UserError {
        let code = match self {
            Self::TooLarge { .. } => &codes::FILE_TOO_LARGE,
            Self::WrongFormat | Self::IsDirectory | Self::NotText(_) | Self::Io(_) => unreadable,
        };
        UserError::new(code, format!("{}: {self}", path.display()))
    }
}

/// Reads a file, or standard input if the path is `-`.
pub fn bytes(path: &Path, bound: FileConstraints) -> Result<Vec<u8>, ReadError> {
    if path.as_os_str() == STANDARD_INPUT {
        return read_limited(io::stdin().lock(), bound);
    }
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Err(ReadError::IsDirectory);
    }
    if metadata.is_file() && metadata.len() > bound.bytes_max {
        return Err(ReadError::TooLarge {
            bytes_max: bound.bytes_max,
        });
    }
    read_limited(file, bound)
}

/// Reads a text file in UTF-8, or in UTF-16 with a byte order mark.
pub fn text(path: &Path, bytes_max: u64) -> Result<String, ReadError> {
    let bound = FileConstraints {
        bytes_max,
        prefix: &[],
    };
    Ok(text_file::decode(bytes(path, bound)?)?)
}

/// Fails with the code `rejected` if the permissions of a key file are too open.
pub fn ensure_private(key: &Path, rejected: &'static Code) -> Result<(), UserError> {
    let about = fs::metadata(key).map_err(|error| ReadError::from(error).to_user_error(key, rejected))?;
    let mode = about.permissions().mode() & 0o777;
    if mode & FORBIDDEN_KEY_MODE_BITS == 0 {
        return Ok(());
    }
    let message = format!(
        "invalid mode {mode:o} of the key `{}`: expected 600, or 640 to allow group access; change it with `chmod`",
        key.display()
    );
    Err(UserError::new(rejected, message))
}

fn read_limited(mut from: impl Read, bound: FileConstraints) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    from.by_ref().take(HEAD_BYTES).read_to_end(&mut bytes)?;
    if !bytes.starts_with(bound.prefix) {
        return Err(ReadError::WrongFormat);
    }
    let rest_max = (bound.bytes_max + 1).saturating_sub(bytes.len() as u64);
    from.take(rest_max).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bound.bytes_max {
        return Err(ReadError::TooLarge {
            bytes_max: bound.bytes_max,
        });
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests;
