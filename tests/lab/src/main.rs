//! `anthill-lab`: runs experiments on the learning layer and prints their results alongside their targets.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_lab::linked::{self, Event};
use anthill_lab::links::node;
use anthill_lab::machine::{files, manual, outcomes};
use anthill_lab::{
    Progress, Report, Target, WorldPatch, advisor, cards, credit, drift, heterogeneity, join, merge, planted,
    poison, real_choice, replay, retrieval, scaling, spread, stalls,
};
use clap::{Parser, ValueEnum};
use comfy_table::{Table, presets};
use indicatif::{ProgressBar, ProgressStyle};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

/// Run experiments on the learning layer and compare the results with baselines and targets
#[derive(Debug, Parser)]
#[command(name = "anthill-lab", version)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
struct Arguments {
    /// Experiment to run; can be repeated [default: all]
    #[arg(long, value_name = "NAME")]
    experiment: Vec<Experiment>,
    /// First random seed
    #[arg(long, value_name = "SEED")]
    seed: Option<u64>,
    /// TOML or JSON file that overrides simulation parameters, such as `nodes = 16` or `liars = 0.2`
    #[arg(long, value_name = "FILE")]
    world: Option<PathBuf>,
    /// Directory that caches measurements of this machine [default: `bench` in the data directory, or `target/lab`]
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Data directory of `anthill`; measurements are cached in its `bench` subdirectory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Directory with the tables of recorded outcomes for `replay` and `width`
    #[arg(long, value_name = "DIR")]
    outcomes: Option<PathBuf>,
    /// Run each node as a separate process, connected like daemons (`poison`, `drift`, `join` and `planted` only)
    #[arg(long)]
    links: bool,
    /// Print one JSON object per experiment
    #[arg(long)]
    json: bool,
    /// Do not show progress
    #[arg(long, short)]
    quiet: bool,
    /// Run as one node of a `--links` fleet, controlled through standard input
    #[arg(long, hide = true)]
    node: bool,
    // Global flags that `anthill bench knowledge` passes on. Experiments read no configuration and write no log.
    #[arg(long = "config", hide = true)]
    _config: Option<PathBuf>,
    #[arg(long = "log", hide = true)]
    _log: Option<String>,
    #[arg(long = "log-format", hide = true, value_parser = ["text", "json"])]
    _log_format: Option<String>,
}

impl Arguments {
    /// Returns the directory that caches measurements of this machine.
    fn cache(&self) -> PathBuf {
        let in_data_dir = || self.data_dir.as_ref().map(|dir| dir.join("bench"));
        let chosen = self.keep.clone().or_else(in_data_dir);
        chosen.unwrap_or_else(|| PathBuf::from("target/lab"))
    }
}

/// One experiment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[clap(rename_all = "snake_case")]
enum Experiment {
    /// Fleets of several sizes compared with isolated nodes and a central learner
    Scaling,
    /// Recovery after the environment changes
    Drift,
    /// Nodes that report false evidence
    Poison,
    /// Nodes that promote a thousand bad signals
    Planted,
    /// Nodes in different environments
    Heterogeneity,
    /// Credit assignment among several signals
    Credit,
    /// A new node joining a fleet that has already learned
    Join,
    /// Choice of compressor by file type, measured on local files
    RealChoice,
    /// Replay of recorded model outcomes: strategies, escalation, drift and fleets
    Replay,
    /// Retrieval of manual pages by their one-line descriptions
    Retrieval,
    /// Performance of writing and merging facts
    Merge,
    /// Gossip rounds until a fact reaches every node
    Spread,
    /// Detection of looping agents among agents that only appear to loop
    Stalls,
    /// Attempts in waves, all at once and as a ladder, on recorded model outcomes
    Width,
    /// The advisor's choice of shape compared with fixed shapes
    Advisor,
    /// Time to find a role among 10 000 capability cards
    Cards,
}

impl Experiment {
    fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Runs it; `Err` with what this machine lacks for it.
    fn run(self, patch: &WorldPatch, folders: &Arguments, progress: Progress<'_>) -> Result<Report, String> {
        if folders.links {
            return self.run_linked(patch, progress);
        }
        let clock = SystemClock::new();
        let mono = move || -> Duration { clock.mono() };
        Ok(match self {
            Self::Scaling => scaling::run(patch, progress),
            Self::Drift => drift::run(patch, progress),
            Self::Poison => poison::run(patch, progress),
            Self::Planted => planted::run(patch, progress, None)?,
            Self::Heterogeneity => heterogeneity::run(patch, progress),
            Self::Credit => credit::run(patch, progress),
            Self::Join => join::run(patch, progress),
            Self::Merge => merge::run(patch, progress, &mono),
            Self::Spread => spread::run(patch, progress),
            Self::Stalls => stalls::run(patch, progress),
            Self::Retrieval => retrieval::run(patch, &manual::pages()?, progress, &mono),
            Self::RealChoice => real_choice::run(
                patch,
                &files::measured(&folders.cache(), progress, &mono)?,
                progress,
            ),
            Self::Advisor => advisor::run(patch, progress),
            Self::Cards => cards::run(patch, &mono),
            Self::Width => {
                replay::widths::run(patch, &outcomes::outcomes(folders.outcomes.as_deref())?, progress)
            }
            Self::Replay => replay::run(patch, &outcomes::outcomes(folders.outcomes.as_deref())?, progress),
        })
    }

