//! A real daemon in a folder of its own.

use std::fs;
use std::net::TcpStream;

use rustix::process::Signal;
use serde_json::Value;
use toml::Table;

use crate::cli::Workplace;
use crate::finished::Finished;
use crate::http::{Reply, asked};
use crate::loopback::PROVIDERS;
use crate::running::Running;
use crate::wait::{WAIT_MAX, wait_for, wait_up_to};

/// The start of every test's configuration: free ports, and the one script that callers may name.
const CONFIG: &str = "[telemetry]\nmetrics_addr = \"127.0.0.1:0\"\n\
                      [models.scripts]\n\"script.toml\" = \"script.toml\"\n\
                      [serve]\nlisten = \"127.0.0.1:0\"\n";

/// Keeps a test that stops a daemon during a stuck call from waiting for the default drain.
const DRAIN: &str = "drain = \"20s\"\n";

/// The usual script: every request is answered as the built-in model would. A change under a running daemon
/// applies to the next one.
pub const SCRIPT: &str = "[[rules]]\nextract = true\n";

/// A running daemon. Its data directory is the one that every command finds in its folder, so commands that are run in
/// `place` ask the daemon.
#[derive(Debug)]
pub struct Served {
    /// Its folder, with its configuration `anthill.toml` and the script `script.toml`, which can be replaced until
    /// a job has asked for it.
    pub place: Workplace,
    /// `HOST:PORT`, where it answers callers with a key.
    pub http: String,
    /// `HOST:PORT`, where it reports its health.
    pub health: String,
    /// The key of its first admin.
    pub admin_key: String,
    /// The `ready` object that it printed.
    pub ready: Value,
    running: Running,
    /// The output of its earlier processes.
    earlier_log: String,
}

impl Served {
    /// Starts a daemon with this configuration behind the usual one. Its text may begin with further keys of `[serve]`;
    /// a table that both have is one table.
    #[track_caller]
    pub fn start(config: &str) -> Self {
        Self::start_in(Workplace::default(), config)
    }

    /// The same in this folder.
    #[track_caller]
    pub fn start_in(place: Workplace, config: &str) -> Self {
        place.write("anthill.toml", behind_usual(config));
        place.write("script.toml", SCRIPT);
        Self::launch(place, None)
    }

    /// The same in a folder whose first admin has this key already.
    #[track_caller]
    pub fn start_for(place: Workplace, admin_key: &str) -> Self {
        place.write("anthill.toml", behind_usual(""));
        Self::launch(place, Some(admin_key.to_owned()))
    }

    /// Starts a node of a cluster, whose first admin may have a key already. A script in the folder is kept.
    #[track_caller]
    pub(crate) fn start_node(place: Workplace, config: &str, admin_key: Option<String>) -> Self {
        place.write("anthill.toml", with_defaults(config, &behind_usual("")));
        if !place.path("script.toml").exists() {
            place.write("script.toml", SCRIPT);
        }
        Self::launch(place, admin_key)
    }

    /// Starts a daemon with this configuration on an existing data directory, which may have a first admin already.
    #[track_caller]
    pub fn start_on_data(place: Workplace, config: &str) -> Self {
        place.write("anthill.toml", behind_usual(config));
        let key = fs::read_to_string(place.path(".anthill/admin.key")).ok();
        Self::launch(place, key.map(|key| key.trim().to_owned()))
    }

    /// Stops it in order, and starts it on the same data.
    #[track_caller]
    #[must_use]
    pub fn again(self) -> Self {
        self.again_after(|_| ())
    }

    /// The same, with a change to its folder in between.
    #[track_caller]
    #[must_use]
    pub fn again_after(self, change: impl FnOnce(&Workplace)) -> Self {
        let key = self.admin_key.clone();
        let (place, finished) = self.stop();
        finished.ok();
        change(&place);
        Self::launch(place, Some(key))
    }

    /// Kills it as `kill -9` does, and starts it on the same data.
    #[track_caller]
    #[must_use]
    pub fn after_kill(self) -> Self {
        self.after_kill_and(|| ())
    }

