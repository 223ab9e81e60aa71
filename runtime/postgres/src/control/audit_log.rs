//! The [audit log](anthill_store::control::audit_log) in `PostgreSQL`.
//!
//! A writer reads the ends of the hash chains, computes its change, and stores it if the log's revision is unchanged.
//! Otherwise another node has written, and the writer retries.

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::store::{AuditLogReport, StoreError};
use anthill_store::control::audit_log::{
    AuditChains, CAP_CHECK_INTERVAL, ENTRIES_MAX, ROOT, SealedState, StoredAuditEntry,
};
use tokio_postgres::Row;
use tracing::warn;

use super::{ControlWriteOutcome, LogChange, PgControl, RowChange, read_text};
use crate::columns::{array_param, bigint};

/// Number of entries that are read, removed or imported at once.
pub(super) const PAGE_ROWS: u32 = 1000;

/// The columns that [`stored_entry`] reads.
const COLUMNS: &str = "number, at, tenant, principal, command, object, outcome, hash, link";

/// The state of the audit log, as read by one statement.
pub(super) struct AuditLogSnapshot {
    pub(super) revision: i64,
    /// The highest sequence number among the stored entries.
    highest: i64,
    ends: AuditChains,
}

impl AuditLogSnapshot {
    fn to_log_change(&self) -> LogChange {
        LogChange {
            revision: Some(self.revision),
            chains: self.ends.changes(),
            ..LogChange::default()
        }
    }
}

impl PgControl {
    /// Reads the root and the end of one chain, or of all chains if `chain` is `None`.
    pub(super) async fn snapshot(&self, chain: Option<&str>) -> Result<AuditLogSnapshot, StoreError> {
        let sql = "SELECT revision, (SELECT coalesce(max(number), 0) FROM anthill.audit), name, state, seal
                   FROM anthill.audit_revision LEFT JOIN anthill.audit_chains ON $1 IS NULL OR name IN ($1, $2)";
        let rows = self.db.query(sql, &[&chain, &ROOT]).await?;
        let first = rows.first().ok_or_else(|| StoreError::Corrupt {
            detail: "the row of `anthill.audit_revision` was removed".to_owned(),
        })?;
        let sealed = rows.iter().filter_map(|row| {
            Some(SealedState {
                name: row.get::<_, Option<String>>(2)?,
                state: row.get(3),
                seal: row.get(4),
            })
        });
        let revision = first.get(0);
        let sealed = sealed.collect::<Vec<_>>();
        // The root is stored with the first write.
        let is_new = revision == 0 && sealed.is_empty();
        Ok(AuditLogSnapshot {
            revision,
            highest: first.get(1),
            ends: if is_new {
                AuditChains::default()
            } else {
                AuditChains::open(&sealed)
            },
        })
    }

    /// Appends an entry, atomically with a row change if there is one. Returns whether they were stored.
    pub(super) async fn append(
        &self,
        entry: &AuditEntry,
        row: Option<&RowChange>,
    ) -> Result<bool, StoreError> {
        let mut entry = StoredAuditEntry::new(entry);
        let outcome = loop {
            let _alone = self.audit_lock.lock().await;
            let mut log = self.snapshot(Some(entry.chain())).await?;
            if log.ends.is_root_lost() {
                log = self.snapshot(None).await?;
            }
            log.ends.append(&mut entry, log.highest);
            let change = LogChange {
                added: vec![entry.clone()],
                ..log.to_log_change()
            };
            match self.write(row, &change).await? {
                ControlWriteOutcome::Stale => {}
                outcome => break outcome,
            }
        };
        if outcome == ControlWriteOutcome::Written
            && entry.number % CAP_CHECK_INTERVAL == 0
            && let Err(error) = self.cap_chain(entry.chain(), ENTRIES_MAX).await
        {
            warn!(%error, "cannot remove the oldest audit entries of a tenant");
        }
        Ok(outcome == ControlWriteOutcome::Written)
    }

    /// Returns the newest entries with sequence numbers below `before`, for one tenant or for all.
    pub(super) async fn newest_entries(
        &self,
        tenant: Option<TenantId>,
        before: i64,
        rows_max: i64,
    ) -> Result<Vec<AuditEntry>, StoreError> {
        let sql = format!(
            "SELECT {COLUMNS} FROM anthill.audit WHERE ($1 IS NULL OR tenant = $1) AND number < $2
             ORDER BY number DESC LIMIT $3"
        );
        let tenant = tenant.as_ref().map(TenantId::as_str);
        let rows = self.db.query(&sql, &[&tenant, &before, &rows_max]).await?;
        Ok(rows
            .iter()
            .map(|row| stored_entry(row).into_listing_entry())
            .collect())
    }

