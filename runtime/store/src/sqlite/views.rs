//! The tables of `views.db`: the fold's output as JSON rows, next to the columns used for lookups.
//!
//! Everything can be rebuilt from the journal, so there are no migrations: tables of an older version are dropped and
//! refilled. Rows are JSON rather than one column per field, because people inspect them with `sqlite3`
//! (`row ->> '$.status'`), and because a new field needs no schema change. Only the tasks, steps and artifacts of a table's rows
//! are [compressed](super::packing), because there may be millions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TaskId, TenantId};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{
    ArtifactRow, JobFilter, JobRow, JobStatus, Memo, ModelCosts, OpenJobs, StepRow, TaskRow,
};
use rusqlite::types::{FromSqlError, Type, Value, ValueRef};
use rusqlite::{Connection, OptionalExtension, params};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::fold::{JobFold, MemoEntry, ProjectionDelta, ReviewEntry, join_reviews};
use crate::sqlite::formats;
use crate::sqlite::packing::{pack_row, unpack_row};
use crate::sqlite::schema::user_version;

pub(crate) mod calls;

/// A tenant's costs in the hour that starts at the timestamp.
pub(crate) type HourlyCosts = (Timestamp, TenantId, ModelCosts);

/// The version of the schema and of the JSON rows.
pub(crate) const VIEWS_FORMAT: u32 = formats::VIEWS.supported;

/// A key that sorts after every job ID, since IDs have 16 bytes.
const AFTER_ALL_JOB_IDS: &[u8] = &[u8::MAX; 17];

/// The tables whose rows belong to a job.
const TABLES: [&str; 10] = [
    "cursors",
    "jobs",
    "plans",
    "tasks",
    "steps",
    "artifacts",
    "reviews",
    "memos",
    "spending",
    "calls",
];

const SCHEMA: &str = "
    -- How far each job's journal has been taken in, and the hash of that frame.
    CREATE TABLE cursors (job_id BLOB PRIMARY KEY, seq INTEGER NOT NULL, head BLOB NOT NULL) STRICT, WITHOUT ROWID;
    CREATE TABLE jobs (
        job_id BLOB PRIMARY KEY, tenant TEXT NOT NULL, status TEXT NOT NULL, reason TEXT, bytes INTEGER NOT NULL,
        row TEXT NOT NULL
    ) STRICT; -- Without a rowid, each row of more than 1 000 bytes would take a page of its own.
    -- A daemon that starts looks for its open jobs among all that have ended.
    CREATE INDEX jobs_by_status ON jobs (status, job_id);
    -- The jobs whose ids lack the marker `call`. Plain calls may outnumber them by far.
    CREATE INDEX jobs_without_calls ON jobs (job_id, tenant, status) WHERE substr(job_id, 7, 4) <> x'63616c6c';
    -- They are counted every few seconds, and there may be a hundred thousand of them.
    CREATE INDEX open_jobs ON jobs (tenant, reason, status) WHERE status IN ('running', 'paused');
    -- What a tenant takes on the disk is summed again and again.
    CREATE INDEX sizes ON jobs (tenant, job_id, bytes);
    CREATE TABLE plans (job_id BLOB PRIMARY KEY, row TEXT NOT NULL) STRICT, WITHOUT ROWID;
    CREATE TABLE tasks (
        job_id BLOB, position INTEGER, row ANY NOT NULL, PRIMARY KEY (job_id, position)
    ) STRICT, WITHOUT ROWID;
    CREATE TABLE steps (
        job_id BLOB, position INTEGER, row ANY NOT NULL, PRIMARY KEY (job_id, position)
    ) STRICT, WITHOUT ROWID;
    CREATE TABLE artifacts (
        job_id BLOB, position INTEGER, row ANY NOT NULL, PRIMARY KEY (job_id, position)
    ) STRICT, WITHOUT ROWID;
    CREATE TABLE reviews (
        job_id BLOB, artifact INTEGER, number INTEGER, row TEXT NOT NULL, PRIMARY KEY (job_id, artifact, number)
    ) STRICT, WITHOUT ROWID;
    CREATE TABLE memos (
        job_id BLOB, task_id BLOB, tenant TEXT NOT NULL, key BLOB NOT NULL, at INTEGER NOT NULL,
        output BLOB NOT NULL, cost ANY NOT NULL, score TEXT NOT NULL,
        PRIMARY KEY (job_id, task_id)
    ) STRICT, WITHOUT ROWID;
    CREATE INDEX memos_by_key ON memos (tenant, key, at, job_id);
    -- What models have cost a job in the hour that began then: summed over jobs, it is held against budgets.
    CREATE TABLE spending (
        job_id BLOB, hour INTEGER, tenant TEXT NOT NULL, costs TEXT NOT NULL, PRIMARY KEY (job_id, hour)
    ) STRICT, WITHOUT ROWID;
    CREATE INDEX spending_by_hour ON spending (hour);
    -- The same, summed over each tenant's jobs.
    CREATE TABLE totals (hour INTEGER, tenant TEXT, costs TEXT NOT NULL, PRIMARY KEY (hour, tenant)) STRICT, WITHOUT ROWID;
    -- The mark of a clean shutdown.
    CREATE TABLE closed (stamp TEXT) STRICT;
    -- The entries of effect ledgers. Their ids are text, so that a prefix selects a range of an index.
    CREATE TABLE calls (
        job_id BLOB, position INTEGER, tenant TEXT NOT NULL, state TEXT NOT NULL, updated_at INTEGER NOT NULL,
        call_id TEXT NOT NULL, approval_id TEXT, row TEXT NOT NULL, PRIMARY KEY (job_id, position)
    ) STRICT, WITHOUT ROWID;
    -- Covers the count of open calls, which metrics repeat every few seconds.
    CREATE INDEX calls_by_state ON calls (state, job_id, position, tenant, updated_at);
    CREATE INDEX calls_by_id ON calls (call_id);
    CREATE INDEX calls_by_approval ON calls (approval_id) WHERE approval_id IS NOT NULL;
