//! Writes blocks and locations in the text form of [`ExtractedText`].

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::{DocumentPart, ExtractedText, Location};

use crate::limits::{Result, TEXT_BYTES_MAX};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TextBlock {
    /// A 1-based level, and the text.
    Heading(usize, String),
    Paragraph(String),
    /// The header, then the other rows.
    Table(Vec<Vec<String>>),
}

/// A builder for extracted text and its locations.
#[derive(Default)]
pub(crate) struct TextBuilder {
    extracted: ExtractedText,
    /// The location of the next text that is written.
    part: Option<DocumentPart>,
    is_in_table: bool,
}

impl TextBuilder {
    /// Sets the location of the next text that is written. A part without text gets no location.
    pub(crate) fn set_location(&mut self, part: DocumentPart) {
        self.part = Some(part);
    }

    pub(crate) fn write_blocks(&mut self, blocks: &[TextBlock]) -> Result<()> {
        blocks.iter().try_for_each(|block| match block {
            TextBlock::Heading(level, text) => self.write_heading(*level, text),
            TextBlock::Paragraph(text) => self.write_paragraph(text),
            TextBlock::Table(rows) => {
                self.start_table();
                rows.iter().try_for_each(|row| self.write_row(row))
            }
        })
    }

    pub(crate) fn write_heading(&mut self, level: usize, text: &str) -> Result<()> {
        let marks = &"###### "[6 - level.clamp(1, 6)..];
        self.write_block(marks, &one_line(text))
    }

    /// Writes a paragraph. It keeps its line breaks, and an empty line starts another paragraph.
    pub(crate) fn write_paragraph(&mut self, text: &str) -> Result<()> {
        let lines: Vec<String> = text.lines().map(one_line).collect();
        lines.split(String::is_empty).try_for_each(|lines| {
            let text = lines.join("\n");
            self.write_block(if text.starts_with(['#', '|']) { " " } else { "" }, &text)
        })
    }

    /// Continues the last paragraph, for example on the next page.
    pub(crate) fn continue_paragraph(&mut self, text: &str) -> Result<()> {
        self.push(" ", "", &one_line(text))
    }

    /// Makes the next row a header.
    pub(crate) const fn start_table(&mut self) {
        self.is_in_table = false;
    }

    /// Writes a row without its trailing empty cells. An empty row is omitted.
    pub(crate) fn write_row(&mut self, cells: &[String]) -> Result<()> {
        let cells: Vec<String> = cells.iter().map(|cell| cell_text(cell)).collect();
        let Some(last) = cells.iter().rposition(|cell| !cell.is_empty()) else {
            return Ok(());
        };
        let separator = if self.is_in_table { "\n" } else { "\n\n" };
        self.is_in_table = true;
        self.push(separator, "| ", &(cells[..=last].join(" | ") + " |"))
    }

    /// Writes a note that a part of the document is missing from the text.
    pub(crate) fn note_unread(&mut self, what: &str, reason: SkipReason) -> Result<()> {
        self.write_paragraph(&unread_note(what, reason))
    }

