//! Parsing of database URLs. Neither `Display` nor errors reveal the password.

mod parameters;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anthill_contracts::ports::store::StoreError;
use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host, SslMode, TargetSessionAttrs};

use self::parameters::Parameters;
use crate::failure::unusable;
use crate::tls::{CertVerification, TlsOptions};

/// The timeout for connecting and for unacknowledged TCP data.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(5);

const DEFAULT_PORT: u16 = 5432;

/// A parsed `postgres://` URL, in the form that `libpq` accepts.
#[derive(Clone, PartialEq, Eq)]
pub struct DatabaseUrl {
    pub(crate) config: Config,
    pub(crate) tls: TlsOptions,
    pub(crate) passfile: Option<PathBuf>,
    /// The file that contains the URL, if any.
    pub(crate) file: Option<PathBuf>,
    /// `libpq`'s environment variables, and `HOME`.
    pub(crate) variables: BTreeMap<String, String>,
}

impl DatabaseUrl {
    pub fn parse(text: &str) -> Result<Self, StoreError> {
        Self::parse_with(text, BTreeMap::new())
    }

    /// Parses a URL, taking missing parameters from `libpq`'s environment variables in `variables`.
    pub fn parse_with(text: &str, mut variables: BTreeMap<String, String>) -> Result<Self, StoreError> {
        variables.retain(|name, value| !value.is_empty() && (name.starts_with("PG") || name == "HOME"));
        Self::read(text.trim(), variables).map_err(|why| unusable(format!("invalid store URL: {why}")))
    }

    /// Sets the file that contains this URL. New connections read their credentials from it.
    #[must_use]
    pub fn stored_in(self, file: &Path) -> Self {
        Self {
            file: Some(file.to_owned()),
            ..self
        }
    }

    fn read(text: &str, variables: BTreeMap<String, String>) -> Result<Self, String> {
        let rest = (text.strip_prefix("postgres://")).or_else(|| text.strip_prefix("postgresql://"));
        let rest = rest.ok_or("expected `postgres://USER:PASSWORD@HOST:PORT/DATABASE`")?;
        let (credentials, rest) = split_credentials(rest);
        let credentials = credentials.unwrap_or_default();
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let parameters = Parameters::new(rest, &variables)?;
        let mut config = parameters.config()?;
        if !user.is_empty() {
            config.user(percent_decode(user));
        }
        if !password.is_empty() {
            config.password(percent_decode_str(password).collect::<Vec<u8>>());
        }
        if config.get_hosts().is_empty() {
            return Err("it names no host".to_owned());
        }
        if parameters.requires_scram()? {
            // The driver cannot restrict authentication methods, but it accepts only SCRAM if channel binding is
            // required.
            config.channel_binding(ChannelBinding::Require);
        }
        let tls = choose_tls(&parameters, &mut config)?;
        set_defaults(&mut config);
        Ok(Self {
            config,
            tls,
            passfile: parameters.get("passfile").map(PathBuf::from),
            file: None,
            variables,
        })
    }

    /// Returns each host with its port.
    pub(crate) fn servers(&self) -> impl Iterator<Item = (&Host, u16)> {
        let ports = self.config.get_ports();
        let hosts = self.config.get_hosts().iter().enumerate();
        hosts.map(move |(index, host)| (host, *ports.get(index).or(ports.first()).unwrap_or(&DEFAULT_PORT)))
    }

    /// Returns the database name, which defaults to the user name.
    pub(crate) fn database(&self) -> Option<&str> {
        self.config.get_dbname().or(self.config.get_user())
    }
}

/// Sets the driver's TLS mode and returns the TLS options that the driver does not handle.
fn choose_tls(parameters: &Parameters, config: &mut Config) -> Result<TlsOptions, String> {
    let (mode, check) = match parameters.get("sslmode").unwrap_or("prefer") {
        "disable" => (SslMode::Disable, CertVerification::Nothing),
        "allow" | "prefer" => (SslMode::Prefer, CertVerification::Nothing),
        "require" => (SslMode::Require, CertVerification::Nothing),
        "verify-ca" => (SslMode::Require, CertVerification::Issuer),
        "verify-full" => (SslMode::Require, CertVerification::IssuerAndName),
        _ => return Err("expected an `sslmode` or PGSSLMODE such as `verify-full` or `disable`".to_owned()),
    };
    let is_socket = |host: &Host| matches!(host, Host::Unix(_));
    let is_local = config.get_hostaddrs().is_empty() && config.get_hosts().iter().all(is_socket);
    if is_local || mode == SslMode::Disable {
        config.ssl_mode(SslMode::Disable);
        return Ok(TlsOptions::default());
    }
    let roots = parameters.get("sslrootcert");
    config.ssl_mode(if roots.is_some() { SslMode::Require } else { mode });
    Ok(TlsOptions {
        check: match roots {
            Some("system") => CertVerification::IssuerAndName,
            Some(_) => check.max(CertVerification::Issuer),
            None => check,
        },
        roots: roots.filter(|roots| *roots != "system").map(str::to_owned),
        certificate: parameters.get("sslcert").map(str::to_owned),
        key: parameters.get("sslkey").map(str::to_owned),
    })
}

/// Splits off the user and password. Passwords often contain an unencoded `@`, `/` or `?`, and no part of one may be
/// parsed as the host.
fn split_credentials(rest: &str) -> (Option<&str>, &str) {
    let starts_options = |(at, _): &(usize, &str)| {
        let (server, query) = rest.split_at(*at);
        let is_after_host = server.contains('@') || !server.contains(':') || server.contains('/');
        let name = query[1..].split_once('=').map(|(name, _)| name);
        is_after_host
            && name.is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'))
    };
    let options = rest.match_indices('?').find(starts_options);
    match rest[..options.map_or(rest.len(), |(at, _)| at)].rfind('@') {
        Some(at) => (Some(&rest[..at]), &rest[at + 1..]),
        None => (None, rest),
    }
}

/// Configures connections to detect a dead server within seconds and to find the primary among several hosts.
fn set_defaults(config: &mut Config) {
    if config.get_connect_timeout().is_none() {
        config.connect_timeout(NETWORK_TIMEOUT);
    }
    if config.get_application_name().is_none() {
        config.application_name("anthill");
    }
    config
        .tcp_user_timeout(NETWORK_TIMEOUT)
        .keepalives_idle(NETWORK_TIMEOUT)
        .keepalives_interval(Duration::from_secs(1))
        .target_session_attrs(TargetSessionAttrs::ReadWrite);
}

fn percent_decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

impl fmt::Display for DatabaseUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = self.servers().map(|(host, port)| match host {
            Host::Tcp(name) => format!("{name}:{port}"),
            Host::Unix(folder) => format!("{}:{port}", folder.display()),
        });
        let hosts = hosts.collect::<Vec<_>>().join(",");
        write!(
            out,
            "postgres://{hosts}/{}",
            self.config.get_dbname().unwrap_or_default()
        )
    }
}

impl fmt::Debug for DatabaseUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

#[cfg(test)]
mod tests;
