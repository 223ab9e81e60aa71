//! `anthill mcp`: the MCP server on standard input and output.
//!
//! If no daemon is running, it starts one in its own process, with a socket and no HTTP API. Hooks, commands
//! and other MCP sessions on the same data directory then use that daemon. Each call reconnects, so when the
//! session that hosts the daemon ends, another session starts a new one.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::services::CallerServices;
use anthill_daemon::serve::Daemon;
use anthill_host::os_signals::{OsSignals, exit_immediately};
use tokio::sync::{mpsc, oneshot};

#[cfg(feature = "mcp")]
use crate::boot::mcp::{self, ConnectServices, PathBase};
use crate::commands::GlobalOptions;
use crate::console::CommandFailure;
use crate::context::CommandContext;
use crate::{blocking, boot, connect};

/// The maximum number of attempts to connect while another process has locked the data directory but is not serving it
/// yet.
const CONNECT_TRIES: u32 = 6;
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The maximum drain time of the embedded daemon. It is short, because the client's next session cannot use
/// the data directory until the drain ends.
const DRAIN_MS_MAX: u64 = 20_000;

/// Serves one client until it closes standard input, or until an OS signal arrives.
#[cfg(feature = "mcp")]
pub(super) fn serve(common: &GlobalOptions, tenant: Option<&TenantId>) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on_all_cores(async {
        let mut signals = OsSignals::listen()?;
        let (requests, mut requested) =
            mpsc::channel::<oneshot::Sender<Result<CallerServices, UserError>>>(16);
        let connect: ConnectServices = Arc::new(move || {
            let requests = requests.clone();
            let (reply, services) = oneshot::channel();
            Box::pin(async move {
                let _ = requests.send(reply).await;
                services
                    .await
                    .map_err(|_| UserError::new(&codes::SERVER_AWAY, "the server is stopping"))?
            })
        });
        let paths = if connect::is_remote(&setting) {
            PathBase::Listed
        } else {
            PathBase::Local
        };
        let mut hosted = None;
        let connecting = async {
            while let Some(reply) = requested.recv().await {
                // A client that has cancelled its call needs no reply.
                let _ = reply.send(Box::pin(connect_or_host(&setting, tenant, &mut hosted)).await);
            }
            std::future::pending::<()>().await;
        };
        let served = tokio::select! {
            served = mcp::serve_stdio(connect, paths) => Some(served),
            () = connecting => None,
            () = signals.next_stop() => None,
        };
        if let Some(daemon) = hosted {
            Box::pin(daemon.stop(|_| {})).await?;
        }
        // After a signal, kill the process: a normal shutdown would wait for the thread that is blocked
        // reading standard input.
        served.unwrap_or_else(|| exit_immediately())?;
        Ok(0)
    })
}

/// Returns the daemon's services. If the data directory has no daemon, starts one and stores it in `hosted`.
pub(super) async fn connect_or_host(
    setting: &CommandContext,
    tenant: Option<&TenantId>,
    hosted: &mut Option<Daemon>,
) -> Result<CallerServices, UserError> {
    let mut problem = UserError::new(&codes::SERVER_AWAY, "the embedded daemon does not respond");
    for _ in 0..CONNECT_TRIES {
        if let Some(services) = connect::try_daemon_services(setting, tenant.cloned()).await? {
            return Ok(services);
        }
        let mut startup = setting.startup();
        startup.config.serve.listen = Some("off".to_owned());
        startup.config.telemetry.metrics_addr = Some("127.0.0.1:0".to_owned());
        startup.config.serve.drain.0 = startup.config.serve.drain.0.min(DRAIN_MS_MAX);
        match Daemon::start(&startup, boot::clock(), || ()).await {
            Ok(daemon) => *hosted = Some(daemon),
            Err(held) if held.code == &codes::DATA_IN_USE => {
                problem = held;
                tokio::time::sleep(CONNECT_RETRY_DELAY).await;
            }
            Err(other) => return Err(other),
        }
    }
    Err(problem)
}
