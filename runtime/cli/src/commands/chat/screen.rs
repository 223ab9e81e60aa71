//! Terminal output of a chat: the prompt, the streamed text of a reply, and notices on separate lines.

use std::io::IsTerminal as _;

use anthill_contracts::ports::conversations::TextChange;

use crate::console::{CommandFailure, write_raw};
use crate::{display, notices};

/// The content of the line that has the cursor.
#[derive(Default, PartialEq, Eq)]
enum CursorLine {
    #[default]
    Empty,
    Prompt,
    Text,
}

#[derive(Default)]
pub(super) struct ChatScreen {
    line: CursorLine,
    /// The text of the current reply so far.
    reply: String,
}

impl ChatScreen {
    /// Shows the prompt, unless the current line already has one.
    pub(super) fn prompt(&mut self) -> Result<(), CommandFailure> {
        if self.line != CursorLine::Prompt {
            self.end_line()?;
            write_raw(b"> ")?;
            self.line = CursorLine::Prompt;
        }
        Ok(())
    }

    /// Records that the terminal has echoed Enter.
    pub(super) const fn record_enter_echo(&mut self) {
        self.line = CursorLine::Empty;
    }

    /// Records that the terminal has echoed `^C`.
    pub(super) const fn record_interrupt_echo(&mut self) {
        self.line = CursorLine::Text;
    }

    pub(super) fn end_line(&mut self) -> Result<(), CommandFailure> {
        if std::mem::take(&mut self.line) != CursorLine::Empty && std::io::stdout().is_terminal() {
            write_raw(b"\n")?;
        }
        Ok(())
    }

    pub(super) fn print_notice(&mut self, text: &str) -> Result<(), CommandFailure> {
        for line in text.lines() {
            self.end_line()?;
            notices::notice(&display::sanitize_text(line));
        }
        Ok(())
    }

    /// Applies a change to the current reply.
    pub(super) fn apply_change(&mut self, change: &TextChange) -> Result<(), CommandFailure> {
        let mut text = self.reply.clone();
        change.apply(&mut text);
        self.show(text)
    }

    /// Completes the current reply.
    pub(super) fn finish(&mut self, text: String) -> Result<(), CommandFailure> {
        self.show(text)?;
        self.reply.clear();
        if self.line == CursorLine::Text {
            self.end_line()?;
        }
        Ok(())
    }

    fn show(&mut self, text: String) -> Result<(), CommandFailure> {
        let change = TextChange::between(&self.reply, &text);
        self.reply = text;
        if change.replaces {
            // The old text may have scrolled off the screen, so it is not erased.
            self.print_notice("[the text above was withdrawn]")?;
        }
        let mut added = change.text.as_str();
        if self.line != CursorLine::Text {
            added = added.trim_start_matches('\n');
        }
        if added.is_empty() {
            return Ok(());
        }
        if self.line == CursorLine::Prompt {
            self.end_line()?;
        }
        self.line = CursorLine::Text;
        write_raw(display::sanitize_text(&added.replace("\r\n", "\n")).as_bytes())
    }
}
