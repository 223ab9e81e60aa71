//! A real Prometheus, so that it and not a reading of ours says what an expression gives.
//!
//! It is Debian's: `.ci/run` puts it beside the other counterparts and demands it by `ANTHILL_COUNTERPARTS`. Elsewhere one in
//! the `PATH` does as well, and without any the tests that need it say so and pass.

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

/// A program of its package: `prometheus`, or its tool `promtool`. None where it is not installed, which is said.
pub fn program(name: &str) -> Option<PathBuf> {
    let found = installed(name);
    if found.is_none() {
        missing(&format!("`{name}`: apt-get install prometheus"));
    }
    found
}

/// A file of the folder `config`, which holds what we ship.
pub(crate) fn shipped(path: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../config")
        .join(path);
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// A panel of a shipped dashboard.
#[derive(Debug)]
pub struct Panel {
    /// Its title.
    pub title: String,
    /// What it shows, as Prometheus is asked for it.
    pub expressions: Vec<String>,
}

/// The panels of a shipped dashboard, with this node chosen on top of it, or `.+` for all. Of what else can be chosen there, it is
/// all.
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

/// A running Prometheus, which ends with this value.
pub struct Prometheus {
    /// `HOST:PORT`, where it answers.
    address: String,
    _running: Running,
    /// Dropped behind the process that works in it.
    _place: Workplace,
}

/// The value of a series at one time.
#[derive(Debug)]
pub struct Sample {
    /// Its labels, its name `__name__` among them where it has one.
    pub labels: BTreeMap<String, String>,
    /// The value.
    pub value: f64,
}

impl Prometheus {
    /// An empty folder for it; none where it is not installed, which is said.
    pub fn place() -> Option<Workplace> {
        Some(Workplace::new(program("prometheus")?))
    }

    /// Starts it on the shipped files, and has it look each second at these daemons: their names, and where they tell of their
    /// health. The file `own.yml` in its folder may hold further rules.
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

    /// Starts it in this folder, on a free port.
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

    /// What an expression gives now. One that Prometheus refuses fails the test.
    #[track_caller]
    pub fn query(&self, expression: &str) -> Vec<Sample> {
        let data = self.ask("/api/v1/query", &[("query", expression)]);
        let samples = data["result"]
            .as_array()
            .expect("the expression gives a vector")
            .iter();
        samples.map(Sample::new).collect()
    }

    /// Its time, in seconds since 1970.
    #[track_caller]
    pub fn now(&self) -> f64 {
        self.query("vector(time())")[0].value
    }

    /// The data of an answer of its API, such as that of `/api/v1/alerts`.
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
    /// As the API tells it: `{"metric": {"instance": "one"}, "value": [1.5, "0.25"]}`.
    fn new(told: &Value) -> Self {
        let text = |value: &Value| value.as_str().expect("it is a text").to_owned();
        let labels = told["metric"].as_object().expect("a sample has labels").iter();
        Self {
            labels: labels.map(|(name, value)| (name.clone(), text(value))).collect(),
            value: text(&told["value"][1]).parse().expect("it is a number"),
        }
    }
}

/// The body of an answer. In this version of HTTP it ends with the connection.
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

/// A value as a part of a URL: each byte by its number, because no reader minds.
fn encoded(value: &str) -> String {
    value.bytes().fold(String::new(), |mut url, byte| {
        write!(url, "%{byte:02X}").expect("a text grows");
        url
    })
}
