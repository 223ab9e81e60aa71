//! Checks that alert rules use only existing series, and that each alert has a runbook page that uses only existing
//! commands.
//!
//! The rules are read line by line instead of as YAML, because only the names in them matter here. Their validity, and
//! when they fire, is checked with Prometheus in [`crate::observability`].

use std::collections::BTreeSet;
use std::fs;

use anthill_contracts::{alerts, codes};
use anthill_knowledge::metrics::KNOWLEDGE_NOVELTY_RATIO_MIN;

use super::metric_names::metrics;
use super::workspace::{paths, root, rust_sources};
use super::{Flaw, demand_none, told};

const PAGES: &str = "runtime/contracts/alerts/";

/// A range must hold four scrapes, one of which may fail: a rate needs two, and one over fewer is often nothing at all.
const SCRAPES_MIN: u32 = 4;

fn read(name: &str) -> String {
    let path = root().join("config/prometheus").join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// How the names of series of ours begin: metrics, what rules record, and what is measured of the process.
const BEGINNINGS: [&str; 3] = ["anthill_", "anthill:", "process_"];

/// The names of series of ours that a text holds, with their lines.
fn named(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_of_name =
        |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "_:".contains(letter);
    text.lines().enumerate().flat_map(move |(index, line)| {
        let words = line.split(move |letter| !is_of_name(letter));
        words
            .filter(|word| BEGINNINGS.iter().any(|beginning| word.starts_with(beginning)))
            .map(move |word| (index + 1, word))
    })
}

/// Names of series that do not exist. A histogram is asked for by its parts.
fn unknown(path: &str, text: &str, known: &BTreeSet<String>) -> Vec<Flaw> {
    let is_known = |name: &str| {
        let parts = ["_bucket", "_sum", "_count"];
        let whole = parts.iter().find_map(|part| name.strip_suffix(part));
        known.contains(name) || whole.is_some_and(|whole| known.contains(whole))
    };
    named(text)
        .filter(|(_, name)| !is_known(name))
        .map(|(line, name)| Flaw::in_file(format!("{path}:{line}"), format!("there is no series `{name}`")))
        .collect()
}

/// The rules of a file, each with its lines.
fn rules(text: &str) -> Vec<(&str, &str)> {
    let rules = text.split("- alert: ").skip(1);
    rules
        .map(|rule| rule.split_once('\n').unwrap_or((rule, "")))
        .collect()
}

/// All series of ours: what programs record, and what Prometheus makes of it.
fn series() -> BTreeSet<String> {
    let sources = rust_sources();
    let sources = sources.iter().filter(|source| source.names_metrics());
    let text = read("recording.yml");
    let recorded = text.lines().filter_map(|line| line.split_once("- record: "));
    let recorded = recorded.map(|(_, name)| name.to_owned());
    sources
        .flat_map(metrics)
        .map(|metric| metric.name)
        .chain(recorded)
        .collect()
}

/// A time as Prometheus writes it, in seconds.
fn seconds(time: &str) -> Option<u32> {
    let (number, unit) = time.split_at_checked(time.len().checked_sub(1)?)?;
    let unit = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        _ => return None,
    };
    Some(number.parse::<u32>().ok()? * unit)
}

/// Ranges that are too short for this time between two scrapes.
fn short_ranges(path: &str, text: &str, scrape: u32) -> Vec<Flaw> {
    let of_line = |(number, line): (usize, &str)| -> Vec<Flaw> {
        let ranges = line.split('[').skip(1).filter_map(|rest| rest.split_once(']'));
        let short = ranges
            .map(|(range, _)| range)
            .filter(|range| seconds(range).is_some_and(|seconds| seconds < SCRAPES_MIN * scrape));
        let flaws =
            short.map(|range| Flaw::in_file(format!("{path}:{number}"), format!("`{range}` is too short")));
        flaws.collect()
    };
    (1..).zip(text.lines()).flat_map(of_line).collect()
}

/// What is wrong with a command of ours that a page names, if anything. `help` has the help of each command by its words.
fn mistake(command: &str, help: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut words = command.split(' ').skip(1).peekable();
    // `effects` is a scope, and no subcommand of `pause`.
    let is_command = |word: &&str| *word != "effects" && word.bytes().all(|byte| byte.is_ascii_lowercase());
    let name: Vec<&str> = std::iter::from_fn(|| words.next_if(is_command)).collect();
    let Some(help) = help(&name.join("-")) else {
        return Some(format!("there is no command `{command}`"));
    };
    let explained = words.peek().filter(|_| name == ["explain"]);
    if explained.is_some_and(|of| codes::find(of).is_none() && alerts::find(of).is_none()) {
        return Some(format!("`{command}` explains nothing"));
    }
    let mut options = words.filter(|word| word.starts_with("--"));
    let unknown = options.find(|option| !help.contains(option))?;
    Some(format!("`{command}` has no option `{unknown}`"))
}