";

/// The last projected frame of a job's journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProjectionCursor {
    pub(crate) seq: u64,
    /// The frame's hash, which reveals a journal that was restored from a backup.
    pub(crate) head: Digest,
}

/// Creates the tables, dropping any of an older version.
pub(crate) fn set_up(conn: &mut Connection) -> rusqlite::Result<()> {
    if user_version(conn)? == VIEWS_FORMAT {
        return Ok(());
    }
    let tx = conn.transaction()?;
    for table in TABLES.iter().chain(&["totals", "closed"]) {
        tx.execute_batch(&format!("DROP TABLE IF EXISTS {table}"))?;
    }
    tx.execute_batch(SCHEMA)?;
    tx.pragma_update(None, "user_version", VIEWS_FORMAT)?;
    tx.commit()
}

/// Whether the tables exist and have the current version.
pub(crate) fn has_current_schema(conn: &Connection) -> bool {
    user_version(conn).is_ok_and(|format| format == VIEWS_FORMAT)
}

/// Deletes a job's rows. The caller must hold a transaction, because rows that outlived the job's `ProjectionCursor` would
/// never be found again.
pub(crate) fn delete_job(conn: &Connection, job_id: JobId) -> rusqlite::Result<()> {
    for (hour, tenant, old) in hourly_costs(conn, job_id, Timestamp(0))? {
        change_total(conn, hour, &tenant, old, ModelCosts::default())?;
    }
    for table in TABLES {
        conn.prepare_cached(&format!("DELETE FROM {table} WHERE job_id = ?1"))?
            .execute([job_id.as_bytes()])?;
    }
    Ok(())
}

pub(crate) fn cursors(conn: &Connection) -> rusqlite::Result<Vec<(JobId, ProjectionCursor)>> {
    let mut statement = conn.prepare_cached("SELECT job_id, seq, head FROM cursors")?;
    let rows = statement.query_map([], |row| {
        let cursor = ProjectionCursor {
            seq: row.get(1)?,
            head: Digest::from_bytes(row.get(2)?),
        };
        Ok((JobId::from_bytes(row.get(0)?), cursor))
    })?;
    rows.collect()
}

pub(crate) fn cursor(conn: &Connection, job_id: JobId) -> rusqlite::Result<Option<ProjectionCursor>> {
    let mut statement = conn.prepare_cached("SELECT seq, head FROM cursors WHERE job_id = ?1")?;
    let cursor = |row: &rusqlite::Row<'_>| {
        Ok(ProjectionCursor {
            seq: row.get(0)?,
            head: Digest::from_bytes(row.get(1)?),
        })
    };
    statement.query_row([job_id.as_bytes()], cursor).optional()
}

