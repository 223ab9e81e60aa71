//! Lays out tables and text to fit a screen. Widths are measured in terminal columns.

use ratatui::style::{Modifier, Style};
use ratatui::text::{Line, Span};

use crate::display;

/// The width from which a screen counts as wide.
const WIDE_SCREEN_MIN: usize = 110;

/// The number of lines reserved below a table for the last cell of the selected row.
const NOTE_LINES: usize = 2;

/// A table row: the text of each column, and the row's style.
pub(super) type StyledRow = (Vec<String>, Style);

/// The space available for rendering, in terminal columns and lines.
#[derive(Debug, Clone, Copy)]
pub(super) struct RenderSize {
    pub(super) width: usize,
    pub(super) height: usize,
}

/// A column of a table. The last visible column takes the remaining width.
pub(super) struct Column {
    header: &'static str,
    /// The width on a narrow screen and on a wide one. Zero hides the column.
    widths: [usize; 2],
    is_right_aligned: bool,
}

impl Column {
    /// Creates a left-aligned column.
    pub(super) const fn left(header: &'static str, narrow: usize, wide: usize) -> Self {
        Self {
            header,
            widths: [narrow, wide],
            is_right_aligned: false,
        }
    }

    /// Creates a right-aligned column.
    pub(super) const fn right(head: &'static str, narrow: usize, wide: usize) -> Self {
        Self {
            is_right_aligned: true,
            ..Self::left(head, narrow, wide)
        }
    }
}

/// Renders a table's header and as many rows as fit. The selected row (at index `mark`) is always visible, and its last
/// cell is repeated untruncated below the table. That text is limited to the lines that the rows leave free or to half
/// of the height, whichever is more.
pub(super) fn render_table(
    columns: &[Column],
    rows: Vec<StyledRow>,
    mark: Option<usize>,
    size: RenderSize,
) -> Vec<Line<'static>> {
    let width = size.width.saturating_sub(2);
    let heads: Vec<String> = columns.iter().map(|column| column.header.to_owned()).collect();
    let head = Line::styled(
        format!("  {}", format_row(columns, &heads, width)),
        Modifier::REVERSED,
    );
    let mut visible = size.height;
    let mut first = 0;
    let mut note = Vec::new();
    if let Some(mark) = mark {
        // One line for the header, and a blank one before the note.
        let free = size.height.saturating_sub(2);
        let text = rows.get(mark).and_then(|(texts, _)| texts.last());
        let text = text.into_iter().flat_map(|text| wrap(text, width));
        note.push(String::new());
        note.extend(text.take(free.saturating_sub(rows.len()).max(free / 2)));
        visible = free.saturating_sub(NOTE_LINES.max(note.len() - 1)).max(1);
        first = (mark + 1).saturating_sub(visible);
    }
    let note = note.into_iter().map(|line| Line::from(format!("  {line}")));
    let line = |(place, (texts, style)): (usize, StyledRow)| {
        let text = format_row(columns, &texts, width);
        if mark == Some(place) {
            Line::styled(format!("> {text}"), style.add_modifier(Modifier::BOLD))
        } else {
            Line::styled(format!("  {text}"), style)
        }
    };
    let shown = rows.into_iter().enumerate().skip(first).take(visible);
    [head].into_iter().chain(shown.map(line)).chain(note).collect()
}

/// Formats a row's cells as one line, aligned to `columns`.
fn format_row(columns: &[Column], texts: &[String], width: usize) -> String {
    let of_screen = usize::from(width >= WIDE_SCREEN_MIN);
    let cells = columns.iter().zip(texts);
    let cells = cells.map(|(column, text)| (column, column.widths[of_screen], text));
    let shown: Vec<(&Column, usize, &String)> = cells.filter(|(_, width, _)| *width > 0).collect();
    let Some(((_, _, last), others)) = shown.split_last() else {
        return String::new();
    };
    let mut line = String::new();
    for (column, cell_width, text) in others {
        let text = truncate(text, *cell_width);
        let gap = " ".repeat(cell_width.saturating_sub(display_width(&text)));
        line += &if column.is_right_aligned {
            gap + &text
        } else {
            text + &gap
        };
        line.push(' ');
    }
    let rest = width.saturating_sub(display_width(&line));
    line + &truncate(last, rest)
}

/// Truncates text to one line of at most `width` columns, ending in an ellipsis if anything was removed.
pub(super) fn truncate(text: &str, width: usize) -> String {
    let mut line: String = display::sanitize_line(text).chars().take(width + 1).collect();
    let Some(room) = width.checked_sub(1) else {
        return String::new();
    };
    if display_width(&line) > width {
        while display_width(&line) > room {
            line.pop();
        }
        line.push('…');
    }
    line
}

/// Wraps text at `width`. Longer words are not broken.
pub(super) fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in display::sanitize_line(text).split(' ') {
        let line = lines.last_mut().expect("there is always a line");
        if !line.is_empty() && display_width(line) + 1 + display_width(word) > width {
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

pub(super) fn display_width(text: &str) -> usize {
    Span::raw(text).width()
}
