//! Stop sequences for a provider whose protocol has none: its text is cut where the first one begins.

use crate::json::{Read, typed};

/// Maximum number of sequences, and maximum size of each.
const SEQUENCES_MAX: usize = 16;
const SEQUENCE_BYTES_MAX: usize = 256;

/// The stop sequences of a request, and the state of its response's stream.
#[derive(Debug, Clone, Default)]
pub struct StopSequences {
    sequences: Vec<String>,
    /// The latest text, with which a sequence may begin.
    held: String,
    has_stopped: bool,
}

impl StopSequences {
    /// Reads the JSON of one sequence or of a list.
    pub(crate) fn read(name: &str, json: &str) -> Read<Self> {
        let sequences: Vec<String> = if json.starts_with('"') {
            vec![typed(name, json)?]
        } else {
            typed(name, json)?
        };
        let fits = |sequence: &String| (1..=SEQUENCE_BYTES_MAX).contains(&sequence.len());
        if sequences.len() > SEQUENCES_MAX || !sequences.iter().all(fits) {
            return Err(format!(
                "invalid `{name}`: expected at most {SEQUENCES_MAX} sequences of 1 to {SEQUENCE_BYTES_MAX} bytes"
            ));
        }
        Ok(Self {
            sequences,
            ..Self::default()
        })
    }

    /// Returns the position at which a text stops, and the sequence that stands there.
    pub fn first_in(&self, text: &str) -> Option<(usize, &String)> {
        self.sequences
            .iter()
            .filter_map(|stop| Some((text.find(stop)?, stop)))
            .min()
    }

    /// Takes the next text of a stream, and returns the text that the client may have now.
    pub fn pass(&mut self, text: &str) -> String {
        if self.has_stopped {
            return String::new();
        }
        self.held.push_str(text);
        let end = self.first_in(&self.held).map(|(end, _)| end);
        self.has_stopped = end.is_some();
        let may_begin = |at: &usize| {
            let rest = self.held.get(*at..);
            rest.is_some_and(|rest| self.sequences.iter().any(|stop| stop.starts_with(rest)))
        };
        let length = self.held.len();
        let end = end.or_else(|| (length.saturating_sub(SEQUENCE_BYTES_MAX)..length).find(may_begin));
        self.held.drain(..end.unwrap_or(length)).collect()
    }
}
