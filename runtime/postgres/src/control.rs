//! Control rows and the operators' audit log in `PostgreSQL`.
//!
//! Every write is one statement, so a frozen node holds no lock. A write carries a random id that is committed with it,
//! so a retry after a commit with an unknown result returns the first outcome.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::StoreFuture;
use anthill_contracts::ports::control::{
    AuditedControl, ControlChange, ControlRow, ControlSpace, ControlStore,
};
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::store::{AuditLogReport, StoreError};
use anthill_store::control::audit_log::{SealedState, StoredAuditEntry};
use anthill_store::control::{StoredRow, is_valid_version, row_hash, with_next_version};
use tokio::sync::Mutex;
use tokio_postgres::Row;

use crate::Database;
use crate::columns::{array_param, bigint};
use crate::parameter::Parameter;

mod audit_log;
mod import;

/// Changes a row and the audit log, if `anthill.control_write` allows it.
const WRITE: &str = "
    WITH attempt AS MATERIALIZED (SELECT anthill.control_write($1, $2, $3, $4, $5, $6, $7, $8) AS outcome),
    written AS (SELECT FROM attempt WHERE outcome = 'written'),
    chains AS (
        INSERT INTO anthill.audit_chains SELECT new.* FROM unnest($9, $10, $11) new, written
        ON CONFLICT (name) DO UPDATE SET state = excluded.state, seal = excluded.seal),
    removed AS (DELETE FROM anthill.audit USING written WHERE number = ANY ($12)),
    added AS (
        INSERT INTO anthill.audit SELECT new.* FROM unnest($13, $14, $15, $16, $17, $18, $19, $20, $21) new, written)
    SELECT outcome FROM attempt";

/// The number of write ids that accumulate in `PgControl::settled` before they are deleted in one batch.
const SETTLED_MAX: usize = 256;

/// The control store of a cluster.
pub struct PgControl {
    db: Database,
    /// Held during a write to the audit log, so that concurrent writers on one node do not force each other to retry.
    audit_lock: Mutex<()>,
    /// The ids of finished writes that were sent only once. No retry of them can arrive, so they can be
    /// deleted from `anthill.control_writes` early. Other ids expire after a day.
    settled: Mutex<Vec<i64>>,
}

/// A change to one control row.
#[derive(Debug)]
struct RowChange {
    space: ControlSpace,
    name: Vec<u8>,
    known_version: i64,
    /// The new value and its hash; `None` removes the row.
    new: Option<(Vec<u8>, [u8; 32])>,
}

/// A change to the audit log.
#[derive(Debug, Default)]
struct LogChange {
    /// The log revision from which the change was computed.
    revision: Option<i64>,
    chains: Vec<SealedState>,
    removed: Vec<i64>,
    added: Vec<StoredAuditEntry>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ControlWriteOutcome {
    Written,
    /// The row's version is not the expected one.
    Conflict,
    /// The audit log's revision is not the expected one.
    Stale,
}

impl RowChange {
    /// Returns `None` if no stored row can have the version that the change expects.
    fn new(change: ControlChange) -> Result<Option<Self>, StoreError> {
        Ok(match change {
            ControlChange::Swap(space, row) => with_next_version(row)?.map(|row| {
                let hash = row_hash(space, &row);
                Self {
                    space,
                    name: row.name.into_bytes(),
                    known_version: row.version.cast_signed() - 1,
                    new: Some((row.value, hash)),
                }
            }),
            ControlChange::Remove(space, name, version) => is_valid_version(version).then(|| Self {
                space,
                name: name.into_bytes(),
                known_version: version.cast_signed(),
                new: None,
            }),
        })
    }
}

impl PgControl {
    /// Creates the store. Its calls wait out a database outage if `db` came from `Database::patient`.
    pub fn new(db: Database) -> Self {
        Self {
            db,
            audit_lock: Mutex::default(),
            settled: Mutex::default(),
        }
    }

    async fn apply_change(
        &self,
        change: ControlChange,
        entry: Option<AuditEntry>,
    ) -> Result<bool, StoreError> {
        match (RowChange::new(change)?, entry) {
            (None, _) => Ok(false),
            (Some(row), Some(entry)) => self.append(&entry, Some(&row)).await,
            (Some(row), None) => {
                Ok(self.write(Some(&row), &LogChange::default()).await? == ControlWriteOutcome::Written)
            }
        }
    }

    async fn delete_settled(&self) -> Result<(), StoreError> {
        let ids = match &mut *self.settled.lock().await {
            ids if ids.len() >= SETTLED_MAX => std::mem::take(ids),
            _ => return Ok(()),
        };
        let sql = "DELETE FROM anthill.control_writes WHERE id = ANY ($1)";
        self.db.execute(sql, &[&ids]).await.map(drop)
    }

