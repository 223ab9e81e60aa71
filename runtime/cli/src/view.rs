//! The progress display of a running job.
//!
//! [`ProgressTracker`] folds the journal's frames, without I/O, into counts and notes. Their presentation
//! depends on the audience: bars on a terminal, lines in a pipe, JSON objects for programs, and nothing in
//! quiet mode. The view reads the same frames that a resumed process would, so it can lag behind the job but
//! never disagrees with it.

pub(crate) mod actor_tree;
pub mod call;
pub mod effects;
pub(crate) mod failures;
pub mod fields;
pub(crate) mod legacy_fields;
mod lines;
mod live;
pub mod progress;
pub mod questions;
pub mod rows;
pub mod score;
pub mod summary;
pub mod tiers;

pub(crate) use anthill_text::escape;
use std::io::IsTerminal as _;

use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::model::ModelDelta;
use indicatif::MultiProgress;

use crate::console::{CommandFailure, Console};
use crate::view::live::JobProgressBars;
use crate::view::progress::ProgressTracker;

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
pub struct ProgressView {
    audience: Audience,
    progress: ProgressTracker,
    bars: MultiProgress,
    live: Option<JobProgressBars>,
    output_error: Option<CommandFailure>,
}

impl ProgressView {
    /// Creates a view. On a terminal, it draws its progress bars in `bars`.
    pub fn new(audience: Audience, bars: MultiProgress) -> Self {
        let live = (audience == Audience::Terminal).then(|| JobProgressBars::new(bars.clone()));
        Self {
            audience,
            progress: ProgressTracker::default(),
            bars,
            live,
            output_error: None,
        }
    }

    pub const fn progress(&self) -> &ProgressTracker {
        &self.progress
    }

    /// Shows a status message until the first frame arrives, for example while files are listed.
    pub fn prelude(&self, text: &'static str) {
        if let Some(live) = &self.live {
            live.set_initial_message(text);
        }
    }

    /// Applies a frame that was written before the watch began, without printing it.
    pub fn replay_frame(&mut self, frame: &Frame) {
        if frame.seq > self.progress.last_seq() {
            let notes = self.progress.apply(frame);
            if let Some(live) = &mut self.live {
                live.replay(&self.progress, &notes);
            }
        }
    }

    /// Shows a frame, unless it was already shown. Once the output stream has failed, nothing more is printed, and the
    /// job keeps running.
    pub fn frame(&mut self, frame: &Frame, console: &mut Console) -> Result<(), CommandFailure> {
        if frame.seq <= self.progress.last_seq() {
            return Ok(());
        }
        let notes = self.progress.apply(frame);
        let shown = match self.audience {
            Audience::Program | Audience::Pipe if self.output_error.is_some() => Ok(()),
            Audience::Program => lines::print_json_events(frame, console),
            Audience::Pipe => notes
                .iter()
                .try_for_each(|note| console.line(lines::format_note(note))),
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
                self.output_error = Some(failure);
                Ok(())
            }
            other => other,
        }
    }

    /// Returns the error of the output stream, if it has failed.
    pub fn into_output_error(self) -> Option<CommandFailure> {
        self.output_error
    }

    /// Shows that a model's response is streaming, or that its request is being retried.
    pub fn delta(&mut self, task_id: TaskId, delta: &ModelDelta) {
        if let Some(live) = &mut self.live {
            live.show_delta(&self.progress, task_id, delta);
        }
    }

    /// Prints a status message on standard error, above the bars if there are any.
    pub fn say(&self, text: &str) {
        match &self.live {
            Some(live) => live.println(text),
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
            let live = self.live.insert(JobProgressBars::new(self.bars.clone()));
            live.rebuild_bars(&self.progress);
            live.replay(&self.progress, &[]);
        }
    }

    /// Removes the progress bars.
    pub fn close(&mut self) {
        if let Some(live) = self.live.take() {
            live.close();
        }
    }
}

pub use lines::print_json_events as print_events;

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::ProgressView as View;

#[doc(hidden)]
impl ProgressView {
    pub fn past(&mut self, frame: &Frame) {
        self.replay_frame(frame);
    }

    pub fn lost(self) -> Option<CommandFailure> {
        self.into_output_error()
    }
}
