//! Configuration loading and validation. `config/anthill.toml` documents every key and its default.
//!
//! Flags and environment variables override the file, which overrides the defaults. A file is read only if `--config`
//! or `ANTHILL_CONFIG` names it, because a file picked up from the current directory could send an API key to an
//! untrusted base URL.
//!
//! This is the only module that reads the environment directly; clap reads the variables that back a flag, such as
//! `ANTHILL_DATA_DIR`. An empty variable always counts as unset, since that is how shells and service files disable
//! one.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_models::ModelsConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::document;

mod cluster;
mod degrade;
mod directory_entry;
mod fleet;
mod knowledge;
mod live;
mod network;
mod oidc;
mod policy;
mod serve;
mod tenants;
mod traces;
mod triggers;
mod webhooks;

pub use crate::database::DatabaseUrl;
pub use cluster::ClusterConfig;
pub use degrade::DegradeConfig;
pub use directory_entry::ServedDirectory;
pub use fleet::{FleetConfig, parse_reachable_address};
pub use knowledge::{KnowledgeConfig, ReflectionConfig};
pub use live::LiveConfig;
pub use network::{NetworkConfig, web_settings};
pub use oidc::OidcConfig;
pub use policy::PolicyConfig;
pub use serve::{ServeConfig, TlsConfig};
pub use tenants::{KeepConfig, TenantConfig};
pub use traces::{ExportOptions, Sampler, TracesConfig, traceparent};
pub use triggers::{CronSchedule, Overlap, SignatureForm, TriggerConfig};
pub use webhooks::{EventType, MessageForm, WebhookConfig};

/// The port of the health endpoint if no metrics address is configured.
const HEALTH_PORT: u16 = 7701;

/// Configuration of anthill.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Location and size limit of the stored data.
    pub data: DataConfig,
    /// Logs, metrics and traces.
    pub telemetry: TelemetryConfig,
    /// Providers, prices and scripts.
    pub models: ModelsConfig,
    /// Settings for learning and using knowledge.
    pub knowledge: KnowledgeConfig,
    /// Rules for tool calls, approvals and draft mode.
    pub policy: PolicyConfig,
    /// Listen address and limits of the daemon, and the resources that remote callers may use.
    pub serve: ServeConfig,
    /// Addresses for connections between the nodes of a fleet.
    pub fleet: FleetConfig,
    /// Name and lease of a node in a cluster.
    pub cluster: ClusterConfig,
    /// Private hosts and the proxy for HTTP tools, MCP servers and webhooks.
    pub network: NetworkConfig,
}

/// Location and size limit of the stored data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DataConfig {
    /// The data directory: journal, projections and blobs. Since 0.1.
    pub dir: PathBuf,
    /// Maximum size of the journal in bytes; above it, the disk is treated as full. Unlimited by default. Since 0.1.
    pub journal_bytes_max: Option<u64>,
}

impl Default for DataConfig {
    fn default() -> Self {
        Self {
            dir: PathBuf::from(".anthill"),
            journal_bytes_max: None,
        }
    }
}

/// Logs, metrics and traces.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TelemetryConfig {
    /// Log filter for standard error: `off`, a level, or a filter such as `warn,anthill_store=debug`. By default a
    /// daemon logs warnings and other commands log nothing. Since 0.1.
    pub log: Option<String>,
    /// Format of log lines. Since 0.1.
    pub log_format: LogFormat,
    /// Address of the Prometheus metrics endpoint, as `HOST:PORT`, or `:PORT` for loopback. Off by default. Since 0.1.
    pub metrics_addr: Option<String>,
    /// Trace export settings.
    pub traces: TracesConfig,
}

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Settings from flags, or their environment variables, that override the configuration file.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    pub data_dir: Option<PathBuf>,
    /// The log filter.
    pub log: Option<String>,
    pub log_format: Option<LogFormat>,
    pub metrics_addr: Option<String>,
    /// The policy rules file.
    pub policy: Option<PathBuf>,
    /// The URL of a cluster's database.
    pub store: Option<DatabaseUrl>,
    /// The address at which the fleet reaches this node.
    pub node_address: Option<String>,
}

impl Config {
    /// Reads the file if one is given, applies the overrides, and validates the result.
    pub fn load(file: Option<&Path>, overrides: Overrides) -> Result<Self, UserError> {
        let mut config = match file {
            Some(path) => Self::read(path)?,
            None => Self::default(),
        };
        config.apply(overrides);
        config.check()?;
        Ok(config)
    }

    fn read(path: &Path) -> Result<Self, UserError> {
        let loaded = document::load(path, &codes::CONFIG_INVALID);
        let mut config: Self = loaded.map_err(|problem| match problem.code.id {
            // Report a syntax error with the error code for configuration files, not the one for job files.
            id if id == codes::SPEC_SYNTAX.id => UserError::new(&codes::CONFIG_INVALID, problem.message),
            _ => problem,
        })?;
        let folder = path.parent().unwrap_or(Path::new(""));
        for script in config.models.scripts.values_mut() {
            *script = folder.join(&script);
        }
        for provider in config.models.providers.values_mut() {
            if let Some(program) = provider
                .key_command
                .first_mut()
                .filter(|program| program.contains('/'))
            {
                *program = folder.join(&program).to_string_lossy().into_owned();
            }
            if let Some(file) = &mut provider.ca_file {
                *file = folder.join(&file);
            }
        }
        if let Some(file) = &mut config.policy.file {
            *file = folder.join(&file);
        }
        if let Some(embeddings) = &mut config.knowledge.embeddings {
            embeddings.resolve_folder(folder);
        }
        config.serve.resolve_paths(folder);
        Ok(config)
    }

