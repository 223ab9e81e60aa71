//! The command line: help, error codes, schemas, completions and `doctor`.

use std::ffi::OsString;
use std::net::TcpListener;
use std::path::PathBuf;

use anthill_kit::cli::{Workplace, golden};
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// The program in an empty folder.
pub(crate) fn workplace() -> Workplace {
    Workplace::new(env!("CARGO_BIN_EXE_anthill"))
}

fn golden_help(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/help/{name}.txt"))
}

/// The commands that a help text lists, but for the one that prints help again.
fn listed(help: &str) -> Vec<String> {
    let lists = help.split("ommands:\n").skip(1);
    let lines = lists.flat_map(|list| list.lines().take_while(|line| !line.is_empty()));
    // What a command does may take further lines, which begin further to the right.
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names
        .filter(|name| !["", "help"].contains(name))
        .map(str::to_owned)
        .collect()
}

#[test]
fn help_of_every_command_matches_its_golden_file() {
    let place = workplace();
    let mut commands: Vec<Vec<String>> = vec![Vec::new()];
    let mut known = 0;
    while let Some(command) = commands.pop() {
        let name = if command.is_empty() {
            "anthill".to_owned()
        } else {
            command.join("-")
        };
        let help = place
            .run(command.iter().map(String::as_str).chain(["--help"]))
            .ok();
        golden(&golden_help(&name), &help);
        commands.extend(
            listed(&help)
                .into_iter()
                .map(|next| [command.clone(), vec![next]].concat()),
        );
        known += 1;
    }
    let files = golden_help("anthill").parent().expect("a folder").read_dir();
    assert_eq!(
        files.expect("it is there").count(),
        known,
        "a command is gone, and its text stays"
    );
}

/// The commands that a page prints: lines of `sh` blocks, command substitutions, and inline code.
fn printed(page: &str) -> Vec<&str> {
    let scripts = page.split("```sh\n").skip(1);
    let lines = scripts.flat_map(|rest| rest.lines().take_while(|line| *line != "```"));
    let inline = [("`anthill ", '`'), ("$(anthill ", ')')].map(|(begin, end)| {
        let behind = page.split(begin).skip(1);
        behind.map(move |rest| rest.split(end).next().unwrap_or_default())
    });
    let typed = lines.filter_map(|line| line.strip_prefix("anthill "));
    typed.chain(inline.into_iter().flatten()).collect()
}

/// The command lines for which a printed one stands: `job list | show` are two, and comments and redirections are dropped.
fn command_lines(printed: &str) -> Vec<String> {
    let ends = [" #", " < ", " > ", " &", " ||", " | grep"]
        .into_iter()
        .filter_map(|end| printed.find(end));
    let line = &printed[..ends.min().unwrap_or(printed.len())];
    let group = line.split(' ').next().unwrap_or_default();
    let mut choices = line.split(" | ");
    let first = choices.next().map(str::to_owned);
    let others = choices.map(|choice| format!("{group} {choice}"));
    first.into_iter().chain(others).collect()
}

/// Why a command line cannot be typed; nothing where it can. It may leave arguments out, and a word in capitals stands for another one.
fn flaw(line: &str) -> Option<clap::Error> {
    let parts = line
        .split(if line.contains(" '") { '\'' } else { '"' })
        .enumerate();
    // Every other part stands between quotation marks, and is one word.
    let words = parts.flat_map(|(position, part)| {
        if position % 2 == 1 {
            vec![part]
        } else {
            part.split_whitespace().collect()
        }
    });
    let typed = ["anthill"].into_iter().chain(words).map(OsString::from);
    let error = anthill::commands::CommandLine::parse(typed).err()?;
    let wrong = [ContextKind::InvalidValue, ContextKind::InvalidSubcommand];
    let stands_for_another = wrong.into_iter().any(|kind| match error.get(kind) {
        Some(ContextValue::String(word)) => word
            .bytes()
            .all(|letter| letter.is_ascii_uppercase() || letter == b'$'),
        _ => false,
    });
    let is_accepted = [ErrorKind::MissingRequiredArgument, ErrorKind::DisplayVersion].contains(&error.kind());
    (!stands_for_another && !is_accepted).then_some(error)
}

#[test]
fn every_command_in_the_manual_parses() {
    for wrong in [
        "job lsit",
        "job list --lmit 5",
        "job list JOB",
        "explain \"AH 1\" 2",
    ] {
        assert!(flaw(wrong).is_some(), "{wrong}");
    }
    let pages = crate::manual::pages();
    let shown = pages.iter().flat_map(|page| printed(page));
    let lines: Vec<String> = shown.flat_map(command_lines).collect();
    assert!(lines.len() > 80, "the commands are found: {lines:?}");
    for line in lines {
        if let Some(error) = flaw(&line) {
            panic!("`anthill {line}`: {error}");
        }
    }
}

#[test]
fn version_flag_and_bare_invocation_print_version_and_help() {
    let finished = workplace().run(["--version"]);
    assert_eq!(
        finished.ok(),
        format!(
            "anthill {} ({})\n",
            env!("CARGO_PKG_VERSION"),
            env!("ANTHILL_COMMIT")
        )
    );
    let nothing: [&str; 0] = [];
    assert!(workplace().run(nothing).ok().contains("Usage: anthill"));
}

