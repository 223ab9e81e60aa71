//! Tables and texts that fit a screen: widths are those of letters as terminals show them.

use ratatui::style::{Modifier, Style};
use ratatui::text::{Line, Span};

use crate::words;

/// Columns of a screen from which on it counts as wide.
const WIDE: usize = 110;

/// Lines that are kept free below a table for the last text of the marked row.
const NOTE_LINES: usize = 2;

/// A row: a text for each column, and how it is shown.
pub(super) type Cells = (Vec<String>, Style);

/// How much may be written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    /// Letters of a line.
    pub(super) width: usize,
    /// Lines.
    pub(super) height: usize,
}

/// A column of a table. The last one that is shown takes what the others leave.
pub(super) struct Column {
    head: &'static str,
    /// Its width on a narrow screen, and on a wide one; 0 where it is not shown.
    widths: [usize; 2],
    is_right: bool,
}

impl Column {
    /// A column of words.
    pub(super) const fn left(head: &'static str, narrow: usize, wide: usize) -> Self {
        Self {
            head,
            widths: [narrow, wide],
            is_right: false,
        }
    }

    /// A column of numbers.
    pub(super) const fn right(head: &'static str, narrow: usize, wide: usize) -> Self {
        Self {
            is_right: true,
            ..Self::left(head, narrow, wide)
        }
    }
}

/// A table with its head, as far as there is room. The marked row is always shown, and below the table its last text: that has
/// what the rows leave, and half of the room in any case.
pub(super) fn lines(
    columns: &[Column],
    rows: Vec<Cells>,
    mark: Option<usize>,
    room: Room,
) -> Vec<Line<'static>> {
    let width = room.width.saturating_sub(2);
    let heads: Vec<String> = columns.iter().map(|column| column.head.to_owned()).collect();
    let head = Line::styled(
        format!("  {}", joined(columns, &heads, width)),
        Modifier::REVERSED,
    );
    let mut visible = room.height;
    let mut first = 0;
    let mut note = Vec::new();
    if let Some(mark) = mark {
        // The head, and an empty line before the note.
        let free = room.height.saturating_sub(2);
        let text = rows.get(mark).and_then(|(texts, _)| texts.last());
        let text = text.into_iter().flat_map(|text| wrapped(text, width));
        note.push(String::new());
        note.extend(text.take(free.saturating_sub(rows.len()).max(free / 2)));
        visible = free.saturating_sub(NOTE_LINES.max(note.len() - 1)).max(1);
        first = (mark + 1).saturating_sub(visible);
    }
    let note = note.into_iter().map(|line| Line::from(format!("  {line}")));
    let line = |(place, (texts, style)): (usize, Cells)| {
        let text = joined(columns, &texts, width);
        if mark == Some(place) {
            Line::styled(format!("> {text}"), style.add_modifier(Modifier::BOLD))
        } else {
            Line::styled(format!("  {text}"), style)
        }
    };
    let shown = rows.into_iter().enumerate().skip(first).take(visible);
    [head].into_iter().chain(shown.map(line)).chain(note).collect()
}

/// The texts of a row below their heads.
fn joined(columns: &[Column], texts: &[String], width: usize) -> String {
    let of_screen = usize::from(width >= WIDE);
    let cells = columns.iter().zip(texts);
    let cells = cells.map(|(column, text)| (column, column.widths[of_screen], text));
    let shown: Vec<(&Column, usize, &String)> = cells.filter(|(_, width, _)| *width > 0).collect();
    let Some(((_, _, last), others)) = shown.split_last() else {
        return String::new();
    };
    let mut line = String::new();
    for (column, cell_width, text) in others {
        let text = cut(text, *cell_width);
        let gap = " ".repeat(cell_width.saturating_sub(wide(&text)));
        line += &if column.is_right { gap + &text } else { text + &gap };
        line.push(' ');
    }
    let rest = width.saturating_sub(wide(&line));
    line + &cut(last, rest)
}

/// A text on one line of at most this width, with a sign where something of it is missing.
pub(super) fn cut(text: &str, width: usize) -> String {
    let mut line: String = words::name(text).chars().take(width + 1).collect();
    let Some(room) = width.checked_sub(1) else {
        return String::new();
    };
    if wide(&line) > width {
        while wide(&line) > room {
            line.pop();
        }
        line.push('…');
    }
    line
}

/// A text on lines that are not wider than this, but for words that are.
pub(super) fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in words::name(text).split(' ') {
        let line = lines.last_mut().expect("there is always a line");
        if !line.is_empty() && wide(line) + 1 + wide(word) > width {
            lines.push(word.to_owned());
            continue;
        }
        if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
    }
    lines
}

/// Columns of a terminal that a text takes.
pub(super) fn wide(text: &str) -> usize {
    Span::raw(text).width()
}