/// Writes the rows that `delta` changed, with the job's cursor and its current size in bytes.
pub(crate) fn write(
    conn: &Connection,
    job_id: JobId,
    bytes: u64,
    fold: &JobFold,
    delta: &ProjectionDelta,
) -> rusqlite::Result<()> {
    write_job(conn, job_id, bytes, fold)?;
    if delta.has_new_plan {
        let mut statement = conn.prepare_cached("INSERT OR REPLACE INTO plans VALUES (?1, ?2)")?;
        statement.execute(params![job_id.as_bytes(), to_json(&fold.plan())?])?;
    }
    for position in &delta.tasks {
        let row = to_column(&fold.task_row(*position), fold)?;
        put_row(
            conn,
            "INSERT OR REPLACE INTO tasks VALUES (?1, ?2, ?3)",
            job_id,
            *position as u64,
            &row,
        )?;
    }
    for (position, step) in &delta.steps {
        put_row(
            conn,
            "INSERT OR REPLACE INTO steps VALUES (?1, ?2, ?3)",
            job_id,
            *position,
            &to_column(step, fold)?,
        )?;
    }
    for (position, artifact) in &delta.artifacts {
        put_row(
            conn,
            "INSERT OR REPLACE INTO artifacts VALUES (?1, ?2, ?3)",
            job_id,
            *position,
            &to_column(artifact, fold)?,
        )?;
    }
    for entry in &delta.reviews {
        let mut statement = conn.prepare_cached("INSERT OR REPLACE INTO reviews VALUES (?1, ?2, ?3, ?4)")?;
        statement.execute(params![
            job_id.as_bytes(),
            entry.artifact,
            entry.number,
            to_json(&entry.review)?
        ])?;
    }
    for call in delta.calls.iter().filter_map(|position| fold.call_row(*position)) {
        calls::write(conn, &call)?;
    }
    for entry in &delta.memos {
        write_memo(conn, entry, fold)?;
    }
    for hour in &delta.hours {
        write_spending(conn, job_id, *hour, fold)?;
    }
    Ok(())
}

fn write_job(conn: &Connection, job_id: JobId, bytes: u64, fold: &JobFold) -> rusqlite::Result<()> {
    let mut statement = conn.prepare_cached("INSERT OR REPLACE INTO cursors VALUES (?1, ?2, ?3)")?;
    statement.execute(params![job_id.as_bytes(), fold.seq(), fold.head().as_bytes()])?;
    let Some(job) = fold.job_row() else { return Ok(()) };
    let mut statement = conn.prepare_cached("INSERT OR REPLACE INTO jobs VALUES (?1, ?2, ?3, ?4, ?5, ?6)")?;
    statement.execute(params![
        job_id.as_bytes(),
        job.tenant.as_str(),
        job.status.as_str(),
        job.reason.map(|reason| reason.to_string()),
        bytes,
        to_json(&job)?
    ])?;
    Ok(())
}

fn write_memo(conn: &Connection, entry: &MemoEntry, fold: &JobFold) -> rusqlite::Result<()> {
    let sql = "INSERT OR REPLACE INTO memos (job_id, task_id, tenant, key, at, output, cost, score)
               VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)";
    conn.prepare_cached(sql)?.execute(params![
        entry.memo.job_id.as_bytes(),
        entry.memo.task_id.as_bytes(),
        entry.tenant.as_str(),
        entry.key.as_bytes(),
        entry.at.0,
        entry.memo.output.as_bytes(),
        to_column(&entry.memo.cost, fold)?,
        to_json(&entry.memo.score)?
    ])?;
    Ok(())
}

fn write_spending(conn: &Connection, job_id: JobId, hour: Timestamp, fold: &JobFold) -> rusqlite::Result<()> {
    let Some(tenant) = fold.tenant() else {
        return Ok(());
    };
    let new = fold.costs(hour..=hour);
    let mut stored = conn.prepare_cached("SELECT costs FROM spending WHERE job_id = ?1 AND hour = ?2")?;
    let old = stored
        .query_row(params![job_id.as_bytes(), hour.0], |row| {
            parse_json_column(row, 0)
        })
        .optional()?;
    change_total(conn, hour, tenant, old.unwrap_or_default(), new)?;
    let costs = to_json(&new)?;
    let mut statement = conn.prepare_cached("INSERT OR REPLACE INTO spending VALUES (?1, ?2, ?3, ?4)")?;
    statement.execute(params![job_id.as_bytes(), hour.0, tenant.as_str(), costs])?;
    Ok(())
}