    /// The same, with something done while there is no daemon.
    #[track_caller]
    #[must_use]
    pub fn after_kill_and(self, act: impl FnOnce()) -> Self {
        let Self {
            place,
            admin_key,
            running,
            ..
        } = self;
        running.kill();
        act();
        Self::launch(place, Some(admin_key))
    }

    /// Stops it in order. Its folder stays.
    #[track_caller]
    pub fn stop(self) -> (Workplace, Finished) {
        self.ask_to_stop();
        (self.place, self.running.end())
    }

    /// Sends the signal of a service manager.
    pub fn ask_to_stop(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        self.running.signal(signal);
    }

    /// Kills it as `kill -9` does, and waits for the process to exit.
    pub fn kill(&mut self) {
        if !self.has_ended() {
            self.signal(Signal::KILL);
        }
        wait_for("the daemon to exit", || self.has_ended().then_some(()));
    }

    /// Freezes it with `SIGSTOP`.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes it with `SIGCONT`.
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Kills it if it still runs, starts it in the same folder, and waits until it is ready.
    #[track_caller]
    pub fn restart(&mut self) {
        self.kill();
        self.earlier_log = self.log();
        (self.running, self.ready) = serve(&self.place);
        (self.http, self.health) = addresses(&self.ready);
    }

    /// Whether its process has exited.
    pub fn has_ended(&mut self) -> bool {
        self.running.has_ended()
    }

    /// Returns both output streams, including those from before each [`restart`](Self::restart).
    pub fn log(&self) -> String {
        format!(
            "{}{}{}",
            self.earlier_log,
            self.running.stdout(),
            self.running.stderr()
        )
    }

    /// Sends a request with the admin key.
    #[track_caller]
    pub fn admin(&self, request: (&str, &str), body: Option<&Value>) -> Reply {
        self.call(request, Some(&self.admin_key), body)
    }

    /// Submits a job with a key, and returns its id.
    #[track_caller]
    pub fn submit(&self, key: &str, job: &Value) -> String {
        let reply = self.call(("POST", "/v1/jobs"), Some(key), Some(job));
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.json()["job_id"].as_str().expect("an id").to_owned()
    }

    /// Returns the row of a job.
    #[track_caller]
    pub fn job(&self, job_id: &str) -> Value {
        self.admin(("GET", &format!("/v1/jobs/{job_id}")), None).json()
    }

    /// Waits until a job has a status, and returns its row.
    #[track_caller]
    pub fn wait_until(&self, job_id: &str, status: &str) -> Value {
        let found = wait_up_to(WAIT_MAX, || {
            Some(self.job(job_id)).filter(|row| row["status"] == status)
        });
        found.unwrap_or_else(|| panic!("the job is still not {status}: {}", self.job(job_id)))
    }