    /// Runs it with a process for each node.
    fn run_linked(self, patch: &WorldPatch, progress: Progress<'_>) -> Result<Report, String> {
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let event = match self {
            Self::Poison => Event::Liar,
            Self::Drift => Event::Change,
            Self::Join => Event::Newcomer,
            Self::Planted => return planted::run(patch, progress, Some(&program)),
            _ => return Err("this experiment does not support `--links`".to_owned()),
        };
        linked::run(event, patch, progress, &program)
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let done = if arguments.node {
        node::run().map_err(|why| UserError::new(&codes::DEFECT, why))
    } else {
        perform(&arguments)
    };
    let Err(error) = done else {
        return ExitCode::SUCCESS;
    };
    let UserError { code, message } = &error;
    let line = if arguments.json {
        json!({ "error": { "code": code.id, "message": message, "remedy": code.remedy } }).to_string()
    } else {
        format!("error: {error}")
    };
    // Where standard error is closed, there is nowhere left to say it.
    let _ = writeln!(io::stderr(), "{line}");
    ExitCode::from(code.exit)
}

fn perform(arguments: &Arguments) -> Result<(), UserError> {
    let mut patch = arguments
        .world
        .as_deref()
        .map_or_else(|| Ok(WorldPatch::default()), world)?;
    patch.seed = arguments.seed.or(patch.seed);
    let experiments = match arguments.experiment.as_slice() {
        [] => Experiment::value_variants(),
        some => some,
    };
    for experiment in experiments {
        let name = experiment.name();
        let bar = if arguments.quiet || arguments.json {
            ProgressBar::hidden()
        } else {
            bar(&name)
        };
        let report = experiment.run(&patch, arguments, &|done, all| {
            bar.set_length(all);
            bar.set_position(done);
        });
        bar.finish_and_clear();
        let text = match report {
            Ok(report) if arguments.json => {
                serde_json::to_string(&report).map_err(|error| UserError::new(&codes::DEFECT, error))?
            }
            Ok(report) => table(&report),
            Err(why) if arguments.json => json!({ "experiment": name, "left_out": why }).to_string(),
            Err(why) => format!("{name}: skipped: {why}\n"),
        };
        match writeln!(io::stdout(), "{text}") {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
            Err(error) => {
                let message = format!("failed to write to standard output: {error}");
                return Err(UserError::new(&codes::OUTPUT_NOT_WRITABLE, message));
            }
        }
    }
    Ok(())
}

/// Reads a world from a file: JSON if the extension is `json`, TOML otherwise.
fn world(path: &Path) -> Result<WorldPatch, UserError> {
    let in_file =
        |code: &'static Code, why: String| UserError::new(code, format!("{}: {why}", path.display()));
    let text =
        std::fs::read_to_string(path).map_err(|error| in_file(&codes::SPEC_MISSING, error.to_string()))?;
    let is_json = path
        .extension()
        .is_some_and(|name| name.eq_ignore_ascii_case("json"));
    parse::<IgnoredAny>(&text, is_json).map_err(|why| in_file(&codes::SPEC_SYNTAX, why))?;
    let world: WorldPatch = parse(&text, is_json).map_err(|why| {
        let code = if why.contains("unknown field") {
            &codes::SPEC_KEY
        } else {
            &codes::SPEC_VALUE
        };
        in_file(code, why)
    })?;
    world.check().map_err(|why| in_file(&codes::SPEC_VALUE, why))?;
    Ok(world)
}

fn parse<T: DeserializeOwned>(text: &str, is_json: bool) -> Result<T, String> {
    if is_json {
        serde_json::from_str(text).map_err(|error| error.to_string())
    } else {
        toml::from_str(text).map_err(|error| error.to_string())
    }
}

/// How far an experiment is, on a terminal.
fn bar(name: &str) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{msg:13} {bar:30} {pos}/{len} simulations, {elapsed}")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(0)
        .with_style(style)
        .with_message(name.to_owned())
}

fn table(report: &Report) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_header(["FIGURE", "VALUE", "ERROR", "TARGET", "REACHED"]);
    for (name, value) in &report.figures {
        let error = report
            .errors
            .get(name)
            .map(|error| format!("± {}", rounded(*error)));
        let target = report.targets.get(name);
        table.add_row([
            name.clone(),
            rounded(*value),
            error.unwrap_or_default(),
            target.map_or_else(String::new, |target| match target {
                Target::AtLeast(least) => format!("at least {}", rounded(*least)),
                Target::AtMost(most) => format!("at most {}", rounded(*most)),
            }),
            target.map_or_else(String::new, |target| {
                if target.is_met_by(*value) { "yes" } else { "no" }.to_owned()
            }),
        ]);
    }
    format!("{}: {} seeds\n{table}\n", report.experiment, report.seeds)
}

/// A figure with three decimal places, or none from a hundred on.
fn rounded(value: f64) -> String {
    if value.abs() >= 100.0 {
        format!("{value:.0}")
    } else {
        format!("{value:.3}")
    }
}
