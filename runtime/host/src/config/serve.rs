//! `[serve]`: the daemon's listen address, its limits, and the resources that remote callers may use.
//!
//! Callers refer to a folder or bundle by its key in these tables, never by path, so no path traversal can reach other
//! files on the host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{TenantId, is_name};
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::operations::{PeriodLimits, WorkScope};
use anthill_store::UploadFolder;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    DegradeConfig, KeepConfig, OidcConfig, ServedDirectory, TenantConfig, TriggerConfig, WebhookConfig, oidc,
};

/// The value of `listen` that disables the TCP listener.
const LISTEN_OFF: &str = "off";

const DEFAULT_LISTEN: &str = "127.0.0.1:7700";

/// The prefix of upload paths, which is therefore reserved as a folder name.
const UPLOADS: &str = UploadFolder::PATH_PREFIX;

/// The largest valid value of `jobs_max`.
const JOBS_MAX: usize = anthill_supervisors::tenant::JOBS_MAX;

/// The largest valid value of `connections_max`.
const CONNECTIONS_MAX: usize = 100_000;

/// The largest valid value of `requests_per_second_max`.
const REQUESTS_PER_SECOND_MAX: usize = 1_000_000;

/// Listen address and limits of the daemon, and the resources that remote callers may use.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServeConfig {
    /// Address of the HTTP API for callers with an API key, as `HOST:PORT`, or `:PORT` for loopback; `off` serves only
    /// the socket in the data directory. Non-loopback addresses require `tls` or `plaintext`. Defaults to
    /// `127.0.0.1:7700`, or any free port if that one is in use. Since 0.1.
    pub listen: Option<String>,
    /// The address at which people reach the daemon, such as `https://ops.example.com/anthill`. Links into the console
    /// start with it, and its path is the console's base path. Defaults to the address of `listen`. Since 0.1.
    pub url: Option<String>,
    /// Whether `listen` may be a non-loopback address without `tls`, because an ingress or a service mesh ends TLS. Requires
    /// `url`. API keys are unencrypted between that proxy and the daemon. Since 0.1.
    pub plaintext: bool,
    /// Whether the web console is served at `/console/`. Since 0.1.
    pub console: bool,
    /// Maximum number of concurrent jobs; further jobs are rejected until one ends. Since 0.1.
    pub jobs_max: usize,
    /// Maximum number of concurrent connections, counted separately for the address and the socket. Since 0.1.
    pub connections_max: usize,
    /// Maximum requests per second for each API key, identity provider user or socket user, averaged over ten seconds;
    /// further requests are rejected until that window ends. Since 0.1.
    pub requests_per_second_max: usize,
    /// Time allowed for in-flight model calls and programs to finish when the daemon stops. Since 0.1.
    pub drain: Millis,
    /// Directories that jobs may read, keyed by the name that callers use. Paths are relative to the configuration
    /// file. An entry is open to all tenants unless it names some. Since 0.1.
    pub folders: BTreeMap<String, ServedDirectory>,
    /// Bundle directories that jobs may use, keyed by the name that callers use. Paths are relative to the
    /// configuration file. An entry is open to all tenants unless it names some. Since 0.1.
    pub bundles: BTreeMap<String, ServedDirectory>,
    /// Maximum number of concurrent agents; further agents are queued. A few spare slots above this limit are reserved for
    /// tenants that have no running agent. Since 0.1.
    pub agents_max: usize,
    /// Concurrency limits for the agents of a bundle or role, or the calls to a tool or provider: `"tool:fetch" = 4`.
    /// Since 0.1.
    pub at_once: BTreeMap<WorkScope, usize>,
    /// Combined budget for the jobs of all tenants. Since 0.1.
    pub budget: PeriodLimits,
    /// Limits for each tenant, keyed by name. Since 0.1.
    pub tenants: BTreeMap<TenantId, TenantConfig>,
    /// Identity providers whose tokens are accepted in addition to API keys, keyed by a name of your choice. Since 0.1.
    pub oidc: BTreeMap<String, OidcConfig>,
    /// Endpoints that are notified of events, keyed by a name of your choice. Since 0.1.
    pub webhooks: BTreeMap<String, WebhookConfig>,
    /// Schedules and incoming webhooks that start jobs, keyed by a name of your choice. Since 0.1.
    pub triggers: BTreeMap<String, TriggerConfig>,
    /// Retention periods. Since 0.1.
    pub keep: KeepConfig,
    /// Thresholds for automatic degradation. Since 0.1.
    pub degrade: DegradeConfig,
    /// TLS certificate and key for connections to `listen`. Connections are unencrypted by default. Since 0.1.
    pub tls: Option<TlsConfig>,
}