    /// Returns the sum of all series of a metric, or `None` if it has none.
    #[track_caller]
    pub fn metric(&self, name: &str) -> Option<f64> {
        let text = self.ask_after_health("/metrics").text();
        let series = text.lines().filter_map(|line| line.strip_prefix(name));
        let values = series.filter(|rest| rest.starts_with([' ', '{']));
        let values = values.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok());
        values.reduce(|sum, value| sum + value)
    }

    /// The id of its process.
    pub fn process_id(&self) -> u32 {
        self.running.id()
    }

    /// A new key for callers of a tenant.
    #[track_caller]
    pub fn key(&self, name: &str, role: &str, tenant: &str) -> String {
        let make = ["key", "create", name, "--role", role, "--tenant", tenant];
        let told = self.place.run(make).ok();
        let mut words = told.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let key = words.find(|word| word.starts_with("anthill_"));
        key.unwrap_or_else(|| panic!("no key is told: {told}")).to_owned()
    }

    /// Sends a request, such as `("GET", "/v1/jobs")`, and reads the answer to its end.
    #[track_caller]
    pub fn call(&self, request: (&str, &str), key: Option<&str>, body: Option<&Value>) -> Reply {
        let key = key.map_or_else(String::new, |key| format!("Authorization: Bearer {key}\r\n"));
        let body = body.map_or_else(String::new, Value::to_string);
        Reply::of(&self.http, request, (&key, &body))
    }

    /// The status of the answer to a request for a list; none where the daemon closes the connection instead.
    pub fn status_of_list(&self, path: &str) -> Option<u16> {
        let key = format!("Authorization: Bearer {}\r\n", self.admin_key);
        Some(Reply::try_of(&self.http, ("GET", path), (&key, ""))?.status)
    }

    /// How many files it has open; none if the system does not report it.
    pub fn open_files(&self) -> Option<usize> {
        let folder = format!("/proc/{}/fd", self.running.id());
        Some(fs::read_dir(folder).ok()?.count())
    }

    /// Opens a stream of events behind the last one that was seen. [`Reply::of_stream`] reads it when the daemon is gone, or
    /// until it ends.
    #[track_caller]
    pub fn follow(&self, path: &str, key: &str, seen: Option<u64>) -> TcpStream {
        let seen = seen.map_or_else(String::new, |seen| format!("Last-Event-ID: {seen}\r\n"));
        let headers = format!("Authorization: Bearer {key}\r\n{seen}");
        let asked = asked(&self.http, ("GET", path), (&headers, ""));
        asked.expect("the daemon listens")
    }

    /// Asks after its health, at a path such as `/readyz`.
    #[track_caller]
    pub fn ask_after_health(&self, path: &str) -> Reply {
        Reply::of(&self.health, ("GET", path), ("", ""))
    }

    #[track_caller]
    fn launch(place: Workplace, known_key: Option<String>) -> Self {
        let (running, ready) = serve(&place);
        let made = ready["admin_key"].as_str();
        let made = made.map(|file| place.read(file).trim().to_owned());
        let (http, health) = addresses(&ready);
        Self {
            http,
            health,
            admin_key: made.or(known_key).expect("the first start makes a key"),
            ready,
            running,
            place,
            earlier_log: String::new(),
        }
    }
}

/// Starts the daemon, and returns it with its `ready` object.
#[track_caller]
fn serve(place: &Workplace) -> (Running, Value) {
    let mut running = place.launch(["serve", "--json", "--config", "anthill.toml"]);
    let ready = wait_for("the daemon", || {
        let output = running.stdout();
        if let Some((line, _)) = output.split_once('\n') {
            let line: Value = serde_json::from_str(line).expect("each line is a JSON object");
            return Some(line["ready"].clone());
        }
        assert!(!running.has_ended(), "it has ended: {}", running.stderr());
        None
    });
    (running, ready)
}

/// Returns the API address and the health address of a `ready` object.
fn addresses(ready: &Value) -> (String, String) {
    let address = |name: &str| match ready[name].as_str() {
        Some(address) => address.to_owned(),
        None => panic!("no `{name}` address in {ready}"),
    };
    (address("http"), address("health"))
}

/// The configuration of a test behind that of the rig.
fn behind_usual(config: &str) -> String {
    let drain = if config.contains("drain") { "" } else { DRAIN };
    let usual = format!("{PROVIDERS}{CONFIG}{drain}");
    let text = format!("{usual}{config}");
    if text.parse::<Table>().is_ok() {
        return text;
    }
    with_defaults(config, &usual)
}

/// Returns `config` with every key of `defaults` that it does not set.
pub(crate) fn with_defaults(config: &str, defaults: &str) -> String {
    let mut own: Table = config.parse().expect("the configuration is TOML");
    add(&mut own, defaults.parse().expect("the defaults are TOML"));
    own.to_string()
}

/// Adds what a table does not say itself.
fn add(own: &mut Table, usual: Table) {
    for (key, value) in usual {
        if let toml::Value::Table(table) = value {
            let there = own.entry(key).or_insert_with(|| toml::Value::Table(Table::new()));
            if let toml::Value::Table(there) = there {
                add(there, table);
            }
        } else {
            own.entry(key).or_insert(value);
        }
    }
}
