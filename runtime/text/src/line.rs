//! Truncation of text to a single line for display.
//!
//! The limit includes the ellipsis, so that table columns, response fields and log lines keep their width. It counts
//! characters, not bytes, so that no character is split.

/// Returns `text` on one line with at most `chars_max` characters, ending in `…` if it was truncated.
pub fn shorten(text: &str, chars_max: usize) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.chars().count() <= chars_max {
        return line;
    }
    let cut: String = line.chars().take(chars_max.saturating_sub(1)).collect();
    format!("{cut}…")
}

#[cfg(test)]
mod tests;
