//! Tests of several agents that share one workspace.

use std::path::Path;

use anthill_kit::cli::Workplace;
use serde_json::{Value, json};

use super::{bash, calling, replace, with_project};
use crate::cli::workplace;
use crate::served::commands::shell;
use crate::servers::assert_has;

/// Runs two coders at once, and returns `a.txt` with their patch applied. The rule `repair` answers once.
fn run_coders(check: &str, first: &Value, second: &Value, repair: &Value) -> (Workplace, String) {
    let place = workplace().with_variable("PATH", "/usr/bin:/bin");
    place.write("project/a.txt", "one\ntwo\nthree\n");
    place.write("bundle.toml", "name = \"coders\"\n");
    let checks = json!([{ "program": ["sh", "-c", format!("cd \"$ANTHILL_WORKSPACE\"; {check}")] }]);
    place.write(
        "roles/coder.md",
        format!("---\ntools: [Edit, Bash]\nanthill:\n  input: item\n  checks: {checks}\n---\nCode.\n"),
    );
    let nodes = [
        json!({ "id": "code", "kind": "map", "role": "coder", "items": ["item first", "item second"], "review": true }),
        json!({ "id": "all", "kind": "reduce", "role": "join", "deps": ["code"] }),
    ];
    let job = json!({
        "name": "job", "goal": "Edit.", "bundle": ".", "model": "scripted/script.json", "inputs": [{ "path": "project" }],
        "workspace": true, "shape": "plan", "plan": { "nodes": nodes }, "knowledge": { "use": false },
    });
    place.write("job.json", job.to_string());
    let mut repairing = repair.clone();
    repairing["times"] = 1.into();
    let rules = [
        calling(&json!({ "prompt": "item first", "after_tool": false }), first),
        calling(&json!({ "prompt": "item second", "after_tool": false }), second),
        repairing,
        json!({ "text": "Done." }),
    ];
    place.write("script.json", json!({ "rules": rules }).to_string());
    place.run(["run", "job.json"]).ok();
    shell(&place, "cd project && git apply ../anthill-out/job/job.patch")
        .end()
        .ok();
    let merged = place.read("project/a.txt");
    (place, merged)
}

#[test]
fn conflict_returns_to_its_agent_and_keeps_other_changes() {
    let [first, second] =
        ["A", "B"].map(|name| json!([replace("one", name), bash(&format!("touch {name}"))]));
    let repair = calling(
        &json!({ "prompt": "merge_conflict" }),
        &json!([bash("sed -i '1s/$/ and more/' a.txt")]),
    );
    let (place, merged) = run_coders("true", &first, &second, &repair);
    assert!(
        ["A and more\ntwo\nthree\n", "B and more\ntwo\nthree\n"].contains(&&*merged),
        "{merged}"
    );
    assert!(place.path("project/A").exists() && place.path("project/B").exists());
    assert_has(
        &place.run(["artifact", "list", "job"]).ok(),
        &["`a.txt` (line 1)"],
    );
}

#[test]
fn checks_see_the_merged_files_and_change_none() {
    let check = "touch junk; if grep -q 1 a.txt && grep -q 3 a.txt && grep -q two a.txt; then echo clashing; exit 1; fi";
    let repair = calling(
        &json!({ "prompt": "clashing" }),
        &json!([replace("1\ntwo\n3", "1\n2\n3")]),
    );
    let (place, merged) = run_coders(
        check,
        &json!([replace("one", "1")]),
        &json!([replace("three", "3")]),
        &repair,
    );
    assert_eq!(merged, "1\n2\n3\n");
    assert!(!place.path("project/junk").exists());
}

#[test]
fn a_stalled_attempt_leaves_no_change() {
    let place = super::with_agent();
    let after_stall = json!({ "prompt": "got stuck", "after_tool": false });
    let rules = [
        calling(&after_stall, &json!([replace("two", "2")])),
        json!({ "when": { "prompt": "got stuck" }, "text": "Done." }),
        calling(&json!({}), &json!([replace("one", "1")])),
    ];
    place.write("script.json", json!({ "rules": rules }).to_string());
    super::run_agent(&place, "--workspace").ok();
    assert_has(
        &place.read("anthill-out/coder/coder.patch"),
        &["@@\n one\n-two\n+2\n"],
    );
}

#[test]
fn repeating_commands_between_edits_is_not_a_stall() {
    let place = super::with_agent();
    let round = |number| {
        let write = json!(["write_file", { "path": format!("f{number}"), "content": "" }]);
        let mut rule = calling(
            &json!({}),
            &json!([write, bash("true"), bash(":"), ["read_file", { "path": "a.txt" }]]),
        );
        rule["times"] = 1.into();
        rule
    };
    let rules: Value = (0..5).map(round).chain([json!({ "text": "Done." })]).collect();
    place.write("script.json", json!({ "rules": rules }).to_string());
    super::run_agent(&place, "--workspace").ok();
    assert_eq!(
        place
            .read("anthill-out/coder/coder.patch")
            .matches("new file")
            .count(),
        5
    );
}

#[test]
fn a_map_over_documents_skips_ignored_files() {
    let Some(place) = with_project() else { return };
    place.write("project/.gitignore", "built.txt\n");
    place.write("project/built.txt", "generated");
    place.write(
        "bundle/roles/caller.md",
        place
            .read("bundle/roles/caller.md")
            .replace("anthill:\n", "anthill:\n  input: item\n"),
    );
    place.run(["run", "job.toml"]).ok();
    let tasks = place.run(["job", "show", "calls", "--json"]).ok();
    assert!(tasks.contains("a.txt") && !tasks.contains("built.txt"), "{tasks}");
}

#[test]
fn the_example_repairs_its_project() {
    let Some(place) = with_project() else { return };
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/code-change");
    let readme = std::fs::read_to_string(example.join("README.md")).expect("the README");
    let commands: Vec<&str> = readme
        .lines()
        .filter_map(|line| line.strip_prefix("    "))
        .collect();
    let script = format!(
        "set -e; git init -q; mkdir examples; cp -R '{}' examples; test_it() (cd examples/code-change/project; python3 -B -m unittest)
         if test_it; then exit 1; fi\n{}\ntest_it",
        example.display(),
        commands.join("\n")
    );
    shell(&place, &script).end().ok();
    assert_has(
        &place.read("anthill-out/code-change/code-change.md"),
        &["three faults"],
    );
    assert_has(
        &place.run(["artifact", "list", "code-change"]).ok(),
        &["was rejected: FAIL: test_shipping"],
    );
}
