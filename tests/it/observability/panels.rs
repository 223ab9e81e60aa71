//! Tests of the shipped dashboards: their queries run, as in Grafana, against a real Prometheus that scrapes working
//! daemons.
//!
//! Checking that each metric name in a panel exists is not enough. A label that no sample has, or a counter that
//! appears only with its first event, leaves the panel empty or shows a misleading 0.
//!
//! `cargo test --test it observability::workload -- --nocapture` prints what each panel shows.

mod dashboard;
mod table;
mod workloads;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use anthill_kit::cli::golden;
use anthill_kit::counterparts::missing;
use anthill_kit::prometheus::{Prometheus, Sample};
use anthill_kit::wait::{WAIT_MAX, wait_for, wait_up_to};
use dashboard::{Dashboard, Series, choices};
use serde_json::{Value, json};

use super::config;
use super::metrics::metric_names;
use super::workload::Watched;
use crate::counterparts::tool;

/// What the workload does not bring about: it has no TLS for callers. The Prometheus of the test records a value by itself, so that
/// the panel is tried that asks for it.
const INVENTED: &str = "anthill_api_certificate_end_seconds";

/// Metrics that no panel would miss, each with the reason.
const UNCHARTED: [(&str, &str); 3] = [
    (
        "anthill_supervisors_frames_total",
        "`anthill_store_frames_total` counts the same frames where they are written",
    ),
    (
        "anthill_supervisors_quarantines_total",
        "it is kept for dashboards of the first release; the job that it concerns names the task",
    ),
    (
        "anthill_tools_calls_total",
        "`anthill_actors_tool_calls_total` counts these calls among all others",
    ),
];

/// The rule that records what is invented.
fn invented() -> String {
    let rule = json!({"record": INVENTED, "expr": "vector(0.05)", "labels": {"instance": "one"}});
    json!({"groups": [{"name": "invented", "rules": [rule]}]}).to_string()
}

/// The greatest value that each line of an expression has had during the test.
fn drawn(prometheus: &Prometheus, expression: &str) -> Vec<Sample> {
    prometheus.query(&format!("max_over_time(({expression})[5m:1s])"))
}

/// Whether an expression shows what it has to for this series.
fn is_shown(prometheus: &Prometheus, series: &Series, expression: &str) -> bool {
    let samples = drawn(prometheus, expression);
    let mut values = samples.iter().map(|sample| sample.value);
    values.any(|value| value.is_finite() && (value > 0.0 || !series.is_moved))
}

/// The dashboards as text.
fn page(prometheus: &Prometheus, dashboards: &[Dashboard]) -> String {
    let mut page = String::new();
    for dashboard in dashboards {
        writeln!(page, "\n# {}", dashboard.title).expect("a text grows");
        for panel in dashboard.panels() {
            let lines = panel.series.iter().flat_map(|series| {
                let samples = drawn(prometheus, &series.filled()).into_iter();
                samples.map(move |sample| format!("{} {:.3}", series.name(&sample.labels), sample.value))
            });
            let lines: Vec<String> = lines.collect();
            writeln!(page, "{}: {}", panel.title, lines.join(", ")).expect("a text grows");
        }
    }
    page
}

/// The series that Prometheus records, each with its expression; one may name those before it.
pub(super) fn recorded(prometheus: &Prometheus) -> Vec<(String, String)> {
    let told = prometheus.ask("/api/v1/rules", &[("type", "record")]);
    let groups = told["groups"].as_array().expect("a list").iter();
    let rules = groups.flat_map(|group| group["rules"].as_array().expect("a list"));
    let text = |value: &Value| value.as_str().expect("it is a text").to_owned();
    rules
        .map(|rule| (text(&rule["name"]), text(&rule["query"])))
        .collect()
}

/// The metric to which a name belongs: a histogram is asked for by its parts.
fn whole(name: &str) -> &str {
    let parts = ["_bucket", "_sum", "_count"];
    parts
        .iter()
        .find_map(|part| name.strip_suffix(part))
        .unwrap_or(name)
}

/// An expression with other names in place of these, so that it finds nothing there; none where it has none of them.
fn without(expression: &str, gone: &BTreeSet<&str>) -> Option<String> {
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || "_:".contains(letter);
    let words = expression.split_inclusive(|letter: char| !is_of_name(letter));
    let renamed = words.map(|word| {
        let name = word.trim_end_matches(|letter: char| !is_of_name(letter));
        if gone.contains(whole(name)) {
            return word.replacen(name, "gone", 1);
        }
        word.to_owned()
    });
    let rest: String = renamed.collect();
    (rest != expression).then_some(rest)
}

/// Whether a panel would show that a metric is no longer there.
fn is_missed(prometheus: &Prometheus, series: &[&Series], metric: &str) -> bool {
    let recorded = recorded(prometheus);
    let mut gone = BTreeSet::from([metric]);
    for (name, expression) in &recorded {
        let rest = without(expression, &gone);
        if rest.is_some_and(|rest| drawn(prometheus, &rest).is_empty()) {
            gone.insert(name);
        }
    }
    series.iter().any(|series| {
        let rest = without(&series.filled(), &gone);
        rest.is_some_and(|rest| !is_shown(prometheus, series, &rest))
    })
}