#[test]
fn rules_name_series_that_exist() {
    let known = series();
    assert!(known.len() > 30, "the metrics are found: {known:?}");
    let flaws =
        ["recording.yml", "alerts.yml", "alerts_test.yml"].map(|name| unknown(name, &read(name), &known));
    demand_none(
        flaws.into_iter().flatten(),
        "name a constant of some `metrics.rs`, or record what the rule needs",
    );
}

#[test]
fn unknown_series_is_detected() {
    let known = BTreeSet::from(["anthill_store_sync_seconds", "anthill:a_ratio"].map(str::to_owned));
    let text = "expr: anthill_store_sync_seconds_count > anthill:a_ratio\nexpr: rate(anthill_store_synced_total[5m]) > anthill:b\n";
    assert_eq!(
        told(unknown("a.yml", text, &known)),
        [
            "a.yml:2: there is no series `anthill_store_synced_total`",
            "a.yml:2: there is no series `anthill:b`"
        ]
    );
}

#[test]
fn rule_ranges_span_several_scrapes() {
    let config = read("prometheus.yml");
    let scrape = config
        .lines()
        .find_map(|line| line.trim().strip_prefix("scrape_interval: "));
    let scrape = scrape.and_then(seconds).expect("it says how often it scrapes");
    let flaws = ["recording.yml", "alerts.yml"].map(|name| short_ranges(name, &read(name), scrape));
    demand_none(flaws.into_iter().flatten(), "look at a longer time");
    let text = "rate(a[1m])\nrate(a[5m]) > delta(b[59s])";
    assert_eq!(
        told(short_ranges("a.yml", text, 15)),
        ["a.yml:2: `59s` is too short"]
    );
}

#[test]
fn each_alert_has_a_severity_a_page_and_a_test() {
    let text = read("alerts.yml");
    let tried = read("alerts_test.yml");
    let rules = rules(&text);
    for (name, rule) in &rules {
        let page = format!("runbook: anthill explain {name}\n");
        for part in ["expr: ", "for: ", "severity: ", "summary: ", &page] {
            assert!(rule.contains(part), "`{name}` has no `{part}`");
        }
        let fires = format!("alertname=\"{name}\"");
        assert!(tried.contains(&fires), "nothing shows that `{name}` can fire");
    }
    let names: Vec<&str> = rules.into_iter().map(|(name, _)| name).collect();
    let explained: Vec<&str> = alerts::ALL.iter().map(|alert| alert.name).collect();
    assert_eq!(
        names, explained,
        "each alert has its page, and each page its alert"
    );
    let paths = paths();
    let pages = paths
        .iter()
        .filter_map(|path| path.strip_prefix(PAGES)?.strip_suffix(".md"));
    assert_eq!(
        pages.collect::<BTreeSet<_>>(),
        names.into_iter().collect(),
        "each file in {PAGES} is the page of an alert"
    );
}

#[test]
fn alert_pages_name_existing_commands() {
    let help = |name: &str| fs::read_to_string(root().join(format!("tests/golden/help/{name}.txt"))).ok();
    let flaws = alerts::ALL.iter().flat_map(|alert| {
        let quoted = alert.page.split('`').skip(1).step_by(2);
        let commands = quoted.filter(|quoted| quoted.starts_with("anthill "));
        let mistakes = commands.filter_map(move |command| mistake(command, help));
        mistakes.map(move |mistake| Flaw::in_file(format!("{PAGES}{}.md", alert.name), mistake))
    });
    demand_none(flaws, "name a command as `anthill --help` has it");
}

#[test]
fn unknown_commands_are_detected() {
    let help = |name: &str| {
        ["job-list", "explain", "pause"]
            .contains(&name)
            .then(|| "--state <STATE>".to_owned())
    };
    for (command, expected) in [
        ("anthill job list --state paused", None),
        ("anthill explain AH0001", None),
        ("anthill pause effects", None),
        (
            "anthill explain AH9999",
            Some("`anthill explain AH9999` explains nothing"),
        ),
        (
            "anthill job ask JOB",
            Some("there is no command `anthill job ask JOB`"),
        ),
        (
            "anthill job list --all",
            Some("`anthill job list --all` has no option `--all`"),
        ),
    ] {
        assert_eq!(mistake(command, help).as_deref(), expected, "{command}");
    }
}

/// The floor stands in the program and in the rule.
#[test]
fn novelty_alert_threshold_matches_the_code() {
    let expected = format!("anthill_actors_knowledge_novelty_ratio < {KNOWLEDGE_NOVELTY_RATIO_MIN}\n");
    assert!(read("alerts.yml").contains(&expected), "no `{}`", expected.trim());
}
