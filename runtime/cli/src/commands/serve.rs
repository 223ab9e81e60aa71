//! `anthill serve`: runs a [`Daemon`] from the command line.

use anthill_contracts::id::JobId;
use anthill_contracts::job::run::JobEnd;
use anthill_daemon::serve::{Daemon, DaemonStartInfo};
use anthill_host::os_signals::{OsSignals, exit_immediately};
use serde_json::json;
use tokio::task::JoinSet;

use crate::commands::{GlobalOptions, ServeArguments};
use crate::config::{ClusterConfig, Overrides};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::{blocking, boot, display, telemetry};

/// Runs the daemon until an OS signal stops it.
pub(super) fn serve(
    common: &GlobalOptions,
    arguments: &ServeArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings_with(Overrides {
        store: ClusterConfig::store_of(arguments.store.as_deref())?,
        node_address: arguments.node_address.clone(),
        ..Overrides::default()
    })?;
    serve_with(&setting, console, async |_| Ok(()))
}

/// Like [`serve`], but calls `when_ready` once the daemon accepts requests.
pub(super) fn serve_with(
    setting: &CommandContext,
    console: &mut Console,
    when_ready: impl AsyncFnOnce(&mut Console) -> Result<(), CommandFailure>,
) -> Result<u8, CommandFailure> {
    let log = telemetry::log_filter(&setting.config.telemetry, telemetry::DAEMON_LOG)?;
    setting.log.change(log);
    if setting.config_file.is_none() && std::path::Path::new("anthill.toml").is_file() {
        anthill_host::notices::warning("`anthill.toml` is not read: pass `--config anthill.toml` to use it");
    }
    blocking::block_on_all_cores(async { Box::pin(run(setting, console, when_ready)).await })
}

/// Runs the daemon until an OS signal stops it, and returns the exit code.
async fn run(
    setting: &CommandContext,
    console: &mut Console,
    when_ready: impl AsyncFnOnce(&mut Console) -> Result<(), CommandFailure>,
) -> Result<u8, CommandFailure> {
    let mut signals = OsSignals::listen()?;
    let until_ready = kill_on_signal(OsSignals::listen()?);
    let mut daemon = Daemon::start(&setting.startup(), boot::clock(), || drop(until_ready)).await?;
    // The daemon keeps running if nothing reads its output. The write error is reported at exit.
    let lost = print_ready(daemon.start_info(), console).err();
    let worked = match when_ready(console).await {
        Ok(()) => daemon.run(&mut signals).await.map_err(CommandFailure::from),
        failed => failed,
    };
    let mut untold = None;
    let tell = |ends: &[(JobId, JobEnd)]| {
        untold = ends
            .iter()
            .try_for_each(|(job_id, end)| print_job_end(*job_id, end, console))
            .err();
    };
    let stopped = tokio::select! {
        stopped = daemon.stop(tell) => stopped,
        () = signals.next_stop() => exit_immediately(),
    };
    // A shutdown error may be caused by an earlier failure, so report the earliest one.
    worked?;
    stopped?;
    lost.or(untold).map_or(Ok(0), Err)
}

/// Kills the process on the first OS signal to stop, for as long as the returned `JoinSet` exists. This is needed
/// because startup can be slow or hang, and the starting thread cannot handle signals while it is blocked on the disk.
/// Killing is safe, because any work that has started survives a crash.
fn kill_on_signal(mut signals: OsSignals) -> JoinSet<()> {
    let mut listening = JoinSet::new();
    listening.spawn(async move {
        signals.next_stop().await;
        exit_immediately();
    });
    listening
}

/// Prints the daemon's addresses, as one JSON object or as lines of text.
fn print_ready(ready: &DaemonStartInfo, console: &mut Console) -> Result<(), CommandFailure> {
    if console.is_json() {
        return console.object(&json!({ "ready": ready }));
    }
    let jobs = match ready.open_jobs {
        0 => String::new(),
        jobs => format!(
            ", {} recovered",
            display::count_with_noun(jobs as u64, "open job")
        ),
    };
    console.line(format!("ready{jobs}"))?;
    console.line(format!("  socket     {}", ready.socket.display()))?;
    if let Some(address) = ready.http {
        let scheme = if ready.is_encrypted { "https" } else { "http" };
        console.line(format!("  http       {scheme}://{address}"))?;
    }
    if let Some(url) = &ready.console {
        console.line(format!("  console    {url}"))?;
    }
    console.line(format!("  health     http://{}/readyz", ready.health))?;
    match &ready.admin_key {
        Some(file) => console.line(format!("  admin key  in {}", file.display())),
        None => Ok(()),
    }
}

/// Prints whether a job finished or was parked, for a job that was running when the daemon began to stop.
fn print_job_end(job_id: JobId, end: &JobEnd, console: &mut Console) -> Result<(), CommandFailure> {
    let how = if end.status.is_terminal() {
        "finished"
    } else {
        "parked"
    };
    if console.is_json() {
        return console.object(&json!({ "stopped": { "job_id": job_id, "how": how, "status": end.status } }));
    }
    console.line(format!("{job_id} {how}"))
}
