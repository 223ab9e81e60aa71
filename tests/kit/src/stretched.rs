//! Evaluates the shipped alert rules on a few seconds of real samples, as if each state had lasted much longer.
//!
//! An alert becomes pending when its fault starts, but the rules require it to last for minutes. Shortening those
//! durations would test different rules from the ones that page people. Instead, `promtool test rules` evaluates the
//! unchanged rules over series that are stretched in time. The values come from real daemons: counters are interpolated
//! linearly between them, and ages keep growing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::cli::Workplace;
use crate::prometheus::{Prometheus, shipped};
use crate::wait::wait_for;

/// Length of the healthy period before each episode's faults, in minutes.
const WELL: u32 = 20;

/// Length of the final healthy period, in minutes. It exceeds the longest range of any rule.
const MENDED: u32 = 90;

/// Alerts that fire when an age exceeds a threshold, each with the series that measures that age.
const AGES: [[&str; 2]; 3] = [
    ["AnthillJobStuck", "anthill_supervisors_still_seconds"],
    ["AnthillLoopStalled", "anthill_daemon_loop_age_seconds"],
    ["AnthillQueueOld", "anthill_actors_longest_wait_seconds"],
];

/// The age above which a condition counts as persisting, in seconds. Healthy components are checked more often than
/// this.
const AGE_MIN: u32 = 3;

/// Selects the firing alerts, except the disk alert: the test machine may be low on space through no fault of the
/// daemons.
const FIRING: &str = "ALERTS{alertstate=\"firing\", alertname!=\"AnthillDiskNearlyFull\"}";

/// A snapshot of the metrics of all daemons.
#[derive(Debug, Clone)]
pub struct Look {
    /// The time of the snapshot, in seconds since the Unix epoch.
    at: f64,
    /// The value of each series that the rules use, keyed by name and labels in Prometheus notation.
    values: BTreeMap<String, f64>,
}

/// An alert's name and the name of the affected daemon.
pub type Alert = [&'static str; 2];

/// A period during which faults were injected and then fixed.
#[derive(Debug)]
pub struct Episode {
    /// The snapshot from before the faults.
    pub well: Look,
    /// One or more snapshots taken during the faults.
    pub faulty: Vec<Look>,
    /// The simulated duration of the faults.
    pub minutes: u32,
    /// The alerts that must fire during the faults, and resolve before the next episode's faults.
    pub alerts: Vec<Alert>,
}

/// Whether Prometheus has seen the cause of an alert, even if it has not lasted long enough to fire.
#[track_caller]
pub fn has_begun(prometheus: &Prometheus, [alert, instance]: Alert) -> bool {
    let sign = match AGES.iter().find(|[of, _]| *of == alert) {
        Some([_, age]) => format!("{age}{{instance=\"{instance}\"}} > {AGE_MIN}"),
        None => format!("ALERTS{{alertname=\"{alert}\", instance=\"{instance}\"}}"),
    };
    !prometheus.query(&sign).is_empty()
}

/// Whether an alert can outlast its cause, because its rule uses a range or a recorded series.
fn looks_back(alert: &str) -> bool {
    let rules = shipped("prometheus/alerts.yml");
    let rule = rules
        .split("- alert: ")
        .find_map(|rule| rule.strip_prefix(alert)?.strip_prefix('\n'));
    let rule = rule.unwrap_or_else(|| panic!("there is no rule `{alert}`"));
    rule.contains('[') || rule.contains("anthill:")
}

/// Waits until Prometheus has seen the causes of these alerts.
#[track_caller]
pub fn wait_for_begin(prometheus: &Prometheus, alerts: &[Alert]) {
    for alert in alerts {
        wait_for(&format!("the beginning of {alert:?}"), || {
            has_begun(prometheus, *alert).then_some(())
        });
    }
}

/// Waits until the causes of these alerts are gone. Skips alerts that can outlast their cause.
#[track_caller]
pub fn wait_for_end(prometheus: &Prometheus, alerts: &[Alert]) {
    for alert in alerts.iter().filter(|[name, _]| !looks_back(name)) {
        wait_for(&format!("the end of {alert:?}"), || {
            (!has_begun(prometheus, *alert)).then_some(())
        });
    }
}

/// Takes a snapshot of all daemons, from scrapes later than the Unix time `since`. Waits until exactly `answering`
/// daemons are up, because a busy daemon can miss a scrape without being down.
#[track_caller]
pub fn look(prometheus: &Prometheus, since: f64, answering: usize) -> Look {
    let scraped = format!("min(timestamp(up)) > {since} and count(up == 1) == {answering}");
    let all = format!("{{job=\"anthill\", __name__!~\"ALERTS.*\"}} and on () ({scraped})");
    let samples = wait_for("a scrape of each daemon", || {
        let samples = prometheus.query(&all);
        (!samples.is_empty()).then_some(samples)
    });
    let rules = ["recording.yml", "alerts.yml"].map(|name| shipped(&format!("prometheus/{name}")));
    let is_asked_for = |name: &str| rules.iter().any(|rules| rules.contains(name));
    let samples = samples
        .into_iter()
        .filter(|sample| is_asked_for(&sample.labels["__name__"]));
    Look {
        at: prometheus.now(),
        values: samples
            .map(|sample| (written(sample.labels), sample.value))
            .collect(),
    }
}

/// Formats a series as it is written in an expression.
fn written(mut labels: BTreeMap<String, String>) -> String {
    let name = labels.remove("__name__").expect("a series has a name");
    let labels = labels.iter().map(|(label, value)| format!("{label}={value:?}"));
    format!("{name}{{{}}}", labels.collect::<Vec<_>>().join(","))
}

/// Evaluates the shipped rules over consecutive episodes. No alert may still be firing at the end, in the state
/// `mended`.
#[track_caller]
pub fn judge(promtool: PathBuf, episodes: &[Episode], mended: &Look) {
    let place = Workplace::new(promtool);
    for name in ["recording.yml", "alerts.yml"] {
        place.write(name, shipped(&format!("prometheus/{name}")));
    }
    let looks = episodes
        .iter()
        .flat_map(|episode| episode.faulty.iter().chain([&episode.well]));
    let names = looks.chain([mended]).flat_map(|look| look.values.keys());
    let names: BTreeSet<&String> = names.collect();
    let series = names
        .into_iter()
        .map(|name| json!({ "series": name, "values": values(name, episodes, mended) }));
    let test = json!({
        "rule_files": ["recording.yml", "alerts.yml"],
        "evaluation_interval": "1m",
        "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Value>(),
            "promql_expr_test": demands(episodes),
        }],
    });
    // JSON is YAML as well.
    place.write("episodes.yml", test.to_string());
    place.run(["test", "rules", "episodes.yml"]).ok();
}