    fn apply(&mut self, overrides: Overrides) {
        if let Some(dir) = overrides.data_dir {
            self.data.dir = dir;
        }
        if overrides.log.is_some() {
            self.telemetry.log = overrides.log;
        }
        if let Some(format) = overrides.log_format {
            self.telemetry.log_format = format;
        }
        if overrides.metrics_addr.is_some() {
            self.telemetry.metrics_addr = overrides.metrics_addr;
        }
        if overrides.policy.is_some() {
            self.policy.file = overrides.policy;
        }
        self.cluster.store = overrides.store;
        if let Some(address) = overrides.node_address {
            self.fleet.listen.get_or_insert_with(|| address.clone());
            self.fleet.address = Some(address);
        }
        self.telemetry.traces.apply_environment();
    }

    pub fn check(&self) -> Result<(), UserError> {
        let refused = |message: String| Err(UserError::new(&codes::SPEC_VALUE, message));
        if self.data.dir.as_os_str().is_empty() {
            return refused("`data.dir` is empty: expected a directory".to_owned());
        }
        if self.data.journal_bytes_max == Some(0) {
            return refused("`data.journal_bytes_max` is 0: omit it for no limit".to_owned());
        }
        self.telemetry.metrics_socket()?;
        self.telemetry.traces.url()?;
        self.knowledge.check()?;
        self.policy.check()?;
        self.fleet.check()?;
        self.cluster.check()?;
        self.network.check().or_else(refused)?;
        for (name, webhook) in &self.serve.webhooks {
            webhook
                .check(&self.network.rules())
                .or_else(|why| refused(format!("invalid `serve.webhooks.{name}`: {why}")))?;
        }
        self.serve.check()
    }

    /// Returns the address of the health and metrics endpoints. They are unauthenticated, so it must be a loopback
    /// address.
    pub fn health_socket(&self) -> Result<SocketAddr, UserError> {
        let default = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), HEALTH_PORT);
        let address = self.telemetry.metrics_socket()?.unwrap_or(default);
        if address.ip().is_loopback() {
            return Ok(address);
        }
        let message = format!(
            "invalid health and metrics address `{address}`: it is served without authentication, so \
             expected a loopback address such as `127.0.0.1:{HEALTH_PORT}`; other machines can read \
             metrics at `serve.listen` with an API key"
        );
        Err(UserError::new(&codes::SPEC_VALUE, message))
    }
}

impl TelemetryConfig {
    /// Returns the metrics address, if any. A bare port such as `:9464` means loopback.
    pub fn metrics_socket(&self) -> Result<Option<SocketAddr>, UserError> {
        let Some(text) = &self.metrics_addr else {
            return Ok(None);
        };
        parse_listen_address(text).map(Some).ok_or_else(|| {
            UserError::new(
                &codes::SPEC_VALUE,
                format!("invalid metrics address `{text}`: expected `:9464` or `127.0.0.1:9464`"),
            )
        })
    }
}

/// Parses a listen address. A bare port such as `:9464` means loopback.
fn parse_listen_address(text: &str) -> Option<SocketAddr> {
    match text.strip_prefix(':') {
        Some(port) => {
            let port = port.parse().ok()?;
            Some(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port))
        }
        None => text.parse().ok(),
    }
}

/// Whether an environment variable is set but empty, which is treated as unset.
#[expect(
    clippy::disallowed_methods,
    reason = "this module is the one that reads the environment"
)]
pub fn is_set_to_nothing(variable: &OsStr) -> bool {
    std::env::var_os(variable).is_some_and(|value| value.is_empty())
}

/// Returns all environment variables, for programs that inherit some of them by name.
#[expect(
    clippy::disallowed_methods,
    reason = "this module is the one that reads the environment"
)]
pub fn environment() -> BTreeMap<String, OsString> {
    let named = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
    named.collect()
}

/// Reads a secret from the environment variable `NAME`. Falls back to the file that `NAME_FILE` names, because containers
/// and service managers pass secrets as files.
#[expect(
    clippy::disallowed_methods,
    reason = "this module is the one that reads the environment"
)]
pub fn key_from_environment(variable: &str) -> Option<String> {
    let is_there = |key: &String| !key.trim().is_empty();
    let key = std::env::var(variable).ok().filter(is_there);
    key.or_else(|| {
        let file = std::env::var_os(format!("{variable}_FILE")).filter(|path| !path.is_empty())?;
        let key = std::fs::read_to_string(file);
        let key = key.inspect_err(|error| tracing::warn!(%error, variable, "cannot read the key file"));
        let key = key.ok()?.trim_start_matches('\u{feff}').trim_end().to_owned();
        if key.is_empty() {
            tracing::warn!(variable, "the key file is empty");
        }
        Some(key).filter(is_there)
    })
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{CronSchedule as Schedule, ServedDirectory as Listed, parse_reachable_address as reachable};

#[cfg(test)]
mod tests;