    async fn write(
        &self,
        row: Option<&RowChange>,
        log: &LogChange,
    ) -> Result<ControlWriteOutcome, StoreError> {
        self.delete_settled().await?;
        // Each `RandomState` has a new random key, so this yields a random id.
        let id = RandomState::new().hash_one(0).cast_signed();
        let new = row.and_then(|row| row.new.as_ref());
        let chains = &log.chains;
        let added = &log.added;
        let text = |index: usize| array_param(added, |entry| entry.texts[index].as_bytes());
        let parameters: [&dyn Parameter; 21] = [
            &id,
            &log.revision,
            &row.map(|row| row.space.as_str()),
            &row.map(|row| &row.name[..]),
            &row.map(|row| row.known_version),
            &new.map(|(value, _)| &value[..]),
            &new.map(|(_, hash)| &hash[..]),
            &row.is_some_and(|row| row.space.is_watched()),
            &array_param(chains, |chain| chain.name.as_str()),
            &array_param(chains, |chain| chain.state.as_str()),
            &array_param(chains, |chain| &chain.seal[..]),
            &log.removed,
            &array_param(added, |entry| entry.number),
            &array_param(added, |entry| entry.at),
            &array_param(added, |entry| entry.tenant.as_deref()),
            &text(0),
            &text(1),
            &text(2),
            &text(3),
            &array_param(added, |entry| &entry.hash[..]),
            &array_param(added, |entry| &entry.link[..]),
        ];
        let attempts = AtomicUsize::new(0);
        let attempt = || async {
            attempts.fetch_add(1, Ordering::Relaxed);
            self.db.connection().await?.query(WRITE, &parameters).await
        };
        let rows = self.db.retry(attempt).await?;
        if attempts.into_inner() == 1 {
            self.settled.lock().await.push(id);
        }
        Ok(match rows.first().map(|row| row.get(0)) {
            Some("written" | "repeated") => ControlWriteOutcome::Written,
            Some("stale") => ControlWriteOutcome::Stale,
            _ => ControlWriteOutcome::Conflict,
        })
    }
}

impl ControlStore for PgControl {
    fn get(&self, space: ControlSpace, name: String) -> StoreFuture<'_, Option<ControlRow>> {
        Box::pin(async move {
            let sql = "SELECT name, version, value, hash FROM anthill.control WHERE space = $1 AND name = $2";
            let rows = self.db.query(sql, &[&space.as_str(), &name.as_bytes()]).await?;
            let found = rows.first().map(stored_row);
            found.map(|row| row.verify(space, "anthill.control")).transpose()
        })
    }

    fn list(&self, space: ControlSpace, after: String, rows_max: usize) -> StoreFuture<'_, Vec<ControlRow>> {
        Box::pin(async move {
            let sql = "SELECT name, version, value, hash FROM anthill.control WHERE space = $1 AND name > $2
                       ORDER BY name LIMIT $3";
            let rows = self
                .db
                .query(sql, &[&space.as_str(), &after.as_bytes(), &bigint(rows_max)])
                .await?;
            Ok(rows
                .iter()
                .map(|row| stored_row(row).into_listing_row(space))
                .collect())
        })
    }

    fn swap(&self, space: ControlSpace, row: ControlRow) -> StoreFuture<'_, bool> {
        Box::pin(self.apply_change(ControlChange::Swap(space, row), None))
    }

    fn remove(&self, space: ControlSpace, name: String, version: u64) -> StoreFuture<'_, bool> {
        Box::pin(self.apply_change(ControlChange::Remove(space, name, version), None))
    }

    fn record(&self, entry: AuditEntry, change: Option<ControlChange>) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            match change {
                Some(change) => self.apply_change(change, Some(entry)).await,
                None => self.append(&entry, None).await,
            }
        })
    }

    fn verify_trail(&self) -> StoreFuture<'_, AuditLogReport> {
        Box::pin(self.verify())
    }
}

impl AuditedControl for PgControl {
    fn trail(
        &self,
        tenant: Option<TenantId>,
        before: Option<u64>,
        rows_max: usize,
    ) -> StoreFuture<'_, Vec<AuditEntry>> {
        Box::pin(self.newest_entries(tenant, before.map_or(i64::MAX, bigint), bigint(rows_max)))
    }

    fn forget_trail(&self, before: Timestamp) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let sql = "DELETE FROM anthill.control_writes WHERE at < now() - interval '1 day'";
            self.db.execute(sql, &[]).await?;
            self.expire(before).await
        })
    }
}

fn stored_row(row: &Row) -> StoredRow {
    StoredRow {
        row: ControlRow {
            name: read_text(row, 0),
            version: row.get::<_, i64>(1).cast_unsigned(),
            value: row.get(2),
        },
        hash: row.get(3),
    }
}

/// Reads text from a `bytea` column. Invalid UTF-8 from corruption is replaced, and the row then fails its hash check.
fn read_text(row: &Row, column: usize) -> String {
    String::from_utf8_lossy(row.get(column)).into_owned()
}

#[cfg(test)]
mod tests;
