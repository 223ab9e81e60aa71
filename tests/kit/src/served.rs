//! Runs a real daemon in a temporary folder.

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

/// The base of every test's configuration: free ports, and the one script that callers may name.
const CONFIG: &str = "[telemetry]\nmetrics_addr = \"127.0.0.1:0\"\n\
                      [models.scripts]\n\"script.toml\" = \"script.toml\"\n\
                      [serve]\nlisten = \"127.0.0.1:0\"\n";

/// A short drain, so that a test that stops a daemon during a stuck call does not wait for the default.
const DRAIN: &str = "drain = \"20s\"\n";

/// The default script, which answers every request as the built-in model would. A change while a daemon runs applies to
/// the next daemon.
pub const SCRIPT: &str = "[[rules]]\nextract = true\n";

/// A running daemon. It uses its folder's default data directory, so commands run in `place` go through the daemon.
#[derive(Debug)]
pub struct Served {
    /// The daemon's folder, with `anthill.toml` and `script.toml`. The script can be replaced until a job first uses
    /// it.
    pub place: Workplace,
    /// The API address, as `HOST:PORT`.
    pub http: String,
    /// The health and metrics address, as `HOST:PORT`.
    pub health: String,
    /// The first admin's key.
    pub admin_key: String,
    /// The `ready` object that the daemon printed.
    pub ready: Value,
    running: Running,
    /// The output from before each restart.
    earlier_log: String,
}

impl Served {
    /// Starts a daemon with `config` appended to the default configuration. `config` may start with more keys of
    /// `[serve]`. Tables that occur in both are merged.
    #[track_caller]
    pub fn start(config: &str) -> Self {
        Self::start_in(Workplace::default(), config)
    }

    /// Like [`start`](Self::start), but in the folder `place`.
    #[track_caller]
    pub fn start_in(place: Workplace, config: &str) -> Self {
        place.write("anthill.toml", behind_usual(config));
        place.write("script.toml", SCRIPT);
        Self::launch(place, None)
    }

    /// Starts a daemon with the default configuration, in a folder whose first admin already has `admin_key`.
    #[track_caller]
    pub fn start_for(place: Workplace, admin_key: &str) -> Self {
        place.write("anthill.toml", behind_usual(""));
        Self::launch(place, Some(admin_key.to_owned()))
    }

    /// Starts a cluster node, whose first admin may already have a key. An existing script in the folder is not
    /// overwritten.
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

    /// Stops the daemon gracefully and restarts it on the same data.
    #[track_caller]
    #[must_use]
    pub fn again(self) -> Self {
        self.again_after(|_| ())
    }

    /// Like [`again`](Self::again), but applies `change` to the folder while the daemon is stopped.
    #[track_caller]
    #[must_use]
    pub fn again_after(self, change: impl FnOnce(&Workplace)) -> Self {
        let key = self.admin_key.clone();
        let (place, finished) = self.stop();
        finished.ok();
        change(&place);
        Self::launch(place, Some(key))
    }

    /// Kills the daemon with `SIGKILL` and restarts it on the same data.
    #[track_caller]
    #[must_use]
    pub fn after_kill(self) -> Self {
        self.after_kill_and(|| ())
    }

    /// Like [`after_kill`](Self::after_kill), but runs `act` before the restart.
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

    /// Stops the daemon gracefully, and returns its folder and output.
    #[track_caller]
    pub fn stop(self) -> (Workplace, Finished) {
        self.ask_to_stop();
        (self.place, self.running.end())
    }

    /// Sends `SIGTERM`, as a service manager does.
    pub fn ask_to_stop(&self) {
        self.signal(Signal::TERM);
    }

    pub fn signal(&self, signal: Signal) {
        self.running.signal(signal);
    }

    /// Kills the daemon with `SIGKILL`, and waits for it to exit.
    pub fn kill(&mut self) {
        if !self.has_ended() {
            self.signal(Signal::KILL);
        }
        wait_for("the daemon to exit", || self.has_ended().then_some(()));
    }

    /// Suspends the daemon with `SIGSTOP`.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the daemon with `SIGCONT`.
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Kills the daemon if it is running, restarts it in the same folder, and waits until it is ready.
    #[track_caller]
    pub fn restart(&mut self) {
        self.kill();
        self.earlier_log = self.log();
        (self.running, self.ready) = serve(&self.place);
        (self.http, self.health) = addresses(&self.ready);
    }

    /// Whether the process has exited.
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

    pub fn process_id(&self) -> u32 {
        self.running.id()
    }

    /// Creates an API key with this name, role and tenant.
    #[track_caller]
    pub fn key(&self, name: &str, role: &str, tenant: &str) -> String {
        let make = ["key", "create", name, "--role", role, "--tenant", tenant];
        let told = self.place.run(make).ok();
        let mut words = told.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let key = words.find(|word| word.starts_with("anthill_"));
        key.unwrap_or_else(|| panic!("no key is told: {told}")).to_owned()
    }

    /// Sends a request, such as `("GET", "/v1/jobs")`, and reads the whole response.
    #[track_caller]
    pub fn call(&self, request: (&str, &str), key: Option<&str>, body: Option<&Value>) -> Reply {
        let key = key.map_or_else(String::new, |key| format!("Authorization: Bearer {key}\r\n"));
        let body = body.map_or_else(String::new, Value::to_string);
        Reply::of(&self.http, request, (&key, &body))
    }

    /// Returns the status of a GET request with the admin key, or `None` if the daemon closes the connection without
    /// responding.
    pub fn status_of_list(&self, path: &str) -> Option<u16> {
        let key = format!("Authorization: Bearer {}\r\n", self.admin_key);
        Some(Reply::try_of(&self.http, ("GET", path), (&key, ""))?.status)
    }

    /// Returns the daemon's number of open files, or `None` if the system does not report it.
    pub fn open_files(&self) -> Option<usize> {
        let folder = format!("/proc/{}/fd", self.running.id());
        Some(fs::read_dir(folder).ok()?.count())
    }

    /// Opens an event stream that starts after the event `seen`. [`Reply::of_stream`] reads it until it ends or the
    /// daemon exits.
    #[track_caller]
    pub fn follow(&self, path: &str, key: &str, seen: Option<u64>) -> TcpStream {
        let seen = seen.map_or_else(String::new, |seen| format!("Last-Event-ID: {seen}\r\n"));
        let headers = format!("Authorization: Bearer {key}\r\n{seen}");
        let asked = asked(&self.http, ("GET", path), (&headers, ""));
        asked.expect("the daemon listens")
    }

    /// Sends a GET request to the health address, for a path such as `/readyz`.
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

/// Merges a test's configuration with the default one.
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

/// Recursively adds the keys of `usual` that `own` does not set.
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
