//! The costs of removed jobs. Budgets count them until the end of the month, so a job can be removed earlier. Costs
//! that belong to no job are also recorded here.
//!
//! The costs are written in the transaction that removes the job, so each call is counted exactly once even if the
//! process dies. The control database is not used, because two files cannot be written atomically.

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::ModelCosts;
use rusqlite::{Connection, params};

use crate::sqlite::views::{self, HourlyCosts};

/// Adds the costs of a removed job. Temporarily lifts the database's size limit, because jobs are removed precisely to
/// free space.
pub(crate) fn add_all(conn: &Connection, costs: &[HourlyCosts]) -> rusqlite::Result<()> {
    let limit = |pages: u32| -> rusqlite::Result<u32> {
        conn.pragma_update_and_check(None, "max_page_count", pages, |row| row.get(0))
    };
    let pages_max: u32 = conn.pragma_query_value(None, "max_page_count", |row| row.get(0))?;
    limit(u32::MAX - 1)?;
    for costs in costs {
        add(conn, costs)?;
    }
    limit(pages_max).map(drop)
}

/// Adds the costs of one hour, and deletes the rows of earlier months.
fn add(conn: &Connection, (hour, tenant, costs): &HourlyCosts) -> rusqlite::Result<()> {
    conn.prepare_cached("DELETE FROM removed_costs WHERE hour < ?1")?
        .execute([hour.start_of_month().0])?;
    let sql = "SELECT tenant, costs FROM removed_costs WHERE hour = ?1 AND tenant = ?2";
    let before = conn
        .prepare_cached(sql)?
        .query_row(params![hour.0, tenant.as_str()], views::tenant_costs);
    // Overwrite a corrupt row, because an error would stop the writer.
    let sum = before.map_or(*costs, |(_, before)| before.plus(*costs));
    let sql = "INSERT OR REPLACE INTO removed_costs (hour, tenant, costs) VALUES (?1, ?2, ?3)";
    conn.prepare_cached(sql)?
        .execute(params![hour.0, tenant.as_str(), views::to_json(&sum)?])?;
    Ok(())
}

/// Returns the costs of removed jobs since `since`, which is the start of an hour. There is one entry per tenant and
/// hour.
pub(crate) fn spent_since(
    conn: &Connection,
    since: Timestamp,
) -> rusqlite::Result<Vec<(TenantId, ModelCosts)>> {
    let mut statement = conn.prepare_cached("SELECT tenant, costs FROM removed_costs WHERE hour >= ?1")?;
    let rows = statement.query_map([since.0], views::tenant_costs)?;
    // One corrupt row must not block the jobs of all tenants.
    Ok(rows.filter_map(Result::ok).collect())
}

/// Returns all sums. Damaged rows are skipped, as in [`spent_since`].
pub(crate) fn all(conn: &Connection) -> rusqlite::Result<Vec<HourlyCosts>> {
    let mut statement = conn.prepare("SELECT tenant, costs, hour FROM removed_costs")?;
    let rows = statement.query_map([], |row| {
        let (tenant, costs) = views::tenant_costs(row)?;
        Ok((Timestamp(row.get(2)?), tenant, costs))
    })?;
    Ok(rows.filter_map(Result::ok).collect())
}

#[cfg(test)]
mod tests;
