//! The `calls` table of `views.db`: one row for each entry of an effect ledger.

use std::collections::BTreeMap;

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::{CallFilter, CallRow, OpenCallCounts};
use anthill_contracts::ports::clock::Timestamp;
use rusqlite::{Connection, params};

use super::{AFTER_ALL_JOB_IDS, conversion_error, parse_json_column, to_json};
use crate::listing::add_open_calls;

/// Inserts or replaces a row.
pub(super) fn write(conn: &Connection, call: &CallRow) -> rusqlite::Result<()> {
    let sql = "INSERT OR REPLACE INTO calls VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)";
    let approval = call.approval.as_ref();
    conn.prepare_cached(sql)?.execute(params![
        call.job_id.as_bytes(),
        call.position,
        call.tenant.as_str(),
        call.state.as_str(),
        call.updated_at.0,
        call.call_id.to_string(),
        approval.map(|approval| approval.approval_id.to_string()),
        to_json(call)?
    ])?;
    Ok(())
}

/// Returns the first `filter.rows_max` matching rows of the jobs that `is_current` accepts.
pub(crate) fn list(
    conn: &Connection,
    filter: &CallFilter,
    is_current: impl Fn(JobId) -> bool,
) -> rusqlite::Result<Vec<CallRow>> {
    let prefix = filter.id_prefix.as_deref();
    let mut statement = conn.prepare_cached(&list_sql(filter))?;
    let first = (filter.job_id.unwrap_or(JobId::from_bytes([0; 16])), -1);
    let cursor = filter.after.map(|after| {
        let position = i64::try_from(after.position).unwrap_or(i64::MAX);
        (after.job_id, position)
    });
    let after = cursor.map_or(first, |cursor| cursor.max(first));
    let last = filter.job_id.as_ref();
    let mut rows = statement.query(params![
        after.0.as_bytes(),
        after.1,
        last.map_or(AFTER_ALL_JOB_IDS, |job_id| job_id.as_bytes().as_slice()),
        filter.state.map(CallState::as_str),
        prefix,
        prefix.map(|prefix| format!("{prefix}{}", char::MAX)),
        filter.tenant.as_ref().map(TenantId::as_str),
    ])?;
    let mut found = Vec::new();
    while found.len() < filter.rows_max
        && let Some(row) = rows.next()?
    {
        if is_current(JobId::from_bytes(row.get(0)?)) {
            found.push(parse_json_column(row, 1)?);
        }
    }
    Ok(found)
}

/// Builds the query of [`list`]. It specifies the index, because the query planner has no statistics for choosing one.
fn list_sql(filter: &CallFilter) -> String {
    let (index, of_id) = match filter.id_prefix.as_deref() {
        // IDs start with `approval_` or `call_`, so the first letter selects the column.
        Some(prefix) if prefix.starts_with('a') => (
            "INDEXED BY calls_by_approval",
            "approval_id >= ?5 AND approval_id < ?6",
        ),
        Some(_) => ("INDEXED BY calls_by_id", "call_id >= ?5 AND call_id < ?6"),
        None if filter.state.is_some() => ("INDEXED BY calls_by_state", "true"),
        None => ("", "true"),
    };
    let of_state = if filter.state.is_some() {
        "state = ?4"
    } else {
        "true"
    };
    format!(
        "SELECT job_id, row FROM calls {index}
         WHERE (job_id, position) > (?1, ?2) AND job_id <= ?3 AND {of_state} AND {of_id}
           AND (?7 IS NULL OR tenant = ?7)
         ORDER BY job_id, position"
    )
}

/// Counts the calls that wait for a person, by tenant, in the jobs that `is_current` accepts.
pub(crate) fn count_open(
    conn: &Connection,
    is_current: impl Fn(JobId) -> bool,
) -> rusqlite::Result<BTreeMap<TenantId, OpenCallCounts>> {
    let sql = "SELECT job_id, tenant, count(*), min(updated_at) FROM calls INDEXED BY calls_by_state
               WHERE state = ?1 GROUP BY job_id";
    let mut statement = conn.prepare_cached(sql)?;
    let mut open = BTreeMap::new();
    for state in CallState::ALL.into_iter().filter(|state| state.needs_person()) {
        let mut rows = statement.query([state.as_str()])?;
        while let Some(row) = rows.next()? {
            if is_current(JobId::from_bytes(row.get(0)?)) {
                let tenant = TenantId::try_from(row.get::<_, String>(1)?);
                let tenant = tenant.map_err(|error| conversion_error(1, Box::new(error)))?;
                add_open_calls(
                    open.entry(tenant).or_default(),
                    state,
                    row.get(2)?,
                    Timestamp(row.get(3)?),
                );
            }
        }
    }
    Ok(open)
}
