//! Compares the main panels, on a real Prometheus, with what a mock model has counted itself.

use std::fmt::Write as _;

use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk};
use anthill_kit::prometheus::{self, Prometheus};
use anthill_kit::served::Served;
use anthill_kit::wait::{WAIT_MAX, wait_for, wait_up_to};
use serde_json::json;

use super::panels;

/// More than one batch, so that the rows run in child jobs.
const ROWS: usize = 1003;

/// The mock reports 500 tokens in and 50 out, which cost 1 and 10 dollars a million.
const DOLLARS_PER_CALL: f64 = 0.001;

const FILES: [(&str, &str); 7] = [
    (
        "team/lead.md",
        "---\nanthill: {delegates: [helper]}\n---\nYou lead.",
    ),
    (
        "team/helper.md",
        "---\ndescription: Helps.\ntools: [append_artifact, stock]\nanthill: {spread: true}\n---\nYou help.",
    ),
    (
        "team/tools/stock.toml",
        "description = \"Counts.\"\neffect = \"read\"\nprogram = [\"echo\", \"7\"]\n",
    ),
    ("chat.md", "---\ntools: []\n---\nYou chat."),
    (
        "sort/sort.md",
        "---\ntools: []\nanthill: {fields: {kind: [bug, other]}}\n---\nYou sort {{ text }}.",
    ),
    (
        "check/check.md",
        "---\ntools: []\nanthill: {output: text, checks: [{program: [\"true\"]}]}\n---\nYou are checked.",
    ),
    (
        "crash.md",
        "---\nanthill:\n  run: {program: [sh, -c, 'kill -9 $$']}\n---\n",
    ),
];

