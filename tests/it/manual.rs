//! The README and the manual, tested from their text: `sh` blocks run, and `toml` blocks parse.
//!
//! Pages that need Python, a daemon or a fleet are run in `bundles`, `effects` and `served`.

use std::fs;
use std::path::Path;

use anthill_bundle::folder::{BundleManifest, ToolFile};
use anthill_bundle::parse_file::{self, FileSyntax};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Protocol, ToolAsk};
use ignore::Walk;
use serde_json::{Value, json};

use crate::cli::workplace;
use crate::reference::GENERATED;
use crate::served::commands::shell;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Reads a file of the repository.
pub(crate) fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(ROOT).join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The text of the README and of every page in `docs` that is not generated.
pub(crate) fn pages() -> Vec<String> {
    let entries = Walk::new(Path::new(ROOT).join("docs"));
    let paths = entries.map(|entry| entry.expect("a directory entry").into_path());
    let pages = paths
        .filter(|path| path.extension().is_some_and(|ending| ending == "md"))
        .map(read);
    let written = pages.filter(|page| !page.starts_with(GENERATED));
    written.chain([read("README.md")]).collect()
}

/// The fenced blocks of one language.
pub(crate) fn blocks(page: &str, language: &str) -> Vec<String> {
    let fence = format!("```{language}\n");
    let starts = page.split(&fence).skip(1);
    let blocks = starts.filter_map(|rest| rest.split_once("```"));
    blocks.map(|(block, _)| block.to_owned()).collect()
}

/// The `sh` blocks of a page as one script.
pub(crate) fn commands(page: &str) -> String {
    let script = blocks(&read(page), "sh").concat();
    assert!(!script.is_empty(), "{page} has no commands");
    script
}

/// Runs a script beside a copy of the examples, and returns its output.
#[track_caller]
pub(crate) fn follow(place: &Workplace, script: &str) -> String {
    let script = format!("cp -R '{ROOT}/examples' .\n{script}");
    shell(place, &script).end().ok()
}

/// Runs a script whose hosted model is replaced by a loopback server. That model calls one tool, then gives the answer.
/// Returns the tool's result as the model received it.
#[track_caller]
pub(crate) fn follow_with_model(
    place: &Workplace,
    script: &str,
    tool: ToolAsk<'static>,
    answer: &Value,
) -> String {
    let answer = answer.to_string();
    let server = ModelServer::start(move |call| {
        if call.tool_outcomes().is_empty() {
            call.asks(&[tool])
        } else {
            call.says(&answer)
        }
    });
    server.configure(place, Protocol::Anthropic, "");
    follow(
        place,
        &script.replace("anthropic/MODEL", "fake/m --config anthill.toml"),
    );
    let last = server.calls().pop().expect("the model was called");
    last.tool_outcomes().pop().expect("the tool was called").1
}

#[test]
fn the_readme_has_at_most_900_words() {
    let words = read("README.md").split_whitespace().count();
    assert!(words <= 900, "{words} words; move details to docs/");
}

#[test]
fn the_guides_have_at_most_30_000_words() {
    let folders = ["docs/guides", "docs/operations"].map(|folder| Path::new(ROOT).join(folder));
    let entries = folders
        .iter()
        .flat_map(|folder| fs::read_dir(folder).expect("a directory"));
    let pages = entries.map(|entry| read(entry.expect("a directory entry").path()));
    let words: usize = pages.map(|page| page.split_whitespace().count()).sum();
    assert!(
        words <= 30_000,
        "{words} words; move exact rules to docs/reference"
    );
}

