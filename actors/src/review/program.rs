//! Runs checks that are external programs. Each reads the work and reports its problems.
//!
//! Exit code 0 accepts the work. Exit code 1 rejects it, with the reasons on standard output as JSON or plain lines.
//! Any other exit is a failure of the check itself, and no verdict on the work.

use std::sync::Arc;
use std::time::Duration;

use anthill_bundle::roles::ReadyRole;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::protocol::{CheckInput, CheckOutput, Objection};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::CheckVerdict;
use anthill_contracts::ports::program::{
    GOAL_VARIABLE, Process, ProcessEvent, Program, ProgramExit, ProgramInput, ProgramIoFormat,
};
use anthill_contracts::ports::tool::ToolOutput;
use anthill_contracts::ports::workspace::Workspace;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::step_agent::AgentPorts;

/// Maximum number of objections that are forwarded.
const OBJECTIONS_MAX: usize = 16;
const OBJECTION_CHARS_MAX: usize = 500;

/// Maximum size of a check's output.
const OUTPUT_BYTES_MAX: usize = 1024 * 1024;

/// Maximum number of runs of a check that is killed by a signal.
const TRIES_MAX: u32 = 3;

/// Runs a check program on finished work and returns its verdict.
pub(super) async fn check(
    ports: &AgentPorts,
    author: &ReadyRole,
    program: &Program,
    input: &CheckInput,
    workspace: Option<Arc<dyn Workspace>>,
) -> Result<CheckVerdict, AgentFailure> {
    let (exit, said) =
        retry_if_killed(|| Box::pin(run(ports, author, program, input, workspace.clone()))).await?;
    parse_verdict(&exit, &said).map_err(|detail| check_failure(author, program, &detail))
}

/// Runs a program, and retries if it is killed by a signal, up to [`TRIES_MAX`] runs.
async fn retry_if_killed<'a>(
    run: impl Fn() -> BoxFuture<'a, Result<(ProgramExit, Vec<u8>), AgentFailure>>,
) -> Result<(ProgramExit, Vec<u8>), AgentFailure> {
    for _ in 1..TRIES_MAX {
        let (exit, said) = run().await?;
        if exit.signal.is_none() {
            return Ok((exit, said));
        }
    }
    run().await
}

fn check_failure(author: &ReadyRole, program: &Program, detail: &str) -> AgentFailure {
    let name = program.argv.join(" ");
    let role = &author.name;
    AgentFailure {
        reason: ReasonCode::ProgramFailed,
        detail: format!("the check `{name}` of the role `{role}` could not be evaluated: {detail}"),
        concerns_job: false,
    }
}

/// Runs a check once, and returns its exit status and output.
async fn run(
    ports: &AgentPorts,
    author: &ReadyRole,
    program: &Program,
    input: &CheckInput,
    workspace: Option<Arc<dyn Workspace>>,
) -> Result<(ProgramExit, Vec<u8>), AgentFailure> {
    let failed = |detail: String| check_failure(author, program, &detail);
    let bytes = match (&input.work, program.speaks) {
        (Value::String(text), ProgramIoFormat::Text) => text.clone().into_bytes(),
        (work, ProgramIoFormat::Text) => work.to_string().into_bytes(),
        (_, ProgramIoFormat::Json) => serde_json::to_vec(input).map_err(|error| failed(error.to_string()))?,
    };
    let programs = Arc::clone(&ports.programs);
    let files = Arc::clone(ports.roles.files());
    let starting = program.clone();
    let variables = vec![(GOAL_VARIABLE.into(), input.task.goal.clone())];
    let process = tokio::task::spawn_blocking(move || match workspace {
        Some(workspace) => workspace.start(&starting, &files, &variables),
        None => programs.start(&starting, &files, &variables),
    });
    let mut process = process.await.map_err(|error| failed(error.to_string()))??;
    let limit = Duration::from_secs(u64::from(program.seconds_max));
    let ended = tokio::time::timeout(limit, collect_output(&mut *process, bytes)).await;
    let heard = ended.unwrap_or_else(|_| Err(format!("it timed out after {} s", program.seconds_max)));
    heard.map_err(failed)
}

