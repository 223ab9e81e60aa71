//! `anthill mcp login` and `anthill mcp logout`: a tenant's OAuth tokens for the remote servers of bundles.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_host::config::Config;
use clap::{Args, Subcommand};
use serde_json::json;

#[cfg(feature = "mcp")]
use crate::boot::mcp::client::{Client, PendingLogin};
use crate::commands::GlobalOptions;
use crate::console::{CommandFailure, Console};
use crate::{blocking, boot, bundles, connect, display, notices};

/// The time that the user has to complete a login.
const LOGIN_TIMEOUT: Duration = Duration::from_mins(10);

/// Subcommands of `anthill mcp`.
#[derive(Debug, Subcommand)]
pub enum LoginCommand {
    /// Log in to a remote MCP server with OAuth, for all jobs of a tenant
    Login(ServerArguments),
    /// Delete a tenant's tokens for a remote MCP server
    Logout(ServerArguments),
}

/// The arguments that select an MCP server of a bundle.
#[derive(Debug, Args)]
pub struct ServerArguments {
    /// Name of the server in `.mcp.json`
    #[arg(value_name = "SERVER")]
    name: String,
    /// Directory with the `.mcp.json`
    #[arg(value_name = "BUNDLE", default_value = ".")]
    dir: PathBuf,
    /// Tenant whose jobs use the login [default: `default`]
    #[arg(long, value_name = "NAME")]
    tenant: Option<TenantId>,
}

/// Creates the MCP client that commands use.
#[cfg(feature = "mcp")]
pub(super) fn client(config: &Config) -> Client {
    boot::mcp_client(
        Arc::new(bundles::program_host(&config.data.dir).with_network(config.network.rules())),
        config,
        boot::lazy_control(config),
    )
}

#[cfg(feature = "mcp")]
pub(super) fn perform(
    common: &GlobalOptions,
    command: &LoginCommand,
    tenant: &TenantId,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let (LoginCommand::Login(arguments) | LoginCommand::Logout(arguments)) = command;
    let ServerArguments { name, dir, .. } = arguments;
    let tenant = arguments.tenant.as_ref().unwrap_or(tenant);
    let mut setting = common.load_settings(None)?;
    if connect::is_remote(&setting) {
        let message = "tokens are kept with the daemon's data: run this on its machine, with its configuration and without `--server`";
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    setting.config.data.dir = connect::output_record_dir(&setting);
    let reading = bundles::read_servers(dir)?.0;
    for warning in reading
        .warnings
        .iter()
        .filter(|warning| warning.message.contains("is ignored"))
    {
        notices::notice(&format!("warning: {warning}"));
    }
    let servers = reading.servers;
    let server = servers
        .iter()
        .find(|server| server.name == *name)
        .ok_or_else(|| {
            let names: Vec<&str> = servers.iter().map(|server| server.name.as_str()).collect();
            UserError::new(
                &codes::USAGE,
                format!(
                    "`.mcp.json` has no server `{name}`: expected one of {}",
                    names.join(", ")
                ),
            )
        })?;
    let client = client(&setting.config);
    let failed = |problem| {
        UserError::new(
            &codes::MCP_SERVER_FAILED,
            format!("OAuth with `{name}` failed: {problem}"),
        )
    };
    let status = blocking::block_on(async {
        if matches!(command, LoginCommand::Logout(_)) {
            let had_login = client.logout(server, tenant).await.map_err(failed)?;
            return Ok(if had_login { "logged out" } else { "not logged in" });
        }
        let login = client.login(server, tenant).await.map_err(failed)?;
        let address = tokio::time::timeout(LOGIN_TIMEOUT, prompt_for_redirect(&login)).await;
        let address =
            address.map_err(|_| failed("no browser has returned; run the command again".to_owned()))?;
        login.finish(&address).await.map_err(failed)?;
        Ok("logged in")
    })?;
    if console.is_json() {
        console.document(&json!({ "server": name, "tenant": tenant, "status": status.replace(' ', "_") }))?;
    } else {
        console.line(format!(
            "{}: the tenant `{tenant}` is {status}",
            display::sanitize_line(name)
        ))?;
    }
    Ok(0)
}

/// Sends the user to the login page, and returns the URL to which their browser was redirected.
#[cfg(feature = "mcp")]
async fn prompt_for_redirect(login: &PendingLogin) -> String {
    notices::notice("Open this page to log in:");
    notices::notice(login.url());
    notices::notice(
        "If the browser is on another machine, its last page fails to load: paste that page's address here.",
    );
    // If this fails, the user can still open the printed link.
    let _ = super::console::open_in_browser(login.url());
    let mut lines = blocking::input_lines();
    let pasted = async {
        loop {
            let line = lines.recv().await?;
            if login.is_redirect(&line) {
                return Some(line);
            }
            notices::notice(
                "That is not the address of this login; it starts with `http://localhost` and has `state=`.",
            );
        }
    };
    tokio::select! {
        address = login.redirect() => address,
        Some(address) = pasted => address,
    }
}
