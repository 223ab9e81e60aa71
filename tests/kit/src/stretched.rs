//! What a Prometheus has seen of daemons within seconds, judged by the shipped rules as if each state had lasted for long.
//!
//! There an alert begins as its fault does, but the rules demand that it lasts for minutes. To shorten the times in the rules was
//! rejected: those would not be the rules that wake people. So `promtool test rules` has the engine of Prometheus evaluate them as
//! they are, over series whose time is stretched. Each value is one that a daemon has exported; counters go straight from one to
//! the next, and ages grow on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::cli::Workplace;
use crate::prometheus::{Prometheus, shipped};
use crate::wait::wait_for;

/// For how many minutes all is well before faults come.
const WELL: u32 = 20;

/// For how many minutes all is well in the end: longer than the longest range of a rule.
const MENDED: u32 = 90;

/// Alerts that wait until something has lasted for long, and the series that tells for how long it has.
const AGES: [[&str; 2]; 3] = [
    ["AnthillJobStuck", "anthill_supervisors_still_seconds"],
    ["AnthillLoopStalled", "anthill_daemon_loop_age_seconds"],
    ["AnthillQueueOld", "anthill_actors_longest_wait_seconds"],
];

/// An age that shows that something lasts, in seconds. Healthy parts are looked at more often.
const AGE_MIN: u32 = 3;

/// Alerts that wake people. The machine of a test may have little room, which is no fault of the daemons.
const FIRING: &str = "ALERTS{alertstate=\"firing\", alertname!=\"AnthillDiskNearlyFull\"}";

/// What all daemons have told at a moment.
#[derive(Debug, Clone)]
pub struct Look {
    /// When that was, in seconds since 1970.
    at: f64,
    /// The value of each series that the rules ask for, by its name and labels as Prometheus writes them.
    values: BTreeMap<String, f64>,
}

/// An alert, and the name of the daemon that has it.
pub type Alert = [&'static str; 2];

/// Faults that came and were mended.
#[derive(Debug)]
pub struct Episode {
    /// When all was still well.
    pub well: Look,
    /// While there were faults, one look or more.
    pub faulty: Vec<Look>,
    /// For how many minutes there are to have been.
    pub minutes: u32,
    /// The alerts that have to fire then, and to be over before the next episode has faults.
    pub alerts: Vec<Alert>,
}

/// Whether Prometheus has seen the cause of an alert, whether or not that has lasted long enough to wake a person.
#[track_caller]
pub fn has_begun(prometheus: &Prometheus, [alert, instance]: Alert) -> bool {
    let sign = match AGES.iter().find(|[of, _]| *of == alert) {
        Some([_, age]) => format!("{age}{{instance=\"{instance}\"}} > {AGE_MIN}"),
        None => format!("ALERTS{{alertname=\"{alert}\", instance=\"{instance}\"}}"),
    };
    !prometheus.query(&sign).is_empty()
}

/// Whether an alert goes on for a time when its cause is gone, because its rule looks back, or what that asks for does.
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

/// Waits until the causes of these alerts are gone, as far as their rules do not look back.
#[track_caller]
pub fn wait_for_end(prometheus: &Prometheus, alerts: &[Alert]) {
    for alert in alerts.iter().filter(|[name, _]| !looks_back(name)) {
        wait_for(&format!("the end of {alert:?}"), || {
            (!has_begun(prometheus, *alert)).then_some(())
        });
    }
}

/// Looks at all daemons, as they are behind a moment in seconds since 1970. As many as this have to answer: one that is busy may be
/// late for a scrape, and is not away.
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

/// A series as it is written in an expression.
fn written(mut labels: BTreeMap<String, String>) -> String {
    let name = labels.remove("__name__").expect("a series has a name");
    let labels = labels.iter().map(|(label, value)| format!("{label}={value:?}"));
    format!("{name}{{{}}}", labels.collect::<Vec<_>>().join(","))
}

/// Has the shipped rules judge episodes that have followed each other. When all of them are over and `mended`, no alert may be left.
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

/// What the alerts have to be like in the course of the episodes.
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

/// Demands what an expression gives when this many minutes have passed.
fn expected(minutes: u32, expression: &str, samples: &Value) -> Value {
    let last = format!("{}m", minutes - 1);
    json!({ "expr": expression, "eval_time": last, "exp_samples": samples })
}

/// The values of a series in all minutes.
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
    /// The value of a series in a minute of the faults.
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
