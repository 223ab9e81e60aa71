//! `anthill bench`: runs the runtime's benchmarks and prints their results.

use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use comfy_table::Table;
use serde::Serialize;
use serde_json::Value;

use crate::bench::{self, BenchOptions, DaemonOptions, ServeOptions};
use crate::commands::{
    BenchArguments, BenchCommand, DaemonBenchArguments, EffectsBenchArguments, GlobalOptions,
};
use crate::console::{CommandFailure, Console};
use crate::os_signals::OsSignals;
use crate::{blocking, tables};

mod lab;

/// The default number of concurrent tasks in one job, a typical number of workers.
const DEFAULT_PARALLEL_TASKS: u32 = 16;

/// The default number of concurrent jobs, enough to share commits.
const DEFAULT_PARALLEL_JOBS: u32 = 256;

const DEFAULT_IDLE_AGENTS: [usize; 2] = [10_000, 100_000];

/// Runs one benchmark and prints its results.
pub(super) fn perform(
    common: &GlobalOptions,
    command: &BenchCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    match command {
        BenchCommand::Knowledge(arguments) => Err(lab::exec(common, &setting.config, arguments).into()),
        BenchCommand::Fanout(arguments) => {
            let options = options_from_arguments(arguments, DEFAULT_PARALLEL_TASKS);
            print_results(&run_bench(bench::fanout(&options))?, console)
        }
        BenchCommand::Chain {
            steps,
            repetitions,
            parallel,
            dir,
        } => {
            let options = bench_options([*steps, *repetitions, *parallel], dir.as_deref());
            print_results(&run_bench(bench::chain(&options))?, console)
        }
        BenchCommand::Agents {
            agents,
            repetitions,
            dir,
        } => {
            let options = bench_options([*agents, *repetitions, *agents], dir.as_deref());
            print_results(&run_bench(bench::agents(&options))?, console)
        }
        BenchCommand::Lifecycle(arguments) => {
            let options = options_from_arguments(arguments, DEFAULT_PARALLEL_JOBS);
            print_results(&run_bench(bench::lifecycle(&options))?, console)
        }
        BenchCommand::Programs(arguments) => {
            let options = options_from_arguments(arguments, DEFAULT_PARALLEL_TASKS);
            print_results(&run_bench(bench::programs(&options))?, console)
        }
        BenchCommand::Daemon(arguments) => {
            run_daemon_bench(bench::daemon(&daemon_options(arguments)?), console)
        }
        BenchCommand::Recall { daemon, rate } => {
            run_daemon_bench(bench::recall(&daemon_options(daemon)?, *rate), console)
        }
        BenchCommand::Mcp(arguments) => run_daemon_bench(bench::mcp(&daemon_options(arguments)?), console),
        BenchCommand::Workspace(arguments) => {
            run_daemon_bench(bench::workspace(&daemon_options(arguments)?), console)
        }
        BenchCommand::Serve(arguments) => {
            let options = ServeOptions {
                common: options_from_arguments(&arguments.common, DEFAULT_PARALLEL_TASKS),
                program: current_executable()?,
                agents: arguments.agents as usize,
                watchers: arguments.watchers as usize,
                open_jobs: arguments.open_jobs as usize,
            };
            print_results(&run_bench(until_signal(bench::serve(&options)))?, console)
        }
        BenchCommand::Effects(arguments) => {
            print_results(&run_bench(until_signal(effects(arguments)))?, console)
        }
        BenchCommand::Watched { common, agents } => {
            let options = options_from_arguments(common, DEFAULT_PARALLEL_TASKS);
            print_results(
                &run_bench(bench::measure_telemetry(&options, *agents as usize))?,
                console,
            )
        }
        BenchCommand::Gossip { nodes, n, dir } => {
            let dir = dir_or_current(dir.as_deref());
            let stats = run_bench(bench::gossip(&dir, *nodes as usize, *n as usize))?;
            print_results(&stats, console)
        }
        BenchCommand::Idle { agents, here, dir } => idle(agents, *here, dir.as_deref(), console),
    }
}

/// Runs a benchmark that starts daemons, and prints its results.
fn run_daemon_bench(
    work: impl Future<Output = Result<impl Serialize, UserError>>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    print_results(&run_bench(until_signal(work))?, console)
}

async fn effects(arguments: &EffectsBenchArguments) -> Result<impl Serialize + use<>, UserError> {
    let options = bench_options([arguments.n, arguments.repetitions, 1], arguments.dir.as_deref());
    bench::effects(&options, &current_executable()?, arguments.waiting as usize).await
}

/// Returns the path of this executable, for benchmarks that spawn it.
fn current_executable() -> Result<PathBuf, UserError> {
    std::env::current_exe().map_err(|error| UserError::new(&codes::DEFECT, error))
}

fn run_bench<T>(work: impl Future<Output = Result<T, UserError>>) -> Result<T, CommandFailure> {
    blocking::block_on_all_cores(async { work.await.map_err(CommandFailure::from) })
}

/// Runs a benchmark until it ends or an OS signal arrives. Dropping it then kills its daemons and removes their data.
async fn until_signal<T>(work: impl Future<Output = Result<T, UserError>>) -> Result<T, UserError> {
    let mut signals = OsSignals::listen()?;
    tokio::select! {
        biased;
        () = signals.next() => Err(UserError::new(&codes::INTERRUPTED, "the benchmark was interrupted")),
        outcome = Box::pin(work) => outcome,
    }
}

fn options_from_arguments(arguments: &BenchArguments, at_once: u32) -> BenchOptions {
    let parallel = arguments.parallel.unwrap_or(at_once);
    bench_options(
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
        common: bench_options([arguments.n, arguments.repetitions, 1], arguments.dir.as_deref()),
        program: arguments.program.clone().map_or_else(current_executable, Ok)?,
        signals: arguments.signals as usize,
        same_scope: arguments.same_scope,
    })
}

fn bench_options([n, repetitions, parallel]: [u32; 3], dir: Option<&Path>) -> BenchOptions {
    BenchOptions {
        n: n as usize,
        repetitions: repetitions as usize,
        parallel: parallel as usize,
        dir: dir_or_current(dir),
    }
}

fn dir_or_current(dir: Option<&Path>) -> PathBuf {
    dir.unwrap_or(Path::new(".")).to_owned()
}

/// Measures parked agents: in this process if `here` is set, and otherwise in one child process for each count.
fn idle(agents: &[u32], here: bool, dir: Option<&Path>, console: &mut Console) -> Result<u8, CommandFailure> {
    let counts: Vec<usize> = match agents {
        [] => DEFAULT_IDLE_AGENTS.to_vec(),
        given => given.iter().map(|count| *count as usize).collect(),
    };
    let dir = dir_or_current(dir);
    if here {
        console.line(run_bench(bench::measure_parked(&dir, counts[0]))?)?;
        return Ok(0);
    }
    print_results(
        &run_bench(bench::idle(&current_executable()?, &dir, &counts))?,
        console,
    )
}

/// Prints the results as JSON, or as a table of names and values.
fn print_results(stats: &impl Serialize, console: &mut Console) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(stats)?;
        return Ok(0);
    }
    let value = serde_json::to_value(stats).map_err(|error| UserError::new(&codes::DEFECT, error))?;
    let mut table = tables::table(["FIGURE", "MEDIAN", "SPREAD"]);
    add_rows(&mut table, "", &value);
    console.line(tables::render(&table))?;
    Ok(0)
}

fn add_rows(table: &mut Table, name: &str, value: &Value) {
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
                add_rows(table, key, field);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| add_rows(table, name, item)),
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
