//! The complete requests of the README's agent and of each template that calls a model.

use std::path::Path;

use anthill_kit::cli::golden;
use anthill_kit::reading_model::Act;
use serde_json::json;

use super::{MODEL, Project};
use crate::manual;

/// Compares all requests, in sorted order because tasks run in parallel, and with a fixed time.
fn check(name: &str, project: &Project) {
    let calls = project.model.calls();
    let pages = project.pages().into_iter().zip(calls).map(|(page, call)| {
        let lines = page.lines().map(|line| match line.strip_prefix("It is now ") {
            Some(rest) => format!("It is now 2027-01-01T12:00Z{}\n", &rest[17..]),
            None => format!("{line}\n"),
        });
        let format = call
            .body()
            .get("response_format")
            .map(|format| format!("=== response format\n{format}\n"));
        lines.chain(format).collect::<String>()
    });
    let mut pages: Vec<String> = pages.collect();
    pages.sort_by_key(|page| {
        (
            page.split("=== user").next().map(str::to_owned),
            page.len(),
            page.clone(),
        )
    });
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/requests/{name}.txt"));
    golden(&file, &pages.join("\n##### next request\n\n"));
}

fn template(name: &str, project: &Project) {
    project.place.run(["init", "--template", name]).ok();
}

#[test]
fn the_readmes_agent() {
    let answer = |quote| json!({ "answer": "By pheromone.", "evidence": [{ "path": "double-bridge.md", "quote": quote }] });
    let project = Project::new(move |read| match (read.has("=== tool\n"), read.has("rejected")) {
        (false, _) => Act::Call(vec![("search", json!({ "query": "both branches", "limit": 1 }))]),
        (true, false) => Act::say(answer("Ants use satellites.")),
        (true, true) => Act::say(answer("At first the ants spread over both branches.")),
    });
    let script = manual::commands("README.md");
    let documents = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/brief/documents");
    for file in script.split("cat > ").skip(1) {
        let (path, rest) = file.split_once(" <<'END'\n").expect("a here-document");
        let text = rest.split("\nEND\n").next().unwrap_or_default();
        project.place.write(path, text);
    }
    let documents = documents.to_string_lossy();
    let arguments = [
        "run",
        "researcher.md",
        "--input",
        &documents,
        "--goal",
        "How do ants find short paths?",
    ];
    project.place.run(arguments.iter().chain(&MODEL)).ok();
    check("readme", &project);
}

#[test]
fn rows() {
    let project = Project::new(|_| Act::say(json!({ "queue": "payments" })));
    template("rows", &project);
    project
        .place
        .run(
            ["run", "rows/classify.md", "--rows", "rows/tickets.csv"]
                .iter()
                .chain(&MODEL),
        )
        .ok();
    check("rows", &project);
}

#[test]
fn team() {
    let delegate = |role, task| Act::Call(vec![("delegate", json!({ "role": role, "task": task }))]);
    let project = Project::new(move |read| match () {
        () if read.has("=== tool\n") => Act::say("About 4,000 people pass by each day."),
        () if read.has("tool append_artifact") => Act::Call(vec![(
            "append_artifact",
            json!({ "name": "findings", "text": "4,000 a day." }),
        )]),
        () if read.has("You lead market") => delegate("researcher", "How many people pass by?"),
        () => delegate("market", "Is there demand?"),
    });
    template("team", &project);
    project
        .place
        .run(
            ["run", "team", "--goal", "Should we open a bakery at the station?"]
                .iter()
                .chain(&MODEL),
        )
        .ok();
    check("team", &project);
}

#[test]
fn chat() {
    let project = Project::new(|read| {
        if read.has("=== assistant") {
            return Act::say("Delft it is.");
        }
        Act::Call(vec![("remember", json!({ "name": "city", "text": "Delft" }))])
    });
    template("chat", &project);
    project
        .chat("chat/assistant.md", "I live in Delft.\nWhere do I live?\n")
        .ok();
    check("chat", &project);
}
