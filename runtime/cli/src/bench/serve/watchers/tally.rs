//! Counts the events that one watcher receives, using their consecutive ids.
//!
//! Lines that only frame the stream are skipped. Such framing never occurs in the middle of an event's line.

/// The number of bytes inspected per line. Every relevant line is shorter.
const HEAD_BYTES: usize = 32;

/// Counts of the event ids in a byte stream.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct EventTally {
    /// The highest id.
    last: u64,
    /// Number of ids that were higher than all previous ones.
    in_order: u64,
    repeated: u64,
    has_ended: bool,
    /// The start of the current, incomplete line.
    head: Vec<u8>,
}

impl EventTally {
    /// Consumes a chunk of the stream, which may be split anywhere.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let room = HEAD_BYTES - self.head.len();
            self.head.extend_from_slice(&part[..part.len().min(room)]);
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    /// Whether the final `end` event has started.
    pub(super) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns the number of events missed, out of `events` expected.
    pub(super) const fn missed(&self, events: u64) -> u64 {
        events.saturating_sub(self.in_order)
    }

    /// Returns the number of duplicate or out-of-order events.
    pub(super) const fn repeated(&self) -> u64 {
        self.repeated
    }

    fn end_line(&mut self) {
        let head = std::mem::take(&mut self.head);
        let line = str::from_utf8(&head).unwrap_or_default().trim_end();
        self.has_ended |= line == "event: end";
        let id = line.strip_prefix("id: ").and_then(|id| id.parse::<u64>().ok());
        match id {
            Some(id) if id > self.last => (self.last, self.in_order) = (id, self.in_order + 1),
            Some(_) => self.repeated += 1,
            None => {}
        }
    }
}

#[cfg(test)]
mod tests;