#[test]
fn without_removes_a_metric_from_an_expression() {
    let gone = BTreeSet::from(["a_seconds"]);
    let left = |expression: &str| without(expression, &gone);
    let expected = "sum by (le) (rate(gone{b=\"c\"}[1m])) / a_seconds_max";
    let expression = expected.replace("gone", "a_seconds_bucket");
    assert_eq!(left(&expression).as_deref(), Some(expected));
    assert_eq!(left("b_a_seconds > a_seconds:b"), None);
}

/// A Prometheus that looks at the daemons from before their work on; none where it is not installed.
#[track_caller]
pub(super) fn watch(daemons: &Watched) -> Option<Prometheus> {
    let place = Prometheus::place()?;
    // JSON is YAML as well.
    place.write("own.yml", invented());
    let prometheus = Prometheus::watch(place, daemons.targets());
    wait_for("a look at each daemon before its work", || {
        (prometheus.query("up == 1").len() == daemons.targets().len()).then_some(())
    });
    Some(prometheus)
}

/// Demands that the panels show the work of daemons without a database, and would miss each of their metrics.
#[track_caller]
pub(super) fn demand_filled(prometheus: &Prometheus) {
    let [dashboards @ .., _, _] = table::dashboards();
    for values in choices() {
        assert!(
            !prometheus.query(&values).is_empty(),
            "nothing to choose: {values}"
        );
    }
    let others = [table::cluster(), workloads::dashboard()];
    let metrics = metric_names()
        .into_iter()
        .filter(|metric| !others.iter().any(|other| shows(other, metric)));
    assert_eq!(
        demand_shown(prometheus, &dashboards, metrics),
        UNCHARTED.map(|(metric, _)| metric),
        "give a metric its panel, or say in the list why it needs none"
    );
}

/// The same for the dashboard of a cluster.
#[track_caller]
pub(super) fn demand_cluster_filled(prometheus: &Prometheus) {
    demand_all_shown(prometheus, table::cluster());
}

/// The same for the dashboard of workloads.
#[track_caller]
pub(super) fn demand_workloads_filled(prometheus: &Prometheus) {
    demand_all_shown(prometheus, workloads::dashboard());
}

#[track_caller]
fn demand_all_shown(prometheus: &Prometheus, dashboard: Dashboard) {
    let mut metrics = metric_names();
    metrics.retain(|metric| shows(&dashboard, metric));
    assert_eq!(
        demand_shown(prometheus, &[dashboard], metrics.into_iter()),
        [""; 0]
    );
}

fn shows(dashboard: &Dashboard, metric: &str) -> bool {
    let metric = BTreeSet::from([metric]);
    let mut series = dashboard.panels().flat_map(|panel| &panel.series);
    series.any(|series| without(&series.filled(), &metric).is_some())
}

/// Demands that every series shows something, and returns those of `metrics` that no panel would miss.
#[track_caller]
fn demand_shown(
    prometheus: &Prometheus,
    dashboards: &[Dashboard],
    metrics: impl Iterator<Item = String>,
) -> Vec<String> {
    let panels = dashboards.iter().flat_map(Dashboard::panels);
    let series: Vec<&Series> = panels.flat_map(|panel| &panel.series).collect();
    let mut empty = series.clone();
    // Most is told at once, and some of it by rounds.
    wait_up_to(WAIT_MAX, || {
        empty.retain(|series| !is_shown(prometheus, series, &series.filled()));
        empty.is_empty().then_some(())
    });
    eprintln!("{}", page(prometheus, dashboards));
    let empty: Vec<String> = empty.iter().map(|series| series.filled()).collect();
    assert!(empty.is_empty(), "nothing is shown by:\n{}", empty.join("\n"));
    metrics
        .filter(|metric| !is_missed(prometheus, &series, metric))
        .collect()
}

#[test]
fn dashboard_files_match_the_table() {
    let folder = config("grafana/dashboards");
    let dashboards = table::dashboards();
    for dashboard in &dashboards {
        let json = serde_json::to_string_pretty(&dashboard.json()).expect("it is JSON");
        golden(
            &folder.join(format!("{}.json", dashboard.name)),
            &format!("{json}\n"),
        );
    }
    let files = fs::read_dir(folder).expect("they are there").count();
    assert_eq!(files, dashboards.len(), "a dashboard is gone, and its file stays");
}

#[test]
fn standard_series_are_selected_by_job() {
    let dashboards = table::dashboards();
    let panels = dashboards.iter().flat_map(Dashboard::panels);
    let all: String = panels
        .flat_map(|panel| &panel.series)
        .map(Series::filled)
        .collect();
    let selectors: Vec<&str> = all.split("process_").skip(1).collect();
    assert!(!selectors.is_empty());
    for selector in selectors {
        let labels = selector.split_once('{').map(|(_, labels)| labels);
        assert!(
            labels.is_some_and(|labels| labels.starts_with("job=\"anthill\"")),
            "{selector}"
        );
    }
}

/// Grafana itself is no package of any registry that tests use, but its makers' models of dashboards are.
#[test]
fn dashboards_match_grafanas_models() {
    let Some(python) = tool("python") else { return };
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/counterparts/dashboards.py");
    let checked = Command::new(python)
        .arg(script)
        .arg(config("grafana/dashboards"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .expect("Python runs");
    let said = String::from_utf8_lossy(&checked.stderr);
    if said.contains("ModuleNotFoundError") {
        missing("`grafana-foundation-sdk`: install tests/counterparts/requirements.txt again");
        return;
    }
    assert!(checked.status.success(), "{said}");
}
