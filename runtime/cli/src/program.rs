//! The entry point of the `anthill` command: parses a command line, runs it and reports its error.

use std::ffi::OsString;
use std::io::Write as _;
use std::panic::{self};
use std::process::ExitCode;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::native::NativeRegistry;
use clap::error::ErrorKind;

use crate::console::{self, CommandFailure, Console};
use crate::invocation::CliInvocation;
use crate::{boot, bundles, commands, metrics, unloaded_config};

/// Like [`run`], but with your own native roles, composers and checks. Call it once, before anything else in this
/// crate, because later registrations are ignored.
pub fn run_with(arguments: impl IntoIterator<Item = OsString>, natives: NativeRegistry) -> ExitCode {
    bundles::register_natives(natives);
    run(arguments)
}

/// Runs a command line, including the program's name, and returns the exit code.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    // An application that passes its own command line may have been re-executed by anthill as a helper
    // process: a program launcher or a text extractor.
    if arguments.iter().cloned().eq(std::env::args_os())
        && let Some(exit) = anthill_programs::launch_if_requested(arguments.iter().cloned())
            .or_else(|| boot::extract_if_requested(arguments.iter().cloned()))
    {
        return exit;
    }
    anthill_host::version::set_commit(env!("ANTHILL_COMMIT"));
    panic::set_hook(Box::new(metrics::log_panic));
    anthill_programs::guard_memory();
    let json_wanted = arguments.iter().skip(1).any(|argument| argument == "--json");
    let outcome = panic::catch_unwind(move || parse_and_run(arguments));
    let (problem, (json, call)) = match outcome {
        Ok((ended, manner)) => match ended.and_then(flush_stdout) {
            Ok(exit) => return ExitCode::from(exit),
            Err(CommandFailure::ReaderGone) => return ExitCode::SUCCESS,
            Err(CommandFailure::UserError(problem)) => (problem, manner),
        },
        Err(panic) => (panic_error(&*panic), (json_wanted, CliInvocation::default())),
    };
    console::print_error(problem.code, &call.message_and_remedy(&problem), json);
    ExitCode::from(problem.code.exit)
}

/// Flushes standard output and returns `exit`. Buffered output would otherwise be lost silently.
fn flush_stdout(exit: u8) -> Result<u8, CommandFailure> {
    std::io::stdout().flush()?;
    Ok(exit)
}

/// Parses and runs a command. Returns its result and how to report an error: whether as JSON, and the invocation to use
/// in suggested commands.
fn parse_and_run(arguments: Vec<OsString>) -> (Result<u8, CommandFailure>, (bool, CliInvocation)) {
    let json_wanted = arguments.iter().skip(1).any(|argument| argument == "--json");
    let typed = CliInvocation::from_raw_args(&arguments);
    match commands::CommandLine::parse(arguments) {
        Ok(arguments) => {
            let json = arguments.common.json;
            let call = arguments.common.invocation();
            let mut console = Console::standard(json);
            let is_unconfigured =
                arguments.common.config.is_none() && arguments.common.explicit_server().is_none();
            let data_dir = arguments.common.data_dir.clone();
            let ended = arguments.perform(&mut console).map_err(|failure| match failure {
                CommandFailure::UserError(problem) if is_unconfigured => {
                    unloaded_config::add_hint(problem, data_dir).into()
                }
                other => other,
            });
            (ended, (json, call))
        }
        Err(error) => (handle_parse_error(&error), (json_wanted, typed)),
    }
}

/// Prints requested help or version text, and turns any other parse error into a one-line message.
fn handle_parse_error(error: &clap::Error) -> Result<u8, CommandFailure> {
    let asked = matches!(
        error.kind(),
        ErrorKind::DisplayHelp
            | ErrorKind::DisplayVersion
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    if asked {
        console::print_styled(&error.render())?;
        return Ok(0);
    }
    let text = error.render().to_string();
    let missing = match error.kind() {
        ErrorKind::MissingRequiredArgument => listing_command(&text),
        _ => None,
    };
    let hint = missing.map_or_else(String::new, |command| format!("; `anthill {command}` lists them"));
    Err(UserError::new(
        &codes::USAGE,
        without_database_url(one_line_message(&text)) + &hint,
    )
    .into())
}

/// Returns the command that lists the possible values of the first missing argument, such as `job list` for
/// `<JOB>`.
fn listing_command(rendered: &str) -> Option<&'static str> {
    let lists = [
        ("<JOB>", "job list"),
        ("<APPROVAL>", "approval list"),
        ("<CALL>", "effect list"),
        ("<ARTIFACT>", "artifact list JOB"),
        ("<SIGNAL>", "knowledge list"),
    ];
    let missing = rendered
        .lines()
        .map(str::trim)
        .find(|line| line.starts_with('<'))?;
    let found = lists.into_iter().find(|(argument, _)| *argument == missing);
    found.map(|(_, command)| command)
}

/// Extracts the message and tips from clap's error text, without the usage below them.
fn one_line_message(rendered: &str) -> String {
    rendered
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"))
        .filter(|line| !line.is_empty())
        .map(|line| line.trim_start_matches("error: ").replacen("tip: ", "- ", 1))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Removes a quoted database URL, which may hold a password.
fn without_database_url(line: String) -> String {
    let mut schemes = ["postgres://", "postgresql://"].into_iter();
    match schemes.find_map(|scheme| line.split_once(scheme)) {
        Some((before, rest)) => format!(
            "{before}postgres://...{}",
            rest.rfind('\'').map_or("", |end| &rest[end..])
        ),
        None => line,
    }
}

fn panic_error(panic: &(dyn std::any::Any + Send)) -> UserError {
    let text = panic
        .downcast_ref::<&str>()
        .map(ToString::to_string)
        .or_else(|| panic.downcast_ref::<String>().cloned());
    UserError::new(
        &codes::DEFECT,
        text.unwrap_or_else(|| "panic without a message".to_owned()),
    )
}
