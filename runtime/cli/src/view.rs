//! What a person sees while a job runs.
//!
//! [`Progress`] folds the journal's frames, without I/O, into counts and into notes worth a line. What is made of them
//! depends on who watches: bars on a terminal, lines where the output is piped, JSON objects for programs, nothing
//! where quiet is asked for. The view is fed by the same frames that a resumed process would read, so it can be behind
//! but never wrong.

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

/// Who watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// A person at a terminal.
    Terminal,
    /// A person who reads it later, or `grep`.
    Pipe,
    /// A program.
    Program,
    /// None: nothing is shown.
    None,
}

impl Audience {
    /// Who watches this process.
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

/// The view of one job.
pub struct View {
    audience: Audience,
    progress: Progress,
    bars: MultiProgress,
    live: Option<Live>,
    lost: Option<Failure>,
}

impl View {
    /// Begins to watch; `bars` is where a terminal's bars are drawn.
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

    /// What is known so far.
    pub const fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Says what is done before there is a first frame, such as a long list of files.
    pub fn prelude(&self, text: &'static str) {
        if let Some(live) = &self.live {
            live.prelude(text);
        }
    }

    /// Takes in a frame from before this run, without a word.
    pub fn past(&mut self, frame: &Frame) {
        if frame.seq > self.progress.last_seq() {
            let notes = self.progress.apply(frame);
            if let Some(live) = &mut self.live {
                live.past(&self.progress, &notes);
            }
        }
    }

    /// Shows a frame. A frame that was shown before is left out. Nothing is said once the output stream has failed: the
    /// job goes on without an audience.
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

    /// Why nothing was said any more, where the output stream has failed.
    pub fn lost(self) -> Option<Failure> {
        self.lost
    }

    /// Shows that an answer is being written, or that its provider is asked again.
    pub fn delta(&mut self, task_id: TaskId, delta: &ModelDelta) {
        if let Some(live) = &mut self.live {
            live.delta(&self.progress, task_id, delta);
        }
    }

    /// Says something about the program itself, above the bars where there are some.
    pub fn say(&self, text: &str) {
        match &self.live {
            Some(live) => live.say(text),
            None if self.audience == Audience::None => {}
            None => {
                // A closed error stream takes nothing from the job.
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

    /// Takes the bars away.
    pub fn close(&mut self) {
        if let Some(live) = self.live.take() {
            live.close();
        }
    }
}

pub use lines::events as print_events;
