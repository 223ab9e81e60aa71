//! A lenient decoder for server-sent events, with a size limit per event.
//!
//! Beyond the WHATWG standard, it accepts what real servers send: an `error` field, which becomes an event of that
//! name; complete values separated by a single newline; a last event without its blank line; and bodies that are one
//! JSON value, or one per line. The format is detected from the first character and never from the content type, which
//! many gateways get wrong.
//!
//! `eventsource-stream`, `sse-stream` and `sseer` are not used, because they buffer without limit, ignore the
//! `error` field, drop a last event without its blank line, and do not support JSON bodies. Whether a
//! response is complete is decided by the protocol's assembler, not here.

use serde::de::IgnoredAny;

pub(crate) const EVENT_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(crate) const ERROR_EVENT: &str = "error";

/// The data of the end marker.
pub(crate) const DONE: &str = "[DONE]";

/// A server-sent event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct SseEvent {
    /// Empty if the event has no name.
    pub(crate) name: String,
    pub(crate) data: String,
}

/// An error decoding an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SseError {
    #[error("an event of the stream is longer than {EVENT_BYTES_MAX} bytes")]
    TooLong,
    #[error("the stream is not UTF-8")]
    NotUtf8,
    /// The body is an HTML page.
    #[error("received an HTML page instead of an event stream")]
    Page,
}

/// The format of a response body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum BodyFormat {
    /// Only whitespace has arrived so far.
    #[default]
    Unknown,
    Events,
    /// A sequence of JSON values.
    Values,
}

/// An incremental decoder from bytes to events.
#[derive(Debug, Default)]
pub(crate) struct SseDecoder {
    /// Whether the body is expected to be one value, in which case only the response size limit applies.
    is_whole: bool,
    form: BodyFormat,
    line: Vec<u8>,
    after_return: bool,
    has_started: bool,
    name: String,
    data: String,
    data_lines: usize,
    balance: BracketTracker,
    /// The number of bytes scanned, counting rescans.
    #[cfg(test)]
    pub(crate) work: usize,
}

impl SseDecoder {
    /// Returns a decoder for a stream, or for a body that is expected to be one value.
    pub(crate) fn new(is_whole: bool) -> Self {
        Self {
            is_whole,
            ..Self::default()
        }
    }

    /// Decodes a chunk, which may be split anywhere, and appends the completed events to `events`.
    pub(crate) fn push(&mut self, bytes: &[u8], events: &mut Vec<SseEvent>) -> Result<(), SseError> {
        #[cfg(test)]
        {
            self.work += bytes.len();
        }
        for &byte in bytes {
            if self.form == BodyFormat::Unknown {
                self.form = self.detect_format(byte)?;
            }
            match self.form {
                BodyFormat::Unknown => self.handle_leading_byte(byte)?,
                BodyFormat::Values => self.handle_value_byte(byte, events)?,
                BodyFormat::Events => self.handle_event_byte(byte, events)?,
            }
        }
        Ok(())
    }

    /// Ends the body and emits any pending event, even without its blank line.
    pub(crate) fn finish(&mut self, events: &mut Vec<SseEvent>) -> Result<(), SseError> {
        match self.form {
            BodyFormat::Unknown => Ok(()),
            BodyFormat::Events => {
                if !self.line.is_empty() {
                    self.end_line(events)?;
                }
                self.dispatch(events);
                Ok(())
            }
            BodyFormat::Values => self.end_value(events),
        }
    }

    /// Detects the format from the first byte that is not whitespace or part of a byte order mark.
    fn detect_format(&self, byte: u8) -> Result<BodyFormat, SseError> {
        Ok(match byte {
            b'{' | b'[' => BodyFormat::Values,
            b'<' => return Err(SseError::Page),
            b' ' | b'\t' | b'\n' | b'\r' | 0xEF => BodyFormat::Unknown,
            0xBB | 0xBF if self.line.last().is_some_and(|last| matches!(last, 0xEF | 0xBB)) => {
                BodyFormat::Unknown
            }
            _ => BodyFormat::Events,
        })
    }

    /// Skips leading whitespace. Bytes of a byte order mark are buffered, so that they count towards the size limit.
    fn handle_leading_byte(&mut self, byte: u8) -> Result<(), SseError> {
        match byte {
            0xEF | 0xBB | 0xBF => self.push_byte(byte),
            _ => Ok(()),
        }
    }

    fn push_byte(&mut self, byte: u8) -> Result<(), SseError> {
        if self.line.len() + self.data.len() >= EVENT_BYTES_MAX && !self.is_whole {
            return Err(SseError::TooLong);
        }
        self.line.push(byte);
        Ok(())
    }

