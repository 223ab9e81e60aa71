//! Tracks the migration of a data directory into the database. No node starts while a migration is unfinished.

use anthill_contracts::ports::store::{JobRow, StoreError};

use crate::database::Database;
use crate::failure::unusable;

/// The state of a database as the target of a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MigrationTarget {
    /// The id of the migration that was started here, if any.
    pub origin: Option<String>,
    /// The migration's summary, once it is finished.
    pub summary: Option<String>,
    /// The number of nodes that have joined and not departed.
    pub nodes: u64,
    /// Whether a node or a migration has stored anything.
    pub has_data: bool,
}

/// Reads the state of the database.
pub async fn read_target(database: &Database) -> Result<MigrationTarget, StoreError> {
    let sql = "SELECT (SELECT origin FROM anthill.migration), (SELECT summary FROM anthill.migration),
                      (SELECT count(*) FROM anthill.nodes),
                      EXISTS (SELECT FROM anthill.jobs) OR EXISTS (SELECT FROM anthill.control)
                          OR EXISTS (SELECT FROM anthill.audit) OR EXISTS (SELECT FROM anthill.departed)";
    let rows = database.query(sql, &[]).await?;
    let row = rows.first().ok_or_else(|| unusable("a query returned no row"))?;
    Ok(MigrationTarget {
        origin: row.get(0),
        summary: row.get(1),
        nodes: row.get::<_, i64>(2).cast_unsigned(),
        has_data: row.get(3),
    })
}

/// Fails if a migration into the database is unfinished.
pub async fn check_finished(database: &Database) -> Result<(), StoreError> {
    let sql = "SELECT FROM anthill.migration WHERE summary IS NULL";
    if database.query(sql, &[]).await?.is_empty() {
        return Ok(());
    }
    Err(unusable(
        "a data directory is only partly moved into it: let `anthill migrate` finish, or run it again",
    ))
}

/// Records the start of a migration, unless one is already recorded.
pub async fn start(database: &Database, origin: &str) -> Result<(), StoreError> {
    let sql = "INSERT INTO anthill.migration (origin) VALUES ($1) ON CONFLICT DO NOTHING";
    database.execute(sql, &[&origin]).await.map(drop)
}

/// Makes an imported job due immediately. The node that claims the job computes its required resources and real wake time.
pub async fn make_due(database: &Database, job: &JobRow) -> Result<(), StoreError> {
    let sql = "UPDATE anthill.jobs SET tenant = $2, wake_at = 0 WHERE job_id = $1 AND owner IS NULL";
    let job_id = job.job_id.as_bytes().to_vec();
    match database.execute(sql, &[&job_id, &job.tenant.as_str()]).await? {
        0 => Err(StoreError::NoJob { job_id: job.job_id }),
        _ => Ok(()),
    }
}

/// Records the end of a migration, after which nodes may start.
pub async fn finish(database: &Database, summary: &str) -> Result<(), StoreError> {
    let sql = "UPDATE anthill.migration SET summary = $1";
    database.execute(sql, &[&summary]).await.map(drop)
}