fn play(call: &Call) -> Response {
    let body = call.body().to_string();
    let asks = |calls: &[(&'static str, &'static str)]| {
        let ids = ["a", "b", "c"].into_iter();
        let asks: Vec<_> = ids
            .zip(calls)
            .map(|(id, (name, args))| ToolAsk { id, name, args })
            .collect();
        call.asks(&asks)
    };
    if !call.tool_outcomes().is_empty() {
        call.says("Done.")
    } else if body.contains("You lead.") {
        asks(&[
            ("delegate", r#"{"task": "One."}"#),
            ("delegate", r#"{"task": "Two."}"#),
        ])
    } else if body.contains("You help.") {
        asks(&[
            ("stock", "{}"),
            ("append_artifact", r#"{"name": "log", "text": "Seen."}"#),
            ("invented", "{}"),
        ])
    } else if body.contains("You sort") {
        call.says(r#"{"kind": "bug"}"#)
    } else {
        call.says("Hello.")
    }
}

/// Runs a team with two child jobs, a checked job, a job that crashes, two turns and three endpoint calls.
fn work(served: &Served, model: &str, round: usize) {
    for bundle in ["team", "check"] {
        let goal = format!("Round {round}.");
        served
            .place
            .run(["run", bundle, "--goal", &goal, "--model", model])
            .ok();
    }
    served
        .place
        .run(["run", "crash.md", "--goal", "Crash.", "--model", model]);
    let job = json!({ "name": "chat", "bundle": "chat", "model": model });
    for _ in 0..2 {
        let message = json!({ "text": "Hi.", "settings": { "job": job } });
        let sent = served.admin(("POST", "/v1/conversations/ada/messages"), Some(&message));
        assert_eq!(sent.status, 200, "{}", sent.text());
        wait_for("the reply", || {
            (served.admin(("GET", "/v1/conversations/ada"), None).json()["pending"] == 0).then_some(())
        });
    }
    for _ in 0..3 {
        let request = json!({ "model": model, "messages": [{ "role": "user", "content": "Plain." }] });
        let reply = served.admin(("POST", "/v1/chat/completions"), Some(&request));
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
}

/// Returns a shipped panel's first query with its recording rules inlined, and each increase replaced by the counter itself.
/// Prometheus extrapolates increases, whereas the counters of a new daemon are exact.
fn exact_query(prometheus: &Prometheus, dashboard: &str, title: &str) -> String {
    let panel = prometheus::panels(dashboard, ".+")
        .into_iter()
        .find(|panel| panel.title == title);
    let mut query = panel
        .unwrap_or_else(|| panic!("no panel `{title}`"))
        .expressions
        .remove(0);
    for (name, rule) in panels::recorded(prometheus).iter().rev() {
        while let Some((before, after)) = query.split_once(name.as_str()) {
            let (selector, after) = after
                .strip_prefix('{')
                .and_then(|rest| rest.split_once('}'))
                .unwrap_or(("", after));
            // A selector cannot follow an expression, so filter by the only label that these panels select on.
            let filter = if selector.contains("status") {
                format!("and on (tenant, status) anthill_supervisors_job_runs_total{{{selector}}}")
            } else {
                String::new()
            };
            query = format!("{before}(({rule}) {filter}){after}");
        }
    }
    // Multiplying drops the metric's name, as these functions do.
    let query = ["increase(", "rate("]
        .iter()
        .fold(query, |query, function| query.replace(function, "(1 * "));
    ["[1h]", "[1m]", "60 * "]
        .iter()
        .fold(query, |query, part| query.replace(part, ""))
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn panels_agree_with_the_models_own_books() {
    let Some(place) = Prometheus::place() else { return };
    let model = ModelServer::start(play);
    let workplace = crate::cli::workplace();
    for (path, text) in FILES {
        workplace.write(path, text);
    }
    let table = (0..ROWS).fold("text\n".to_owned(), |mut table, row| {
        writeln!(table, "ticket {row}").expect("a text grows");
        table
    });
    workplace.write("tickets.csv", table);
    let settings = "[knowledge]\ncontrol_share = 0.0\n[serve.bundles]\nchat = \"chat.md\"\n";
    let served = Served::start_in(workplace, &model.config(Protocol::Openai, settings));
    let prometheus = Prometheus::watch(place, [("one", served.health.as_str())]);
    // A rate needs a sample from before the event, and the series of durations start with their first one.
    for round in 0..2 {
        work(&served, "fake/m", round);
        let turns = format!(
            "anthill_supervisors_response_seconds_count{{kind=\"turn\"}} >= {}",
            2 * round + 2
        );
        wait_for("a scrape", || prometheus.query(&turns).pop());
    }
    served
        .place
        .run(["run", "sort", "--rows", "tickets.csv", "--model", "fake/m"])
        .ok();

    let books = expected_values(&model.calls());
    let mut wrong = Vec::new();
    wait_up_to(WAIT_MAX, || {
        wrong.clear();
        for (panel, expected) in &books {
            let shown = panel_value(&prometheus, panel);
            if shown.is_none_or(|shown| (shown - expected).abs() > 1e-6) {
                wrong.push(format!("{panel}: {shown:?}, not {expected}"));
            }
        }
        wrong.is_empty().then_some(())
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
    panels::demand_workloads_filled(&prometheus);
}

/// Returns the sum of the series of `DASHBOARD/TITLE/VALUE..` that have all those label values.
fn panel_value(prometheus: &Prometheus, path: &str) -> Option<f64> {
    let path: Vec<_> = path.split('/').collect();
    let mut samples = prometheus.query(&exact_query(prometheus, path[0], path[1]));
    samples.retain(|sample| {
        path[2..]
            .iter()
            .all(|wanted| sample.labels.values().any(|value| value == wanted))
    });
    samples
        .iter()
        .map(|sample| sample.value)
        .reduce(|sum, value| sum + value)
}

/// Derives what each panel must show from the requests that the model has received.
fn expected_values(calls: &[Call]) -> Vec<(&'static str, f64)> {
    let count = |text: &str| {
        calls
            .iter()
            .filter(|call| call.body().to_string().contains(text))
            .count()
    };
    assert_eq!(
        ["You chat.", "Plain.", "You help.", "You sort"].map(count),
        [4, 6, 8, ROWS]
    );
    let count = |text| count(text) as f64;
    let all = calls.len() as f64;
    let turns = count("You chat.");
    let plain = count("Plain.");
    let helpers = count("You help.") / 2.0;
    let successes = count("You lead.") / 2.0 + count("You are checked.") + turns + 1.0;
    // The two jobs that crash make no call, and each restarts its agent twice.
    let crashes = 2.0;
    vec![
        ("fleet/Successes per hour", successes),
        ("fleet/Success rate", successes / (successes + crashes)),
        (
            "fleet/Cost per success",
            (all - plain) * DOLLARS_PER_CALL / successes,
        ),
        ("fleet/Cost per hour", all * DOLLARS_PER_CALL),
        ("fleet/Open jobs/running", 0.0),
        ("providers/Requests", all),
        ("providers/Tokens/out", all * 50.0),
        ("providers/Calls/delegate/ok", helpers),
        ("providers/Calls/append_artifact/ok", helpers),
        ("providers/Calls/other/failed", helpers),
        ("providers/Calls", 4.0 * helpers),
        ("workloads/Restarted agents per hour", 2.0 * crashes),
        ("workloads/Subtasks per hour/succeeded", helpers),
        ("workloads/Rows per hour/succeeded", count("You sort")),
        ("workloads/Messages per hour/succeeded", turns),
        ("workloads/Endpoint calls per hour", plain),
        ("workloads/Endpoint cost per hour", plain * DOLLARS_PER_CALL),
    ]
}
