//! A new user's first commands: a job without a job file, a configuration that was not loaded, and the missing lab.

use std::fs;
use std::process::Command;

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::ModelServer;
use anthill_kit::served::Served;
use serde_json::Value;

use crate::cli::workplace;
use crate::served::commands::shell;

const NOTE: &str = "Ants lay pheromone trails to their food. Short trails are reinforced more often.\n";
const GOAL: &str = "How do ants find their food?";
const HINT: &str = "`--config anthill.toml`";

#[test]
fn input_and_goal_flags_define_a_job() {
    let long = "n".repeat(80);
    for (input, name) in [
        ("notes", "notes"),
        ("notes/", "notes"),
        ("My Notes (2026)", "my-notes-2026"),
        ("\u{8718}\u{86db}", "job"),
        (&long, &long[..63]),
    ] {
        let place = workplace();
        place.write(format!("{input}/ants.md"), NOTE);
        place.run(["plan", "--input", input, "--goal", GOAL]).ok();
        place.run(["run", "--input", input, "--goal", GOAL]).ok();
        let brief = place.read(format!("anthill-out/{name}/brief.json"));
        let brief: Value = serde_json::from_str(&brief).expect("JSON");
        assert_eq!(brief["question"], GOAL);
        let quote = brief["citations"][0]["quote"].as_str().expect("a quotation");
        assert!(NOTE.contains(quote), "{quote}");
    }
}

#[test]
fn incomplete_job_error_names_the_required_flags() {
    let place = workplace();
    place.write("notes/ants.md", NOTE);
    for words in [
        &["run"][..],
        &["run", "--input", "notes"],
        &["plan", "--goal", GOAL],
    ] {
        let line = place.run(words).refused(2, "AH0114");
        assert!(line.contains("`--input PATH` and `--goal QUESTION`"), "{line}");
    }
    let run = |input, goal| place.run(["run", "--input", input, "--goal", goal]);
    run("nowhere", GOAL).refused(2, "AH0105");
    run("notes", " ").refused(2, "AH0104");
    assert!(!place.path(".anthill").exists());
}

#[test]
fn errors_mention_an_unloaded_config_if_relevant() {
    let place = workplace().with_variable("ANTHILL_CONFIG", "");
    place.write("notes/ants.md", NOTE);
    let run = [
        "run",
        "--input",
        "notes",
        "--goal",
        GOAL,
        "--model",
        "local/small",
    ];
    let hints = || {
        let errors = [
            place.run(run).refused(5, "AH0301"),
            place.run(["job", "list"]).refused(4, "AH0207"),
            place.run(["run", "missing.toml"]).refused(2, "AH0101"),
        ];
        errors.map(|line| line.contains(HINT))
    };
    assert_eq!(hints(), [false, false, false]);
    place.write("anthill.toml", "[data]\ndir = \"elsewhere\"\n");
    assert_eq!(hints(), [false, true, false]);
    place.write("anthill.toml", "[models");
    assert_eq!(hints(), [true, true, false]);
    let provider = "[models.providers.other]\nkind = \"openai\"\nbase_url = \"http://127.0.0.1:9\"\n";
    place.write("anthill.toml", provider);
    assert_eq!(hints(), [true, false, false]);
    let loaded = place.run(run.iter().chain(&["--config", "anthill.toml"]));
    assert!(!loaded.refused(5, "AH0301").contains("was not loaded"));

    let served = Served::start_in(workplace(), provider);
    let data_dir = served.place.path(".anthill").display().to_string();
    let on_daemon = place.run(run.iter().chain(&["--data-dir", &data_dir]));
    assert!(!on_daemon.refused(5, "AH0301").contains(HINT));
}

#[test]
fn unknown_provider_explanation_has_a_working_example() {
    let place = workplace();
    let explanation = place.run(["explain", "AH0301"]).ok();
    let example: Vec<&str> = explanation
        .lines()
        .filter(|line| line.starts_with("    "))
        .collect();
    let model = ModelServer::honest();
    let config = example.join("\n");
    let (start, _) = config.split_once("http://").expect("the example ends with a URL");
    place.write("local.toml", format!("{start}{}/v1\"", model.url()));
    place.write("notes/ants.md", NOTE);
    let run = "run --input notes --model local/small --config local.toml --goal";
    place.run(run.split(' ').chain([GOAL])).ok();
    assert!(!model.calls().is_empty());
}

#[test]
fn bench_knowledge_forwards_flags_and_exit_code() {
    // A link in a directory of its own, so that no lab is found beside the program.
    let bin = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let program = bin.path().join("anthill");
    fs::hard_link(env!("CARGO_BIN_EXE_anthill"), &program).expect("a link");
    let place = Workplace::new(program).with_variable("PATH", "lab");
    let line = place.run(["bench", "knowledge"]).refused(4, "AH0122");
    assert!(line.contains("cargo install --path tests/lab"), "{line}");

    // `install` writes the script: a file that this process has open for writing could not be executed.
    let script = place.write("script", "#!/bin/sh\necho \"$@\"\nexit 9\n");
    let installed = Command::new("install")
        .arg("-D")
        .arg(script)
        .arg(place.path("lab/anthill-lab"))
        .status();
    assert!(installed.expect("`install` runs").success());
    let words =
        "bench knowledge --experiment drift --experiment join --seed 7 --world w.toml --json -q --data-dir d";
    let ran = place.run(words.split(' '));
    let flags = "--data-dir d --experiment=drift --experiment=join --seed=7 --world w.toml --json --quiet\n";
    assert_eq!((ran.exit(), ran.stdout().as_str()), (Some(9), flags));
}

#[test]
fn each_template_runs_with_the_command_that_it_prints() {
    let place = workplace();
    for (template, shown, expected) in [
        ("rows", "cat anthill-out/classify/*.csv", "bike.\",workshop"),
        ("team", "anthill artifact show my-team findings", "Rent: 3,000"),
        ("chat", "", "This reply comes from script.toml"),
    ] {
        let made = place
            .run([
                "init",
                &format!("my {template}"),
                "--template",
                template,
                "--json",
            ])
            .json();
        let next = made["next"].as_str().expect("a command");
        assert!(
            !next.contains("--config"),
            "the variable applies by itself: {next}"
        );
        let output = shell(&place, &format!("echo Hello | {next}\n{shown}")).end().ok();
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn a_terminal_gets_the_remedy_on_its_own_line() {
    let place = workplace();
    place
        .in_terminal(["run", "missing.toml"], (200, 20))
        .wait_for("\n  remedy: ");
    place.write("clerk.md", "---\ntools: []\n---\nAnswer.\n");
    place.write(
        "job.toml",
        "name = \"j\"\ngoal = \"Go.\"\nbundle = \"clerk.md\"\n",
    );
    place
        .in_terminal(["run", "job.toml"], (200, 20))
        .wait_for("\n  remedy: set `model`");
}

#[test]
fn plan_is_listed_in_execution_order() {
    let place = workplace();
    place.write(
        "job.toml",
        "name = 'a'\ngoal = 'b'\nshape = 'plan'\nplan.nodes = [{ id = 'last', kind = 'join', deps = ['first'] }, \
         { id = 'first', kind = 'map', role = 'nobody', items = ['x'] }]",
    );
    let output = shell(&place, "anthill run job.toml 2>&1").end().ok();
    assert!(output.contains("plan: first -> last"), "{output}");
}
