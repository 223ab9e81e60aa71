//! The progress display of a running job.
//!
//! [`Progress`] folds the journal's frames, without I/O, into counts and notes. Their presentation depends on the
//! audience: bars on a terminal, lines in a pipe, JSON objects for programs, and nothing in quiet mode. The view
//! consumes the same frames that a resumed process would read, so it can lag but is never wrong.

pub(crate) mod actor_tree;
pub mod call;
pub mod effects;
pub mod fields;
mod lines;
mod live;
pub(crate) mod older_names;
pub mod progress;
pub mod questions;
pub mod rows;
pub mod score;
pub mod summary;
pub mod tiers;
pub(crate) mod trouble;

pub(crate) use anthill_text::exact;
use std::io::IsTerminal as _;

use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::model::ModelDelta;
use indicatif::MultiProgress;

use crate::console::{Console, Failure};
use crate::view::live::Live;
use crate::view::progress::Progress;

/// The consumer of the output, which determines its format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// Progress bars, for a person at a terminal.
    Terminal,
    /// Plain lines, for a log file or `grep`.
    Pipe,
    /// JSON objects.
    Program,
    /// Quiet mode: nothing is shown.
    None,
}

impl Audience {
    /// Determines the audience from the output mode and from whether the streams are terminals.
    pub fn of(console: &Console, quiet: bool) -> Self {
        if console.is_json() {
            Self::Program
        } else if quiet {
            Self::None
        } else if std::io::stdout().is_terminal() && std::io::stderr().is_terminal() {
            Self::Terminal
        } else {
            Self::Pipe
        }
    }
}

/// The progress display of one job.
pub struct View {
    audience: Audience,
    progress: Progress,
    bars: MultiProgress,
    live: Option<Live>,
    lost: Option<Failure>,
}

impl View {
    /// Creates a view. On a terminal, it draws its progress bars in `bars`.
    pub fn new(audience: Audience, bars: MultiProgress) -> Self {
        let live = (audience == Audience::Terminal).then(|| Live::new(bars.clone()));
        Self {
            audience,
            progress: Progress::default(),
            bars,
            live,
            lost: None,
        }
    }

    pub const fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Shows a status message until the first frame arrives, for example while files are listed.
    pub fn prelude(&self, text: &'static str) {
        if let Some(live) = &self.live {
            live.prelude(text);
        }
    }

    /// Applies a frame from before this run, without printing it.
    pub fn past(&mut self, frame: &Frame) {
        if frame.seq > self.progress.last_seq() {
            let notes = self.progress.apply(frame);
            if let Some(live) = &mut self.live {
                live.past(&self.progress, &notes);
            }
        }
    }

    /// Shows a frame, unless it was already shown. Once the output stream has failed, nothing more is printed, and the
    /// job keeps running.
    pub fn frame(&mut self, frame: &Frame, console: &mut Console) -> Result<(), Failure> {
        if frame.seq <= self.progress.last_seq() {
            return Ok(());
        }
        let notes = self.progress.apply(frame);
        let shown = match self.audience {
            Audience::Program | Audience::Pipe if self.lost.is_some() => Ok(()),
            Audience::Program => lines::events(frame, console),
            Audience::Pipe => notes.iter().try_for_each(|note| console.line(lines::line(note))),
            Audience::Terminal => {
                if let Some(live) = &mut self.live {
                    live.show(&self.progress, &notes);
                }
                Ok(())
            }
            Audience::None => Ok(()),
        };
        match shown {
            Err(failure) if failure.is_of_output() => {
                self.lost = Some(failure);
                Ok(())
            }
            other => other,
        }
    }

    /// Returns the error of the output stream, if it has failed.
    pub fn lost(self) -> Option<Failure> {
        self.lost
    }

    /// Shows that a model's response is streaming, or that its request is being retried.
    pub fn delta(&mut self, task_id: TaskId, delta: &ModelDelta) {
        if let Some(live) = &mut self.live {
            live.delta(&self.progress, task_id, delta);
        }
    }

    /// Prints a status message on standard error, above the bars if there are any.
    pub fn say(&self, text: &str) {
        match &self.live {
            Some(live) => live.say(text),
            None if self.audience == Audience::None => {}
            None => {
                // A closed standard error must not affect the job.
                let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!("{text}\n"));
            }
        }
    }

    /// Draws the bars again after [`Self::close`].
    pub fn reopen(&mut self) {
        if self.audience == Audience::Terminal {
            let live = self.live.insert(Live::new(self.bars.clone()));
            live.plan(&self.progress);
            live.past(&self.progress, &[]);
        }
    }

    /// Removes the progress bars.
    pub fn close(&mut self) {
        if let Some(live) = self.live.take() {
            live.close();
        }
    }
}

pub use lines::events as print_events;
