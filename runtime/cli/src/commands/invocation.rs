//! Parses a command line.
//!
//! Programs may match [`Command`] and the enums below it exhaustively, so those cannot gain variants. New commands go into `Action`.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{
    Arg, ArgAction, ArgMatches, Args as _, CommandFactory as _, FromArgMatches as _, Subcommand as _,
};

use super::approval::bulk::BulkCommand;
use super::demo::DemoArguments;
use super::tree::TreeArguments;
use super::{Arguments, Command, Common, RunArguments, groups};
use crate::console::{Console, Failure};
use crate::{call, config};

const TEACH: &str = "teach";

/// A parsed command line. Unlike [`Arguments`], it can represent every command.
#[derive(Debug)]
#[non_exhaustive]
pub struct Invocation {
    pub common: Common,
    action: Action,
}

#[derive(Debug)]
enum Action {
    Public(Box<Command>),
    BulkApproval(BulkCommand),
    /// `run --teach`.
    Teach(Box<RunArguments>),
    Demo(DemoArguments),
    Tree(TreeArguments),
}

impl Invocation {
    /// Returns the definition of all commands.
    pub fn definition() -> clap::Command {
        let added = [
            DemoArguments::augment_args(clap::Command::new("demo")),
            TreeArguments::augment_args(clap::Command::new("tree")),
        ];
        Arguments::command().subcommands(added).mut_subcommands(|command| match command.get_name() {
            "approval" => BulkCommand::augment_subcommands(command),
            "run" => command.arg(
                Arg::new(TEACH)
                    .long(TEACH)
                    .action(ArgAction::SetTrue)
                    .help_heading("Rows")
                    .help("After the run, rate each row by `--expected`, and teach the wrong ones their answers"),
            ),
            _ => command,
        })
    }

    /// Parses a command line that starts with the program's name.
    pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let (common, matches) = read(Self::definition(), arguments)?;
        let action = match matches.subcommand() {
            Some(("approval", below)) if below.subcommand_name().is_some_and(BulkCommand::has_subcommand) => {
                Action::BulkApproval(BulkCommand::from_arg_matches(below)?)
            }
            Some(("run", below)) if below.get_flag(TEACH) => {
                Action::Teach(Box::new(RunArguments::from_arg_matches(below)?))
            }
            Some(("demo", below)) => Action::Demo(DemoArguments::from_arg_matches(below)?),
            Some(("tree", below)) => Action::Tree(TreeArguments::from_arg_matches(below)?),
            _ => Action::Public(Box::new(Command::from_arg_matches(&matches)?)),
        };
        Ok(Self { common, action })
    }

    /// Runs the command, and returns the program's exit code.
    pub fn perform(self, console: &mut Console) -> Result<u8, Failure> {
        let common = self.common;
        match self.action {
            Action::Public(command) => super::perform(
                Arguments {
                    common,
                    command: *command,
                },
                console,
            ),
            Action::Teach(arguments) => super::run::run(&common, *arguments, true, console),
            Action::Demo(arguments) => super::demo::demo(&common, &arguments, console),
            Action::Tree(arguments) => super::tree::tree(&common, arguments, console),
            Action::BulkApproval(command) => command.perform(&common, console),
        }
    }
}

/// Parses a command line whose command is in [`Command`]. [`Invocation::parse`] accepts all commands.
pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Arguments, clap::Error> {
    let (common, matches) = read(Arguments::command(), arguments)?;
    let command = Command::from_arg_matches(&matches)?;
    Ok(Arguments { common, command })
}

/// Parses a command line. An empty environment variable counts as unset, whatever its option's type.
fn read(
    definition: clap::Command,
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<(Common, ArgMatches), clap::Error> {
    let command = groups::grouped(definition).mut_args(|argument| {
        let is_empty = argument.get_env().is_some_and(config::is_set_to_nothing);
        if is_empty {
            argument.env(None::<&str>)
        } else {
            argument
        }
    });
    let mut words: Vec<OsString> = arguments.into_iter().collect();
    if words.len() == 1 {
        // clap counts a variable such as `ANTHILL_CONFIG` as an argument, and would report a missing command.
        words.push("-h".into());
    }
    let program = words.first().cloned().unwrap_or_default();
    let matches = command.try_get_matches_from(words)?;
    demand_use_of_server(&matches)?;
    let mut common = Common::from_arg_matches(&matches)?;
    common.program = program;
    common.asks_server = types_server(&matches);
    if common.server.as_deref() == Some("") {
        // A bare `--server` has no address, so it does not override the variable.
        let variable = config::environment().remove("ANTHILL_SERVER");
        common.server = variable.and_then(|address| address.into_string().ok());
    }
    let is_typed = matches.value_source("policy") == Some(ValueSource::CommandLine);
    common.typed_policy = common.policy.clone().filter(|_| is_typed);
    Ok((common, matches))
}

fn types_server(matches: &ArgMatches) -> bool {
    matches.value_source("server") == Some(ValueSource::CommandLine)
}

/// Rejects a typed `--server` for commands that would ignore it and run locally. `ANTHILL_SERVER` is accepted, since it
/// is set for all commands and is simply ignored by local ones. `doctor` supports both modes.
fn demand_use_of_server(matches: &ArgMatches) -> Result<(), clap::Error> {
    let Some((name, below)) = matches.subcommand() else {
        return Ok(());
    };
    let words = below.subcommand_name().map(|verb| format!("{name} {verb}"));
    let words = words.as_deref().unwrap_or(name);
    if !types_server(matches) || name == "doctor" || call::takes_server(words) {
        return Ok(());
    }
    let remedy = match name {
        "backup" | "restore" => "; it works on the local data directory, so run it on the daemon's machine",
        _ => "",
    };
    let message = format!(
        "`{words}` only runs locally and does not accept `{}`{remedy}",
        call::SERVER
    );
    Err(Arguments::command().error(ErrorKind::ArgumentConflict, message))
}
