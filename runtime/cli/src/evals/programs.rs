//! Program faults: a [`Programs`] port that wraps the real one and injects faults into its processes.
//!
//! Only programs that do a role's work are affected, because a broken check reveals nothing about the bundle's work. A
//! program that uses the JSON protocol loses its work when it submits it, so that its next attempt repeats every
//! request. Timeouts are not injected, because the runtime enforces a program's time limit on the other side of this
//! port.

use std::collections::VecDeque;
use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::protocol::Word;
use anthill_contracts::ports::program::{
    Exit, Heard, Process, Program, ProgramFiles, Programs, Speech, TASK_VARIABLE, Told, Variables,
};
use futures::future::BoxFuture;

use super::trouble::{Port, Strikes, TroubleKind, first_half};

const KILL: i32 = 9;

/// Wraps the programs so that one process suffers the injected fault.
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

/// Injects faults into a process that uses the JSON protocol.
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
            // Only the first submission counts. A later one follows feedback that a new attempt would not have.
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

/// Injects faults into a text filter, whose output is complete only when it exits.
struct Filter {
    process: Box<dyn Process>,
    name: String,
    strikes: Arc<Strikes>,
    /// The output and exit still to be delivered, filled once the process has ended.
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

/// Returns a filter's output lines and exit, altered if a fault is due on them.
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
