//! Terminal output of a chat: the prompt, the streamed text of a reply, and notices on separate lines.

use std::io::IsTerminal as _;

use anthill_contracts::ports::conversations::TextChange;

use crate::console::{Failure, raw};
use crate::{notices, words};

/// The content of the line that has the cursor.
#[derive(Default, PartialEq, Eq)]
enum Line {
    #[default]
    Empty,
    Prompt,
    Text,
}

#[derive(Default)]
pub(super) struct Screen {
    line: Line,
    /// The text of the current reply so far.
    reply: String,
}

impl Screen {
    /// Shows the prompt, unless the current line already has one.
    pub(super) fn prompt(&mut self) -> Result<(), Failure> {
        if self.line != Line::Prompt {
            self.end_line()?;
            raw(b"> ")?;
            self.line = Line::Prompt;
        }
        Ok(())
    }

    /// Records that the terminal has echoed Enter.
    pub(super) const fn echoed_enter(&mut self) {
        self.line = Line::Empty;
    }

    /// Records that the terminal has echoed `^C`.
    pub(super) const fn echoed_interrupt(&mut self) {
        self.line = Line::Text;
    }

    pub(super) fn end_line(&mut self) -> Result<(), Failure> {
        if std::mem::take(&mut self.line) != Line::Empty && std::io::stdout().is_terminal() {
            raw(b"\n")?;
        }
        Ok(())
    }

    pub(super) fn remark(&mut self, text: &str) -> Result<(), Failure> {
        for line in text.lines() {
            self.end_line()?;
            notices::notice(&words::harmless(line));
        }
        Ok(())
    }

    /// Applies a change to the current reply.
    pub(super) fn change(&mut self, change: &TextChange) -> Result<(), Failure> {
        let mut text = self.reply.clone();
        change.apply(&mut text);
        self.show(text)
    }

    /// Completes the current reply.
    pub(super) fn finish(&mut self, text: String) -> Result<(), Failure> {
        self.show(text)?;
        self.reply.clear();
        if self.line == Line::Text {
            self.end_line()?;
        }
        Ok(())
    }

    fn show(&mut self, text: String) -> Result<(), Failure> {
        let change = TextChange::between(&self.reply, &text);
        self.reply = text;
        if change.replaces {
            // The old text may have scrolled off the screen, so it is not erased.
            self.remark("[the text above was withdrawn]")?;
        }
        let mut added = change.text.as_str();
        if self.line != Line::Text {
            added = added.trim_start_matches('\n');
        }
        if added.is_empty() {
            return Ok(());
        }
        if self.line == Line::Prompt {
            self.end_line()?;
        }
        self.line = Line::Text;
        raw(words::harmless(&added.replace("\r\n", "\n")).as_bytes())
    }
}