/// Returns the `promtool` assertions on the alerts over the course of the episodes.
fn demands(episodes: &[Episode]) -> Vec<Value> {
    let none = json!([]);
    let mut demands = vec![expected(WELL, FIRING, &none)];
    let mut minutes = 0;
    for (number, episode) in (1..).zip(episodes) {
        minutes += WELL + episode.minutes;
        let is_last = number == episodes.len();
        let over = minutes + if is_last { MENDED } else { WELL };
        for [alert, instance] in &episode.alerts {
            let alerts =
                format!("ALERTS{{alertstate=\"firing\", alertname=\"{alert}\", instance=\"{instance}\"}}");
            let fired = format!("group(last_over_time({alerts}[{}m]))", episode.minutes);
            let one = json!([{ "labels": "{}", "value": 1 }]);
            demands.push(expected(minutes, &fired, &one));
            demands.push(expected(over, &alerts, &none));
        }
    }
    demands.push(expected(minutes + MENDED, FIRING, &none));
    demands
}

/// Returns an assertion that `expression` yields `samples` after `minutes`.
fn expected(minutes: u32, expression: &str, samples: &Value) -> Value {
    let last = format!("{}m", minutes - 1);
    json!({ "expr": expression, "eval_time": last, "exp_samples": samples })
}

/// Returns a series' value for every minute, in `promtool` notation.
fn values(name: &str, episodes: &[Episode], mended: &Look) -> String {
    let of_episodes = episodes.iter().flat_map(|episode| {
        let well = (0..WELL).map(move |_| episode.well.value(name));
        well.chain((0..episode.minutes).map(move |minute| episode.value(name, minute)))
    });
    let values = of_episodes.chain((0..MENDED).map(|_| mended.value(name)));
    // Time begins at 0 there, and what ends at a real time would not do so for decades.
    let now = if name.contains("_end_seconds") {
        mended.at
    } else {
        0.0
    };
    let written = values.map(|value| match value {
        Some(value) if value > now => (value - now).to_string(),
        Some(value) => value.to_string(),
        None => "stale".to_owned(),
    });
    written.collect::<Vec<_>>().join(" ")
}

impl Episode {
    /// Returns a series' value in the given minute of the faults.
    fn value(&self, name: &str, minute: u32) -> Option<f64> {
        let first = self.faulty.first()?;
        let last = self.faulty.last()?;
        let metric = name.split('{').next().unwrap_or(name);
        if AGES.iter().any(|[_, age]| *age == metric) {
            let from = first.value(name)?;
            let to = last.value(name)?;
            // What has grown older all the time has gone on.
            let is_the_same = to - from > (last.at - first.at) / 2.0;
            let further = if is_the_same {
                60.0 * f64::from(minute)
            } else {
                0.0
            };
            return Some(from + further);
        }
        if minute + 1 == self.minutes {
            return last.value(name);
        }
        let at = first.at + (last.at - first.at) * f64::from(minute) / f64::from(self.minutes - 1);
        let next = self.faulty.iter().find(|look| look.at > at);
        let before = self.faulty.iter().rfind(|look| look.at <= at)?;
        let from = before.value(name)?;
        let is_counter = ["_total", "_bucket", "_count", "_sum"]
            .iter()
            .any(|end| metric.ends_with(end));
        let to = next.and_then(|next| Some((next.at, next.value(name)?)));
        Some(match to {
            // One that has fallen has begun anew.
            Some((until, to)) if is_counter && to > from => {
                let share = (at - before.at) / (until - before.at);
                // Rounding must not lead beyond the end.
                (from + (to - from) * share).min(to)
            }
            _ => from,
        })
    }
}

impl Look {
    fn value(&self, name: &str) -> Option<f64> {
        self.values.get(name).copied()
    }
}

#[cfg(test)]
mod tests;
