//! Verification of the audit log: each entry against its hash and its predecessor, and each chain against its sealed ends.

use std::path::Path;

use anthill_contracts::ports::store::{AuditLogReport, StoreError};
use rusqlite::Connection;

use super::{COLUMNS, has_column, load_chains, parse_entry, verify_where};
use crate::control::audit_log::{AuditChains, ChainVerifier};
use crate::sqlite::directory::{self, CONTROL_FILE, open_failure};
use crate::sqlite::failure::{io_failure, read_failure};
use crate::sqlite::{formats, schema};

/// The first format that has the audit log.
const FORMAT_WITH_AUDIT_LOG: u32 = 2;

/// The first format whose entries are chained.
const FORMAT_WITH_CHAINS: u32 = 3;

/// Verifies the audit log of a data directory without changing it, even while other processes write. Blocks on disk
/// I/O.
///
/// Returns `None` if the directory never had a control database. Entries of format 2 are checked only against their own
/// hashes.
pub fn verify_audit_log(dir: &Path) -> Result<Option<AuditLogReport>, StoreError> {
    let file = dir.join(CONTROL_FILE);
    if !file.try_exists().map_err(|error| io_failure(&file, &error))? {
        let is_removed = directory::check_control(dir).is_err();
        return Ok(is_removed.then(|| error_report(format!("`{CONTROL_FILE}` was removed"))));
    }
    let conn = schema::open_read_only(&file).map_err(|error| open_failure(dir, &error))?;
    let tx = conn.unchecked_transaction().map_err(read_failure)?;
    let format = schema::user_version(&tx).map_err(read_failure)?;
    formats::CONTROL.check(format)?;
    verify(&tx, format).map(Some).map_err(read_failure)
}

fn verify(conn: &Connection, format: u32) -> rusqlite::Result<AuditLogReport> {
    match (
        has_column(conn, "audit", "link")?,
        has_column(conn, "audit_chains", "seal")?,
    ) {
        (true, true) => verify_chains(conn),
        (false, false) if format < FORMAT_WITH_CHAINS && has_column(conn, "audit", "hash")? => {
            verify_rows(conn)
        }
        (false, false) if format < FORMAT_WITH_AUDIT_LOG => Ok(AuditLogReport::default()),
        _ => Ok(error_report(
            "a table of the audit log was changed or removed".to_owned(),
        )),
    }
}

fn verify_chains(conn: &Connection) -> rusqlite::Result<AuditLogReport> {
    let ends = AuditChains::open(&load_chains(conn)?);
    Ok(ends.report(verify_where(conn, &ends, "true", &[])?))
}

fn verify_rows(conn: &Connection) -> rusqlite::Result<AuditLogReport> {
    let mut query = conn.prepare(&format!("SELECT {COLUMNS}, x'' FROM audit ORDER BY number"))?;
    ChainVerifier::verify_unchained(query.query_map([], parse_entry)?)
}

fn error_report(error: String) -> AuditLogReport {
    AuditLogReport {
        flaws: vec![error],
        ..AuditLogReport::default()
    }
}