/// A certificate and its private key, as PEM files. Paths are relative to the configuration file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The certificate, followed by its intermediate certificates. Since 0.1.
    pub certificate: PathBuf,
    /// The unencrypted private key, readable only by its owner and optionally its group. Since 0.1.
    pub key: PathBuf,
}

impl Default for ServeConfig {
    fn default() -> Self {
        Self {
            listen: None,
            url: None,
            plaintext: false,
            console: true,
            jobs_max: 256,
            connections_max: 512,
            requests_per_second_max: 1000,
            drain: Millis(120_000),
            folders: BTreeMap::new(),
            bundles: BTreeMap::new(),
            agents_max: 256,
            at_once: BTreeMap::new(),
            budget: PeriodLimits::default(),
            tenants: BTreeMap::new(),
            oidc: BTreeMap::new(),
            webhooks: BTreeMap::new(),
            triggers: BTreeMap::new(),
            keep: KeepConfig::default(),
            tls: None,
            degrade: DegradeConfig::default(),
        }
    }
}

impl ServeConfig {
    /// Returns the TCP listen address, or `None` if only the Unix socket is served.
    pub fn socket(&self) -> Result<Option<SocketAddr>, UserError> {
        let listen = self.listen.as_deref().unwrap_or(DEFAULT_LISTEN);
        if listen == LISTEN_OFF {
            return Ok(None);
        }
        let refused = |why: &str| {
            let message = format!("invalid `serve.listen` `{listen}`: {why}");
            UserError::new(&codes::SPEC_VALUE, message)
        };
        let address = super::parse_listen_address(listen)
            .ok_or_else(|| refused("expected an address such as `127.0.0.1:7700`, or `off`"))?;
        if address.ip().is_loopback() || self.tls.is_some() || self.plaintext {
            return Ok(Some(address));
        }
        Err(refused(
            "TLS is required on a non-loopback address; configure a certificate in `[serve.tls]`, or set \
             `serve.plaintext` if a proxy ends TLS",
        ))
    }

    /// Returns the normalized `url` if it is set, and otherwise `own`, the daemon's listen URL. The result
    /// has no trailing slash.
    pub fn url_or(&self, own: Option<&str>) -> Option<String> {
        let url = self.url.as_deref().and_then(|url| reqwest::Url::parse(url).ok());
        url.as_ref()
            .map(reqwest::Url::as_str)
            .or(own)
            .map(|url| url.trim_end_matches('/').to_owned())
    }

    /// Resolves relative paths against the directory of the configuration file.
    pub(super) fn resolve_paths(&mut self, folder: &Path) {
        let tls = self.tls.iter_mut();
        let tls = tls.flat_map(|files| [&mut files.certificate, &mut files.key]);
        for path in tls.chain(self.triggers.values_mut().map(|trigger| &mut trigger.job)) {
            *path = folder.join(&*path);
        }
        for entry in self.folders.values_mut().chain(self.bundles.values_mut()) {
            entry.resolve_path(folder);
        }
    }

    /// Returns all folder and bundle entries with their configuration keys.
    fn entries(&self) -> impl Iterator<Item = (String, &ServedDirectory)> {
        let tables = [("folders", &self.folders), ("bundles", &self.bundles)];
        tables.into_iter().flat_map(|(table, entries)| {
            let entries = entries.iter();
            entries.map(move |(name, entry)| (format!("`serve.{table}.{name}`"), entry))
        })
    }

