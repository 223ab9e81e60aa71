//! Writes a lesson as one line of a prompt, so that it cannot pose as several.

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
