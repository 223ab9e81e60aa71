//! Single-line formatting of lessons for prompts, so that one lesson cannot pose as several.

/// Returns the text without line breaks. Prose is reflowed. Text with quotes, tabs or indentation may be code, so it keeps its
/// spaces and tabs, and its line breaks become `↵`.
pub fn lesson_line(text: &str) -> String {
    let text = text.trim();
    let has_quotes = text.contains(['`', '"']) || text.matches('\'').count() > 1;
    if !has_quotes && !text.contains('\t') && !text.contains("\n ") {
        return text.split_whitespace().collect::<Vec<_>>().join(" ");
    }
    let inline = |c: char| match c {
        '\n' => '↵',
        '\r' | '\u{b}' | '\u{c}' | '\u{85}' | '\u{2028}' | '\u{2029}' => ' ',
        _ => c,
    };
    text.chars().map(inline).collect()
}

/// Formats up to `bytes_max` bytes of untrusted text as a single-line quotation. The text cannot close the quotation
/// marks.
pub fn quotation(text: &str, bytes_max: usize) -> String {
    let start = &text.trim()[..text.trim().floor_char_boundary(4 * bytes_max)];
    let line = lesson_line(start).replace(['“', '”'], "\"");
    let mut kept = &line[..line.floor_char_boundary(bytes_max)];
    let is_cut = kept.len() < line.len() || start.len() < text.trim().len();
    if is_cut {
        // Drop the last word, which may have been cut: a truncated secret would not be recognized and masked.
        kept = kept.trim_end_matches(|c: char| c.is_ascii_graphic() && !matches!(c, '"' | ','));
    }
    format!("“{kept}{}”", if is_cut { " …" } else { "" })
}