/// Replaces one job's contribution to an hourly total.
fn change_total(
    conn: &Connection,
    hour: Timestamp,
    tenant: &TenantId,
    old: ModelCosts,
    new: ModelCosts,
) -> rusqlite::Result<()> {
    let mut stored = conn.prepare_cached("SELECT costs FROM totals WHERE hour = ?1 AND tenant = ?2")?;
    let total: ModelCosts = stored
        .query_row(params![hour.0, tenant.as_str()], |row| parse_json_column(row, 0))
        .optional()?
        .unwrap_or_default();
    let total = new.plus(ModelCosts {
        known: total.known.minus(old.known),
        unknown: total.unknown.minus(old.unknown),
    });
    if total.is_zero() {
        conn.prepare_cached("DELETE FROM totals WHERE hour = ?1 AND tenant = ?2")?
            .execute(params![hour.0, tenant.as_str()])?;
    } else {
        conn.prepare_cached("INSERT OR REPLACE INTO totals VALUES (?1, ?2, ?3)")?
            .execute(params![hour.0, tenant.as_str(), to_json(&total)?])?;
    }
    Ok(())
}

fn put_row(conn: &Connection, sql: &str, job_id: JobId, position: u64, row: &Value) -> rusqlite::Result<()> {
    conn.prepare_cached(sql)?
        .execute(params![job_id.as_bytes(), position, row])?;
    Ok(())
}

pub(crate) fn job(conn: &Connection, job_id: JobId) -> rusqlite::Result<Option<JobRow>> {
    let mut statement = conn.prepare_cached("SELECT row FROM jobs WHERE job_id = ?1")?;
    statement
        .query_row([job_id.as_bytes()], |row| parse_json_column(row, 0))
        .optional()
}

/// Returns the jobs that match the filter, newest first. Job IDs sort by creation time.
pub(crate) fn jobs(conn: &Connection, filter: &JobFilter, rows_max: usize) -> rusqlite::Result<Vec<JobRow>> {
    // Vary the SQL, because an index can serve `=` and `<`, but not `status = ?2 OR ?2 IS NULL`.
    let of_state = match filter.state {
        Some(_) => "status = ?2",
        None => "?2 IS NULL",
    };
    let of_kind = if filter.skips_calls {
        "substr(job_id, 7, 4) <> x'63616c6c'"
    } else {
        "true"
    };
    let sql = format!(
        "SELECT row FROM jobs WHERE {of_state} AND {of_kind} AND job_id < ?3 AND (?1 IS NULL OR tenant = ?1)
             AND (?5 IS NULL OR instr(row, ?5) > 0)
         ORDER BY job_id DESC LIMIT ?4"
    );
    let mut statement = conn.prepare_cached(&sql)?;
    let before = filter.before.as_ref();
    let before = before.map_or(AFTER_ALL_JOB_IDS, |job_id| job_id.as_bytes().as_slice());
    let status = filter.state.map(JobStatus::as_str);
    let wanted = params![
        filter.tenant.as_ref().map(TenantId::as_str),
        status,
        before,
        rows_max,
        filter.row_text()
    ];
    statement
        .query_map(wanted, |row| parse_json_column(row, 0))?
        .collect()
}

/// Returns a job's plan, or an empty one if there is none yet.
pub(crate) fn plan(conn: &Connection, job_id: JobId) -> rusqlite::Result<Plan> {
    let mut statement = conn.prepare_cached("SELECT row FROM plans WHERE job_id = ?1")?;
    let plan = statement
        .query_row([job_id.as_bytes()], |row| parse_json_column(row, 0))
        .optional()?;
    Ok(plan.unwrap_or_default())
}

/// A job and a range of positions in one of its lists.
pub(crate) type RowRange<'a> = (JobId, &'a Range<u64>);

/// Converts a range to `SQLite`'s signed integers, saturating at their maximum.
fn bounds(positions: &Range<u64>) -> [i64; 2] {
    [positions.start, positions.end].map(|position| i64::try_from(position).unwrap_or(i64::MAX))
}

pub(crate) fn tasks(conn: &Connection, range: RowRange<'_>) -> rusqlite::Result<Vec<TaskRow>> {
    let sql =
        "SELECT row FROM tasks WHERE job_id = ?1 AND position >= ?2 AND position < ?3 ORDER BY position";
    rows_at(conn, sql, range)
}

pub(crate) fn steps(conn: &Connection, range: RowRange<'_>) -> rusqlite::Result<Vec<StepRow>> {
    let sql =
        "SELECT row FROM steps WHERE job_id = ?1 AND position >= ?2 AND position < ?3 ORDER BY position";
    rows_at(conn, sql, range)
}

