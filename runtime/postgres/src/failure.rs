//! The driver's errors as errors of the store: those that pass when the database is back, and those that do not.

use std::error::Error;
use std::fmt::Display;
use std::io;
use std::iter::successors;

use anthill_contracts::ports::store::StoreError;
use tokio_postgres::error::Severity;

/// Prefixes of the `SQLSTATE` codes after which a statement is sent again: lost connections, a read-only server, a transaction that
/// idled or deadlocked, exhausted resources, and shutdowns.
const TRANSIENT: [&str; 7] = ["08", "25006", "25P03", "40", "53", "55P03", "57"];

/// Prefixes of the codes that end a connection for a reason that waiting does not change: its user, database or options.
const LOGIN: [&str; 5] = ["0A", "22", "28", "3D", "42"];

pub(crate) fn unusable(detail: impl Display) -> StoreError {
    let detail = detail.to_string();
    StoreError::Unusable { detail }
}

pub(crate) fn unavailable(detail: impl Display) -> StoreError {
    let detail = detail.to_string();
    StoreError::Unavailable { detail }
}

/// Returns the messages of an error and of its causes.
pub(crate) fn causes(error: &(dyn Error + 'static)) -> String {
    let messages = successors(Some(error), |error| (*error).source()).map(ToString::to_string);
    messages.collect::<Vec<_>>().join(": ")
}

/// Classifies the error of a statement. A server's detail is left out, because it may quote rows.
pub(crate) fn of_statement(error: &tokio_postgres::Error) -> StoreError {
    let Some(rejection) = error.as_db_error() else {
        let is_lost = error.is_closed() || error.source().is_some_and(<dyn Error>::is::<io::Error>);
        let detail = causes(error);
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
    let is_login = LOGIN.iter().any(|prefix| code.starts_with(prefix));
    if TRANSIENT.iter().any(|prefix| code.starts_with(prefix)) || (is_lost && !is_login) {
        return unavailable(detail);
    }
    unusable(detail)
}

/// Whether an error concerns the connection or the server, and not only the statement and its locks.
pub(crate) fn is_connection_lost(error: &tokio_postgres::Error) -> bool {
    let code = error.code().map_or("", |code| code.code());
    matches!(of_statement(error), StoreError::Unavailable { .. })
        && !code.starts_with("40")
        && code != "55P03"
}

/// Classifies the error of a connection attempt.
pub(crate) fn of_connecting(error: &tokio_postgres::Error) -> StoreError {
    let cause = error.source().and_then(<dyn Error>::downcast_ref::<io::Error>);
    let is_tls = cause
        .and_then(io::Error::get_ref)
        .is_some_and(<dyn Error + Send + Sync>::is::<rustls::Error>);
    match of_statement(error) {
        // pgbouncer reports a wrong password or database as a protocol violation.
        StoreError::Unavailable { detail }
            if is_tls
                || ["authentication failed", "no such database", "user not found"]
                    .iter()
                    .any(|words| detail.contains(words)) =>
        {
            unusable(detail)
        }
        other => other,
    }
}
