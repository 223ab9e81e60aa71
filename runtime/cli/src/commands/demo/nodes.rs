//! The demo's nodes: daemons that run as child processes, with their data in a temporary directory.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anthill_api::{Address, DaemonClient};
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::services::CallerServices;
use tokio::process::{Child, Command};

use super::demo_error;
use crate::config;

/// The maximum number of readiness checks of a starting daemon.
const POLLS_MAX: u32 = 1200;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct DemoNode {
    pub(super) name: &'static str,
    dir: PathBuf,
    servers: SocketAddr,
    process: Option<Child>,
    /// The node's API client, while it is running.
    pub(super) client: Option<CallerServices>,
}

impl DemoNode {
    pub(super) fn new(scratch: &Path, name: &'static str, servers: SocketAddr) -> Self {
        Self {
            name,
            dir: scratch.join(name),
            servers,
            process: None,
            client: None,
        }
    }

    /// Starts two nodes as a fleet, using the documented commands.
    pub(super) async fn start_fleet([one, two]: &mut [Self; 2]) -> Result<(), UserError> {
        let address = one.write_config()?.to_string();
        one.run(&["node", "ca", "init", "--name", one.name]).await?;
        one.start().await?;
        let token = one.run(&["node", "join-token"]).await?;
        two.write_config()?;
        two.run(&["node", "join", &address, token.trim(), "--name", two.name])
            .await?;
        two.start().await
    }

    /// Writes the node's configuration, and returns its fleet address.
    fn write_config(&self) -> Result<SocketAddr, UserError> {
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        let fleet = free.map_err(|error| demo_error("find a free port", &error))?;
        let name = self.name;
        let servers = self.servers;
        // Disable the control group, whose runs would get no lessons. Allow self-approval, since one person both
        // submits and approves.
        let config = format!(
            r#"
            data.dir = "."
            serve.listen = "off"
            telemetry.metrics_addr = "127.0.0.1:0"
            fleet.listen = "{fleet}"
            cluster.name = "{name}"
            knowledge.control_share = 0.0
            policy.self_approval = true
            models.providers.demo = {{ kind = "openai", base_url = "http://{servers}/{name}/v1" }}
            "#
        );
        let written =
            fs::create_dir_all(&self.dir).and_then(|()| fs::write(self.dir.join("anthill.toml"), config));
        written.map_err(|error| demo_error("write a configuration", &error))?;
        Ok(fleet)
    }

    pub(super) async fn start(&mut self) -> Result<(), UserError> {
        let cannot_start =
            |cause: &dyn std::fmt::Display| demo_error(&format!("start node {}", self.name), cause);
        let log_path = self.dir.join("log");
        let log = File::create(&log_path).map_err(|error| cannot_start(&error))?;
        let spawned = self
            .command(&["serve"])?
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        let process = self
            .process
            .insert(spawned.map_err(|error| cannot_start(&error))?);
        let services =
            DaemonClient::new(&Address::Socket(self.dir.join("anthill.sock")), None)?.services(None);
        for _ in 0..POLLS_MAX {
            if self.dir.join("anthill.sock").exists() && services.jobs.actor_tree(None).await.is_ok() {
                self.client = Some(services);
                return Ok(());
            }
            if !matches!(process.try_wait(), Ok(None)) {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(cannot_start(
            &fs::read_to_string(log_path).unwrap_or_default().trim(),
        ))
    }

    /// Kills the node with SIGKILL, and waits for it to exit.
    pub(super) async fn kill(&mut self) {
        self.client = None;
        if let Some(mut process) = self.process.take() {
            // This fails only if the process has already exited.
            let _ = process.kill().await;
        }
    }

    async fn run(&self, arguments: &[&str]) -> Result<String, UserError> {
        let cannot_run =
            |cause: &dyn std::fmt::Display| demo_error(&format!("set up node {}", self.name), cause);
        let output = self
            .command(arguments)?
            .output()
            .await
            .map_err(|error| cannot_run(&error))?;
        if !output.status.success() {
            return Err(cannot_run(&String::from_utf8_lossy(&output.stderr).trim()));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn command(&self, arguments: &[&str]) -> Result<Command, UserError> {
        let program = std::env::current_exe().map_err(|error| demo_error("find its own program", &error))?;
        // The user's settings, keys and proxies must not reach the nodes.
        let kept = config::environment()
            .into_iter()
            .filter(|(name, _)| ["PATH", "HOME", "TMPDIR"].contains(&name.as_str()));
        let mut command = Command::new(program);
        command
            .args(arguments)
            .args(["--config", "anthill.toml"])
            .current_dir(&self.dir)
            .env_clear()
            .envs(kept)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        Ok(command)
    }
}