/// A command that looks at this machine alone would answer a question on another one.
#[test]
fn server_option_applies_only_to_daemon_commands() {
    let place = workplace();
    for command in [["completions", "bash"], ["schema", "job"], ["init", "todo"]] {
        let told = place.run(command.iter().chain(&["--server", "http://127.0.0.1:1"]));
        let told = told.refused(2, "AH0114");
        assert!(told.contains("does not accept `--server`"), "{told}");
    }
    // In the environment it stands for the commands that can use it.
    let place = workplace().with_variable("ANTHILL_SERVER", "http://127.0.0.1:1");
    place.run(["schema", "job"]).ok();
    place.run(["job", "list"]).refused(7, "AH0703");
}

#[test]
fn explain_covers_codes_alerts_and_misspellings() {
    let place = workplace();
    assert!(
        place
            .run(["explain", "ah0105"])
            .ok()
            .starts_with("# AH0105: an input does not exist")
    );
    assert!(
        place
            .run(["explain", "budget_exhausted:usd"])
            .ok()
            .contains("--budget usd=LIMIT")
    );
    let page = place.run(["explain", "anthilldown"]).ok();
    assert!(page.starts_with("# AnthillDown: "), "{page}");
    for (misspelt, meant) in [
        ("critic_rejectd", "critic_rejected"),
        ("AnthilDown", "AnthillDown"),
    ] {
        let line = place.run(["explain", misspelt]).refused(6, "AH0405");
        assert!(line.contains(&format!("did you mean `{meant}`?")), "{line}");
    }
    let all = place.run(["explain", "--json"]).json();
    let listed = all["errors"].as_array().expect("a list").len();
    assert_eq!(listed, anthill_contracts::codes::ALL.len());
}

#[test]
fn schemas_are_objects_that_reject_unknown_keys() {
    for file in ["job", "plan", "tool", "eval", "config"] {
        let schema = workplace().run(["schema", file]).json();
        assert_eq!(schema["type"], "object", "{file}");
        assert_eq!(
            schema["additionalProperties"], false,
            "{file} refuses unknown keys"
        );
    }
}

#[test]
fn completions_include_commands_and_options() {
    for shell in ["bash", "zsh", "fish"] {
        let script = workplace().run(["completions", shell]).ok();
        assert!(
            script.contains("artifact") && script.contains("data-dir"),
            "{shell}"
        );
    }
}

#[test]
fn doctor_runs_checks_without_creating_a_data_directory() {
    let place = workplace();
    place.write("docs/a.md", "# A\n\nSome words.\n");
    place.write("docs/b.bin", [0, 159, 146, 150]);
    let report = place.run(["doctor", "--json", "--input", "docs"]).json();
    let checks = report["checks"].as_array().expect("a list");
    let verdict = |name: &str| {
        let check = checks.iter().find(|check| check["name"] == name);
        check.map_or_else(
            || panic!("no check `{name}`: {checks:?}"),
            |check| check["verdict"].clone(),
        )
    };
    assert_eq!(verdict("disk"), "good");
    assert_eq!(
        verdict("anthropic"),
        "warning",
        "there is no key in an empty environment"
    );
    assert_eq!(verdict("builtin/extract"), "good");
    assert_eq!(report["inputs"][0]["documents"][0]["path"], "a.md");
    assert_eq!(report["inputs"][0]["skipped"][0]["reason"], "binary");
    assert!(
        !place.path(".anthill").exists(),
        "the doctor makes no data directory"
    );
    let text = place.run(["doctor", "--input", "docs"]).ok();
    assert!(text.contains("skipped  b.bin  not text"), "{text}");
    assert!(!text.contains('\u{1b}'), "no colours in a pipe");
}

/// Containers and service managers hand secrets over as files.
#[test]
fn provider_key_can_come_from_a_file() {
    let place = workplace();
    let file = place.write("key", "not-a-key\n").display().to_string();
    let text = place
        .with_variable("ANTHROPIC_API_KEY_FILE", &file)
        .with_variable("OPENAI_API_KEY_FILE", "/dev/null")
        .run(["doctor"])
        .ok();
    assert!(!text.contains("no API key in ANTHROPIC_API_KEY"), "{text}");
    assert!(text.contains("no API key in OPENAI_API_KEY"), "{text}");
}

#[test]
fn fleet_is_initialized_without_a_daemon() {
    let place = workplace();
    place.run(["node", "list"]).refused(6, "AH0801");
    let any = ["--listen", "127.0.0.1:0"];
    let begin = ["node", "ca", "init", "--name", "one", "--json"];
    let node = place.run(begin.iter().chain(&any)).json();
    place.run(["node", "ca", "init"]).refused(2, "AH0114");
    let nodes = place.run(["node", "list", "--json"]).json();
    assert_eq!(nodes["nodes"][0]["node"], node["node"]);
    assert_eq!(nodes["nodes"][0]["state"], "here");

    let token = place.run(["node", "join-token"]).ok();
    let token = token.trim_end();
    assert!(token.starts_with("anthill_join_") && !token.contains(char::is_whitespace));
    let told = place
        .run(["node", "join", "127.0.0.1:1", token])
        .refused(7, "AH0805");
    assert!(told.contains("127.0.0.1:1: cannot connect"), "{told}");
    let join = ["node", "join", "http://127.0.0.1:1", token];
    place.run(join).refused(2, "AH0114");
    place
        .run(["node", "join-token", "--valid", "0s"])
        .refused(2, "AH0114");
    // Another node would be taken for this one.
    let other = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let listen = other.local_addr().expect("it is bound").to_string();
    let told = workplace()
        .run(["node", "join", "127.0.0.1:1", token, "--listen", &listen])
        .refused(2, "AH0104");
    assert!(told.contains("`--listen`"), "{told}");
    place.run(["node", "revoke", "one"]).refused(2, "AH0114");
    place.run(["node", "revoke", "two"]).refused(6, "AH0803");
}
