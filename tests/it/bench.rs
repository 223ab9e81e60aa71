//! The `bench` commands print their statistics as JSON and leave no files behind.

use std::time::Duration;

use anthill_kit::extent::check_speed;
use anthill_kit::wait::wait_for;
use serde_json::Value;

use crate::cli::workplace;

/// Returns a figure, or the median of a figure with a spread.
#[track_caller]
fn figure(figures: &Value, name: &str) -> f64 {
    let value = figures[name].get("median").unwrap_or(&figures[name]);
    value
        .as_f64()
        .unwrap_or_else(|| panic!("no `{name}` in {figures}"))
}

/// Asserts the exact amounts of work that a bench reports.
#[track_caller]
fn check_counts(figures: &Value, counts: &[(&str, u64)]) {
    for (name, count) in counts {
        assert_eq!(figures[name], *count, "`{name}` in {figures}");
    }
}

/// Asserts that the first figure is the quotient of the other two, as it must be after a single repetition.
#[track_caller]
fn check_ratio(figures: &Value, names: [&str; 3]) {
    let [ratio, measured, baseline] = names.map(|name| figure(figures, name));
    assert!(measured > 0.0 && baseline > 0.0, "{names:?} in {figures}");
    assert!(
        (ratio * baseline / measured - 1.0).abs() < 1e-9,
        "{names:?} in {figures}"
    );
}

/// Asserts that no figure is greater than the next.
#[track_caller]
fn check_order(figures: &Value, names: &[&str]) {
    let values: Vec<f64> = names.iter().map(|name| figure(figures, name)).collect();
    assert!(values[0] > 0.0 && values.is_sorted(), "{names:?} in {figures}");
}

#[test]
fn benches_report_rates_against_their_baseline() {
    let place = workplace();
    let arguments = ["--n", "20", "--repetitions", "1", "--parallel", "4", "--json"];
    for (bench, unit) in [("fanout", "task"), ("lifecycle", "job")] {
        let figures = place.run(["bench", bench].into_iter().chain(arguments)).json();
        assert_eq!(figures["bench"], bench);
        check_counts(&figures, &[("n", 20), ("repetitions", 1), ("parallel", 4)]);
        let rate = format!("{unit}s_per_second");
        check_ratio(&figures, ["ratio_to_floor", &rate, &format!("floor_{rate}")]);
        let [p50, p99] = ["p50", "p99"].map(|rank| figure(&figures, &format!("{unit}_ms_{rank}")));
        assert!(p50 <= p99, "{figures}");
    }
}

#[test]
fn program_bench_compares_with_bare_processes() {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let place = workplace().with_variable("PATH", &path.to_string_lossy());
    let arguments = ["--n", "12", "--repetitions", "1", "--parallel", "4", "--json"];
    let figures = place
        .run(["bench", "programs"].into_iter().chain(arguments))
        .json();
    check_counts(&figures, &[("n", 12), ("repetitions", 1), ("parallel", 4)]);
    check_ratio(
        &figures,
        ["ratio_to_bare", "starts_per_second", "bare_per_second"],
    );
    check_ratio(
        &figures,
        ["confined_to_bare", "confined_per_second", "bare_per_second"],
    );
}

#[test]
fn a_write_takes_one_frame_more_than_a_read() {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let place = workplace().with_variable("PATH", &path.to_string_lossy());
    let arguments = ["--n=30", "--repetitions=1", "--waiting=5", "--json"];
    let figures = place
        .run(["bench", "effects"].into_iter().chain(arguments))
        .json();
    check_counts(&figures, &[("n", 30), ("rules", 100), ("waiting", 5)]);
    let [read, write] = ["frames_per_read", "frames_per_write"].map(|name| figure(&figures, name));
    assert_eq!((write - read).round().to_string(), "1", "{figures}");
}

#[test]
fn agents_bench_compares_with_a_bare_client() {
    let place = workplace();
    let figures = place
        .run(["bench", "agents", "--agents", "4", "--repetitions", "1", "--json"])
        .json();
    check_counts(
        &figures,
        &[("n", 4), ("repetitions", 1), ("calls", 5), ("latency_ms", 20)],
    );
    check_ratio(&figures, ["ratio_of_p50", "ms_p50", "bare_ms_p50"]);
    // Five answers that take 20 ms each.
    for name in ["ms_p50", "bare_ms_p50"] {
        assert!(figure(&figures, name) > 99.0, "{name}: {figures}");
    }
}

#[test]
fn daemon_is_compared_with_an_embedded_node() {
    let place = workplace();
    let parts = ["--agents", "3", "--watchers", "40", "--open-jobs", "10"];
    let usual = ["--n", "200", "--repetitions", "1", "--parallel", "4", "--json"];
    let figures = place
        .run(["bench", "serve"].into_iter().chain(parts).chain(usual))
        .json();
    let [start, tasks, agents, watchers] =
        ["start", "tasks", "agents", "watchers"].map(|part| &figures[part]);
    check_counts(start, &[("open_jobs", 10)]);
    check_order(&start["ready_ms_with_open_jobs"], &["min", "median", "max"]);
    check_counts(tasks, &[("n", 200), ("parallel", 4)]);
    check_order(&tasks["ratio_to_embedded"], &["low", "median", "high"]);
    check_counts(agents, &[("agents", 3)]);
    // Five answers that take 20 ms each.
    for name in ["run_ms_p50", "embedded_run_ms_p50"] {
        assert!(figure(agents, name) > 99.0, "{name}: {figures}");
    }
    check_counts(
        watchers,
        &[("clients", 40), ("events_missed", 0), ("events_repeated", 0)],
    );
    assert_ne!(watchers["events_for_each"], 0);
    check_ratio(
        watchers,
        [
            "ratio_to_unwatched",
            "watched_tasks_per_second",
            "unwatched_tasks_per_second",
        ],
    );
}

