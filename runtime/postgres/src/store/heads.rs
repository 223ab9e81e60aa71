//! Journal heads: leases, and a cache of the heads that the database has acknowledged to this process.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{Lease, StoreError};
use anthill_store::journal::JournalHead;
use tracing::error;

use crate::Database;
use crate::columns::{self, job_id_param, single_row, to_array};

/// Maximum number of heads in each of the cache's two generations. An evicted head is read from the database again.
const GENERATION_MAX: usize = 14 * 1024;

/// A counter that makes each lease request of this process unique.
static REQUESTS: AtomicU64 = AtomicU64::new(0);

/// The latest known head of recently written journals.
#[derive(Debug, Default)]
pub(super) struct HeadCache(Mutex<[HashMap<JobId, JournalHead>; 2]>);

impl HeadCache {
    pub(super) fn get(&self, job_id: JobId) -> Option<JournalHead> {
        self.lock().iter().find_map(|heads| heads.get(&job_id)).copied()
    }

    /// Caches a head, unless a later one is known.
    pub(super) fn update(&self, job_id: JobId, head: JournalHead) {
        let [new, old] = &mut *self.lock();
        if new.len() >= GENERATION_MAX {
            *old = std::mem::take(new);
        }
        let known = new.entry(job_id).or_insert(head);
        if known.last_seq <= head.last_seq {
            *known = head;
        }
    }

    pub(super) fn forget(&self, job_id: JobId) {
        for heads in &mut *self.lock() {
            heads.remove(&job_id);
        }
    }

    pub(super) async fn take_lease(
        &self,
        db: &Database,
        job_id: JobId,
        holder: NodeId,
        now: Timestamp,
    ) -> Result<Lease, StoreError> {
        let known = self.get(job_id);
        let number = REQUESTS.fetch_add(1, Ordering::Relaxed);
        let request = [
            holder.as_bytes().as_slice(),
            &now.0.to_be_bytes(),
            &number.to_be_bytes(),
        ]
        .concat();
        let sql = "SELECT * FROM anthill.take_lease($1, $2, $3)";
        let rows = db
            .query(
                sql,
                &[&job_id_param(&job_id), &holder.as_bytes().as_slice(), &request],
            )
            .await?;
        let head = columns::read_head(single_row(&rows))?;
        if head.epoch == 0 {
            let owner = single_row(&rows)
                .get::<_, Option<&[u8]>>(3)
                .ok_or(StoreError::LeaseLost)?;
            let owner = NodeId::from_bytes(to_array(owner)?);
            return Err(StoreError::Owned { job_id, owner });
        }
        check_no_frames_lost(job_id, known, head)?;
        self.update(job_id, head);
        Ok(Lease {
            epoch: head.epoch,
            last_seq: head.last_seq,
        })
    }

    /// Reads a journal's head from the database and caches it. Fails if that head is behind the cached one.
    pub(super) async fn refresh(&self, db: &Database, job_id: JobId) -> Result<JournalHead, StoreError> {
        let known = self.get(job_id);
        let head = load(db, job_id).await?;
        check_no_frames_lost(job_id, known, head)?;
        self.update(job_id, head);
        Ok(head)
    }

    fn lock(&self) -> MutexGuard<'_, [HashMap<JobId, JournalHead>; 2]> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads the head of a journal, which is empty for an unknown job.
pub(super) async fn load(db: &Database, job_id: JobId) -> Result<JournalHead, StoreError> {
    let sql = "SELECT j.epoch, f.seq, f.hash FROM anthill.jobs j LEFT JOIN LATERAL (
                   SELECT seq, hash FROM anthill.frames WHERE job_id = $1 ORDER BY seq DESC LIMIT 1) f ON true
               WHERE j.job_id = $1";
    let rows = db.query(sql, &[&job_id_param(&job_id)]).await?;
    rows.first().map_or(Ok(JournalHead::EMPTY), columns::read_head)
}

/// Fails if a journal has lost acknowledged frames, because a job that resumed from the shorter journal would repeat
/// effects.
fn check_no_frames_lost(
    job_id: JobId,
    known: Option<JournalHead>,
    found: JournalHead,
) -> Result<(), StoreError> {
    let known = known.unwrap_or(JournalHead::EMPTY);
    if found.last_seq > known.last_seq || found.head == known.head {
        return Ok(());
    }
    let acknowledged = known.last_seq;
    let stored = found.last_seq;
    error!(%job_id, acknowledged, stored, "the database has lost acknowledged frames");
    let detail = format!(
        "the database acknowledged frame {acknowledged} of job {job_id} but has lost it, as after a restore or the \
         promotion of an asynchronous replica; check the job's effects before you submit it again"
    );
    Err(StoreError::Corrupt { detail })
}
