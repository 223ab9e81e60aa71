//! Tests of loading valid and invalid job files together with flags.

use std::fs;

use super::*;

/// A folder with a job file and an input.
fn folder(job: &str) -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    fs::create_dir(folder.path().join("docs")).expect("an input");
    let file = folder.path().join("job.toml");
    fs::write(&file, job).expect("a job file");
    (folder, file)
}

fn check_refused(job: &str, expected: &str) {
    let (_folder, file) = folder(job);
    let problem = load(&file, JobFlags::default()).expect_err("the job is wrong");
    let line = format!("{} {}", problem.code.id, problem.message);
    let place = file.parent().expect("a folder").display().to_string();
    assert_eq!(line.replace(&place, "."), expected);
}

#[test]
fn inputs_are_relative_to_the_job_file() {
    let (folder, file) = folder("name = \"a\"\ngoal = \"b\"\n[[inputs]]\npath = \"docs\"\n");
    let spec = load(&file, JobFlags::default()).expect("the job is right");
    let docs = folder.path().join("docs").canonicalize().expect("it exists");
    assert_eq!(spec.inputs[0].path, docs);
}

#[test]
fn flags_override_the_file() {
    let (folder, file) =
        folder("name = \"a\"\ngoal = \"b\"\n[[inputs]]\npath = \"gone\"\n[budget]\nusd = 1.0\nsteps = 9");
    let flags = JobFlags {
        rows: RowFlags::default(),
        inputs: vec![folder.path().join("docs")],
        goal: Some("c".to_owned()),
        workspace: None,
        model: Some("scripted/a".parse().expect("a model")),
        budget: vec![
            "usd=0.25".parse().expect("a limit"),
            "wall=2m".parse().expect("a limit"),
        ],
    };
    let spec = load(&file, flags).expect("the job is right");
    assert_eq!(
        (spec.model.to_string().as_str(), spec.goal.as_str()),
        ("scripted/a", "c")
    );
    assert_eq!(spec.budget.usd, Some(Usd(250_000)));
    assert_eq!(spec.budget.steps, Some(9));
    assert_eq!(spec.budget.wall, Some(Millis(120_000)));
    assert_eq!(spec.inputs.len(), 1);
}

#[test]
fn a_budget_flag_can_remove_a_limit() {
    let budget = "[budget]\nusd = 1.0\nsteps = 9\nwall = \"1m\"\n";
    let (_folder, file) = folder(&format!(
        "name = \"a\"\ngoal = \"b\"\n[[inputs]]\npath = \"docs\"\n{budget}"
    ));
    let flags = ["usd=none", "wall=none", "steps=none", "steps=4"];
    let budget: Vec<BudgetFlag> = flags.map(|flag| flag.parse().expect("a limit")).into();
    let refused = raised_limits(&budget).expect_err("a begun job keeps its limits");
    assert!(refused.message.contains("--budget usd=none"), "{refused}");
    let flags = JobFlags {
        budget,
        ..JobFlags::default()
    };
    let limits = load(&file, flags).expect("the job is right").budget;
    assert_eq!((limits.usd, limits.wall, limits.steps), (None, None, Some(4)));
}

#[test]
fn invalid_job_errors_name_the_key() {
    let head = "name = \"a\"\ngoal = \"b\"\n";
    let check = |rest: &str, expected: &str| check_refused(&format!("{head}{rest}"), expected);
    check(
        "[[inputs]]\npath = \"docs\"\n[budget]\nusd = 0",
        "AH0110 the limit on usd is zero, so no step can run",
    );
    check(
        "shape = \"plan\"",
        "AH0104 shape is `plan`, but there is no `plan`",
    );
    check("", "AH0104 inputs is empty: specify a directory or file to read");
    check(
        "[[inputs]]\npath = \"gone\"",
        "AH0105 the input `./gone` does not exist",
    );
    let missing = load(Path::new("/nowhere/job.toml"), JobFlags::default());
    assert_eq!(missing.expect_err("there is no file").code.id, "AH0101");
}

#[test]
fn an_invalid_budget_flag_is_rejected() {
    let check = |text: &str, expected: &str| {
        assert_eq!(
            text.parse::<BudgetFlag>().expect_err("the flag is wrong"),
            expected
        );
    };
    check(
        "usd",
        "expected DIMENSION=LIMIT, such as `usd=0.50` or `wall=10m`",
    );
    check(
        "token_in=5",
        "invalid budget dimension `token_in`; did you mean `tokens_in`?",
    );
    check("steps=many", "invalid count `many`: expected a whole number");
    check(
        "usd=-1",
        "invalid dollar amount `-1`: expected a value such as `0.50`",
    );
}
