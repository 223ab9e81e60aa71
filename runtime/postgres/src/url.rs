//! The URL of a database. Neither its `Display` nor its errors contain the password.

use std::fmt;
use std::time::Duration;

use anthill_contracts::ports::store::StoreError;
use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};

use crate::failure::{causes, unusable};
use crate::tls::{Check, Verification};

/// The timeout of a connection attempt, and of data that the peer does not acknowledge.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(5);

/// A parsed `postgres://` URL, in the form that `libpq` accepts.
#[derive(Clone, PartialEq, Eq)]
pub struct DatabaseUrl {
    pub(crate) config: Config,
    pub(crate) verification: Verification,
}

impl DatabaseUrl {
    /// Parses a URL.
    pub fn parse(text: &str) -> Result<Self, StoreError> {
        let invalid = |why: &str| unusable(format!("invalid store URL: {why}"));
        let text = text.trim();
        let rest = (text.strip_prefix("postgres://")).or_else(|| text.strip_prefix("postgresql://"));
        let rest = rest.ok_or_else(|| invalid("expected `postgres://USER:PASSWORD@HOST:PORT/DATABASE`"))?;
        let (credentials, rest) = split_credentials(rest);
        let (server, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (mut verification, mut mode) = (Verification::default(), SslMode::Prefer);
        let mut options = Vec::new();
        for option in query.split('&').filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("sslmode", value)) => {
                    (mode, verification.check) = match value {
                        "disable" => (SslMode::Disable, Check::Nothing),
                        "allow" | "prefer" => (SslMode::Prefer, Check::Nothing),
                        "require" => (SslMode::Require, Check::Nothing),
                        "verify-ca" => (SslMode::Require, Check::Issuer),
                        "verify-full" => (SslMode::Require, Check::IssuerAndName),
                        _ => {
                            return Err(invalid(
                                "expected an `sslmode` such as `verify-full` or `disable`",
                            ));
                        }
                    };
                }
                Some(("sslrootcert", path)) => verification.roots = Some(decoded(path)),
                // Hosting providers add this for drivers that prepare named statements.
                Some(("pgbouncer", _)) => {}
                Some(_) => options.push(option),
                None => return Err(invalid("expected options of the form `?NAME=VALUE&NAME=VALUE`")),
            }
        }
        // The driver would read an `@` in an option as the end of credentials.
        let parsed = format!("postgres://{server}?{}", options.join("&").replace('@', "%40")).parse();
        let mut config: Config = parsed.map_err(|error| {
            // The driver names an unknown option, which may be the rest of a password with an unencoded `&`.
            if query.contains("password=") {
                return invalid("it has an invalid option: percent-encode the password");
            }
            invalid(&causes(&error))
        })?;
        if let Some(credentials) = credentials {
            let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
            config.user(decoded(user));
            if !password.is_empty() {
                config.password(percent_decode_str(password).collect::<Vec<u8>>());
            }
        }
        if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
            return Err(invalid("it names no host"));
        }
        if verification.roots.is_some() && mode != SslMode::Disable {
            (mode, verification.check) = (SslMode::Require, verification.check.max(Check::Issuer));
        }
        if verification.roots.take_if(|roots| roots == "system").is_some() {
            verification.check = Check::IssuerAndName;
        }
        config.ssl_mode(mode);
        set_defaults(&mut config);
        Ok(Self { config, verification })
    }
}

/// Splits off the user and password. A password often contains `@`, `/` or `?` unencoded; no part of it may be read as the host.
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

/// Makes a connection notice a dead server within seconds, and find the primary among several hosts.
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

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

impl fmt::Display for DatabaseUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ports = self.config.get_ports();
        let hosts = self.config.get_hosts().iter().enumerate().map(|(index, host)| {
            let port = ports.get(index).or(ports.first()).unwrap_or(&5432);
            match host {
                Host::Tcp(name) => format!("{name}:{port}"),
                Host::Unix(folder) => format!("{}:{port}", folder.display()),
            }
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