/// Sends a check its input, and collects its output until it exits or exceeds the size limit.
async fn collect_output(process: &mut dyn Process, bytes: Vec<u8>) -> Result<(ProgramExit, Vec<u8>), String> {
    let mut told = ProgramInput { bytes, is_last: true };
    let mut said = Vec::new();
    loop {
        match process.exchange(std::mem::take(&mut told)).await {
            ProcessEvent::Line(line) => {
                said.extend_from_slice(&line);
                said.push(b'\n');
            }
            ProcessEvent::Ended(exit) => return Ok((exit, said)),
            ProcessEvent::TooMuch(_) => return Err("its output is too large".to_owned()),
        }
        if said.len() > OUTPUT_BYTES_MAX {
            return Err(format!("its output exceeds {OUTPUT_BYTES_MAX} bytes"));
        }
    }
}

/// Interprets a check's exit status and output. An error means that the check itself failed.
fn parse_verdict(exit: &ProgramExit, said: &[u8]) -> Result<CheckVerdict, String> {
    let accepts = match exit.code {
        _ if exit.is_cut => return Err(exit.describe()),
        Some(0) => true,
        // An interpreter also exits with 1 on an uncaught error, but then writes only to standard error.
        Some(1) if said.trim_ascii().is_empty() && !exit.complaint.trim().is_empty() => {
            return Err(exit.describe());
        }
        Some(1) => false,
        _ => return Err(exit.describe()),
    };
    let output =
        serde_json::from_slice(said).unwrap_or_else(|_| CheckOutput::Objections(plain_objections(said)));
    let (score, objections) = match output {
        CheckOutput::Objections(objections) => (None, objections),
        // A score outside this range is on a different scale.
        CheckOutput::Scored { score, .. } if !(0.0..=1.0).contains(&score) => {
            return Err(format!("invalid score `{score}`: expected 0 to 1"));
        }
        CheckOutput::Scored { score, violations } => (Some(score), violations),
    };
    let mut violations: Vec<Violation> = objections.iter().take(OBJECTIONS_MAX).map(violation).collect();
    if accepts {
        violations.clear();
    } else if violations.is_empty() {
        violations.push(violation(&Objection::new("it gave no reason")));
    }
    Ok(CheckVerdict {
        violations,
        score_milli: score.map(to_thousandths),
    })
}

/// Returns the score in the recorded outcome of an SDK worker's check.
pub(super) fn worker_score(outcome: &Blob) -> Result<u32, AgentFailure> {
    let text = serde_json::from_slice::<ToolOutput>(outcome.bytes()).map(|output| output.text);
    let value: Value = text
        .and_then(|text| serde_json::from_str(&text))
        .unwrap_or_default();
    let score = value["score"]
        .as_f64()
        .filter(|score| (0.0..=1.0).contains(score));
    score.map(to_thousandths).ok_or_else(|| AgentFailure {
        reason: ReasonCode::ProgramFailed,
        detail: format!(
            "invalid result of the step `{}`: expected a `score` from 0 to 1",
            super::CHECK_STEP
        ),
        concerns_job: false,
    })
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a share has three digits"
)]
fn to_thousandths(score: f64) -> u32 {
    (score.clamp(0.0, 1.0) * 1000.0).round() as u32
}

/// Parses non-JSON output as one objection per line.
fn plain_objections(said: &[u8]) -> Vec<Objection> {
    let text = String::from_utf8_lossy(said);
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.map(Objection::new).collect()
}

fn violation(objection: &Objection) -> Violation {
    let Objection { code, message, at } = objection;
    let code = code.as_ref().map_or_else(String::new, |code| format!("{code}: "));
    let at = at.as_ref().map_or_else(String::new, |at| format!(" (at {at})"));
    let detail = format!("{code}{message}{at}");
    Violation {
        reason: ReasonCode::CheckRejected,
        detail: detail.chars().take(OBJECTION_CHARS_MAX).collect(),
    }
}

#[cfg(test)]
mod tests;
