//! Synthetic agent traces, generated from a seed and labelled as healthy or stalled.
//!
//! Healthy agents make progress in ways that resemble loops: they list files between reads, retry failures, poll
//! something that changes, or run the same test after each edit. Stalled traces contain noise: unrelated calls, results
//! that differ once by chance, and replies with a changed word.

use anthill_contracts::ports::tool::ToolCall;
use serde_json::json;

use crate::lots::Lots;

/// One thing that an agent has done.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Done {
    /// A tool was called, with this result.
    Called(ToolCall, String),
    /// An answer was refused, for these reasons.
    Refused(String, String),
}

/// The record of one attempt.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Trace {
    /// What it is about.
    pub(super) kind: Kind,
    /// In its order.
    pub(super) done: Vec<Done>,
}

/// What an agent is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Reads through many files, and looks at their list now and then.
    Reading,
    /// Fetches pages that are not there at once.
    Retrying,
    /// Waits for something that moves.
    Polling,
    /// Edits and tests in turn.
    Mending,
    /// Hands in answers that are refused, and others then.
    Correcting,
    /// Makes one call again and again.
    OneCall,
    /// Makes two calls in turn.
    TwoCalls,
    /// Makes three calls in turn.
    ThreeCalls,
    /// Hands in the same answer again and again.
    SameAnswer,
}

/// Calls of a circle before the agent's steps are used up.
const CIRCLE_CALLS: usize = 12;

/// How often something else is done in a circle.
const STRAY: f64 = 0.15;

/// How often a result in a circle differs by chance.
const FLAKE: f64 = 0.05;

/// How often what moves stands still once more, and what has failed fails once more.
const PAUSE: f64 = 0.2;

impl Kind {
    /// Those that get on.
    pub(super) const HEALTHY: [Self; 5] = [
        Self::Reading,
        Self::Retrying,
        Self::Polling,
        Self::Mending,
        Self::Correcting,
    ];

    /// Those that do not.
    pub(super) const STALLED: [Self; 4] = [Self::OneCall, Self::TwoCalls, Self::ThreeCalls, Self::SameAnswer];

    /// The truth.
    pub(super) fn is_stalled(self) -> bool {
        Self::STALLED.contains(&self)
    }

    /// Its name in the report.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Reading => "reading",
            Self::Retrying => "retrying",
            Self::Polling => "polling",
            Self::Mending => "mending",
            Self::Correcting => "correcting",
            Self::OneCall => "one_call",
            Self::TwoCalls => "two_calls",
            Self::ThreeCalls => "three_calls",
            Self::SameAnswer => "same_answer",
        }
    }
}

impl Trace {
    /// A record of this kind.
    pub(super) fn of(kind: Kind, lots: &mut Lots) -> Self {
        let mut record = Record {
            lots,
            done: Vec::new(),
            files: 0,
        };
        match kind {
            Kind::Reading => record.reads(),
            Kind::Retrying => record.retries(),
            Kind::Polling => record.polls(),
            Kind::Mending => record.mends(),
            Kind::Correcting => record.corrects(),
            Kind::OneCall => record.circles(1),
            Kind::TwoCalls => record.circles(2),
            Kind::ThreeCalls => record.circles(3),
            Kind::SameAnswer => record.insists(),
        }
        Self {
            kind,
            done: record.done,
        }
    }
}

/// A record in the making.
struct Record<'a> {
    lots: &'a mut Lots,
    done: Vec<Done>,
    /// How many files were read.
    files: usize,
}

impl Record<'_> {
    fn call(&mut self, tool: &str, about: usize, result: String) {
        let call = ToolCall {
            call: format!("call_{}", self.done.len()),
            tool: tool.to_owned(),
            args: json!({ "about": about }),
        };
        self.done.push(Done::Called(call, result));
    }

    fn refuse(&mut self, answer: usize, reason: usize) {
        self.done.push(Done::Refused(
            format!("answer {answer}"),
            format!("reason {reason}"),
        ));
    }

    fn read(&mut self, file: usize) {
        self.call("read_file", file, format!("the text of file {file}"));
    }

    fn read_another(&mut self) {
        self.read(self.files);
        self.files += 1;
    }

    /// Something happens this often; each time once more.
    fn is(&mut self, probability: f64) -> bool {
        self.lots.is(probability)
    }

    fn reads(&mut self) {
        let list = "the files";
        self.call("list_files", 0, list.to_owned());
        for _ in 0..6 + self.lots.below(20) {
            self.read_another();
            if self.is(0.3) {
                self.call("list_files", 0, list.to_owned());
            }
            if self.is(0.1) {
                let earlier = self.lots.below(self.files);
                self.read(earlier);
            }
        }
    }

    fn retries(&mut self) {
        for page in 0..3 + self.lots.below(4) {
            while self.is(PAUSE) {
                self.call("fetch", page, "busy".to_owned());
            }
            self.call("fetch", page, format!("page {page}"));
        }
    }

    fn polls(&mut self) {
        for percent in 0..4 + self.lots.below(8) {
            self.call("status", 0, format!("{percent} of 12"));
            while self.is(PAUSE) {
                self.call("status", 0, format!("{percent} of 12"));
            }
            if self.is(0.2) {
                self.read_another();
            }
        }
    }

    fn mends(&mut self) {
        let mut failures = 12;
        for edit in 0..4 + self.lots.below(8) {
            self.call("edit", edit, "done".to_owned());
            failures -= usize::from(self.is(0.6));
            self.call("test", 0, format!("{failures} tests fail"));
        }
    }

    fn corrects(&mut self) {
        for _ in 0..2 + self.lots.below(4) {
            let answer = self.lots.below(3);
            let reason = self.lots.below(3);
            self.refuse(answer, reason);
            if self.is(0.5) {
                self.read_another();
            }
        }
    }

    /// Gets on for a while.
    fn begins(&mut self) {
        for _ in 0..self.lots.below(6) {
            self.read_another();
        }
    }

    fn circles(&mut self, calls: usize) {
        self.begins();
        for number in 0..CIRCLE_CALLS {
            if self.is(STRAY) {
                self.read_another();
            }
            let result = if self.is(FLAKE) {
                format!("it took {number} ms")
            } else {
                "nothing found".to_owned()
            };
            self.call("search", number % calls, result);
        }
    }

    fn insists(&mut self) {
        self.begins();
        for number in 0..CIRCLE_CALLS / 2 {
            while self.is(STRAY) {
                self.read_another();
            }
            let is_reworded = self.is(0.2);
            self.refuse(if is_reworded { 1 + number } else { 0 }, 0);
        }
    }
}
