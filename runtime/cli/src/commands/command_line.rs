//! Parses a command line.
//!
//! [`CliCommand`] and its nested enums are public and may be matched exhaustively, so they cannot gain
//! variants. New commands go into `CommandAction`.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{
    Arg, ArgAction, ArgMatches, Args as _, CommandFactory as _, FromArgMatches as _, Subcommand as _,
};

use super::approval::bulk::BulkCommand;
use super::demo::DemoArguments;
use super::switches;
use super::tree::TreeArguments;
use super::{CliArguments, CliCommand, GlobalOptions, PlanArguments, RunArguments, groups};
use crate::console::{CommandFailure, Console};
use crate::{config, invocation};

const TEACH: &str = "teach";

/// A parsed command line. Unlike [`CliArguments`], it can represent every command.
#[derive(Debug)]
#[non_exhaustive]
pub struct CommandLine {
    pub common: GlobalOptions,
    action: CommandAction,
}

#[derive(Debug)]
enum CommandAction {
    Public(Box<CliCommand>),
    BulkApproval(BulkCommand),
    /// `run`, and whether it has `--teach`.
    Run(Box<RunArguments>, bool),
    /// `plan`, and the labels that its flags stand for.
    Plan(Box<PlanArguments>, Vec<(String, String)>),
    Demo(DemoArguments),
    Tree(TreeArguments),
}

impl CommandLine {
    /// Returns the definition of all commands.
    pub fn definition() -> clap::Command {
        let added = [
            DemoArguments::augment_args(clap::Command::new("demo")),
            TreeArguments::augment_args(clap::Command::new("tree")),
        ];
        CliArguments::command().subcommands(added).mut_subcommands(|command| match command.get_name() {
            "approval" => BulkCommand::augment_subcommands(command),
            "run" => switches::add_job_flags(command).arg(
                Arg::new(TEACH)
                    .long(TEACH)
                    .action(ArgAction::SetTrue)
                    .help_heading("Rows")
                    .help("After the run, rate each row by `--expected`, and teach the wrong ones their answers"),
            ),
            "plan" => switches::add_job_flags(command),
            _ => command,
        })
    }

    /// Parses a command line that starts with the program's name.
    pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let (common, matches) = parse_matches(Self::definition(), arguments)?;
        let action = match matches.subcommand() {
            Some(("approval", below)) if below.subcommand_name().is_some_and(BulkCommand::has_subcommand) => {
                CommandAction::BulkApproval(BulkCommand::from_arg_matches(below)?)
            }
            Some(("run", below)) => {
                let mut arguments = Box::new(RunArguments::from_arg_matches(below)?);
                arguments.labels.extend(switches::job_labels(below)?);
                CommandAction::Run(arguments, below.get_flag(TEACH))
            }
            Some(("plan", below)) => CommandAction::Plan(
                Box::new(PlanArguments::from_arg_matches(below)?),
                switches::job_labels(below)?,
            ),
            Some(("demo", below)) => CommandAction::Demo(DemoArguments::from_arg_matches(below)?),
            Some(("tree", below)) => CommandAction::Tree(TreeArguments::from_arg_matches(below)?),
            _ => CommandAction::Public(Box::new(CliCommand::from_arg_matches(&matches)?)),
        };
        Ok(Self { common, action })
    }

    /// Runs the command, and returns the program's exit code.
    pub fn perform(self, console: &mut Console) -> Result<u8, CommandFailure> {
        let common = self.common;
        match self.action {
            CommandAction::Public(command) => super::perform(
                CliArguments {
                    common,
                    command: *command,
                },
                console,
            ),
            CommandAction::Run(arguments, teaches) => super::run::run(&common, *arguments, teaches, console),
            CommandAction::Plan(arguments, labels) => super::plan::plan(&common, *arguments, labels, console),
            CommandAction::Demo(arguments) => super::demo::demo(&common, &arguments, console),
            CommandAction::Tree(arguments) => super::tree::tree(&common, arguments, console),
            CommandAction::BulkApproval(command) => command.perform(&common, console),
        }
    }
}

/// Parses a command line whose command is in [`CliCommand`]. [`CommandLine::parse`] accepts all commands.
pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<CliArguments, clap::Error> {
    let (common, matches) = parse_matches(CliArguments::command(), arguments)?;
    let command = CliCommand::from_arg_matches(&matches)?;
    Ok(CliArguments { common, command })
}

/// Parses a command line. An empty environment variable counts as unset, whatever its option's type.
fn parse_matches(
    definition: clap::Command,
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<(GlobalOptions, ArgMatches), clap::Error> {
    let command = groups::with_grouped_help(definition).mut_args(|argument| {
        let is_empty = argument.get_env().is_some_and(config::is_set_to_nothing);
        if is_empty {
            argument.env(None::<&str>)
        } else {
            argument
        }
    });
    let mut words: Vec<OsString> = arguments.into_iter().collect();
    if words.len() == 1 {
        // Show the help explicitly. clap counts a variable such as `ANTHILL_CONFIG` as an argument, and would
        // report a missing command instead.
        words.push("-h".into());
    }
    let program = words.first().cloned().unwrap_or_default();
    let matches = command.try_get_matches_from(words)?;
    reject_unused_server(&matches)?;
    let mut common = GlobalOptions::from_arg_matches(&matches)?;
    common.program = program;
    common.asks_server = has_server_flag(&matches);
    if common.server.as_deref() == Some("") {
        // A bare `--server` has no address, so it does not override the variable.
        let variable = config::environment().remove("ANTHILL_SERVER");
        common.server = variable.and_then(|address| address.into_string().ok());
    }
    let is_typed = matches.value_source("policy") == Some(ValueSource::CommandLine);
    common.typed_policy = common.policy.clone().filter(|_| is_typed);
    Ok((common, matches))
}

fn has_server_flag(matches: &ArgMatches) -> bool {
    matches.value_source("server") == Some(ValueSource::CommandLine)
}

/// Rejects the `--server` flag for commands that only run locally. `doctor` accepts it, because it can also check a
/// daemon. `ANTHILL_SERVER` is not rejected, because it is set for all commands; local ones ignore it.
fn reject_unused_server(matches: &ArgMatches) -> Result<(), clap::Error> {
    let Some((name, below)) = matches.subcommand() else {
        return Ok(());
    };
    let words = below.subcommand_name().map(|verb| format!("{name} {verb}"));
    let words = words.as_deref().unwrap_or(name);
    if !has_server_flag(matches) || name == "doctor" || invocation::takes_server(words) {
        return Ok(());
    }
    let remedy = match name {
        "backup" | "restore" => "; it works on the local data directory, so run it on the daemon's machine",
        _ => "",
    };
    let message = format!(
        "`{words}` only runs locally and does not accept `{}`{remedy}",
        invocation::SERVER
    );
    Err(CliArguments::command().error(ErrorKind::ArgumentConflict, message))
}
