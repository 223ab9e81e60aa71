//! `[serve]`: where a daemon listens, how much it takes on, and what callers from elsewhere may name.
//!
//! A caller names a folder or a bundle by a word of these tables and never by a path: what lies beside them on the
//! machine stays out of reach, however a path is written.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{TenantId, is_name};
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::operations::{PeriodLimits, Scope};
use anthill_store::UploadFolder;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{DegradeConfig, KeepConfig, OidcConfig, TenantConfig, oidc};

/// The word that stands for no address.
const OFF: &str = "off";

/// Where callers are answered if nothing else was said.
const LISTEN: &str = "127.0.0.1:7700";

/// The first part of what uploads are called, which is no name for a folder.
const UPLOADS: &str = UploadFolder::NAME;

/// Most jobs that may be allowed at once.
const JOBS_MAX: usize = anthill_supervisors::tenant::JOBS_MAX;

/// Most connections that may be allowed at once.
const CONNECTIONS_MAX: usize = 100_000;

/// Most requests of one caller a second that may be allowed.
const REQUESTS_MAX: usize = 1_000_000;

/// Where a daemon listens, how much it takes on, and what callers from elsewhere may name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServeConfig {
    /// Where callers with a key are answered, as `HOST:PORT` or `:PORT` on the loopback address; `off` leaves the
    /// socket in the data directory alone. Other addresses need `tls`. By default it is `127.0.0.1:7700`, or any free port
    /// where that one is taken. Since 0.1.
    pub listen: Option<String>,
    /// Most jobs at once; further ones are refused until one has ended. Since 0.1.
    pub jobs_max: usize,
    /// Most connections at once, on the address and on the socket each. Since 0.1.
    pub connections_max: usize,
    /// Most requests a second of one key, one user of an identity provider or one user at the socket, over ten seconds; further
    /// ones are refused until these are over. Since 0.1.
    pub requests_per_second_max: usize,
    /// How long model calls and programs under way may take to end when the daemon stops. Since 0.1.
    pub drain: Millis,
    /// Folders that jobs may read, by the names that callers use; paths from the folder of the file. Since 0.1.
    pub folders: BTreeMap<String, PathBuf>,
    /// Folders of bundles that may work on jobs, by the names that callers use; paths from the folder of the file.
    /// Since 0.1.
    pub bundles: BTreeMap<String, PathBuf>,
    /// Most agents at work at once; further ones wait for their turn, but for the first ones of some tenants that have none. Since 0.1.
    pub agents_max: usize,
    /// Most agents of a bundle or a role, or calls of a tool or a provider, at once: `"tool:fetch" = 4`. Since 0.1.
    pub at_once: BTreeMap<Scope, usize>,
    /// What the jobs of all tenants may spend together. Since 0.1.
    pub budget: PeriodLimits,
    /// What tenants may do, by their names. Since 0.1.
    pub tenants: BTreeMap<TenantId, TenantConfig>,
    /// Identity providers whose tokens are accepted beside keys, by names of your choosing. Since 0.1.
    pub oidc: BTreeMap<String, OidcConfig>,
    /// For how long what jobs leave is kept. Since 0.1.
    pub keep: KeepConfig,
    /// When it goes on with less by itself. Since 0.1.
    pub degrade: DegradeConfig,
    /// With what connections to `listen` are encrypted; they are not by default. Since 0.1.
    pub tls: Option<TlsConfig>,
}

/// A certificate and its key, as files in PEM; paths from the folder of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The certificate, followed by those that lead to its authority. Since 0.1.
    pub certificate: PathBuf,
    /// Its key without a password, which only its owner and at most its group may read. Since 0.1.
    pub key: PathBuf,
}

impl Default for ServeConfig {
    fn default() -> Self {
        Self {
            listen: None,
            jobs_max: 256,
            connections_max: 512,
            requests_per_second_max: 1000,
            drain: Millis(20_000),
            folders: BTreeMap::new(),
            bundles: BTreeMap::new(),
            agents_max: 256,
            at_once: BTreeMap::new(),
            budget: PeriodLimits::default(),
            tenants: BTreeMap::new(),
            oidc: BTreeMap::new(),
            keep: KeepConfig::default(),
            tls: None,
            degrade: DegradeConfig::default(),
        }
    }
}

impl ServeConfig {
    /// The address to listen at; `None` where the socket is enough.
    pub fn socket(&self) -> Result<Option<SocketAddr>, UserError> {
        let listen = self.listen.as_deref().unwrap_or(LISTEN);
        if listen == OFF {
            return Ok(None);
        }
        let refused = |why: &str| {
            let message = format!("invalid `serve.listen` `{listen}`: {why}");
            UserError::new(&codes::SPEC_VALUE, message)
        };
        let address = super::address(listen)
            .ok_or_else(|| refused("expected one such as `127.0.0.1:7700`, or `off`"))?;
        if address.ip().is_loopback() || self.tls.is_some() {
            return Ok(Some(address));
        }
        Err(refused(
            "TLS is needed where other machines can listen; name a certificate in `[serve.tls]`",
        ))
    }

    /// Takes relative paths from the folder of the file.
    pub(super) fn place(&mut self, folder: &Path) {
        let tls = self.tls.iter_mut();
        let tls = tls.flat_map(|files| [&mut files.certificate, &mut files.key]);
        let listed = self.folders.values_mut().chain(self.bundles.values_mut());
        for path in listed.chain(tls) {
            *path = folder.join(&*path);
        }
    }

    /// Refuses values with which no daemon could work.
    pub(super) fn check(&self) -> Result<(), UserError> {
        let refused = |message: String| Err(UserError::new(&codes::SPEC_VALUE, message));
        for (key, value, max) in [
            ("jobs_max", self.jobs_max, JOBS_MAX),
            ("connections_max", self.connections_max, CONNECTIONS_MAX),
            (
                "requests_per_second_max",
                self.requests_per_second_max,
                REQUESTS_MAX,
            ),
        ] {
            if !(1..=max).contains(&value) {
                return refused(format!("invalid `serve.{key}` {value}: expected 1 to {max}"));
            }
        }
        for name in self.folders.keys().chain(self.bundles.keys()) {
            if !is_name(name) {
                return refused(format!(
                    "invalid name `{name}` in `serve`: expected small letters, digits, `-` and `_`"
                ));
            }
        }
        if self.folders.contains_key(UPLOADS) {
            return refused(format!(
                "invalid name `{UPLOADS}` in `serve.folders`: documents that were sent are called so"
            ));
        }
        self.check_shares()?;
        oidc::check(&self.oidc)?;
        self.degrade.check()?;
        self.socket().map(drop)
    }
}

#[cfg(test)]
mod tests;
