//! Running the examples on other input folders. Their budgets limit only money, so they accept a folder of any size.

use std::fs;
use std::path::{Path, PathBuf};

use anthill_contracts::job::budget::{BudgetLimits, Dimension};
use anthill_kit::cli::Workplace;
use anthill_kit::extent::extent;
use anthill_kit::model_server::ModelServer;
use serde_json::Value;

use crate::cli::workplace;
use crate::manual::{commands, follow};

/// Returns more documents than any example holds; in full, more than a limit on agents that a person would write.
fn documents() -> usize {
    extent(50, 260)
}

fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("examples")
}

/// Every job file among the examples.
fn job_files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    for folder in fs::read_dir(examples()).expect("the examples") {
        let folder = folder.expect("an entry").path();
        if folder.is_dir() {
            let entries = fs::read_dir(&folder)
                .expect("an example")
                .map(|entry| entry.expect("an entry").path());
            files.extend(entries.filter(|path| {
                path.extension().is_some_and(|extension| extension == "toml")
                    && !path.ends_with("bundle.toml")
            }));
        }
    }
    assert!(files.len() >= 3, "{files:?}");
    files
}

fn many_documents() -> Workplace {
    let place = workplace();
    for number in 0..documents() {
        let text = format!(
            "# Plot {number}\n\nIn plot {number} the ants of the colony found a short path to food within {} minutes.\n\n\
             What caused the outage of trail {number}: rain washed the marks away.\n",
            number % 60 + 1
        );
        place.write(format!("plots/{:02}/plot-{number}.md", number % 20), text);
    }
    place
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn every_example_takes_a_folder_of_any_size() {
    let place = many_documents();
    // These need a program of their own, a language model or the shop's server.
    let others = [
        "native/job.toml",
        "code-change/job.toml",
        "demo/job.toml",
        "invoices/model.toml",
        "refunds/job.toml",
        "refunds/model.toml",
        "triage/model.toml",
    ];
    let needs_more = |file: &Path| others.iter().any(|other| file.ends_with(other));
    let reads = |file: &PathBuf| parsed(file).get("inputs").is_some() && !needs_more(file);
    for file in job_files().into_iter().filter(reads) {
        let job = file.to_str().expect("a path");
        let finished = place.run(["run", job, "--input", "plots", "--json"]);
        finished.ok();
        let lines = finished.json_lines();
        let summary = &lines.last().expect("a summary")["summary"];
        assert_eq!(summary["status"], "succeeded", "{job}: {summary}");
        assert_eq!(summary["tasks_succeeded"], summary["tasks"], "{job}");
        let tasks = summary["tasks"].as_u64().expect("a count");
        assert!(tasks > documents() as u64, "{job}: {tasks} tasks");
        let result = &summary["result"];
        // A job with a bundle of its own ends with whatever its roles make, the others with a brief.
        if parsed(&file).get("bundle").is_none() {
            assert_eq!(result["partial"], false, "{job}");
            let claims = result["claims"].as_u64();
            assert!(claims.is_some_and(|claims| claims > 0), "{job}: {result}");
        }
    }
}

#[test]
fn example_budgets_limit_only_money() {
    for file in job_files() {
        let job = parsed(&file);
        let limits: BudgetLimits = match job.get("budget") {
            Some(budget) => serde_json::from_value(budget.clone()).expect("limits"),
            None => BudgetLimits::default(),
        };
        for dimension in Dimension::ALL
            .into_iter()
            .filter(|dimension| *dimension != Dimension::Usd)
        {
            assert_eq!(limits.get(dimension), None, "{}: {dimension}", file.display());
        }
    }
}

/// A limit in dollars needs a price, which the guide's configuration has.
#[test]
fn example_runs_with_the_guides_model_configuration() {
    let server = ModelServer::honest();
    let place = workplace();
    let url = format!("{}/v1", server.url());
    let script = commands("docs/guides/models.md");
    follow(&place, &script.replace("http://127.0.0.1:8080/v1", &url));
    let config = place.read("anthill.toml");
    let job = examples().join("brief/job.toml");
    let job = job.to_str().expect("a path");
    let run = ["run", job, "--config", "anthill.toml", "--quiet"];
    assert!(!server.calls().is_empty());
    // Without the price the limit has to go.
    let unpriced = config.split("[models.prices]").next().unwrap_or_default();
    place.write("anthill.toml", unpriced);
    let run = run.iter().chain(&["--model", "local/other"]);
    place.run(run.clone()).refused(5, "AH0304");
    place.run(run.chain(&["--budget", "usd=none"])).ok();
}

/// Another folder was read for an answer about ants, and its readers were said to have found nothing in it.
#[test]
fn example_accepts_another_input_and_goal() {
    let place = workplace();
    let text = "# Bread\n\nA sourdough loaf rises because wild yeast in the starter makes gas while the dough rests.\n";
    place.write("mine/bread.md", text);
    let job = examples().join("brief/job.toml");
    let run = ["run", job.to_str().expect("a path"), "--input", "mine"];
    let told = place.run(run).ok();
    for part in [
        "no passage was found that answers the question",
        "--goal TEXT",
        "only matches words",
    ] {
        assert!(told.contains(part), "{part}: {told}");
    }
    let goal = ["--goal", "Why does a sourdough loaf rise?"];
    let told = place.run(run.iter().chain(&goal)).ok();
    assert!(
        told.contains("1 claim in 1 section") && !told.contains("--goal"),
        "{told}"
    );
    let nothing = place
        .run(run.iter().chain(&["--goal", "Who won the football match?"]))
        .ok();
    assert!(
        nothing.contains("only matches words") && !nothing.contains("--goal TEXT"),
        "{nothing}"
    );
    place.run(run.iter().chain(&["--goal", " "])).refused(2, "AH0104");
}

fn parsed(file: &Path) -> Value {
    let text = fs::read_to_string(file).expect("a job file");
    anthill_bundle::parse_file::parse(anthill_bundle::parse_file::FileSyntax::Toml, &text)
        .expect("an example is valid")
}
