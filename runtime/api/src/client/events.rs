//! A parser for the daemon's server-sent events, with a size limit on each event.
//!
//! The parser for model responses is not reused, because most of it handles other servers' deviations from the
//! standard, and a frame can be larger than any model response. Event IDs are ignored, because each frame contains its
//! own number.

use std::collections::VecDeque;

/// The maximum size of one event, which is larger than any frame.
pub(super) const EVENT_BYTES_MAX: usize = 128 * 1024 * 1024;

/// A server-sent event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Event {
    /// Empty if the event has no name.
    pub(super) name: String,
    pub(super) data: Vec<u8>,
}

/// An event is longer than [`EVENT_BYTES_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an event is longer than {EVENT_BYTES_MAX} bytes")]
pub(super) struct EventTooLong;

/// An incremental parser of server-sent events.
#[derive(Debug, Default)]
pub(super) struct EventReader {
    line: Vec<u8>,
    event: Event,
    /// Whether the current event has a `data` field, even an empty one.
    has_data: bool,
    complete: VecDeque<Event>,
}

impl EventReader {
    /// Parses more bytes, which may be split at any point.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<(), EventTooLong> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.line.len() + self.event.data.len() + part.len() > EVENT_BYTES_MAX {
                return Err(EventTooLong);
            }
            self.line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
        Ok(())
    }

    /// Returns the next complete event. An event that the end of the stream cut off is never returned.
    pub(super) fn pop(&mut self) -> Option<Event> {
        self.complete.pop_front()
    }

    fn end_line(&mut self) {
        let line = std::mem::take(&mut self.line);
        let line = line.strip_suffix(b"\n").unwrap_or(&line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.is_empty() {
            let event = std::mem::take(&mut self.event);
            if std::mem::take(&mut self.has_data) {
                self.complete.push_back(event);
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
            // Ignore comments, which have an empty field name, and all other fields.
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
