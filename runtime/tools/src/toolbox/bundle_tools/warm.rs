//! Keeps the processes of Python functions that read running between calls.
//!
//! A process belongs to one run of a job, one role and one tool, and takes one call at a time. It gets each call as a line of JSON,
//! acknowledges it with an empty line, and prints the result as a line of JSON. It reports a failure by exiting, as it does when it is
//! started for one call. A call that is cancelled or times out drops its process.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::program::{Process, ProcessEvent, Program, ProgramInput, Programs};
use anthill_contracts::ports::sources::InputSources;
use anthill_contracts::ports::tool::{CALLING_ROLE, ToolContext, ToolOutput};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{RESULT_BYTES_MAX, programs, result_too_long};

/// The script that calls a bundle's Python functions.
const WRAPPER_SCRIPT: &str = "programs/_anthill.py";

/// The environment variable that makes the script serve calls until its input ends. It lists the paths that the script
/// watches for changes.
const SERVE_VARIABLE: &str = "ANTHILL_SERVE_CALLS";

/// Maximum number of idle processes on a node. Beyond it, the one that has been idle longest is stopped.
const IDLE_MAX: usize = 64;

const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

/// The interval for stopping the processes of runs that have ended.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// Whether a tool is a Python function whose script can serve calls. A job keeps the script of the version that submitted it.
pub(super) fn can_stay_warm(program: &Program, context: &ToolContext) -> bool {
    matches!(&*program.argv, [_, script, kind, _] if script == WRAPPER_SCRIPT && kind == "tool")
        && context.own.files.files.get(WRAPPER_SCRIPT).is_some_and(|script| {
            str::from_utf8(script.bytes()).is_ok_and(|source| source.contains(SERVE_VARIABLE))
        })
}

/// What two calls must have in common to use the same process.
#[derive(PartialEq)]
struct ProcessKey {
    job_id: JobId,
    role: Option<String>,
    files: Digest,
    program: Program,
}

struct IdleProcess {
    key: ProcessKey,
    /// The inputs of the job's run, which are dropped when that ends.
    run: Weak<dyn InputSources>,
    /// The number of sweeps since its last call.
    sweeps: u32,
    process: Box<dyn Process>,
}

/// The idle processes of a node.
#[derive(Default)]
pub(super) struct WarmTools(Arc<Mutex<IdleProcesses>>);

#[derive(Default)]
struct IdleProcesses {
    /// Ordered by the time of their last call.
    processes: VecDeque<IdleProcess>,
    is_sweeping: bool,
    sweeper: JoinSet<()>,
}

/// The outcome of a call in a serving process.
enum CallOutcome {
    /// The result. The process is ready for another call.
    Answered(String),
    Failed(ToolOutput),
    /// A failure that earlier calls may have caused: the process had died, or it exceeded a limit on its total usage.
    WornOut(ToolOutput),
}

impl WarmTools {
    /// Calls a function in an idle process, or else in a new one.
    pub(super) async fn call(
        &self,
        host: &Arc<dyn Programs>,
        program: &Program,
        context: &ToolContext,
        args: &Value,
    ) -> Result<String, ToolOutput> {
        let key = ProcessKey {
            job_id: context.job_id,
            role: context.setting.state.get(CALLING_ROLE).cloned(),
            files: context.own.files.address,
            program: program.clone(),
        };
        let request = format!("{}\n", json!([context.span.map(|span| span.to_string()), args]));
        let mut idle = self.take(&key);
        loop {
            let is_new = idle.is_none();
            let mut process = if let Some(process) = idle.take() {
                process
            } else {
                let variables = vec![(SERVE_VARIABLE.into(), json!(program.may.read).to_string())];
                let starting = programs::start(host, program, context, variables);
                starting.await.map_err(ToolOutput::not_begun)?
            };
            match exchange(&mut *process, &request).await {
                CallOutcome::Answered(text) => {
                    self.keep(key, context, process);
                    return Ok(text);
                }
                CallOutcome::WornOut(_) if !is_new => {}
                CallOutcome::Failed(output) | CallOutcome::WornOut(output) => return Err(output),
            }
        }
    }

    fn take(&self, key: &ProcessKey) -> Option<Box<dyn Process>> {
        let mut idle = lock(&self.0);
        let position = idle.processes.iter().rposition(|idle| idle.key == *key)?;
        let mut process = idle.processes.remove(position)?.process;
        drop(idle);
        process.reset_output_count();
        process.clear_complaint();
        Some(process)
    }

    fn keep(&self, key: ProcessKey, context: &ToolContext, process: Box<dyn Process>) {
        let mut idle = lock(&self.0);
        idle.processes.push_back(IdleProcess {
            key,
            run: Arc::downgrade(&context.sources),
            sweeps: 0,
            process,
        });
        if idle.processes.len() > IDLE_MAX {
            idle.processes.pop_front();
        }
        if !std::mem::replace(&mut idle.is_sweeping, true) {
            idle.sweeper = JoinSet::from_iter([sweep(Arc::downgrade(&self.0))]);
        }
    }
}

/// Stops the processes that are no longer needed, until none is left.
async fn sweep(idle: Weak<Mutex<IdleProcesses>>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(idle) = idle.upgrade() else { return };
        let mut idle = lock(&idle);
        idle.processes.retain_mut(|idle| {
            idle.sweeps += 1;
            idle.run.strong_count() > 0 && SWEEP_INTERVAL * idle.sweeps < IDLE_TIMEOUT
        });
        if idle.processes.is_empty() {
            idle.is_sweeping = false;
            return;
        }
    }
}

async fn exchange(process: &mut dyn Process, request: &str) -> CallOutcome {
    let input = ProgramInput {
        bytes: request.into(),
        is_last: false,
    };
    let mut event = process.exchange(input).await;
    let is_acknowledged = event == ProcessEvent::Line(Vec::new());
    if is_acknowledged {
        event = process.exchange(ProgramInput::default()).await;
    }
    match event {
        ProcessEvent::Line(line) => match decode_result(process, &line).filter(|_| is_acknowledged) {
            Some(text) if text.len() > RESULT_BYTES_MAX => CallOutcome::Failed(result_too_long()),
            Some(text) => CallOutcome::Answered(text),
            None => CallOutcome::WornOut(ToolOutput::failure(
                "invalid result: the process printed something else in its place",
            )),
        },
        ProcessEvent::TooMuch(_) => CallOutcome::Failed(result_too_long()),
        ProcessEvent::Ended(exit) => {
            let output =
                programs::read_outcome(&exit, Vec::new()).map_or_else(|failure| failure, ToolOutput::success);
            if is_acknowledged && exit.excess.is_none() {
                CallOutcome::Failed(output)
            } else {
                CallOutcome::WornOut(output)
            }
        }
    }
}

/// Decodes a result: the JSON of a text, or `=` and the JSON of any other value. Secrets are redacted again, because a text
/// may hold an encoded one that was escaped once more.
fn decode_result(process: &dyn Process, line: &[u8]) -> Option<String> {
    let text = match line.strip_prefix(b"=") {
        Some(json) => String::from_utf8(json.to_vec()).ok()?,
        None => serde_json::from_slice(line).ok()?,
    };
    let text = match process.output_filter() {
        Some(redact) => String::from_utf8(redact(text.as_bytes())).ok()?,
        None => text,
    };
    Some(text.trim_end().to_owned())
}

fn lock(idle: &Mutex<IdleProcesses>) -> MutexGuard<'_, IdleProcesses> {
    idle.lock().unwrap_or_else(PoisonError::into_inner)
}
