//! A daemon that runs as a child process of the benchmark. It is killed with the benchmark, and its data is discarded.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anthill_api::{Address, DaemonClient};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::run::{JobEnd, JobUpdate};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::services::{CallerServices, Submission};
use futures::StreamExt as _;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout, Command};
use tokio::time;

/// The interval between readiness checks.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The timeout for the daemon to become ready.
const READY_TIMEOUT: Duration = Duration::from_mins(2);

/// A daemon running as a child process.
pub(super) struct ChildDaemon {
    child: Child,
    /// The JSON that the daemon printed when it started listening.
    ready: Value,
    /// The admin's API key. Empty if an earlier daemon on the same data directory created the key.
    key: String,
    /// Standard output, held open because the daemon prints more when it exits.
    _stdout: Lines<BufReader<ChildStdout>>,
}

impl ChildDaemon {
    /// Starts `program` as a daemon, and waits until it listens.
    pub(super) async fn start(program: &Path, config: &Path, data_dir: &Path) -> Result<Self, UserError> {
        let starting = Command::new(program)
            .args(["serve", "--json", "--config"])
            .arg(config)
            .arg("--data-dir")
            .arg(data_dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        let mut child = starting.map_err(|error| daemon_error(&error))?;
        let told = child
            .stdout
            .take()
            .ok_or_else(|| daemon_error(&"standard output is not available"))?;
        let mut told = BufReader::new(told).lines();
        let line = told.next_line().await.map_err(|error| daemon_error(&error))?;
        let line = line.ok_or_else(|| daemon_error(&"exited unexpectedly"))?;
        let said: Value = serde_json::from_str(&line).map_err(|error| daemon_error(&error))?;
        let ready = said["ready"].clone();
        let key = match ready["admin_key"].as_str() {
            Some(file) => std::fs::read_to_string(file).map_err(|error| daemon_error(&error))?,
            None => String::new(),
        };
        Ok(Self {
            child,
            ready,
            key: key.trim().to_owned(),
            _stdout: told,
        })
    }

    /// Waits until the daemon reports that it is ready.
    pub(super) async fn wait_ready(&self) -> Result<(), UserError> {
        let health = self.address("health");
        let asking = async {
            while !is_ready(health).await {
                time::sleep(POLL_INTERVAL).await;
            }
        };
        let asked = time::timeout(READY_TIMEOUT, asking).await;
        asked.map_err(|_| daemon_error(&"did not become ready"))
    }

    /// Returns the `HOST:PORT` of the authenticated HTTP API.
    pub(super) fn http_address(&self) -> &str {
        self.address("http")
    }

    /// Returns the admin's API key.
    pub(super) fn key(&self) -> &str {
        &self.key
    }

    /// Returns an HTTP client with the admin's key.
    pub(super) fn admin_client(&self) -> Result<CallerServices, UserError> {
        self.client_for(&self.key)
    }

    /// Returns an HTTP client with this API key.
    pub(super) fn client_for(&self, key: &str) -> Result<CallerServices, UserError> {
        let address = Address::Url(format!("http://{}", self.http_address()));
        Ok(DaemonClient::new(&address, Some(key))?.services(None))
    }

    /// Returns the process id.
    pub(super) fn pid(&self) -> String {
        self.child.id().map_or_else(String::new, |id| id.to_string())
    }

    /// Kills the daemon with `SIGKILL`.
    pub(super) async fn kill(mut self) -> Result<(), UserError> {
        self.child.kill().await.map_err(|error| daemon_error(&error))
    }

    fn address(&self, field: &str) -> &str {
        self.ready[field].as_str().unwrap_or_default()
    }
}

/// Whether a daemon's `/readyz` succeeds.
async fn is_ready(health: &str) -> bool {
    let asking = async {
        let mut stream = TcpStream::connect(health).await?;
        let request = format!("GET /readyz HTTP/1.1\r\nHost: {health}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        Ok::<Vec<u8>, std::io::Error>(answer)
    };
    asking
        .await
        .is_ok_and(|answer| answer.starts_with(b"HTTP/1.1 200 "))
}

fn daemon_error(error: &dyn std::fmt::Display) -> UserError {
    UserError::new(&codes::DEFECT, format!("benchmark daemon: {error}"))
}

/// Submits a job to a daemon.
pub(super) async fn submit(services: &CallerServices, spec: JobSpec) -> Result<JobId, UserError> {
    let submission = Submission { spec, key: None };
    services.control.submit(submission).await
}

/// Waits for a daemon's job to end.
pub(super) async fn wait_for_end(services: &CallerServices, job_id: JobId) -> Result<JobEnd, UserError> {
    // Start beyond the end of any journal, so that only the final update is sent.
    let mut updates = services.jobs.watch(job_id, u64::MAX).await?;
    while let Some(update) = updates.next().await {
        if let JobUpdate::Ended(end) = update? {
            return Ok(end);
        }
    }
    Err(UserError::new(
        &codes::DEFECT,
        "the daemon did not report a job's final status",
    ))
}
