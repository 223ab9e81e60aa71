//! Read-only comparison of a data directory with a backup.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;

use anthill_contracts::id::{JobId, TenantId, ToolCallId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{JobStatus, StoreError};
use rusqlite::Connection;
use serde::Serialize;

use crate::fold::{JobFold, ProjectionDelta};
use crate::sqlite::directory::{JOURNAL_FILE, KNOWLEDGE_FILE, open_failure};
use crate::sqlite::failure::read_failure;
use crate::sqlite::formats::{self, DatabaseFormat};
use crate::sqlite::leases::{self, LeaseRow};
use crate::sqlite::{frames, removed_costs, schema};

/// The first journal format that records the costs of removed jobs.
const FORMAT_WITH_REMOVED_COSTS: u32 = 4;

/// Everything in the journal that a restore rolls back.
#[derive(Debug, Default, Serialize)]
pub struct JournalChanges {
    pub jobs: Vec<JobChange>,
    /// The amount that each tenant has spent since the backup.
    pub spending: BTreeMap<TenantId, Amount>,
    /// The writes that were sent since the backup.
    pub writes: Vec<LostWrite>,
    /// The number of jobs that could not be read completely. If nonzero, the lists may be incomplete.
    pub unreadable_jobs: u64,
}

/// A job that differs between the data directory and the backup.
#[derive(Debug, Serialize)]
pub struct JobChange {
    pub job_id: JobId,
    pub name: String,
    pub tenant: TenantId,
    /// The status before the restore; `None` if the job was removed since the backup.
    pub before: Option<JobStatus>,
    /// The status after the restore; `None` if the job is lost.
    pub after: Option<JobStatus>,
}

/// A write that may have taken effect, and that the backup has no record of.
#[derive(Debug, Serialize)]
pub struct LostWrite {
    pub job_id: JobId,
    pub call_id: ToolCallId,
    pub tool: String,
    /// The state of the call before the restore.
    pub state: CallState,
}

/// One of the two journals being compared. A directory without a journal has no jobs.
#[derive(Default)]
struct ComparedJournal {
    conn: Option<Connection>,
    leases: BTreeMap<JobId, LeaseRow>,
    spent: BTreeMap<TenantId, Amount>,
    unreadable_jobs: u64,
}

impl ComparedJournal {
    fn open(dir: &Path, since: Timestamp) -> Result<Self, StoreError> {
        let mut side = Self::default();
        if !dir.join(JOURNAL_FILE).exists() {
            return Ok(side);
        }
        let conn = open(dir, formats::JOURNAL)?;
        for lease in leases::load_all(&conn)? {
            match lease {
                Ok(lease) => drop(side.leases.insert(lease.job_id, lease)),
                Err(_) => side.unreadable_jobs += 1,
            }
        }
        if schema::user_version(&conn).map_err(read_failure)? >= FORMAT_WITH_REMOVED_COSTS {
            for (tenant, costs) in removed_costs::spent_since(&conn, since).map_err(read_failure)? {
                side.add_spending(tenant, costs.known);
            }
        }
        side.conn = Some(conn);
        Ok(side)
    }

    fn add_spending(&mut self, tenant: TenantId, amount: Amount) {
        let sum = self.spent.entry(tenant).or_default();
        *sum = sum.plus(amount);
    }

    /// Folds the readable part of a job's journal, and adds its costs to the tenant's total.
    fn fold(&mut self, job_id: JobId, since: Timestamp) -> JobFold {
        let mut fold = JobFold::new(job_id);
        if let (Some(conn), Some(lease)) = (&self.conn, self.leases.get(&job_id)) {
            let walked = frames::walk(conn, lease, 1, |frame| {
                fold.apply(frame, &mut ProjectionDelta::default());
                Ok(ControlFlow::Continue(()))
            });
            self.unreadable_jobs += u64::from(walked.is_err());
        }
        if let Some(tenant) = fold.tenant() {
            self.add_spending(tenant.clone(), fold.costs(since..).known);
        }
        fold
    }

    fn head(&self, job_id: JobId) -> Option<impl PartialEq + use<>> {
        self.leases.get(&job_id).map(|lease| lease.head.head)
    }
}

/// Compares the journal in `current` with the one in a backup taken at `created_at`. Holds one job in memory at a time.
pub fn compare_journals(
    current: &Path,
    backup: &Path,
    created_at: Timestamp,
) -> Result<JournalChanges, StoreError> {
    let since = created_at.start_of_hour();
    let mut current = ComparedJournal::open(current, since)?;
    let mut backup = ComparedJournal::open(backup, since)?;
    let mut jobs: Vec<JobId> = current
        .leases
        .keys()
        .chain(backup.leases.keys())
        .copied()
        .collect();
    jobs.retain(|job_id| current.head(*job_id) != backup.head(*job_id));
    jobs.sort_unstable();
    jobs.dedup();
    let mut changes = JournalChanges::default();
    for job_id in jobs {
        let before = current.fold(job_id, since);
        let after = backup.fold(job_id, since);
        changes.writes.extend(lost_writes(&before, &after));
        let rows = [before.job_row(), after.job_row()];
        let [before, after] = rows.each_ref().map(|row| row.as_ref().map(|row| row.status));
        changes
            .jobs
            .extend(rows.into_iter().flatten().next().map(|row| JobChange {
                job_id,
                name: row.name,
                tenant: row.tenant,
                before,
                after,
            }));
    }
    for (tenant, spent) in current.spent {
        let since = spent.minus(backup.spent.remove(&tenant).unwrap_or_default());
        if !since.is_zero() {
            changes.spending.insert(tenant, since);
        }
    }
    changes.unreadable_jobs = current.unreadable_jobs;
    Ok(changes)
}

fn lost_writes(before: &JobFold, after: &JobFold) -> Vec<LostWrite> {
    let recorded: BTreeMap<ToolCallId, u32> =
        after.call_rows().map(|call| (call.call_id, call.sends)).collect();
    let lost = before.call_rows().filter(|call| {
        let is_new = call.sends > recorded.get(&call.call_id).copied().unwrap_or_default();
        is_new && call.effect.writes() && call.state != CallState::Failed
    });
    lost.map(|call| LostWrite {
        job_id: call.job_id,
        call_id: call.call_id,
        tool: call.tool,
        state: call.state,
    })
    .collect()
}

/// Calls `visit` with the key and value of every fact in a directory's knowledge database.
pub fn visit_facts(dir: &Path, mut visit: impl FnMut(&[u8], &[u8])) -> Result<(), StoreError> {
    if !dir.join(KNOWLEDGE_FILE).exists() {
        return Ok(());
    }
    let conn = open(dir, formats::KNOWLEDGE)?;
    let mut query = conn
        .prepare("SELECT key, value FROM facts")
        .map_err(read_failure)?;
    let rows = query.query_map([], |row| {
        Ok((row.get::<_, Vec<u8>>(0)?, row.get::<_, Vec<u8>>(1)?))
    });
    for row in rows.map_err(read_failure)? {
        let (key, value) = row.map_err(read_failure)?;
        visit(&key, &value);
    }
    Ok(())
}

/// Opens a database in a read transaction.
fn open(dir: &Path, format: DatabaseFormat) -> Result<Connection, StoreError> {
    let rejected = |error: rusqlite::Error| open_failure(dir, &error);
    let conn = schema::open_to_inspect(&dir.join(format.file)).map_err(rejected)?;
    conn.execute_batch("BEGIN").map_err(rejected)?;
    format.check(schema::user_version(&conn).map_err(rejected)?)?;
    Ok(conn)
}
