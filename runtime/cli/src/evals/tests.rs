//! Tests of loading eval files.

use serde_json::json;

use super::*;
use crate::config::Config;

/// A bundle with a role and these evals.
fn bundle(evals: &[(&str, &str)]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let role = "---\nname: one\nanthill:\n  input: none\n  run: {program: [cat], speaks: text}\n---\n";
    let files = [
        ("bundle.toml", "name = \"own\"\n"),
        ("roles/one.md", role),
        (
            "job.toml",
            "name = \"job\"\ngoal = \"Go.\"\n[budget]\nusd = 1.0\nsteps = 9\n",
        ),
    ];
    for (path, text) in files.iter().chain(evals) {
        let path = folder.path().join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be made");
        fs::write(path, text).expect("it can be written");
    }
    folder
}

#[test]
fn an_evals_job_is_inline_or_a_file() {
    let folder = bundle(&[
        (
            "evals/file.toml",
            "job = \"job.toml\"\ntrouble = []\n[budget]\nsteps = 5\n",
        ),
        ("evals/own.toml", "[job]\nname = \"own\"\ngoal = \"Stay.\"\n"),
        ("evals/own/a.md", "a document"),
    ]);
    let evals = load_evals(folder.path(), folder.path(), None).expect("they are right");
    let told: Vec<(&str, &str, usize)> = evals
        .iter()
        .map(|eval| (&*eval.name, &*eval.job.goal, eval.eval.trouble.len()))
        .collect();
    assert_eq!(
        told,
        [("file", "Go.", 0), ("own", "Stay.", TroubleKind::ALL.len())]
    );
    let job = &evals[0].job;
    assert_eq!(job.budget.steps, Some(5), "the eval goes above the job");
    assert!(job.budget.usd.is_some(), "and leaves the rest as it is");
    assert_eq!(job.work.workers_max, 1);
    assert_eq!(job.bundle, Some(BundleRef::Folder(folder.path().to_owned())));
    let only = load_evals(folder.path(), folder.path(), Some("own")).expect("it is right");
    assert_eq!(only.len(), 1);
}

/// Each trouble of an eval that does not even pass by itself once counted as a further failure of its bundle.
#[tokio::test]
async fn a_skipped_run_neither_passes_nor_fails() {
    let folder = bundle(&[("evals/file.toml", "job = \"job.toml\"\n")]);
    let evals = load_evals(folder.path(), folder.path(), None).expect("it is right");
    // The run without trouble has not passed, for there was none.
    let mut matrix = EvalRunner::new(&evals[0], 1);
    for trouble in TroubleKind::ALL {
        let run = matrix.run(&Config::default(), Some(trouble)).await;
        let run = run.expect("no job is begun").expect("nothing stops it");
        assert_eq!((run.passed, run.attempts), (None, 0), "{run:?}");
        assert!(run.why[0].starts_with("skipped"), "{run:?}");
    }
}

#[test]
fn eval_errors_include_their_location() {
    let check = |text: &str, expected: &str| {
        let folder = bundle(&[("evals/a.toml", text)]);
        let problem = load_evals(folder.path(), folder.path(), None).expect_err("it is wrong");
        let told = problem.message.replace(&folder.path().display().to_string(), ".");
        assert!(told.contains(expected), "expected `{expected}` in {told}");
    };
    let job = "job = \"job.toml\"\n";
    let misspelt = "[job]\nname = \"a\"\ngaol = \"b\"\n";
    check(misspelt, "./evals/a.toml:3:1: ");
    check(misspelt, "unknown key `gaol` in `job`; did you mean `goal`?");
    check("job = 3\n", "expected a job, or the path of a job file");
    check("job = \"gone.toml\"\n", "./gone.toml");
    check(
        &format!("{job}trouble = [\"time_out\"]\n"),
        "did you mean `timeout`?",
    );
    let condition = |condition: &str| format!("{job}[expect]\nresult = [{condition}]\n");
    check(
        &condition("{at = \"/a\"}"),
        "`expect.result`, condition 1: specify exactly one of",
    );
    check(&condition("{at = \"a\", is = 1}"), "which starts with `/`");
    check(&condition("{of = \"a\", is = 1}"), "remove `of`");
    let none = bundle(&[]);
    let problem = load_evals(none.path(), none.path(), None).expect_err("there are none");
    assert!(problem.message.contains("has no evals"), "{problem}");
    let folder = bundle(&[("evals/notes.toml", job)]);
    let problem = load_evals(folder.path(), folder.path(), Some("note")).expect_err("there is none");
    assert!(problem.message.contains("did you mean `notes`?"), "{problem}");
}

#[test]
fn the_schema_takes_a_path_or_a_job() {
    let schema = serde_json::to_value(schemars::schema_for!(Eval)).expect("plain data");
    let contract = anthill_bundle::Contract::new("eval", Arc::new(schema)).expect("a schema");
    assert!(contract.is_valid(&json!({ "job": "job.toml" })));
    assert!(contract.is_valid(&json!({ "job": { "name": "a", "goal": "b" }, "trouble": ["timeout"] })));
    assert!(!contract.is_valid(&json!({ "job": { "name": "a" } })));
}
