//! `anthill bench`: runs the runtime's benchmarks and prints their results.

use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use comfy_table::Table;
use serde::Serialize;
use serde_json::Value;

use crate::bench::{self, BenchOptions, DaemonOptions, ServeOptions};
use crate::commands::{BenchArguments, BenchCommand, Common, DaemonBenchArguments, EffectsBenchArguments};
use crate::console::{Console, Failure};
use crate::signals::Signals;
use crate::{blocking, tables};

mod lab;

/// The default number of concurrent tasks in one job, a typical number of workers.
const TASKS_AT_ONCE: u32 = 16;

/// The default number of concurrent jobs, enough to share commits.
const JOBS_AT_ONCE: u32 = 256;

const AGENTS: [usize; 2] = [10_000, 100_000];

/// Runs one benchmark and prints its results.
pub(super) fn perform(common: &Common, command: &BenchCommand, console: &mut Console) -> Result<u8, Failure> {
    let setting = common.begin(None)?;
    match command {
        BenchCommand::Knowledge(arguments) => Err(lab::exec(common, &setting.config, arguments).into()),
        BenchCommand::Fanout(arguments) => {
            let options = options(arguments, TASKS_AT_ONCE);
            show(&measured(bench::fanout(&options))?, console)
        }
        BenchCommand::Chain {
            steps,
            repetitions,
            parallel,
            dir,
        } => {
            let options = sized([*steps, *repetitions, *parallel], dir.as_deref());
            show(&measured(bench::chain(&options))?, console)
        }
        BenchCommand::Agents {
            agents,
            repetitions,
            dir,
        } => {
            let options = sized([*agents, *repetitions, *agents], dir.as_deref());
            show(&measured(bench::agents(&options))?, console)
        }
        BenchCommand::Lifecycle(arguments) => {
            let options = options(arguments, JOBS_AT_ONCE);
            show(&measured(bench::lifecycle(&options))?, console)
        }
        BenchCommand::Programs(arguments) => {
            let options = options(arguments, TASKS_AT_ONCE);
            show(&measured(bench::programs(&options))?, console)
        }
        BenchCommand::Daemon(arguments) => on_daemon(bench::daemon(&daemon_options(arguments)?), console),
        BenchCommand::Recall { daemon, rate } => {
            on_daemon(bench::recall(&daemon_options(daemon)?, *rate), console)
        }
        BenchCommand::Mcp(arguments) => on_daemon(bench::mcp(&daemon_options(arguments)?), console),
        BenchCommand::Workspace(arguments) => {
            on_daemon(bench::workspace(&daemon_options(arguments)?), console)
        }
        BenchCommand::Serve(arguments) => {
            let options = ServeOptions {
                common: options(&arguments.common, TASKS_AT_ONCE),
                program: program()?,
                agents: arguments.agents as usize,
                watchers: arguments.watchers as usize,
                open_jobs: arguments.open_jobs as usize,
            };
            show(&measured(until_signal(bench::serve(&options)))?, console)
        }
        BenchCommand::Effects(arguments) => show(&measured(until_signal(effects(arguments)))?, console),
        BenchCommand::Watched { common, agents } => {
            let options = options(common, TASKS_AT_ONCE);
            show(&measured(bench::watched(&options, *agents as usize))?, console)
        }
        BenchCommand::Gossip { nodes, n, dir } => {
            let dir = folder(dir.as_deref());
            let figures = measured(bench::gossip(&dir, *nodes as usize, *n as usize))?;
            show(&figures, console)
        }
        BenchCommand::Idle {
            agents,
            here: true,
            dir,
        } => {
            let agents = agents.first().map_or(AGENTS[0], |count| *count as usize);
            console.line(measured(bench::parked(&folder(dir.as_deref()), agents))?)?;
            Ok(0)
        }
        BenchCommand::Idle { agents, dir, .. } => {
            let counts: Vec<usize> = match agents.as_slice() {
                [] => AGENTS.to_vec(),
                given => given.iter().map(|count| *count as usize).collect(),
            };
            let figures = measured(bench::idle(&program()?, &folder(dir.as_deref()), &counts))?;
            show(&figures, console)
        }
    }
}

/// Runs a benchmark that starts daemons, and prints its results.
fn on_daemon(
    work: impl Future<Output = Result<impl Serialize, UserError>>,
    console: &mut Console,
) -> Result<u8, Failure> {
    show(&measured(until_signal(work))?, console)
}