    /// Returns a warning if there are several tenants and some folders or bundles are open to all of them.
    /// The tenants counted are `tenants` and those that the configuration names or admits through OIDC.
    pub fn open_entries_warning(&self, mut tenants: BTreeSet<TenantId>) -> Option<String> {
        tenants.extend(self.tenants.keys().cloned());
        tenants.extend(
            self.entries()
                .flat_map(|(_, entry)| entry.tenants.iter().flatten().cloned()),
        );
        let mut admits_any = false;
        for provider in self.oidc.values() {
            tenants.extend(provider.tenant.iter().chain(provider.tenants.values()).cloned());
            admits_any |= provider.tenant_claim.is_some() && provider.tenants.is_empty();
        }
        let open = self.entries().filter(|(_, entry)| entry.tenants.is_none());
        let open: Vec<String> = open.map(|(key, _)| key).collect();
        ((admits_any || tenants.len() > 1) && !open.is_empty()).then(|| {
            format!(
                "every tenant can use {}: name an entry's tenants, as in `{{ path = \"docs\", tenants = [\"web\"] }}`",
                open.join(", ")
            )
        })
    }

    /// Rejects a folder or bundle whose `tenants` list is empty, or that other tenants could read through an enclosing
    /// folder.
    fn check_access(&self) -> Result<(), UserError> {
        for (key, entry) in self.entries() {
            let why = if entry.tenants.as_ref().is_some_and(BTreeSet::is_empty) {
                "`tenants` is empty: name at least one, or omit it to allow all".to_owned()
            } else if let Some((name, _)) = self.folders.iter().find(|(_, folder)| folder.exposes(entry)) {
                format!(
                    "other tenants could read it through `serve.folders.{name}`, which contains it: move it, or limit \
                     `{name}` to the same tenants"
                )
            } else {
                continue;
            };
            return Err(UserError::new(
                &codes::SPEC_VALUE,
                format!("invalid {key}: {why}"),
            ));
        }
        Ok(())
    }

    /// Rejects out-of-range and inconsistent values.
    pub(super) fn check(&self) -> Result<(), UserError> {
        let refused = |message: String| Err(UserError::new(&codes::SPEC_VALUE, message));
        for (key, value, max) in [
            ("jobs_max", self.jobs_max, JOBS_MAX),
            ("connections_max", self.connections_max, CONNECTIONS_MAX),
            (
                "requests_per_second_max",
                self.requests_per_second_max,
                REQUESTS_PER_SECOND_MAX,
            ),
        ] {
            if !(1..=max).contains(&value) {
                return refused(format!("invalid `serve.{key}` {value}: expected 1 to {max}"));
            }
        }
        let names = self.folders.keys().chain(self.bundles.keys());
        for name in names.chain(self.webhooks.keys()).chain(self.triggers.keys()) {
            if !is_name(name) {
                return refused(format!(
                    "invalid name `{name}` in `serve`: expected lowercase letters, digits, `-` and `_`"
                ));
            }
        }
        if self.folders.contains_key(UPLOADS) {
            return refused(format!(
                "invalid name `{UPLOADS}` in `serve.folders`: this name is reserved for uploads"
            ));
        }
        if let Some(url) = self.url.as_ref().filter(|url| !is_base_url(url)) {
            return refused(format!(
                "invalid `serve.url` `{url}`: expected an address such as `https://ops.example.com/anthill`"
            ));
        }
        if self.plaintext && self.tls.is_some() {
            return refused("`serve.plaintext` and `[serve.tls]` exclude each other: remove one".to_owned());
        }
        if self.plaintext && self.url.is_none() {
            let message =
                "`serve.plaintext` requires `serve.url`: set it to the address of the proxy that ends TLS";
            return refused(message.to_owned());
        }
        for (name, trigger) in &self.triggers {
            trigger
                .check()
                .or_else(|why| refused(format!("invalid `serve.triggers.{name}`: {why}")))?;
        }
        self.check_access()?;
        self.check_limits()?;
        oidc::check(&self.oidc)?;
        self.degrade.check()?;
        self.socket().map(drop)
    }
}

/// Whether `text` is a URL to which paths can be appended, and whose path is safe to embed in a cookie or HTML page.
fn is_base_url(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
    reqwest::Url::parse(text).is_ok_and(|url| {
        let has_more = url.query().is_some()
            || url.fragment().is_some()
            || !url.username().is_empty()
            || url.password().is_some();
        matches!(url.scheme(), "http" | "https")
            && !has_more
            && url.path().bytes().all(is_plain)
            && !url.path().contains("//")
    })
}

#[cfg(test)]
mod tests;