#[test]
fn the_readme_runs_its_jobs_and_its_role() {
    // The binary is built already, and this is the test command.
    // `demo` has tests of its own.
    let script = commands("README.md");
    let lines: Vec<&str> = script
        .lines()
        .filter(|line| !line.starts_with("cargo "))
        .collect();
    let search = ToolAsk {
        id: "call_1",
        name: "search",
        args: r#"{"query": "double bridge"}"#,
    };
    let quote = "At first the ants spread over both branches.";
    let answer =
        json!({ "answer": "By pheromone.", "evidence": [{ "path": "double-bridge.md", "quote": quote }] });
    let place = workplace();
    let found = follow_with_model(&place, &lines.join("\n"), search, &answer);
    assert!(found.contains("double-bridge.md"), "{found}");
    assert!(
        place
            .read("anthill-out/researcher/researcher.json")
            .contains(quote)
    );
    assert!(place.read("anthill-out/documents/brief.md").contains(r"\[1\]"));
}

#[test]
fn getting_started_summarizes_a_new_directory() {
    let place = workplace();
    follow(&place, &commands("docs/getting-started.md"));
    assert!(place.read("anthill-out/notes/brief.md").contains("wild yeast"));
}

#[test]
fn the_plans_guide_redoes_a_task() {
    let place = workplace();
    follow(&place, &commands("docs/guides/plans.md"));
    let events = place.run(["job", "events", "trip", "--json"]).ok();
    assert!(events.contains("the capital is meant"), "{events}");
}

#[test]
fn the_knowledge_guide_carries_a_lesson_to_another_directory() {
    let place = workplace();
    follow(&place, &commands("docs/guides/knowledge.md"));
    let known = place
        .run(["knowledge", "list", "--json", "--data-dir", ".anthill-other"])
        .ok();
    assert!(known.contains("Read the section on causes first."), "{known}");
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn the_evals_guide_runs_its_eval_with_faults() {
    let output = follow(&workplace(), &commands("docs/guides/evals.md"));
    assert!(output.contains("lost_answer"), "{output}");
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn learning_gain_guide_reports_too_little_data() {
    let output = follow(&workplace(), &commands("docs/guides/learning-gain.md"));
    assert!(output.to_lowercase().contains("too little data"), "{output}");
}

#[test]
fn the_costs_guide_estimates_a_job_and_limits_it() {
    let script = commands("docs/guides/costs.md").replace("anthropic/MODEL", "builtin/extract");
    let place = workplace();
    follow(&place, &script);
    let events = place.run(["job", "events", "ant-paths", "--json"]).ok();
    assert!(events.contains(r#""usd":0.5"#), "{events}");
}

#[test]
fn rust_guide_starts_with_the_crates_doctest() {
    let documented = read("runtime/cli/src/lib.rs")
        .replace("//! ", "")
        .replace("//!", "");
    assert!(documented.contains(&blocks(&read("docs/guides/rust.md"), "rust")[0]));
}

/// The comment in a block's first line names the kind of file.
#[test]
fn every_toml_block_parses() {
    let snippets: Vec<String> = pages().iter().flat_map(|page| blocks(page, "toml")).collect();
    assert!(snippets.len() >= 9, "the blocks are found: {snippets:?}");
    let place = workplace();
    for text in snippets {
        let error = match text.split(['\n', '/']).next().unwrap_or_default() {
            "# job.toml" => parse_file::parse::<JobSpec>(FileSyntax::Toml, &text).err(),
            "# bundle.toml" => parse_file::parse::<BundleManifest>(FileSyntax::Toml, &text).err(),
            "# plans" => parse_file::parse::<Plan>(FileSyntax::Toml, &text).err(),
            "# tools" => parse_file::parse::<ToolFile>(FileSyntax::Toml, &text).err(),
            "# anthill.toml" => {
                place.write("anthill.toml", &text);
                let job = format!("{ROOT}/examples/brief/job.toml");
                place.run(["plan", &job, "--config", "anthill.toml"]).ok();
                None
            }
            "# lessons.toml" => {
                place.write("lessons.toml", &text);
                place.run(["knowledge", "import", "lessons.toml"]).ok();
                None
            }
            "# policy.toml" => {
                place.write("policy.toml", &text);
                place.run(["policy", "check", "policy.toml"]).ok();
                None
            }
            _ => panic!("the first line names no kind of file:\n{text}"),
        };
        assert_eq!(error, None, "{text}");
    }
}