    fn handle_value_byte(&mut self, byte: u8, events: &mut Vec<SseEvent>) -> Result<(), SseError> {
        self.discard_bom();
        if self.line.is_empty() && byte.is_ascii_whitespace() {
            return Ok(());
        }
        self.push_byte(byte)?;
        self.balance.push(byte);
        if self.balance.is_complete() {
            self.end_value(events)?;
        }
        Ok(())
    }

    fn end_value(&mut self, events: &mut Vec<SseEvent>) -> Result<(), SseError> {
        self.balance = BracketTracker::default();
        let value = std::mem::take(&mut self.line);
        let data = String::from_utf8(value).map_err(|_| SseError::NotUtf8)?;
        if !data.trim().is_empty() {
            events.push(SseEvent {
                name: String::new(),
                data,
            });
        }
        Ok(())
    }

    fn handle_event_byte(&mut self, byte: u8, events: &mut Vec<SseEvent>) -> Result<(), SseError> {
        self.discard_bom();
        let after_return = std::mem::replace(&mut self.after_return, byte == b'\r');
        match byte {
            b'\n' if after_return => Ok(()),
            b'\n' | b'\r' => self.end_line(events),
            _ => self.push_byte(byte),
        }
    }

    /// Discards a byte order mark that was buffered before the format was known.
    fn discard_bom(&mut self) {
        if !std::mem::replace(&mut self.has_started, true) {
            self.line.clear();
        }
    }

    fn end_line(&mut self, events: &mut Vec<SseEvent>) -> Result<(), SseError> {
        let line = std::mem::take(&mut self.line);
        #[cfg(test)]
        {
            self.work += line.len();
        }
        let line = std::str::from_utf8(&line).map_err(|_| SseError::NotUtf8)?;
        let line = line.strip_prefix('\u{feff}').unwrap_or(line);
        if line.is_empty() {
            self.dispatch(events);
            return Ok(());
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => value.clone_into(&mut self.name),
            "data" => self.push_data_line(value, events),
            ERROR_EVENT => {
                self.dispatch(events);
                ERROR_EVENT.clone_into(&mut self.name);
                self.push_data_line(value, events);
                self.dispatch(events);
            }
            // JSON without a field name: an error that the server wrote directly into the stream.
            _ if line.starts_with('{') => self.push_data_line(line, events),
            // Comments have an empty field name. IDs and retry times are not used.
            _ => {}
        }
        Ok(())
    }

    /// Appends a line to the event's data. If the data so far is one line with a complete value, the server omitted the
    /// blank line after it, so that event is emitted first.
    fn push_data_line(&mut self, value: &str, events: &mut Vec<SseEvent>) {
        #[cfg(test)]
        {
            self.work += if self.data_lines == 1 { self.data.len() } else { 0 };
        }
        if self.data_lines == 1 && is_complete_value(&self.data) {
            let name = self.name.clone();
            self.dispatch(events);
            self.name = name;
        }
        if self.data_lines > 0 {
            self.data.push('\n');
        }
        self.data.push_str(value);
        self.data_lines += 1;
    }

    fn dispatch(&mut self, events: &mut Vec<SseEvent>) {
        let event = SseEvent {
            name: std::mem::take(&mut self.name),
            data: std::mem::take(&mut self.data),
        };
        if std::mem::take(&mut self.data_lines) > 0 {
            events.push(event);
        }
    }
}

/// Whether a text is one JSON value, or the end marker.
fn is_complete_value(data: &str) -> bool {
    data.trim() == DONE || serde_json::from_str::<IgnoredAny>(data).is_ok()
}

/// Tracks the brackets of a JSON value byte by byte, to find its end without rescanning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct BracketTracker {
    depth: usize,
    in_string: bool,
    escaped: bool,
    opened: bool,
}

impl BracketTracker {
    pub(crate) fn push(&mut self, byte: u8) {
        if self.in_string {
            let is_escape = byte == b'\\' && !self.escaped;
            self.in_string = byte != b'"' || self.escaped;
            self.escaped = is_escape;
            return;
        }
        match byte {
            b'"' => self.in_string = true,
            b'{' | b'[' => {
                self.depth += 1;
                self.opened = true;
            }
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }

    /// Whether at least one bracket was opened and all are closed.
    pub(crate) const fn is_complete(self) -> bool {
        self.opened && self.depth == 0 && !self.in_string
    }
}

#[cfg(test)]
mod tests;
