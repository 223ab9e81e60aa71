//! Byte search in a file of any length, using overlapping windows.

use std::io::{self, Read};

/// Number of bytes that are read per window.
pub(super) const WINDOW_BYTES: usize = 256 * 1024;

/// The search stops after the callback has returned `false` for this many matches.
const REJECTED_MAX: usize = 100_000;

/// Calls `takes` with the offset of each occurrence of `needle`, and stops when `takes` returns `true`.
pub(super) fn find(mut file: impl Read, needle: &[u8], takes: &mut dyn FnMut(u64) -> bool) -> io::Result<()> {
    let finder = memchr::memmem::Finder::new(needle);
    let mut window: Vec<u8> = Vec::with_capacity(WINDOW_BYTES + needle.len());
    let mut base = 0;
    let mut from = 0;
    let mut rejected = 0;
    loop {
        let read = file.by_ref().take(WINDOW_BYTES as u64).read_to_end(&mut window)?;
        let is_last = read == 0;
        while let Some(at) = window
            .get(from..)
            .and_then(|rest| finder.find(rest))
            .map(|at| from + at)
        {
            if takes(base + at as u64) {
                return Ok(());
            }
            from = at + 1;
            rejected += 1;
            if rejected == REJECTED_MAX {
                return Ok(());
            }
        }
        if is_last {
            return Ok(());
        }
        // Retain the tail, which may be the start of a match.
        let done = window.len().saturating_sub(needle.len());
        window.drain(..done);
        from = from.saturating_sub(done);
        base += done as u64;
    }
}

#[cfg(test)]
mod tests;
