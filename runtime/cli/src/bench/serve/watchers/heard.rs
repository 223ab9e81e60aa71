//! What one watcher has heard, told by the ids of events: these are numbered without gaps.
//!
//! The lines of the protocol around the events are passed over; no line of an event is cut by one.

/// Bytes of a line that are looked at: more than any line has that counts.
const HEAD_BYTES: usize = 32;

/// The ids that came, from the bytes of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Heard {
    /// The highest id.
    last: u64,
    /// Ids that were higher than all before them.
    new: u64,
    repeated: u64,
    has_ended: bool,
    /// The beginning of the line that is not whole yet.
    head: Vec<u8>,
}

impl Heard {
    /// Takes in bytes, cut anywhere.
    pub(super) fn take(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let room = HEAD_BYTES - self.head.len();
            self.head.extend_from_slice(&part[..part.len().min(room)]);
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    /// Whether the last event of all has begun.
    pub(super) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// How many of this many events did not come.
    pub(super) const fn missed_of(&self, events: u64) -> u64 {
        events.saturating_sub(self.new)
    }

    /// How many came that had come before, or out of their order.
    pub(super) const fn repeated(&self) -> u64 {
        self.repeated
    }

    fn end_line(&mut self) {
        let head = std::mem::take(&mut self.head);
        let line = str::from_utf8(&head).unwrap_or_default().trim_end();
        self.has_ended |= line == "event: end";
        let id = line.strip_prefix("id: ").and_then(|id| id.parse::<u64>().ok());
        match id {
            Some(id) if id > self.last => (self.last, self.new) = (id, self.new + 1),
            Some(_) => self.repeated += 1,
            None => {}
        }
    }
}

#[cfg(test)]
mod tests;
