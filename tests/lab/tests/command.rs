//! Tests of the `anthill-lab` command line.

use std::path::Path;
use std::process::{Command, Output};

fn lab(arguments: &[&str]) -> Output {
    let output = Command::new(env!("CARGO_BIN_EXE_anthill-lab"))
        .args(arguments)
        .output();
    output.expect("the program can be started")
}

#[test]
fn experiment_reads_a_world_file_and_reports_results() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).expect("a file can be written");
        path
    };
    let as_text = |path: &Path| path.to_str().expect("it is UTF-8").to_owned();
    let world = as_text(&file(
        "world.toml",
        "nodes = 4\ntasks_per_node = 60\nseeds = 1\nloss = 0.2\n",
    ));
    let run = || {
        let output = lab(&[
            "--experiment",
            "scaling",
            "--seed",
            "7",
            "--json",
            "--world",
            &world,
        ]);
        assert!(output.status.success(), "{output:?}");
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
        report
    };
    let report = run();
    assert_eq!(report["experiment"], "scaling");
    let world = &report["world"];
    assert_eq!(
        (&world["nodes"], &world["seed"], &report["seeds"]),
        (&4.into(), &7.into(), &1.into())
    );
    for figure in ["central_over_ours", "isolated_over_ours"] {
        let value = report["figures"][figure].as_f64();
        assert!(value.is_some_and(|value| value > 0.0), "{figure}: {report}");
    }
    assert_eq!(report, run(), "the same seed is the same world");
    let wrong = as_text(&file("wrong.toml", "node = 4\n"));
    let refused = lab(&["--world", &wrong]);
    let told = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && told.contains("`nodes`"), "{told}");
}

/// The experiments that `anthill bench knowledge --experiment` is promised to accept.
const BENCH_EXPERIMENTS: [&str; 10] = [
    "scaling",
    "drift",
    "poison",
    "heterogeneity",
    "credit",
    "join",
    "real_choice",
    "retrieval",
    "merge",
    "spread",
];

/// The other flags of `anthill bench knowledge`, global ones included, except `--world`.
const BENCH_FLAGS: [&[&str]; 9] = [
    &["--seed", "18446744073709551615"],
    &["--data-dir", "data"],
    &["--config", "anthill.toml"],
    &["--log", "warn,anthill_store=debug"],
    &["--log-format", "text"],
    &["--log-format", "json"],
    &["--json"],
    &["--quiet"],
    &["-q"],
];

/// The world file is read after the flags are parsed and before any experiment runs, so its error code shows that the
/// flags were accepted.
#[test]
fn every_flag_of_bench_knowledge_is_accepted() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let missing = directory.path().join("missing.toml");
    let missing = missing.to_str().expect("it is UTF-8");
    let is_accepted = |flags: &[&str]| {
        let output = lab(&[flags, &["--world", missing]].concat());
        String::from_utf8_lossy(&output.stderr).contains("AH0101")
    };
    let experiments = BENCH_EXPERIMENTS.map(|name| ["--experiment", name]);
    assert!(is_accepted(experiments.as_flattened()));
    for flags in BENCH_FLAGS {
        assert!(is_accepted(flags), "{flags:?}");
    }
    assert!(!is_accepted(&["--experiment", "none"]));
}

#[test]
fn json_world_report_has_the_bench_knowledge_fields() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let world = directory.path().join("world.JSON");
    std::fs::write(&world, r#"{"nodes": 4, "tasks_per_node": 60, "seeds": 1}"#)
        .expect("a file can be written");
    let world = world.to_str().expect("it is UTF-8");
    let output = lab(&["--experiment", "scaling", "--json", "--world", world]);
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
    assert_eq!(report["world"]["nodes"], 4);
    for field in [
        "experiment",
        "world",
        "seeds",
        "figures",
        "errors",
        "targets",
        "series",
    ] {
        assert!(report.get(field).is_some(), "{field}: {report}");
    }
    let world_fields = "contexts strategies nodes tasks_per_node tasks_per_round fanout loss split payoff \
                        heterogeneity liars attack flip join signals seeds seed";
    for field in world_fields.split(' ') {
        assert!(report["world"].get(field).is_some(), "{field}: {report}");
    }
}

#[test]
fn an_invalid_world_exits_with_2_and_an_error_code() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    for (name, text, code) in [
        ("syntax.toml", "nodes =", "AH0102"),
        ("syntax.json", "{", "AH0102"),
        ("key.toml", "node = 4", "AH0103"),
        ("key.json", r#"{"node": 4}"#, "AH0103"),
        ("type.toml", "nodes = true", "AH0104"),
        ("range.toml", "nodes = 0", "AH0104"),
    ] {
        let world = directory.path().join(name);
        std::fs::write(&world, text).expect("a file can be written");
        let output = lab(&["--json", "--world", world.to_str().expect("it is UTF-8")]);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        let report: serde_json::Value = serde_json::from_slice(&output.stderr).expect("one JSON object");
        let error = &report["error"];
        assert_eq!(error["code"], code, "{report}");
        assert!(
            error["message"]
                .as_str()
                .is_some_and(|message| message.contains(name)),
            "{report}"
        );
        assert!(error["remedy"].is_string(), "{report}");
    }
}

