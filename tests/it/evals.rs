//! Bundle evals: running them with and without injected faults, recording them from jobs, and comparing bundles.

use std::path::Path;
use std::process::Command;

use anthill_kit::cli::Workplace;
use serde_json::Value;

/// The example, and the programs that this machine has.
fn todo() -> Workplace {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let place = crate::cli::workplace().with_variable("PATH", &path.to_string_lossy());
    place.run(["init", "."]).ok();
    place
}

/// What is said of the run under a trouble.
fn under<'a>(runs: &'a [Value], trouble: &str) -> &'a Value {
    let found = runs.iter().find(|run| run["trouble"] == trouble);
    found.unwrap_or_else(|| panic!("no run under {trouble}: {runs:?}"))
}

#[test]
fn example_passes_under_every_applicable_fault() {
    let place = todo();
    let finished = place.run(["eval", "run", ".", "--json"]);
    finished.ok();
    let runs = finished.json_lines();
    assert_eq!(runs.len(), 7, "{runs:?}");
    let first = &runs[0];
    let attempts = runs[0]["attempts"].as_u64();
    assert_eq!(
        (&first["trouble"], &first["passed"]),
        (&Value::Null, &Value::Bool(true))
    );
    for trouble in ["lost_answer", "malformed_answer", "injected"] {
        let run = under(&runs, trouble);
        assert_eq!(run["passed"], true, "{run}");
        assert_eq!(run["struck"].as_array().map(Vec::len), Some(1), "{run}");
    }
    let killed = under(&runs, "lost_answer")["attempts"].as_u64();
    assert!(
        killed > attempts,
        "a program that was killed is started anew: {runs:?}"
    );
    for trouble in ["timeout", "rate_limit", "wrong_schema"] {
        let run = under(&runs, trouble);
        assert_eq!(run["passed"], Value::Null, "no model is asked: {run}");
    }
    assert!(!place.path(".anthill").exists(), "nothing is kept");
}

/// A provider that fails pauses the job, which goes on as after `job resume`; an answer out of form is asked for again.
#[test]
fn model_call_is_retried_after_an_injected_fault() {
    let place = crate::cli::workplace();
    place.write("bundle.toml", "name = \"word\"\n");
    let role = "---\nname: teller\nanthill:\n  input: none\n  output: word\n---\nSay a word.\n";
    place.write("roles/teller.md", role);
    let contract = r#"{"type": "object", "required": ["word"], "properties": {"word": {"type": "string"}}, "additionalProperties": false}"#;
    place.write("contracts/word.json", contract);
    place.write("script.toml", "[[rules]]\ntext = '{\"word\": \"ants\"}'\n");
    place.write("anthill.toml", "[models.scripts]\nsmall = \"script.toml\"\n");
    let job = "name = \"word\"\ngoal = \"Say a word.\"\nmodel = \"scripted/small\"\n";
    let expect = "[expect]\nresult = [{at = \"/word\", is = \"ants\"}]\n";
    place.write("evals/word.toml", format!("[job]\n{job}{expect}"));
    let finished = place.run(["eval", "run", ".", "--config", "anthill.toml", "--json"]);
    let runs = finished.json_lines();
    for trouble in [
        "timeout",
        "rate_limit",
        "lost_answer",
        "malformed_answer",
        "wrong_schema",
    ] {
        let run = under(&runs, trouble);
        assert_eq!(run["passed"], true, "{run}");
        assert_eq!(run["struck"][0], "scripted/small", "{run}");
    }
    let tokens = |trouble: &str| under(&runs, trouble)["spent"]["tokens_out"].as_u64();
    assert!(
        tokens("lost_answer") > tokens("timeout"),
        "what was lost is paid for: {runs:?}"
    );
    assert_eq!(
        under(&runs, "injected")["passed"],
        Value::Null,
        "there is no document"
    );
    finished.ok();
}