#[test]
fn watched_bench_compares_with_telemetry_off() {
    let place = workplace();
    let few = ["--n", "20", "--agents", "3", "--repetitions", "1", "--json"];
    let figures = place.run(["bench", "watched"].into_iter().chain(few)).json();
    check_counts(&figures, &[("tasks", 5 * 20), ("agents", 3)]);
    check_order(&figures["cpu_us_per_task"], &["min", "median", "max"]);
    for ratio in ["cpu_ratio_of_tasks", "cpu_ratio_of_runs"] {
        check_order(&figures[ratio], &["low", "median", "high"]);
    }
    // Three turns with two watched measurements each, of five jobs with tasks and of three with agents. Each job has a span.
    assert!(figure(&figures, "spans") >= 48.0, "{figures}");
}

/// Each outcome has to come to every node, also past lost messages: else there are no figures.
#[test]
fn gossip_bench_compares_with_plain_connections() {
    let place = workplace();
    let figures = place
        .run(["bench", "gossip", "--nodes", "3", "--n", "4", "--json"])
        .json();
    check_counts(&figures, &[("nodes", 3), ("n", 4)]);
    check_order(&figures, &["floor_ms", "floor_ms_p99"]);
    check_order(&figures["durable_ms"], &["min", "median", "max"]);
    // A fact has a signature of 64 bytes, and a run leaves several.
    for (name, least) in [("message_bytes", 200.0), ("idle_bytes_per_second", 100.0)] {
        assert!(figure(&figures, name) > least, "{name}: {figures}");
    }
    assert_eq!(figures["kept_on"], "disk");
    let visible = Duration::from_secs_f64(figure(&figures, "visible_ms") / 1e3);
    check_speed("reaching every node", visible, Duration::from_secs(1));
}

#[test]
fn idle_agents_are_measured_in_separate_processes() {
    let place = workplace();
    let figures = place.run(["bench", "idle", "--agents", "400", "--json"]).json();
    let row = &figures["rows"][0];
    assert_eq!(row["agents"], 400);
    assert!(
        row["bytes_per_agent"].as_f64().is_some_and(f64::is_finite),
        "{figures}"
    );
    let left: Vec<_> = std::fs::read_dir(place.path("."))
        .expect("the folder can be listed")
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with("anthill-bench"))
        .collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn daemon_with_signals_is_compared_with_an_empty_one() {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let place = workplace().with_variable("PATH", &path.to_string_lossy());
    let command = "bench daemon --signals 40 --same-scope --n 6 --repetitions 1 --json";
    let figures = place.run(command.split(' ')).json();
    check_counts(&figures, &[("signals", 40), ("n", 6), ("repetitions", 1)]);
    check_ratio(
        &figures,
        ["ratio_to_empty", "cpu_ms_per_job", "empty_cpu_ms_per_job"],
    );
    for name in ["exposures", "memory_mib", "stats_ms", "query_ms", "list_ms"] {
        assert!(figure(&figures, name) > 0.0, "{name}: {figures}");
    }
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn mcp_bench_compares_with_built_in_tools() {
    let figures = workplace()
        .run("bench mcp --n 5 --repetitions 1 --json".split(' '))
        .json();
    check_counts(&figures, &[("n", 5)]);
    check_ratio(
        &figures,
        ["ratio_to_built_in", "cpu_ms_per_call", "built_in_cpu_ms_per_call"],
    );
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "slow: run by .ci/long"]
fn workspace_bench_compares_with_a_plain_copy() {
    let figures = workplace()
        .run("bench workspace --n 30 --repetitions 1 --json".split(' '))
        .json();
    check_counts(&figures, &[("n", 30)]);
    check_ratio(&figures, ["ratio_to_copy", "job_ms", "copy_ms"]);
    let bytes = figures["version_bytes"].as_u64().expect("a size");
    assert!((4000..5000).contains(&bytes), "a version holds one file: {bytes}");
}

#[test]
fn recall_bench_compares_with_an_empty_daemon() {
    let command = "bench recall --signals 40 --same-scope --n 30 --rate 500 --repetitions 1 --json";
    let figures = workplace().run(command.split(' ')).json();
    check_counts(&figures, &[("signals", 40), ("n", 30), ("rate", 500)]);
    assert!(figure(&figures, "recalls_per_second") > 0.0, "{figures}");
    check_order(&figures, &["recall_ms_p50", "recall_ms_p99"]);
    check_ratio(
        &figures,
        [
            "ratio_to_empty",
            "outcomes_per_second",
            "empty_outcomes_per_second",
        ],
    );
    assert!(figure(&figures, "lessons_per_recall") > 0.0, "{figures}");
}

#[test]
fn an_interrupted_daemon_bench_leaves_nothing_behind() {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let place = workplace().with_variable("PATH", &path.to_string_lossy());
    let missing = place.run(["bench", "daemon", "--program", "missing"]);
    assert_eq!(missing.exit(), Some(2));
    let bench = place.launch(["bench", "daemon", "--signals", "0", "--n", "10000"]);
    let folder = wait_for("both daemons", || {
        let mut entries = std::fs::read_dir(place.path("")).ok()?.flatten();
        entries.find(|entry| entry.path().join("learned/anthill.sock").exists())
    });
    bench.interrupt();
    assert_eq!(bench.end().exit(), Some(130));
    assert!(!folder.path().exists());
}
