//! Renders a brief as Markdown.
//!
//! Claims, titles and quotations come from documents and models. Every character that Markdown or HTML could interpret
//! as markup is escaped, so that no text can break the page or inject a link, an image or a script.

use std::fmt::Write as _;

use anthill_contracts::job::document::Encoding;
use anthill_contracts::job::extracted_text::Provenance;

use super::one_line;
use crate::brief::{Brief, Citation};

/// Renders the question, the sections with numbered citations, the sources, and the unused and unread documents.
pub fn render_markdown(brief: &Brief) -> String {
    let mut page = format!("# {}\n", escape(&one_line(&brief.question)));
    if brief.sections.is_empty() {
        page.push_str("\nNo document answers the question.\n");
    }
    for section in &brief.sections {
        push_line(
            &mut page,
            &format!("\n## {}\n", escape(&one_line(&section.title))),
        );
        for claim in &section.claims {
            let mut text = escape(&one_line(&claim.text));
            for number in &claim.citations {
                // Writing to a string cannot fail.
                let _ = write!(text, " \\[{number}\\]");
            }
            push_line(&mut page, &format!("- {text}"));
        }
    }
    if !brief.citations.is_empty() {
        push_line(&mut page, "\n## Sources");
        for citation in &brief.citations {
            push_source(&mut page, citation);
        }
    }
    if !brief.unused.is_empty() {
        push_line(&mut page, "\n## Read, but not used\n");
        for path in &brief.unused {
            push_line(&mut page, &format!("- {}", code_span(path)));
        }
    }
    if !brief.skipped.is_empty() {
        push_line(&mut page, "\n## Not read\n");
        for file in &brief.skipped {
            push_line(
                &mut page,
                &format!("- {}: {}", code_span(&file.path), file.reason.description()),
            );
        }
    }
    page
}

fn push_line(page: &mut String, text: &str) {
    // Writing to a string cannot fail.
    let _ = writeln!(page, "{text}");
}

fn push_source(page: &mut String, citation: &Citation) {
    let Citation {
        n,
        start,
        end,
        encoding,
        ..
    } = citation;
    let encoding = match encoding {
        Encoding::Utf8 => String::new(),
        Encoding::Latin1 => ", Latin-1".to_owned(),
        other => format!(", {}", other.name()),
    };
    let Provenance {
        location,
        header,
        extracted,
    } = &citation.provenance;
    let path = code_span(&citation.path);
    // The `!` of `Prices!B3` is markup only before a `[`, which is escaped.
    let location = location
        .as_ref()
        .map(|location| format!(", {}", escape(location).replace("\\!", "!")));
    let text = extracted
        .as_ref()
        .map(|text| format!(" of {}", code_span(&text.file)));
    let location = location.unwrap_or_default();
    let text = text.unwrap_or_default();
    push_line(
        page,
        &format!("\n\\[{n}\\] {path}{location}, bytes {start} to {end}{text}{encoding}:\n"),
    );
    if let Some(header) = header {
        push_line(page, &format!("Columns: {}\n", escape(&one_line(header))));
    }
    for quoted in citation.quote.lines() {
        let quoted = escape(quoted.trim());
        push_line(page, format!("> {quoted}").trim_end());
    }
}

/// Escapes a text as a single line of plain Markdown.
fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 16);
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    for (position, character) in text.char_indices() {
        // At the start of a line, a number or a dash would open a list, and an equals sign a heading.
        let opens_block = (position == 0 && matches!(character, '-' | '+' | '='))
            || (digits > 0 && position == digits && matches!(character, '.' | ')'));
        if opens_block || is_markup(character) {
            out.push('\\');
        }
        out.push(printable(character));
    }
    out
}

const fn is_markup(character: char) -> bool {
    matches!(
        character,
        '\\' | '`' | '*' | '_' | '{' | '}' | '[' | ']' | '<' | '>' | '#' | '|' | '~' | '!' | '&' | '$'
    )
}

/// Formats a path as a code span, delimited by more backticks than any run in it.
fn code_span(path: &str) -> String {
    let path: String = path.chars().map(printable).collect();
    let longest = path
        .split(|character| character != '`')
        .map(str::len)
        .max()
        .unwrap_or(0);
    let ticks = "`".repeat(longest + 1);
    let pad = if path.starts_with('`') || path.ends_with('`') {
        " "
    } else {
        ""
    };
    format!("{ticks}{pad}{path}{pad}{ticks}")
}

/// Replaces control and bidirectional formatting characters, which could disguise the text.
fn printable(character: char) -> char {
    let turns =
        matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200e}' | '\u{200f}');
    if turns || character.is_control() {
        char::REPLACEMENT_CHARACTER
    } else {
        character
    }
}