    /// Verifies the entries that exist at the start of the call. It holds no database snapshot, so it restarts if
    /// retention removes entries meanwhile.
    pub(super) async fn verify(&self) -> Result<AuditLogReport, StoreError> {
        loop {
            let log = self.snapshot(None).await?;
            let mut walk = log.ends.start_verification();
            let mut after = i64::MIN;
            loop {
                let page = self.oldest_entries(None, after, log.highest).await?;
                let Some(last) = page.last() else { break };
                after = last.number;
                for entry in &page {
                    walk.visit(entry);
                }
            }
            if self.snapshot(None).await?.ends.has_same_anchors(&walk) {
                return Ok(log.ends.report(walk));
            }
        }
    }

    /// Removes all but the newest `entries_max` entries of a chain.
    pub(super) async fn cap_chain(&self, chain: &str, entries_max: u32) -> Result<(), StoreError> {
        let sql = "SELECT number FROM anthill.audit WHERE tenant = $1 OR ($1 = '' AND tenant IS NULL)
                   ORDER BY number DESC LIMIT 1 OFFSET $2";
        match self.db.query(sql, &[&chain, &bigint(entries_max)]).await?.first() {
            Some(last) => self.prune(Some(chain), last.get(0)).await,
            None => Ok(()),
        }
    }

    /// Removes the oldest entries, up to the first one written at or after `before`. Also removes
    /// verification findings that are older than `before`.
    pub(super) async fn expire(&self, before: Timestamp) -> Result<(), StoreError> {
        let sql =
            "SELECT coalesce(min(number) FILTER (WHERE at >= $1) - 1, max(number), 0) FROM anthill.audit";
        for last in self.db.query(sql, &[&bigint(before.0)]).await? {
            self.prune(None, last.get(0)).await?;
        }
        loop {
            let _alone = self.audit_lock.lock().await;
            let mut log = self.snapshot(None).await?;
            let sql = "SELECT name FROM anthill.audit_chains WHERE EXISTS (SELECT FROM anthill.audit WHERE tenant = name)
                       UNION SELECT '' WHERE EXISTS (SELECT FROM anthill.audit WHERE tenant IS NULL)";
            let occupied = self.db.query(sql, &[]).await?;
            log.ends
                .expire(before, &occupied.iter().map(|row| row.get(0)).collect());
            let change = log.to_log_change();
            if change.chains.is_empty() || self.write(None, &change).await? == ControlWriteOutcome::Written {
                return Ok(());
            }
        }
    }

    /// Verifies and removes the entries up to the sequence number `last`, in one chain or in all.
    async fn prune(&self, chain: Option<&str>, last: i64) -> Result<(), StoreError> {
        loop {
            let _alone = self.audit_lock.lock().await;
            let mut log = self.snapshot(None).await?;
            let page = self.oldest_entries(chain, i64::MIN, last).await?;
            if page.is_empty() {
                return Ok(());
            }
            let mut walk = log.ends.start_verification();
            for entry in &page {
                walk.visit(entry);
            }
            log.ends.advance_anchors(walk);
            let change = LogChange {
                removed: array_param(&page, |entry| entry.number),
                ..log.to_log_change()
            };
            self.write(None, &change).await?;
        }
    }

    /// Returns a page of the entries with sequence numbers above `after` and up to `last`, from one chain or from all.
    async fn oldest_entries(
        &self,
        chain: Option<&str>,
        after: i64,
        last: i64,
    ) -> Result<Vec<StoredAuditEntry>, StoreError> {
        let sql = format!(
            "SELECT {COLUMNS} FROM anthill.audit WHERE ($1 IS NULL OR tenant = $1 OR ($1 = '' AND tenant IS NULL))
             AND number > $2 AND number <= $3 ORDER BY number LIMIT {PAGE_ROWS}"
        );
        let rows = self.db.query(&sql, &[&chain, &after, &last]).await?;
        Ok(rows.iter().map(stored_entry).collect())
    }
}

fn stored_entry(row: &Row) -> StoredAuditEntry {
    StoredAuditEntry {
        number: row.get(0),
        at: row.get(1),
        tenant: row.get(2),
        texts: [3, 4, 5, 6].map(|column| read_text(row, column)),
        hash: row.get(7),
        link: row.get(8),
    }
}
