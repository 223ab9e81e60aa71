//! Texts as people are shown them: on one line, and cut at a bound.
//!
//! The bound holds with the sign that something is missing, so that a column of a table, a field of an answer and a line of a
//! log keep their width. The way rejected was to cut bytes: half a character is none.

/// A text on one line with at most this many characters; `…` is the last one where more was there.
pub fn shortened(text: &str, chars_max: usize) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.chars().count() <= chars_max {
        return line;
    }
    let cut: String = line.chars().take(chars_max.saturating_sub(1)).collect();
    format!("{cut}…")
}

#[cfg(test)]
mod tests;
