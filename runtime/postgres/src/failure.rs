//! Classifies the driver's errors as transient or permanent store errors.

use std::error::Error;
use std::fmt::Display;
use std::io;
use std::iter::successors;

use anthill_contracts::ports::store::StoreError;
use rustls::CertificateError;
use tokio_postgres::error::Severity;

/// Prefixes of the `SQLSTATE` codes after which a statement is retried: lost connections, a read-only server, a
/// transaction that idled or deadlocked, exhausted resources, and shutdowns.
const TRANSIENT_CODES: [&str; 7] = ["08", "25006", "25P03", "40", "53", "55P03", "57"];

/// Prefixes of the `SQLSTATE` codes that indicate a permanent login failure: a wrong user, database or
/// option.
const LOGIN_FAILURE_CODES: [&str; 5] = ["0A", "22", "28", "3D", "42"];

/// Phrases in the errors of failed logins, with their remedies.
const LOGIN_REMEDIES: [(&str, &str); 4] = [
    (
        "password authentication failed",
        "check the user and the password that this node is given",
    ),
    (
        "password missing",
        "put it in the URL, in PGPASSWORD, or in a matching line of the password file",
    ),
    ("client certificate", "set `sslcert` and `sslkey`"),
    (
        "channel binding",
        "`require_auth` and `channel_binding=require` need SCRAM over TLS: enable both on the server, or remove the option",
    ),
];

pub(crate) fn unusable(detail: impl Display) -> StoreError {
    let detail = detail.to_string();
    StoreError::Unusable { detail }
}

pub(crate) fn unavailable(detail: impl Display) -> StoreError {
    let detail = detail.to_string();
    StoreError::Unavailable { detail }
}

/// Returns the messages of an error and of its causes.
pub(crate) fn error_chain(error: &(dyn Error + 'static)) -> String {
    let messages = successors(Some(error), |error| (*error).source()).map(ToString::to_string);
    messages.collect::<Vec<_>>().join(": ")
}

/// Classifies the error of a statement. The server's detail field is omitted, because it may quote rows.
pub(crate) fn classify_statement_error(error: &tokio_postgres::Error) -> StoreError {
    let Some(rejection) = error.as_db_error() else {
        let is_lost = error.is_closed() || error.source().is_some_and(<dyn Error>::is::<io::Error>);
        let detail = error_chain(error);
        return if is_lost {
            unavailable(detail)
        } else {
            unusable(detail)
        };
    };
    let code = rejection.code().code();
    let detail = format!("{} (SQLSTATE {code})", rejection.message());
    // A pooler reports its own faults as internal errors, and ends the connection.
    let is_lost = rejection.severity() == "FATAL"
        || matches!(
            rejection.parsed_severity(),
            Some(Severity::Fatal | Severity::Panic)
        );
    let is_login = LOGIN_FAILURE_CODES.iter().any(|prefix| code.starts_with(prefix));
    if TRANSIENT_CODES.iter().any(|prefix| code.starts_with(prefix)) || (is_lost && !is_login) {
        return unavailable(detail);
    }
    unusable(detail)
}

/// Whether an error concerns the connection or the server, and not only the statement and its locks.
pub(crate) fn is_connection_lost(error: &tokio_postgres::Error) -> bool {
    let code = error.code().map_or("", |code| code.code());
    matches!(classify_statement_error(error), StoreError::Unavailable { .. })
        && !code.starts_with("40")
        && code != "55P03"
}

/// Classifies the error of a connection attempt.
pub(crate) fn classify_connect_error(error: &tokio_postgres::Error) -> StoreError {
    let cause = error.source().and_then(<dyn Error>::downcast_ref::<io::Error>);
    let cause = cause.and_then(io::Error::get_ref);
    if let Some(tls) = cause.and_then(<dyn Error + Send + Sync>::downcast_ref::<rustls::Error>) {
        return unusable(format!("{}; {}", error_chain(error), tls_remedy(tls)));
    }
    match classify_statement_error(error) {
        // pgbouncer reports a wrong password or database as a protocol violation.
        StoreError::Unavailable { detail }
            if ["authentication failed", "no such database", "user not found"]
                .iter()
                .any(|words| detail.contains(words)) =>
        {
            unusable(detail)
        }
        StoreError::Unusable { detail } => {
            let remedy = LOGIN_REMEDIES.iter().find(|(words, _)| detail.contains(words));
            unusable(remedy.map_or_else(|| detail.clone(), |(_, remedy)| format!("{detail}; {remedy}")))
        }
        other => other,
    }
}

fn tls_remedy(error: &rustls::Error) -> &'static str {
    let rustls::Error::InvalidCertificate(problem) = error else {
        return "check that the server offers TLS 1.2 or newer, and trusts the issuer of `sslcert`";
    };
    match problem {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "set `sslrootcert` to the certificate of the server's authority"
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "connect by a name that is in the certificate, or use `sslmode=verify-ca`"
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => {
            "renew the certificate, or correct this machine's clock"
        }
        _ => {
            "set `sslrootcert` to the certificate that signed the server's, or reissue the server's as X.509 version 3 with a \
             `subjectAltName` and `CA:FALSE`"
        }
    }
}
