//! Copies the control rows and the audit log of a data directory into the database.

use anthill_contracts::ports::control::{ControlSpace, ControlStore as _};
use anthill_contracts::ports::store::StoreError;
use anthill_store::ControlDb;
use anthill_store::control::row_hash;

use super::audit_log::PAGE_ROWS;
use super::{LogChange, PgControl};
use crate::columns::array_param;

/// The control spaces that are not imported, because they describe one daemon's process or exist only in a
/// cluster.
const NOT_IMPORTED: [ControlSpace; 5] = [
    ControlSpace::Probes,
    ControlSpace::Starts,
    ControlSpace::Settings,
    ControlSpace::Accounts,
    ControlSpace::Fleet,
];

impl PgControl {
    /// Copies and verifies the rows and the audit log of a stopped daemon, and returns the number of rows and entries.
    ///
    /// It replaces an earlier import, finished or not. It fails if a node has written to the database's audit log.
    pub async fn import(&self, source: &ControlDb) -> Result<u64, StoreError> {
        if self.snapshot(None).await?.revision > 0 {
            let detail =
                "a cluster has already written its own audit log to this database; migrate into an empty one";
            return Err(StoreError::Invalid {
                detail: detail.to_owned(),
            });
        }
        let mut count = 0;
        for space in ControlSpace::ALL {
            if !NOT_IMPORTED.contains(&space) {
                count += self.import_rows(source, space).await?;
            }
        }
        let sql = "WITH entries AS (DELETE FROM anthill.audit) DELETE FROM anthill.audit_chains";
        self.db.execute(sql, &[]).await?;
        let mut after = i64::MIN;
        loop {
            let mut change = LogChange {
                added: source.export_entries(after, PAGE_ROWS).await?,
                ..LogChange::default()
            };
            let Some(last) = change.added.last() else {
                change.chains = source.export_chains().await?;
                self.write(None, &change).await?;
                break;
            };
            after = last.number;
            self.write(None, &change).await?;
        }
        let report = self.verify().await?;
        if report != source.verify_trail().await? {
            return Err(mismatch_error("the audit log"));
        }
        Ok(count + report.entries)
    }

    async fn import_rows(&self, source: &ControlDb, space: ControlSpace) -> Result<u64, StoreError> {
        let sql = "DELETE FROM anthill.control WHERE space = $1";
        self.db.execute(sql, &[&space.as_str()]).await?;
        let mut count = 0;
        let mut after = String::new();
        loop {
            let rows = source.list(space, after.clone(), PAGE_ROWS as usize).await?;
            let Some(last) = rows.last() else { return Ok(count) };
            let sql =
                "INSERT INTO anthill.control SELECT $1, * FROM unnest($2, $3, $4, $5) ON CONFLICT DO NOTHING";
            let names = array_param(&rows, |row| row.name.as_bytes());
            let versions = array_param(&rows, |row| row.version.cast_signed());
            let values = array_param(&rows, |row| &row.value[..]);
            let hashes = array_param(&rows, |row| row_hash(space, row).to_vec());
            self.db
                .execute(sql, &[&space.as_str(), &names, &versions, &values, &hashes])
                .await?;
            if self.list(space, after.clone(), PAGE_ROWS as usize).await? != rows {
                return Err(mismatch_error(space.as_str()));
            }
            count += rows.len() as u64;
            after.clone_from(&last.name);
        }
    }
}

fn mismatch_error(what: &str) -> StoreError {
    let detail = format!(
        "the copy of {what} differs from the data directory; stop every process that uses either, and retry"
    );
    StoreError::Corrupt { detail }
}
