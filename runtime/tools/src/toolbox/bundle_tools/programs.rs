//! Runs the program of a tool or probe. The arguments go to its standard input, and its standard output is the result.

use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::ports::program::{
    Process, ProcessEvent, Program, ProgramEnv, ProgramExit, ProgramInput, Programs,
};
use anthill_contracts::ports::tool::{ToolContext, ToolOutput, WriteOutcome};
use anthill_contracts::trace::TRACEPARENT_VARIABLE;
use serde_json::Value;

use super::{RESULT_BYTES_MAX, result_too_long, truncate_failure, truncate_write_result};

/// The exit code with which a write reports that it changed nothing: `EX_DATAERR` of `sysexits.h`.
const EXIT_NO_EFFECT: i32 = 65;

/// Starts a program. It receives nothing about the task except the trace span, so that its result depends only on its
/// arguments.
pub(super) async fn start(
    programs: &Arc<dyn Programs>,
    program: &Program,
    context: &ToolContext,
    mut variables: ProgramEnv,
) -> Result<Box<dyn Process>, AgentFailure> {
    let programs = Arc::clone(programs);
    let files = Arc::clone(&context.own.files);
    let program = program.clone();
    variables.extend(
        context
            .span
            .map(|span| (TRACEPARENT_VARIABLE.into(), span.to_string())),
    );
    let started = tokio::task::spawn_blocking(move || programs.start(&program, &files, &variables));
    started.await.unwrap_or_else(|error| {
        Err(AgentFailure {
            concerns_job: false,
            ..AgentFailure::defect(error.to_string())
        })
    })
}

/// Runs a read-only program to completion and returns its result.
pub(super) async fn read(mut process: Box<dyn Process>, input: String) -> Result<String, ToolOutput> {
    let mut said = Vec::new();
    let ProcessEvent::Ended(exit) = collect(&mut *process, input, &mut said).await else {
        return Err(result_too_long());
    };
    read_outcome(&exit, said)
}

/// Returns the result of a read-only program that has printed `said` and exited.
pub(super) fn read_outcome(exit: &ProgramExit, said: Vec<u8>) -> Result<String, ToolOutput> {
    let was_killed = exit.signal.is_some() && exit.excess.is_none();
    if exit.is_cut || was_killed {
        return Err(ToolOutput::unknown(format!("it ended with {}", exit.describe())));
    }
    if exit.code != Some(0) {
        return Err(ToolOutput::failure(describe_failure(exit, &said)));
    }
    let text = String::from_utf8(said);
    let text = text.map_err(|_| ToolOutput::failure("invalid result: expected text in UTF-8"))?;
    Ok(text.trim_end().to_owned())
}

/// Runs a write's program to completion and returns the outcome.
pub(super) async fn send(mut process: Box<dyn Process>, args: &Value) -> WriteOutcome {
    let mut said = Vec::new();
    let mut heard = collect(&mut *process, format!("{args}\n"), &mut said).await;
    // Only the exit code decides the outcome, so output beyond the limit is discarded and the program keeps running.
    let exit = loop {
        match heard {
            ProcessEvent::Line(_) => heard = process.exchange(ProgramInput::default()).await,
            ProcessEvent::Ended(exit) => break exit,
            ProcessEvent::TooMuch(bytes) => {
                return WriteOutcome::Unknown(format!("it was killed for printing more than {bytes} bytes"));
            }
        }
    };
    match exit.code {
        // If a child process was killed, the outcome is unknown, because that process may have been
        // performing the write.
        Some(0) if !exit.is_cut => {
            WriteOutcome::Done(truncate_write_result(String::from_utf8_lossy(&said).trim_end()))
        }
        Some(EXIT_NO_EFFECT) if !exit.is_cut => WriteOutcome::NoEffect(describe_failure(&exit, &said)),
        _ => WriteOutcome::Unknown(describe_failure(&exit, &said)),
    }
}

/// Sends the input and collects output until the program exits or exceeds the size limit. Returns the last event.
async fn collect(process: &mut dyn Process, input: String, said: &mut Vec<u8>) -> ProcessEvent {
    let mut told = ProgramInput {
        bytes: input.into_bytes(),
        is_last: true,
    };
    loop {
        let heard = process.exchange(std::mem::take(&mut told)).await;
        let ProcessEvent::Line(line) = &heard else {
            return heard;
        };
        said.extend_from_slice(line);
        said.push(b'\n');
        if said.len() > RESULT_BYTES_MAX {
            return heard;
        }
    }
}

/// Describes a failed run. Some programs print their error on standard output.
fn describe_failure(exit: &ProgramExit, said: &[u8]) -> String {
    let said = String::from_utf8_lossy(said);
    let said = match said.trim() {
        said if exit.complaint.trim().is_empty() && !said.is_empty() => format!(": {said}"),
        _ => String::new(),
    };
    truncate_failure(&format!("it ended with {}{said}", exit.describe()))
}