fn rows_at<T: DeserializeOwned>(
    conn: &Connection,
    sql: &str,
    (job_id, positions): RowRange<'_>,
) -> rusqlite::Result<Vec<T>> {
    let [from, to] = bounds(positions);
    let mut statement = conn.prepare_cached(sql)?;
    let rows = statement.query_map(params![job_id.as_bytes(), from, to], |row| {
        parse_json_column(row, 0)
    })?;
    rows.collect()
}

/// Returns the artifact versions in a range of positions, with their reviews.
pub(crate) fn artifacts(
    conn: &Connection,
    (job_id, positions): RowRange<'_>,
) -> rusqlite::Result<Vec<ArtifactRow>> {
    let [from, to] = bounds(positions);
    let part = params![job_id.as_bytes(), from, to];
    let sql = "SELECT position, row FROM artifacts WHERE job_id = ?1 AND position >= ?2 AND position < ?3
               ORDER BY position";
    let mut statement = conn.prepare_cached(sql)?;
    let rows = statement.query_map(part, |row| Ok((row.get(0)?, parse_json_column(row, 1)?)))?;
    let artifacts = rows.collect::<rusqlite::Result<Vec<_>>>()?;
    let sql =
        "SELECT artifact, number, row FROM reviews WHERE job_id = ?1 AND artifact >= ?2 AND artifact < ?3";
    let mut statement = conn.prepare_cached(sql)?;
    let rows = statement.query_map(part, |row| {
        Ok(ReviewEntry {
            artifact: row.get(0)?,
            number: row.get(1)?,
            review: parse_json_column(row, 2)?,
        })
    })?;
    Ok(join_reviews(
        artifacts,
        rows.collect::<rusqlite::Result<Vec<_>>>()?,
    ))
}

/// Returns the newest memo under `key`.
pub(crate) fn memo(conn: &Connection, tenant: &TenantId, key: Digest) -> rusqlite::Result<Option<MemoEntry>> {
    let sql = "SELECT job_id, task_id, output, cost, score, at FROM memos WHERE tenant = ?1 AND key = ?2
               ORDER BY at DESC, job_id DESC, task_id DESC LIMIT 1";
    let mut statement = conn.prepare_cached(sql)?;
    let decode = |row: &rusqlite::Row<'_>| {
        let memo = Memo {
            job_id: JobId::from_bytes(row.get(0)?),
            task_id: TaskId::from_bytes(row.get(1)?),
            output: Digest::from_bytes(row.get(2)?),
            cost: parse_json_column(row, 3)?,
            score: parse_json_column(row, 4)?,
        };
        Ok(MemoEntry {
            tenant: tenant.clone(),
            key,
            at: Timestamp(row.get(5)?),
            memo,
        })
    };
    statement
        .query_row(params![tenant.as_str(), key.as_bytes()], decode)
        .optional()
}

/// Returns each tenant's spending since `since`, which is the start of an hour, excluding the jobs in `without`.
pub(crate) fn spent_since(
    conn: &Connection,
    since: Timestamp,
    without: &BTreeSet<JobId>,
) -> rusqlite::Result<BTreeMap<TenantId, ModelCosts>> {
    let mut statement = conn.prepare_cached(if without.is_empty() {
        "SELECT tenant, costs FROM totals WHERE hour >= ?1"
    } else {
        "SELECT tenant, costs, job_id FROM spending WHERE hour >= ?1"
    })?;
    let mut rows = statement.query([since.0])?;
    let mut spent: BTreeMap<TenantId, ModelCosts> = BTreeMap::new();
    while let Some(row) = rows.next()? {
        if !without.is_empty() && without.contains(&JobId::from_bytes(row.get(2)?)) {
            continue;
        }
        let (tenant, costs) = tenant_costs(row)?;
        let sum = spent.entry(tenant).or_default();
        *sum = sum.plus(costs);
    }
    // A released reservation can leave a total of zero.
    spent.retain(|_, costs| !costs.is_zero());
    Ok(spent)
}

/// Returns a job's hourly costs since `since`, which is the start of an hour.
pub(crate) fn hourly_costs(
    conn: &Connection,
    job_id: JobId,
    since: Timestamp,
) -> rusqlite::Result<Vec<HourlyCosts>> {
    let sql = "SELECT tenant, costs, hour FROM spending WHERE job_id = ?1 AND hour >= ?2";
    let mut statement = conn.prepare_cached(sql)?;
    let rows = statement.query_map(params![job_id.as_bytes(), since.0], |row| {
        let (tenant, costs) = tenant_costs(row)?;
        Ok((Timestamp(row.get(2)?), tenant, costs))
    })?;
    rows.collect()
}

