//! Emulates stop sequences for a provider whose protocol has none, by truncating its text at the first match.

use crate::json::{ParseResult, parse_field};

/// Maximum number of sequences, and maximum size of each.
const SEQUENCES_MAX: usize = 16;
const SEQUENCE_BYTES_MAX: usize = 256;

/// The stop sequences of a request, and the state of its response's stream.
#[derive(Debug, Clone, Default)]
pub struct StopSequences {
    sequences: Vec<String>,
    /// Buffered text that may be the start of a sequence.
    pending: String,
    has_stopped: bool,
}

impl StopSequences {
    /// Parses JSON that is one sequence or a list of them.
    pub(crate) fn read(name: &str, json: &str) -> ParseResult<Self> {
        let sequences: Vec<String> = if json.starts_with('"') {
            vec![parse_field(name, json)?]
        } else {
            parse_field(name, json)?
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

    /// Returns the offset of the first stop sequence in `text`, and that sequence.
    pub fn first_in(&self, text: &str) -> Option<(usize, &String)> {
        self.sequences
            .iter()
            .filter_map(|stop| Some((text.find(stop)?, stop)))
            .min()
    }

    /// Consumes the next chunk of a stream, and returns the text that can be sent to the client now.
    pub fn push(&mut self, text: &str) -> String {
        if self.has_stopped {
            return String::new();
        }
        self.pending.push_str(text);
        let end = self.first_in(&self.pending).map(|(end, _)| end);
        self.has_stopped = end.is_some();
        let may_begin = |at: &usize| {
            let rest = self.pending.get(*at..);
            rest.is_some_and(|rest| self.sequences.iter().any(|stop| stop.starts_with(rest)))
        };
        let length = self.pending.len();
        let end = end.or_else(|| (length.saturating_sub(SEQUENCE_BYTES_MAX)..length).find(may_begin));
        self.pending.drain(..end.unwrap_or(length)).collect()
    }
}