async fn effects(arguments: &EffectsBenchArguments) -> Result<impl Serialize + use<>, UserError> {
    let options = sized([arguments.n, arguments.repetitions, 1], arguments.dir.as_deref());
    bench::effects(&options, &program()?, arguments.waiting as usize).await
}

/// Returns the path of this executable, for benchmarks that spawn it.
fn program() -> Result<PathBuf, UserError> {
    std::env::current_exe().map_err(|error| UserError::new(&codes::DEFECT, error))
}

fn measured<T>(work: impl Future<Output = Result<T, UserError>>) -> Result<T, Failure> {
    blocking::block_on_all_cores(async { work.await.map_err(Failure::from) })
}

/// Drops the benchmark when an OS signal arrives, which kills its daemons and removes their data.
async fn until_signal<T>(work: impl Future<Output = Result<T, UserError>>) -> Result<T, UserError> {
    let mut signals = Signals::listen()?;
    tokio::select! {
        biased;
        () = signals.next() => Err(UserError::new(&codes::INTERRUPTED, "the benchmark was interrupted")),
        outcome = Box::pin(work) => outcome,
    }
}

fn options(arguments: &BenchArguments, at_once: u32) -> BenchOptions {
    let parallel = arguments.parallel.unwrap_or(at_once);
    sized(
        [arguments.n, arguments.repetitions, parallel],
        arguments.dir.as_deref(),
    )
}

fn daemon_options(arguments: &DaemonBenchArguments) -> Result<DaemonOptions, UserError> {
    if let Some(program) = arguments.program.as_ref().filter(|program| !program.is_file()) {
        let message = format!("invalid `--program`: `{}` is not a file", program.display());
        return Err(UserError::new(&codes::USAGE, message));
    }
    if let Some(dir) = arguments.dir.as_ref().filter(|dir| !dir.is_dir()) {
        let message = format!("invalid `--dir`: `{}` is not a directory", dir.display());
        return Err(UserError::new(&codes::USAGE, message));
    }
    Ok(DaemonOptions {
        common: sized([arguments.n, arguments.repetitions, 1], arguments.dir.as_deref()),
        program: arguments.program.clone().map_or_else(program, Ok)?,
        signals: arguments.signals as usize,
        same_scope: arguments.same_scope,
    })
}

fn sized([n, repetitions, parallel]: [u32; 3], dir: Option<&Path>) -> BenchOptions {
    BenchOptions {
        n: n as usize,
        repetitions: repetitions as usize,
        parallel: parallel as usize,
        dir: folder(dir),
    }
}

fn folder(dir: Option<&Path>) -> PathBuf {
    dir.unwrap_or(Path::new(".")).to_owned()
}

/// Prints the results as JSON, or as a table of names and values.
fn show(figures: &impl Serialize, console: &mut Console) -> Result<u8, Failure> {
    if console.is_json() {
        console.document(figures)?;
        return Ok(0);
    }
    let value = serde_json::to_value(figures).map_err(|error| UserError::new(&codes::DEFECT, error))?;
    let mut table = tables::table(["FIGURE", "MEDIAN", "SPREAD"]);
    rows(&mut table, "", &value);
    console.line(tables::rows(&table))?;
    Ok(0)
}

fn rows(table: &mut Table, name: &str, value: &Value) {
    match value {
        Value::Object(fields) => {
            let number = |key: &str| fields.get(key).and_then(Value::as_f64);
            let all = number("min").zip(number("max")).map(|ends| (ends, ""));
            let interval = number("low").zip(number("high")).map(|ends| (ends, " (95 %)"));
            if let (Some(median), Some(((from, to), of))) = (number("median"), all.or(interval)) {
                let ends = format!("{} to {}{of}", rounded(from), rounded(to));
                table.add_row([name.to_owned(), rounded(median), ends]);
                return;
            }
            for (key, field) in fields {
                rows(table, key, field);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| rows(table, name, item)),
        Value::Number(number) => {
            let text = number
                .as_f64()
                .filter(|_| number.is_f64())
                .map_or_else(|| number.to_string(), rounded);
            table.add_row([name.to_owned(), text, String::new()]);
        }
        other => {
            let text = other.as_str().map_or_else(|| other.to_string(), str::to_owned);
            table.add_row([name.to_owned(), text, String::new()]);
        }
    }
}

/// Formats a value with three decimals, or with none from 100 upwards.
fn rounded(value: f64) -> String {
    if value.abs() >= 100.0 {
        format!("{value:.0}")
    } else {
        format!("{value:.3}")
    }
}
