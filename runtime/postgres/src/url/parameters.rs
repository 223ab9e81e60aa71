//! `libpq`'s connection parameters, from a URL and from the environment.
//!
//! A parameter that restricts the connection is enforced or rejected, never ignored.

use std::collections::BTreeMap;

use tokio_postgres::Config;

use super::percent_decode;
use crate::failure::error_chain;

/// The way a connection parameter is handled.
#[derive(Clone, Copy)]
enum ParameterHandling {
    /// Passed to the driver.
    Driver,
    /// Interpreted by this crate.
    Own,
    /// Accepted, but has no effect.
    Ignored,
    /// Accepted only with one of these values, which match the node's fixed behavior. An empty list rejects the parameter.
    Only(&'static [&'static str]),
}

/// Each parameter's name, its environment variable (empty if none is read), and its handling.
const KNOWN_PARAMETERS: &[(&str, &str, ParameterHandling)] = &[
    ("host", "PGHOST", ParameterHandling::Driver),
    ("hostaddr", "PGHOSTADDR", ParameterHandling::Driver),
    ("port", "PGPORT", ParameterHandling::Driver),
    ("dbname", "PGDATABASE", ParameterHandling::Driver),
    ("user", "PGUSER", ParameterHandling::Driver),
    ("password", "PGPASSWORD", ParameterHandling::Driver),
    ("options", "PGOPTIONS", ParameterHandling::Driver),
    ("application_name", "PGAPPNAME", ParameterHandling::Driver),
    ("connect_timeout", "PGCONNECT_TIMEOUT", ParameterHandling::Driver),
    ("channel_binding", "PGCHANNELBINDING", ParameterHandling::Driver),
    ("sslnegotiation", "PGSSLNEGOTIATION", ParameterHandling::Driver),
    (
        "load_balance_hosts",
        "PGLOADBALANCEHOSTS",
        ParameterHandling::Driver,
    ),
    ("keepalives", "", ParameterHandling::Driver),
    ("keepalives_retries", "", ParameterHandling::Driver),
    ("passfile", "PGPASSFILE", ParameterHandling::Own),
    ("require_auth", "PGREQUIREAUTH", ParameterHandling::Own),
    ("sslmode", "PGSSLMODE", ParameterHandling::Own),
    ("sslrootcert", "PGSSLROOTCERT", ParameterHandling::Own),
    ("sslcert", "PGSSLCERT", ParameterHandling::Own),
    ("sslkey", "PGSSLKEY", ParameterHandling::Own),
    (
        "gssencmode",
        "PGGSSENCMODE",
        ParameterHandling::Only(&["disable", "prefer"]),
    ),
    (
        "sslcertmode",
        "PGSSLCERTMODE",
        ParameterHandling::Only(&["allow"]),
    ),
    (
        "ssl_min_protocol_version",
        "PGSSLMINPROTOCOLVERSION",
        ParameterHandling::Only(&["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ),
    (
        "ssl_max_protocol_version",
        "PGSSLMAXPROTOCOLVERSION",
        ParameterHandling::Only(&["TLSv1.3"]),
    ),
    ("requiressl", "PGREQUIRESSL", ParameterHandling::Only(&["0"])),
    ("requirepeer", "PGREQUIREPEER", ParameterHandling::Only(&[])),
    ("service", "PGSERVICE", ParameterHandling::Only(&[])),
    ("sslcrl", "PGSSLCRL", ParameterHandling::Only(&[])),
    ("sslcrldir", "PGSSLCRLDIR", ParameterHandling::Only(&[])),
    ("sslpassword", "", ParameterHandling::Only(&[])),
    // A node always needs the primary, UTF-8 and its own detection of dead servers.
    ("target_session_attrs", "", ParameterHandling::Ignored),
    ("client_encoding", "", ParameterHandling::Ignored),
    ("keepalives_idle", "", ParameterHandling::Ignored),
    ("keepalives_interval", "", ParameterHandling::Ignored),
    ("keepalives_count", "", ParameterHandling::Ignored),
    ("tcp_user_timeout", "", ParameterHandling::Ignored),
    ("fallback_application_name", "", ParameterHandling::Ignored),
    ("sslcompression", "", ParameterHandling::Ignored),
    ("sslsni", "", ParameterHandling::Ignored),
    // Hosting providers add these for other drivers.
    ("ssl", "", ParameterHandling::Only(&["true"])),
    ("schema", "", ParameterHandling::Only(&["public", "anthill"])),
    ("pgbouncer", "", ParameterHandling::Ignored),
    ("supa", "", ParameterHandling::Ignored),
    ("connection_limit", "", ParameterHandling::Ignored),
    ("pool_timeout", "", ParameterHandling::Ignored),
];

/// Decoded connection parameters by name.
pub(super) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    /// Parses `HOSTS/DATABASE?OPTIONS`. Options override the rest of the URL, and the URL overrides the environment
    /// variables.
    pub(super) fn new(text: &str, variables: &BTreeMap<String, String>) -> Result<Self, String> {
        let (server, query) = text.split_once('?').unwrap_or((text, ""));
        let mut values = parse_server(server);
        values.extend(parse_query(query)?);
        values.retain(|_, value| !value.is_empty());
        if values.contains_key("ssl") {
            values
                .entry("sslmode".to_owned())
                .or_insert_with(|| "require".to_owned());
        }
        for (name, variable, handling) in KNOWN_PARAMETERS {
            let mut source = format!("the option `{name}`");
            if let Some(value) = variables.get(*variable).filter(|_| !values.contains_key(*name)) {
                values.insert((*name).to_owned(), value.clone());
                source = format!("the variable {variable}");
            }
            if let ParameterHandling::Only(accepted) = handling
                && values
                    .get(*name)
                    .is_some_and(|value| !accepted.contains(&value.as_str()))
            {
                return Err(match accepted.last() {
                    Some(value) => {
                        format!("{source} has an unsupported value: remove it, or set it to `{value}`")
                    }
                    None => format!("{source} is not supported: remove it"),
                });
            }
        }
        // The driver needs a host name for TLS.
        if let Some(addresses) = values.get("hostaddr").cloned() {
            values.entry("host".to_owned()).or_insert(addresses);
        }
        Ok(Self(values))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the driver configuration for the parameters that the driver handles.
    pub(super) fn config(&self) -> Result<Config, String> {
        let of_driver = KNOWN_PARAMETERS
            .iter()
            .filter(|(.., handling)| matches!(handling, ParameterHandling::Driver));
        let pairs = of_driver.filter_map(|(name, ..)| {
            let value = self.get(name)?.replace('\\', "\\\\").replace('\'', "\\'");
            Some(format!("{name}='{value}'"))
        });
        let parsed = pairs.collect::<Vec<_>>().join(" ").parse::<Config>();
        parsed.map_err(|error| error_chain(&error))
    }

    /// Whether `require_auth` restricts the authentication method. Fails if it excludes SCRAM, the only method that can
    /// be enforced.
    pub(super) fn requires_scram(&self) -> Result<bool, String> {
        let Some(methods) = self.get("require_auth") else {
            return Ok(false);
        };
        let lists = |wanted: &str| methods.split(',').any(|method| method == wanted);
        if lists("scram-sha-256") || (methods.starts_with('!') && !lists("!scram-sha-256")) {
            return Ok(true);
        }
        Err("`require_auth` or PGREQUIREAUTH can only require `scram-sha-256`: allow that method, or remove it".to_owned())
    }
}

/// Parses `HOST:PORT,HOST:PORT/DATABASE`.
fn parse_server(server: &str) -> BTreeMap<String, String> {
    let (hosts, database) = server.split_once('/').unwrap_or((server, ""));
    let pairs = hosts.split(',').map(|host| match host.rsplit_once(':') {
        Some((name, port)) if !host.ends_with(']') => (name.trim_matches(['[', ']']), port),
        _ => (host.trim_matches(['[', ']']), ""),
    });
    let (names, ports): (Vec<&str>, Vec<&str>) = pairs.unzip();
    BTreeMap::from([
        ("host".to_owned(), percent_decode(&names.join(","))),
        ("port".to_owned(), percent_decode(&ports.join(","))),
        ("dbname".to_owned(), percent_decode(database)),
    ])
}

/// Parses `NAME=VALUE&NAME=VALUE`. Repeated hosts and ports form lists.
fn parse_query(query: &str) -> Result<BTreeMap<String, String>, String> {
    let mut values = BTreeMap::new();
    for option in query.split('&').filter(|option| !option.is_empty()) {
        let pair = option.split_once('=');
        let (name, value) = pair.ok_or("expected options of the form `?NAME=VALUE&NAME=VALUE`")?;
        if !KNOWN_PARAMETERS.iter().any(|(known, ..)| *known == name) {
            // Do not quote the option, which may be the rest of a password with an unencoded `&`.
            if query.contains("password=") {
                return Err("it has an invalid option: percent-encode the password".to_owned());
            }
            return Err(format!("unknown option `{name}`: remove it"));
        }
        let value = match values.get(name) {
            Some(earlier) if ["host", "hostaddr", "port"].contains(&name) => {
                format!("{earlier},{}", percent_decode(value))
            }
            _ => percent_decode(value),
        };
        values.insert(name.to_owned(), value);
    }
    Ok(values)
}