    /// Appends an embedded document, whose parts become `NAME, page 3` and the like.
    pub(crate) fn embed(&mut self, name: &str, inner: &ExtractedText) -> Result<()> {
        self.is_in_table = false;
        self.set_location(DocumentPart::Named(name.to_owned()));
        self.push("\n\n", "", &inner.text)?;
        let base = (self.extracted.text.len() - inner.text.len()) as u64;
        let ends = inner.locations.iter().skip(1).map(|next| next.start);
        for (location, end) in inner.locations.iter().zip(ends.chain([inner.text.len() as u64])) {
            let mut add = |start: u64, part: &str| {
                let names: Vec<&str> = [name, part].into_iter().filter(|name| !name.is_empty()).collect();
                self.add_location(base + start, DocumentPart::Named(names.join(", ")));
            };
            match &location.part {
                DocumentPart::Page(page) => add(location.start, &format!("page {page}")),
                DocumentPart::Slide(slide) => add(location.start, &format!("slide {slide}")),
                DocumentPart::Named(part) => add(location.start, part),
                DocumentPart::Rows { sheet, row, .. } => {
                    let [from, to] = [location.start, end].map(|at| usize::try_from(at).unwrap_or_default());
                    let mut start = location.start;
                    for (line, row) in inner.text[from..to].trim_end().split('\n').zip(*row..) {
                        add(start, &format!("sheet {sheet}, row {row}"));
                        start += line.len() as u64 + 1;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the text, or `reason` if there is none.
    pub(crate) fn finish(mut self, reason: SkipReason) -> Result<ExtractedText> {
        if self.extracted.text.is_empty() {
            return Err(reason);
        }
        self.extracted.text.shrink_to_fit();
        Ok(self.extracted)
    }

    fn write_block(&mut self, prefix: &str, text: &str) -> Result<()> {
        self.is_in_table = false;
        self.push("\n\n", prefix, text)
    }

    fn push(&mut self, separator: &str, prefix: &str, text: &str) -> Result<()> {
        if text.is_empty() {
            return Ok(());
        }
        if !self.extracted.text.is_empty() {
            self.extracted.text.push_str(separator);
        }
        if self.extracted.text.len() + prefix.len() + text.len() > TEXT_BYTES_MAX {
            return Err(SkipReason::UnpacksTooLarge);
        }
        if let Some(part) = self.part.take() {
            self.add_location(self.extracted.text.len() as u64, part);
        }
        self.extracted.text.extend([prefix, text]);
        Ok(())
    }

    fn add_location(&mut self, start: u64, part: DocumentPart) {
        let locations = &mut self.extracted.locations;
        locations.pop_if(|last| last.start == start);
        let unnamed = DocumentPart::Named(String::new());
        if *locations.last().map_or(&unnamed, |last| &last.part) != part {
            locations.push(Location { start, part });
        }
    }
}

/// Returns the placeholder paragraph for a part that was not read.
pub(crate) fn unread_note(what: &str, reason: SkipReason) -> String {
    one_line(&format!("[{what} was not read: {}.]", reason.description()))
}

/// Collapses white space, drops control and invisible characters, and expands ligatures.
pub(crate) fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    let mut is_spaced = false;
    for letter in text.chars() {
        match letter {
            '!'..='~' => {}
            _ if letter.is_whitespace() => {
                is_spaced = !line.is_empty();
                continue;
            }
            '\u{AD}' | '\u{200B}' | '\u{FEFF}' => continue,
            _ if letter.is_control() => continue,
            _ => {}
        }
        if is_spaced {
            line.push(' ');
            is_spaced = false;
        }
        match letter {
            'ﬀ'..='ﬆ' => {
                line += ["ff", "fi", "fl", "ffi", "ffl", "st", "st"][letter as usize - 'ﬀ' as usize];
            }
            _ => line.push(letter),
        }
    }
    line
}

/// Converts the digits of a superscript to their superscript forms, so that an exponent or a footnote mark
/// does not merge with the number before it.
pub(crate) fn to_superscript(text: &str) -> String {
    if text.contains(char::is_alphabetic) {
        return text.to_owned();
    }
    let raise = |letter: char| match letter {
        '-' | '−' | '–' => '⁻',
        _ => letter
            .to_digit(10)
            .and_then(|digit| "⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth(digit as usize))
            .unwrap_or(letter),
    };
    text.chars().map(raise).collect()
}

/// Appends struck-through text between `~~` marks, merging it with any struck-through text directly before it.
pub(crate) fn push_struck(line: &mut String, text: &str) {
    match line.strip_suffix("~~") {
        _ if text.trim().is_empty() => return line.push_str(text),
        Some(open) => line.truncate(open.len()),
        None => line.push_str("~~"),
    }
    line.extend([text, "~~"]);
}

/// Formats text for a table cell: on one line, with `|` replaced.
pub(crate) fn cell_text(text: &str) -> String {
    let line = one_line(text);
    if line.contains('|') {
        line.replace('|', "¦")
    } else {
        line
    }
}

#[cfg(test)]
pub(crate) mod tests;