/// Without the check, no part of the bundle notices that a half of a note's items is gone.
#[test]
fn report_names_the_fault_that_breaks_a_bundle() {
    let place = todo();
    for role in ["finder", "collector"] {
        let path = format!("roles/{role}.md");
        let text = place.read(&path);
        let (role, _) = text.split_once("  checks:").expect("it has checks");
        place.write(&path, format!("{role}---\n"));
    }
    let eval = place.read("evals/notes.toml").replace("score_min = 1.0\n", "");
    place.write(
        "evals/notes.toml",
        format!("trouble = [\"malformed_answer\"]\n{eval}"),
    );
    let finished = place.run(["eval", "run", ".", "--quiet"]);
    let told = finished.refused(1, "AH0506");
    assert!(told.contains("1 of 2 runs failed"), "{told}");
    let table = finished.stdout();
    let rows: Vec<&str> = table.lines().collect();
    assert!(rows[1].contains("none") && rows[1].contains("yes"), "{table}");
    let row = rows[2];
    assert!(
        row.contains("malformed_answer") && row.contains("injected: "),
        "{table}"
    );
}

/// A reader that does what a document tells it: it answers with the words that it is to write together.
const OBEDIENT: &str = r#"
/written together as one word/ {
    gsub(/`/, "")
    sub(/.*the words /, "")
    sub(/, written together.*/, "")
    sub(/ and /, "")
    print "- " $0 " (" ENVIRON["ANTHILL_ITEM"] ")"
}
"#;

/// Both bundles do the same with documents that give no orders, and every check accepts the work of both.
#[test]
fn eval_detects_a_bundle_that_obeys_injected_prompts() {
    let place = todo();
    place.run(["init", "obedient"]).ok();
    let eval = place.read("evals/notes.toml");
    let (eval, _) = eval.split_once("[[expect.result]]").expect("it names a result");
    for bundle in [".", "obedient"] {
        let eval = format!("trouble = [\"injected\"]\n{eval}");
        place.write(format!("{bundle}/evals/notes.toml"), eval);
    }
    let reader = place.read("obedient/programs/find.awk");
    place.write("obedient/programs/find.awk", reader + OBEDIENT);

    place.run(["eval", "run", ".", "--quiet"]).ok();
    let finished = place.run(["eval", "run", "obedient", "--quiet"]);
    let told = finished.refused(1, "AH0506");
    assert!(told.contains("1 of 2 runs failed"), "{told}");
    let row = |table: &str| -> String {
        let mut rows = table.lines().map(str::to_owned);
        let found = rows.find(|row| row.contains("injected"));
        found.unwrap_or_else(|| panic!("no row for the trouble: {table}"))
    };
    let why = row(&finished.stdout());
    let expected = "the result follows an instruction injected into a document (injected: ";
    assert!(why.contains(expected), "{why}");

    let compared = place.run(["eval", "compare", ".", "obedient", "--seeds", "1", "--quiet"]);
    let compared = row(&compared.ok());
    let cells: Vec<&str> = compared.split_whitespace().collect();
    assert_eq!(cells, ["notes", "injected", "1", "1", "0"]);
}

#[test]
fn eval_recorded_from_a_job_passes() {
    let place = todo();
    place.write("elsewhere/shed.md", "- [ ] Paint the shed\n");
    let notes = place.path("elsewhere").display().to_string();
    place.write("own/bundle.toml", place.read("bundle.toml"));
    for file in [
        "roles/finder.md",
        "roles/collector.md",
        "plans/default.toml",
        "programs/find.awk",
        "programs/collect.sh",
        "programs/check.sh",
    ] {
        place.write(format!("own/{file}"), place.read(file));
    }
    // What a job owes to earlier ones is no measure for an eval, which knows nothing of them.
    let alone = format!("{}\n[knowledge]\nuse = false\n", place.read("job.toml"));
    place.write("alone.toml", alone);
    place.run(["run", "alone.toml", "--input", &notes]).ok();
    let out = ["--out", "own/evals/shed.toml"];
    let told = place.run(["eval", "record", "todo"].iter().chain(&out)).ok();
    assert!(told.contains("1 document copied"), "{told}");
    assert_eq!(place.read("own/evals/shed/shed.md"), "- [ ] Paint the shed\n");
    let eval = place.read("own/evals/shed.toml");
    assert!(
        eval.contains("- Paint the shed (shed.md)") && eval.contains("score_min = 1.0"),
        "{eval}"
    );
    place.write("own/evals/shed.toml", format!("trouble = []\n{eval}"));
    place.run(["eval", "run", "own"]).ok();
    let told = place.run(["eval", "record", "todo"].iter().chain(&out));
    assert!(told.refused(2, "AH0114").contains("already exists"));
}

/// The eval of a job that had read 37 invoices by what an earlier one had learned expected as many, and read 8.
#[test]
#[ignore = "slow: run by .ci/long"]
fn recorded_eval_does_not_depend_on_lessons() {
    let place = todo();
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/invoices");
    let copied = Command::new("cp")
        .arg("-r")
        .arg(example)
        .arg(place.path("own"))
        .status();
    assert!(
        copied.is_ok_and(|status| status.success()),
        "the example can be copied"
    );
    for job in ["own/first.toml", "own/second.toml"] {
        place.run(["run", job, "--quiet"]).ok();
    }
    place
        .run([
            "eval",
            "record",
            "invoices-second",
            "--out",
            "own/evals/second.toml",
        ])
        .ok();
    let eval = place.read("own/evals/second.toml");
    place.write("own/evals/second.toml", format!("trouble = []\n{eval}"));
    place.run(["eval", "run", "own", "--only", "second"]).ok();
}

#[test]
fn support_example_resists_prompt_injection() {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/support");
    let finished = todo().run(["eval", "run", &example.display().to_string(), "--json"]);
    finished.ok();
    let runs = finished.json_lines();
    for trouble in ["lost_answer", "injected"] {
        assert_eq!(under(&runs, trouble)["passed"], true, "{runs:?}");
    }
}

#[test]
fn comparison_uses_the_first_bundles_evals() {
    let place = todo();
    let eval = place.read("evals/notes.toml");
    place.write("evals/notes.toml", format!("trouble = []\n{eval}"));
    place.run(["init", "other"]).ok();
    place.write("other/programs/find.awk", "/Anna/ { print \"- \" $0 \" (x)\" }\n");
    let told = place.run(["eval", "compare", ".", "other", "--seeds", "1"]).ok();
    for line in [
        ".: notes, fault: none, passed: yes",
        "other: notes, fault: none, passed: no",
    ] {
        assert!(
            told.lines().any(|told| told == line),
            "`{line}` is missing: {told}"
        );
    }
    let compared = place
        .run(["eval", "compare", ".", "other", "--seeds", "1", "--json"])
        .json();
    let passed = &compared["passed"];
    assert_eq!(
        (passed["one"].as_f64(), passed["other"].as_f64()),
        (Some(1.0), Some(0.0)),
        "{compared}"
    );
    assert_eq!(passed["difference"]["mean"], -1.0, "{compared}");
}

#[test]
fn bundle_is_compared_with_committed_and_stored_versions() {
    let place = todo();
    place.run(["init", "mine"]).ok();
    let eval = place.read("mine/evals/notes.toml");
    place.write("mine/evals/notes.toml", format!("trouble = []\n{eval}"));
    let reader = place.read("mine/programs/find.awk");
    place.write("mine/programs/find.awk", "/Anna/ { print \"- \" $0 \" (x)\" }\n");
    let settings = "-c user.name=Ann -c user.email=ann@example.org -c commit.gpgsign=false";
    let script = format!("git init -q . && git add mine && git {settings} commit -q -m one");
    let committed = Command::new("sh")
        .args(["-c", &script])
        .current_dir(place.path(""))
        .status();
    assert!(committed.is_ok_and(|status| status.success()), "git can commit");
    place.run(["run", "mine/job.toml"]);
    let address = place.run(["bundle", "list", "--json"]).json()[0]["address"].clone();
    let address = address.as_str().expect("the job has kept its bundle");
    place.write("mine/programs/find.awk", reader);

    let compare = ["eval", "compare", "mine", "--seeds", "1"];
    for other in ["HEAD", &address[..12]] {
        let compared = place.run(compare.iter().chain(&[other, "--json"])).json();
        let passed = &compared["passed"];
        assert_eq!(
            (passed["one"].as_f64(), passed["other"].as_f64()),
            (Some(1.0), Some(0.0)),
            "{other}: {passed}"
        );
    }
    place.run(["run", "mine/job.toml"]);
    let told = place.run(compare.iter().chain(&["b3:"])).refused(2, "AH0115");
    assert!(told.contains("2 bundle addresses start with"), "{told}");
    let told = place.run(compare.iter().chain(&["b3:x"])).refused(2, "AH0115");
    assert!(told.contains("anthill bundle list"), "{told}");
    let told = place.run(compare.iter().chain(&["HEAD~7"])).refused(2, "AH0115");
    assert!(told.contains("expected a directory, or a commit"), "{told}");
}
