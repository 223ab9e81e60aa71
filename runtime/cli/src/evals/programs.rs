//! Program faults: a [`Programs`] port that wraps the real one and injects faults into its processes.
//!
//! Only programs that do a role's work are affected, because a broken check reveals nothing about the
//! bundle's work. A program that uses the JSON protocol is killed just as it submits its work, so that its
//! next attempt repeats every request. Timeouts are not injected, because the runtime enforces a program's
//! time limit outside this port.

use std::collections::VecDeque;
use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::protocol::ProgramMessage;
use anthill_contracts::ports::program::{
    Process, ProcessEvent, Program, ProgramEnv, ProgramExit, ProgramFiles, ProgramInput, ProgramIoFormat,
    Programs, TASK_VARIABLE,
};
use futures::future::BoxFuture;

use super::faults::{EvalFaultInjector, FaultPort, TroubleKind, first_half};

const SIGKILL: i32 = 9;

/// Wraps the programs so that one process suffers the injected fault.
pub(super) struct FaultInjectingPrograms {
    pub(super) programs: Arc<dyn Programs>,
    pub(super) injector: Arc<EvalFaultInjector>,
}

impl Programs for FaultInjectingPrograms {
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        let process = self.programs.start(program, files, variables)?;
        if !variables.iter().any(|(name, _)| *name == TASK_VARIABLE) {
            return Ok(process);
        }
        let name = program.argv.join(" ");
        let injector = Arc::clone(&self.injector);
        let troubled: Box<dyn Process> = match program.speaks {
            ProgramIoFormat::Json => Box::new(FaultyProtocolProcess {
                process,
                name,
                injector,
                has_finished: false,
            }),
            ProgramIoFormat::Text => Box::new(FaultyFilterProcess {
                process,
                name,
                injector,
                buffered: VecDeque::new(),
            }),
        };
        Ok(troubled)
    }
}

/// Injects faults into a process that uses the JSON protocol.
struct FaultyProtocolProcess {
    process: Box<dyn Process>,
    name: String,
    injector: Arc<EvalFaultInjector>,
    has_finished: bool,
}

impl Process for FaultyProtocolProcess {
    fn exchange(&mut self, input: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        Box::pin(async move {
            let heard = self.process.exchange(input).await;
            let ProcessEvent::Line(line) = &heard else {
                return heard;
            };
            // Only the first submission can get the fault. Later ones respond to review feedback, which a new
            // attempt would not have.
            let finishes =
                !self.has_finished && matches!(serde_json::from_slice(line), Ok(ProgramMessage::Finish(_)));
            if !finishes {
                return heard;
            }
            self.has_finished = true;
            if self
                .injector
                .should_inject(TroubleKind::LostAnswer, FaultPort::Programs, &self.name)
            {
                return killed_event();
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
struct FaultyFilterProcess {
    process: Box<dyn Process>,
    name: String,
    injector: Arc<EvalFaultInjector>,
    /// The output and exit still to be delivered, filled once the process has ended.
    buffered: VecDeque<ProcessEvent>,
}

impl Process for FaultyFilterProcess {
    fn exchange(&mut self, mut input: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        Box::pin(async move {
            if let Some(heard) = self.buffered.pop_front() {
                return heard;
            }
            let mut lines = Vec::new();
            let end = loop {
                match self.process.exchange(std::mem::take(&mut input)).await {
                    ProcessEvent::Line(line) => lines.push(line),
                    end => break end,
                }
            };
            let (lines, end) = inject_output_fault(&self.injector, &self.name, lines, end);
            self.buffered = lines
                .into_iter()
                .map(ProcessEvent::Line)
                .chain([end.clone()])
                .collect();
            self.buffered.pop_front().unwrap_or(end)
        })
    }

    fn complaint(&mut self) -> String {
        self.process.complaint()
    }
}

/// Returns a filter's output lines and exit event, with the fault injected if this is the chosen call.
fn inject_output_fault(
    strikes: &EvalFaultInjector,
    name: &str,
    lines: Vec<Vec<u8>>,
    end: ProcessEvent,
) -> (Vec<Vec<u8>>, ProcessEvent) {
    let has_worked = matches!(&end, ProcessEvent::Ended(exit) if exit.code == Some(0) && !exit.is_cut);
    if !has_worked {
        return (lines, end);
    }
    if strikes.should_inject(TroubleKind::LostAnswer, FaultPort::Programs, name) {
        return (Vec::new(), killed_event());
    }
    let work = String::from_utf8(lines.join(&b'\n')).unwrap_or_default();
    if work.is_empty() || !strikes.should_inject(TroubleKind::MalformedAnswer, FaultPort::Programs, name) {
        return (lines, end);
    }
    let half = first_half(&work).lines().map(|line| line.as_bytes().to_vec());
    (half.collect(), end)
}

fn killed_event() -> ProcessEvent {
    ProcessEvent::Ended(ProgramExit {
        signal: Some(SIGKILL),
        ..ProgramExit::default()
    })
}

#[cfg(test)]
mod tests;
