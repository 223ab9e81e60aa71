//! Server-sent events from their bytes, as a daemon of this program sends them, with a bound on each event.
//!
//! The reader of model answers was not taken: most of it copes with what other people's servers make of the standard, and
//! a frame may be larger than any answer. Ids are passed over, for each frame holds its number.

use std::collections::VecDeque;

/// Most bytes of one event; a frame holds less.
pub(super) const EVENT_BYTES_MAX: usize = 128 * 1024 * 1024;

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Event {
    /// Its name; empty where none was given.
    pub(super) name: String,
    /// Its data.
    pub(super) data: Vec<u8>,
}

/// An event is longer than [`EVENT_BYTES_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an event is longer than {EVENT_BYTES_MAX} bytes")]
pub(super) struct TooLong;

/// Bytes in, events out.
#[derive(Debug, Default)]
pub(super) struct EventReader {
    line: Vec<u8>,
    event: Event,
    /// Whether the event has data by now, be it an empty line.
    has_data: bool,
    whole: VecDeque<Event>,
}

impl EventReader {
    /// Takes in bytes, cut anywhere.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<(), TooLong> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.line.len() + self.event.data.len() + part.len() > EVENT_BYTES_MAX {
                return Err(TooLong);
            }
            self.line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
        Ok(())
    }

    /// The next event that is whole. One that the end of a stream has cut off is none.
    pub(super) fn take(&mut self) -> Option<Event> {
        self.whole.pop_front()
    }

    fn end_line(&mut self) {
        let line = std::mem::take(&mut self.line);
        let line = line.strip_suffix(b"\n").unwrap_or(&line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.is_empty() {
            let event = std::mem::take(&mut self.event);
            if std::mem::take(&mut self.has_data) {
                self.whole.push_back(event);
            }
            return;
        }
        let colon = line.iter().position(|byte| *byte == b':').unwrap_or(line.len());
        let (field, value) = line.split_at(colon);
        let value = value.strip_prefix(b":").unwrap_or(value);
        let value = value.strip_prefix(b" ").unwrap_or(value);
        match field {
            b"event" => self.event.name = String::from_utf8_lossy(value).into_owned(),
            b"data" => {
                if std::mem::replace(&mut self.has_data, true) {
                    self.event.data.push(b'\n');
                }
                self.event.data.extend_from_slice(value);
            }
            // A comment has an empty field; other fields mean nothing here.
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
