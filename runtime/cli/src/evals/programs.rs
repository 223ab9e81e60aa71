//! Faults of programs: a [`Programs`] port that injects them into programs of the real one.
//!
//! Only programs that do the work of roles are struck: a broken check would say nothing of the bundle's work. A program
//! that speaks the protocol loses its work when it hands it in, so that its next attempt asks everything again. There
//! is no timeout here: the runtime itself ends a program that runs too long, on the other side of this port.

use std::collections::VecDeque;
use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::protocol::Word;
use anthill_contracts::ports::program::{
    Exit, Heard, Process, Program, ProgramFiles, Programs, Speech, TASK_VARIABLE, Told, Variables,
};
use futures::future::BoxFuture;

use super::trouble::{Port, Strikes, TroubleKind, first_half};

/// The signal by which the operating system ends a program that is in its way.
const KILL: i32 = 9;

/// Programs of which one is struck.
pub(super) struct TroubledPrograms {
    pub(super) programs: Arc<dyn Programs>,
    pub(super) strikes: Arc<Strikes>,
}

impl Programs for TroubledPrograms {
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &Variables,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        let process = self.programs.start(program, files, variables)?;
        if !variables.iter().any(|(name, _)| *name == TASK_VARIABLE) {
            return Ok(process);
        }
        let name = program.argv.join(" ");
        let strikes = Arc::clone(&self.strikes);
        let troubled: Box<dyn Process> = match program.speaks {
            Speech::Json => Box::new(Speaker {
                process,
                name,
                strikes,
                has_finished: false,
            }),
            Speech::Text => Box::new(Filter {
                process,
                name,
                strikes,
                arrived: VecDeque::new(),
            }),
        };
        Ok(troubled)
    }
}

/// A program that speaks the protocol.
struct Speaker {
    process: Box<dyn Process>,
    name: String,
    strikes: Arc<Strikes>,
    has_finished: bool,
}

impl Process for Speaker {
    fn exchange(&mut self, told: Told) -> BoxFuture<'_, Heard> {
        Box::pin(async move {
            let heard = self.process.exchange(told).await;
            let Heard::Line(line) = &heard else { return heard };
            // A program that hands in again was told what was wrong, and a new attempt would not know that.
            let finishes = !self.has_finished && matches!(serde_json::from_slice(line), Ok(Word::Finish(_)));
            if !finishes {
                return heard;
            }
            self.has_finished = true;
            if self
                .strikes
                .hits(TroubleKind::LostAnswer, Port::Programs, &self.name)
            {
                return killed();
            }
            heard
        })
    }

    fn complaint(&mut self) -> String {
        self.process.complaint()
    }

    fn hint(&self, failure: &str) -> Option<String> {
        self.process.hint(failure)
    }
}

/// A filter, whose work is whole when it has ended.
struct Filter {
    process: Box<dyn Process>,
    name: String,
    strikes: Arc<Strikes>,
    /// What arrives of it, once it has ended.
    arrived: VecDeque<Heard>,
}

impl Process for Filter {
    fn exchange(&mut self, mut told: Told) -> BoxFuture<'_, Heard> {
        Box::pin(async move {
            if let Some(heard) = self.arrived.pop_front() {
                return heard;
            }
            let mut lines = Vec::new();
            let end = loop {
                match self.process.exchange(std::mem::take(&mut told)).await {
                    Heard::Line(line) => lines.push(line),
                    end => break end,
                }
            };
            let (lines, end) = arrived(&self.strikes, &self.name, lines, end);
            self.arrived = lines.into_iter().map(Heard::Line).chain([end.clone()]).collect();
            self.arrived.pop_front().unwrap_or(end)
        })
    }

    fn complaint(&mut self) -> String {
        self.process.complaint()
    }
}

/// What arrives of the lines of a filter, and of its end.
fn arrived(strikes: &Strikes, name: &str, lines: Vec<Vec<u8>>, end: Heard) -> (Vec<Vec<u8>>, Heard) {
    let has_worked = matches!(&end, Heard::Ended(exit) if exit.code == Some(0) && !exit.is_cut);
    if !has_worked {
        return (lines, end);
    }
    if strikes.hits(TroubleKind::LostAnswer, Port::Programs, name) {
        return (Vec::new(), killed());
    }
    let work = String::from_utf8(lines.join(&b'\n')).unwrap_or_default();
    if work.is_empty() || !strikes.hits(TroubleKind::MalformedAnswer, Port::Programs, name) {
        return (lines, end);
    }
    let half = first_half(&work).lines().map(|line| line.as_bytes().to_vec());
    (half.collect(), end)
}

fn killed() -> Heard {
    Heard::Ended(Exit {
        signal: Some(KILL),
        ..Exit::default()
    })
}

#[cfg(test)]
mod tests;
