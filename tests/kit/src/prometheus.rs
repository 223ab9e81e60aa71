//! Runs a real Prometheus, so that expressions are evaluated by Prometheus itself instead of a reimplementation.
//!
//! `.ci/run` installs Debian's build with the other third-party programs, and makes it mandatory by setting
//! `ANTHILL_COUNTERPARTS`. Elsewhere, one on the `PATH` works too. Without one, the tests that need it print a notice
//! and pass.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::cli::Workplace;
use crate::counterparts::{installed, missing};
use crate::running::Running;
use crate::wait::{WAIT_MAX, wait_for};

/// Finds `prometheus` or `promtool`. If it is not installed, reports it as missing and returns `None`.
pub fn program(name: &str) -> Option<PathBuf> {
    let found = installed(name);
    if found.is_none() {
        missing(&format!("`{name}`: apt-get install prometheus"));
    }
    found
}

/// Reads a shipped file from the `config` folder.
pub(crate) fn shipped(path: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../config")
        .join(path);
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// A panel of a shipped dashboard.
#[derive(Debug)]
pub struct Panel {
    pub title: String,
    /// The panel's queries, with the dashboard variables filled in.
    pub expressions: Vec<String>,
}

/// Returns the panels of a shipped dashboard, for the node `instance` or `.+` for all nodes. The tenant and provider
/// variables match everything.
pub fn panels(dashboard: &str, instance: &str) -> Vec<Panel> {
    let text = shipped(&format!("grafana/dashboards/{dashboard}.json"));
    let page: Value = serde_json::from_str(&text).expect("it is JSON");
    let filled = |series: &Value| {
        let expression = series["expr"].as_str().expect("a text");
        let chosen = expression.replace("$instance", instance);
        chosen
            .replace("$__rate_interval", "1m")
            .replace("$tenant", ".+")
            .replace("$provider", ".+")
    };
    let panels = page["panels"].as_array().expect("a list").iter();
    let panels = panels.filter(|panel| panel["type"] != "row");
    let panels = panels.map(|panel| Panel {
        title: panel["title"].as_str().expect("a text").to_owned(),
        expressions: panel["targets"]
            .as_array()
            .expect("a list")
            .iter()
            .map(filled)
            .collect(),
    });
    panels.collect()
}

/// A running Prometheus. Dropping it stops the process.
pub struct Prometheus {
    /// The listening address, as `HOST:PORT`.
    address: String,
    _running: Running,
    /// Must be dropped after the process that uses it.
    _place: Workplace,
}

/// The value of a series at one time.
#[derive(Debug)]
pub struct Sample {
    /// The labels, including `__name__` if the series has a name.
    pub labels: BTreeMap<String, String>,
    pub value: f64,
}

impl Prometheus {
    /// Creates an empty folder for Prometheus. If it is not installed, reports it as missing and returns `None`.
    pub fn place() -> Option<Workplace> {
        Some(Workplace::new(program("prometheus")?))
    }

    /// Starts Prometheus with the shipped configuration, scraping `daemons` every second. Each daemon is a name and a
    /// health address. The file `own.yml` in `place` may hold additional rules.
    #[track_caller]
    pub fn watch<'a>(place: Workplace, daemons: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let settings = shipped("prometheus/prometheus.yml").replace("15s", "1s");
        place.write(
            "prometheus.yml",
            settings.replace("rule_files:", "rule_files:\n  - own.yml"),
        );
        // All rules are evaluated each second as well.
        place.write(
            "recording.yml",
            shipped("prometheus/recording.yml").replace("interval: 1m", "interval: 1s"),
        );
        place.write("alerts.yml", shipped("prometheus/alerts.yml"));
        let nodes = daemons
            .into_iter()
            .map(|(name, address)| json!({ "targets": [address], "labels": { "instance": name } }));
        // JSON is YAML as well.
        place.write("nodes.yml", nodes.collect::<Value>().to_string());
        Self::start(place)
    }

    /// Starts Prometheus in `place`, on a free port.
    #[track_caller]
    fn start(place: Workplace) -> Self {
        let mut running = place.launch([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--web.listen-address=127.0.0.1:0",
            "--log.format=json",
        ]);
        let address = wait_for("Prometheus", || {
            let log = running.stderr();
            assert!(!running.has_ended(), "it has ended: {log}");
            // The last line may not be written to its end.
            let lines = log
                .lines()
                .filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let lines: Vec<Value> = lines.collect();
            let said = |what: &str| lines.iter().find(|line| line["msg"] == what);
            said("Server is ready to receive web requests.")?;
            said("Listening on")?["address"].as_str().map(str::to_owned)
        });
        Self {
            address,
            _running: running,
            _place: place,
        }
    }

    /// Evaluates an expression at the current time. Panics if Prometheus rejects it.
    #[track_caller]
    pub fn query(&self, expression: &str) -> Vec<Sample> {
        let data = self.ask("/api/v1/query", &[("query", expression)]);
        let samples = data["result"]
            .as_array()
            .expect("the expression gives a vector")
            .iter();
        samples.map(Sample::new).collect()
    }

    /// Returns the server's current time, in seconds since the Unix epoch.
    #[track_caller]
    pub fn now(&self) -> f64 {
        self.query("vector(time())")[0].value
    }

    /// Calls an API path, such as `/api/v1/alerts`, and returns the response's `data` field.
    #[track_caller]
    pub fn ask(&self, path: &str, parameters: &[(&str, &str)]) -> Value {
        let mut asked = format!("{path}?");
        for (name, value) in parameters {
            write!(asked, "{name}={}&", encoded(value)).expect("a text grows");
        }
        let told = get(&self.address, &asked).unwrap_or_else(|error| panic!("{asked}: {error}"));
        let mut answer: Value = serde_json::from_str(&told).expect("it answers with JSON");
        assert_eq!(answer["status"], "success", "{parameters:?}: {answer}");
        answer["data"].take()
    }
}

impl Sample {
    /// Parses the API's format: `{"metric": {"instance": "one"}, "value": [1.5, "0.25"]}`.
    fn new(told: &Value) -> Self {
        let text = |value: &Value| value.as_str().expect("it is a text").to_owned();
        let labels = told["metric"].as_object().expect("a sample has labels").iter();
        Self {
            labels: labels.map(|(name, value)| (name.clone(), text(value))).collect(),
            value: text(&told["value"][1]).parse().expect("it is a number"),
        }
    }
}

/// Sends a GET request and returns the response body. With HTTP/1.0, the body ends when the connection closes.
fn get(address: &str, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (_, body) = answer
        .split_once("\r\n\r\n")
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(body.to_owned())
}

/// Percent-encodes a value for a URL. For simplicity, every byte is encoded.
fn encoded(value: &str) -> String {
    value.bytes().fold(String::new(), |mut url, byte| {
        write!(url, "%{byte:02X}").expect("a text grows");
        url
    })
}