/// Parses a tenant and its costs from the first two columns.
pub(crate) fn tenant_costs(row: &rusqlite::Row<'_>) -> rusqlite::Result<(TenantId, ModelCosts)> {
    let tenant = TenantId::try_from(row.get::<_, String>(0)?);
    let tenant = tenant.map_err(|error| conversion_error(0, Box::new(error)))?;
    Ok((tenant, parse_json_column(row, 1)?))
}

/// Counts the unfinished jobs, other than child jobs and endpoint calls. The query specifies its index, because `SQLite` would otherwise look
/// up each job's row.
pub(crate) fn open_jobs(conn: &Connection) -> rusqlite::Result<OpenJobs> {
    let sql = "SELECT tenant, reason, count(*) FROM jobs INDEXED BY open_jobs
               WHERE status IN ('running', 'paused') AND substr(job_id, 7, 4) NOT IN (CAST('chld' AS BLOB), CAST('call' AS BLOB))
               GROUP BY tenant, reason";
    let mut statement = conn.prepare_cached(sql)?;
    let rows = statement.query_map([], |row| {
        let tenant = TenantId::try_from(row.get::<_, String>(0)?);
        let tenant = tenant.map_err(|error| conversion_error(0, Box::new(error)))?;
        let reason = row.get::<_, Option<String>>(1)?;
        let reason = reason.map(|reason| reason.parse::<ReasonCode>()).transpose();
        let reason = reason.map_err(|error: String| conversion_error(1, error.into()))?;
        Ok(((tenant, reason), row.get(2)?))
    })?;
    rows.collect()
}

/// Returns the approximate size in bytes of each job of a tenant.
pub(crate) fn sizes(conn: &Connection, tenant: &TenantId) -> rusqlite::Result<BTreeMap<JobId, u64>> {
    let mut statement = conn.prepare_cached("SELECT job_id, bytes FROM jobs WHERE tenant = ?1")?;
    let rows = statement.query_map([tenant.as_str()], |row| {
        Ok((JobId::from_bytes(row.get(0)?), row.get(1)?))
    })?;
    rows.collect()
}

/// Returns the total size of a tenant's jobs, and their number.
pub(crate) fn total_size(conn: &Connection, tenant: &TenantId) -> rusqlite::Result<(u64, u64)> {
    conn.prepare_cached("SELECT coalesce(sum(bytes), 0), count(*) FROM jobs WHERE tenant = ?1")?
        .query_row([tenant.as_str()], |row| row.try_into())
}

/// Returns the tenants that have jobs.
pub(crate) fn tenants(conn: &Connection) -> rusqlite::Result<BTreeSet<TenantId>> {
    let mut statement = conn.prepare_cached("SELECT json_quote(tenant) FROM jobs GROUP BY tenant")?;
    statement
        .query_map([], |row| parse_json_column(row, 0))?
        .collect()
}

pub(crate) fn to_json<T: Serialize>(value: &T) -> rusqlite::Result<String> {
    serde_json::to_string(value).map_err(|error| rusqlite::Error::ToSqlConversionFailure(Box::new(error)))
}

/// Returns a value's JSON as text, or compressed if it belongs to a table.
fn to_column<T: Serialize>(value: &T, fold: &JobFold) -> rusqlite::Result<Value> {
    let json = to_json(value)?;
    let packed = fold.is_table().then(|| pack_row(&json)).flatten();
    Ok(packed.map_or(Value::Text(json), Value::Blob))
}

fn parse_json_column<T: DeserializeOwned>(row: &rusqlite::Row<'_>, column: usize) -> rusqlite::Result<T> {
    let parsed = match row.get_ref(column)? {
        ValueRef::Text(json) => serde_json::from_slice(json),
        ValueRef::Blob(packed) if let Some(json) = unpack_row(packed) => serde_json::from_slice(&json),
        _ => return Err(conversion_error(column, Box::new(FromSqlError::InvalidType))),
    };
    parsed.map_err(|error| conversion_error(column, Box::new(error)))
}

fn conversion_error(column: usize, error: Box<dyn std::error::Error + Send + Sync>) -> rusqlite::Error {
    rusqlite::Error::FromSqlConversionFailure(column, Type::Text, error)
}