#[test]
fn measurements_are_cached_in_the_data_directory() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let cache = directory.path().join("bench/compressors.json");
    std::fs::create_dir(directory.path().join("bench")).expect("a directory can be made");
    std::fs::write(&cache, "{}").expect("a file can be written");
    let data_dir = directory.path().to_str().expect("it is UTF-8");
    let output = lab(&["--experiment", "real_choice", "--json", "--data-dir", data_dir]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
    assert_eq!(report["experiment"], "real_choice");
    let why = report["left_out"].as_str().expect("the cache is invalid");
    assert!(why.contains(cache.to_str().expect("it is UTF-8")), "{why}");
}

/// Tables in the form of those that are published: two ways of calling a model, each right for one kind of call, and two
/// models that repair.
fn write_outcomes(folder: &Path) {
    let write = |name: &str, text: &str| {
        std::fs::write(folder.join(name), text).expect("a file can be written");
    };
    write(
        "bfcl_v1_models.csv",
        "model,name,base_model,mode,first_snapshot\n\
         m00,mistral-small-2402,mistral-small-2402,prompt,2024-07-06\n\
         m01,mistral-small-2402-FC,mistral-small-2402,fc,2024-07-06\n",
    );
    write("swebench_bash_models.csv", "model,name\nm00,small\nm01,large\n");
    let mut calls = "task,category,model,outcome,cost_microusd\n".to_owned();
    let mut repairs = "task,category,model,outcome,cost_usd,api_calls\n".to_owned();
    for task in 0..80 {
        let kind = ["simple", "parallel"][task % 2];
        for arm in 0..2 {
            let is_right = u8::from(arm == task % 2);
            // The cost of the first call is not known.
            let cost = if task == 0 { "" } else { "120" };
            calls.extend([format!("c{task},{kind},m0{arm},{is_right},{cost}\n")]);
            let is_solved = u8::from(arm == 1 || task % 3 == 0);
            repairs.extend([format!("r{task},{kind},m0{arm},{is_solved},0.{arm}5,9\n")]);
        }
    }
    write("bfcl_v1.csv", &calls);
    write("swebench_bash.csv", &repairs);
    write(
        "bfcl_v1_drift.csv",
        "snapshot,task,model,outcome_then\n2024-07-06,c1,m00,1\n2024-07-20,c3,m00,1\n",
    );
}

#[test]
fn replay_runs_on_recorded_outcomes_or_is_skipped() {
    let without = lab(&["--experiment", "replay"]);
    let told = String::from_utf8_lossy(&without.stdout).into_owned();
    assert!(
        without.status.success() && told.contains("skipped") && told.contains("--outcomes"),
        "{told}"
    );
    let folder = tempfile::tempdir().expect("a folder can be made");
    let path = folder.path().to_str().expect("it is UTF-8");
    let run = || lab(&["--experiment", "replay", "--json", "--outcomes", path]);
    let missed = run();
    let told = String::from_utf8_lossy(&missed.stdout).into_owned();
    assert!(told.contains("left_out") && told.contains("bfcl_v1"), "{told}");
    write_outcomes(folder.path());
    let report: serde_json::Value = serde_json::from_slice(&run().stdout).expect("one JSON object");
    let gained = report["figures"]["ways_successes_over_single_least"].as_f64();
    // Each way is right for every other one of 80 calls.
    assert!(
        gained.is_some_and(|gained| (20.0..40.0).contains(&gained)),
        "{report}"
    );
    assert_eq!(
        report["targets"]["ladder_repairs_cost_over_best_order"]["at_most"],
        1.0
    );
    // A model that was not tried on a task has not failed it.
    let repairs = folder.path().join("swebench_bash.csv");
    let text = std::fs::read_to_string(&repairs).expect("it was written");
    let (shorter, _) = text.trim_end().rsplit_once('\n').expect("it has lines");
    std::fs::write(&repairs, shorter).expect("a file can be written");
    let told = String::from_utf8_lossy(&run().stdout).into_owned();
    assert!(
        told.contains("left_out") && told.contains("every model on every task"),
        "{told}"
    );
}

/// Five processes that meet over the loopback interface, the last one when the others have learned.
#[test]
fn multi_process_fleet_completes_a_world() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let world = folder.path().join("world.toml");
    let text = "contexts = 2\ntasks_per_node = 60\njoin = { at = 30, nodes = 1 }\nseeds = 2\n";
    std::fs::write(&world, text).expect("a file can be written");
    let world = world.to_str().expect("it is UTF-8");
    let output = lab(&["--experiment", "join", "--links", "--json", "--world", world]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
    let figures = &report["figures"];
    for figure in ["regret_linked", "regret_simulated"] {
        let lost = figures[figure].as_f64();
        // 30 tasks lose 0.8 each at most.
        assert!(lost.is_some_and(|lost| (0.0..24.0).contains(&lost)), "{output:?}");
    }
}
