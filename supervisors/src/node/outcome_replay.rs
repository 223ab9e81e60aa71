//! What jobs of an earlier process had to teach and the knowledge did not take in: told when their data directory is
//! opened again.
//!
//! A lead gives up on a knowledge that is away for some seconds, and a process can die before it has told everything;
//! the job has ended all the same, so no later lead tells the rest. The receipts that the knowledge itself holds open
//! say where something is missing, and the journals what. That needs no mark in the journal of a job that has ended:
//! what was told is no longer open. The choice rejected was to search the journals: there are more of them, and most
//! have nothing to tell.
//!
//! It happens beside the jobs of this process and not before them, newest first, and within bounds: what is left is
//! found by the next opening.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::id::JobId;
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::Receipt;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{Knowledge, KnowledgeError};
use anthill_contracts::ports::store::{JobRow, Store, StoreError};
use anthill_knowledge::KnowledgeHandle;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use crate::lead::journal::fold;
use crate::lead::machine::unreported;
use crate::lead::shell::tell;
use crate::metrics;

/// Most open receipts that are looked at in one opening.
const RECEIPTS_MAX: usize = 16_384;

/// Most jobs that are told of in one opening.
const JOBS_MAX: usize = 64;

/// Ends that may be given up before the knowledge is left alone until the next opening.
const GIVEN_UP_MAX: u32 = 3;

/// How long a node that stops waits for it: a short job ends before its predecessors are told of.
const END_TIME_MAX: Duration = Duration::from_secs(2);

/// The task that tells; with the last clone of its node it is aborted.
#[derive(Clone)]
pub(super) struct OutcomeReplay(Arc<Mutex<JoinSet<()>>>);

impl OutcomeReplay {
    /// Begins to tell; what is issued from `now` on belongs to jobs that tell for themselves.
    pub(super) fn begin(store: Arc<dyn Store>, knowledge: KnowledgeHandle, now: Timestamp) -> Self {
        let mut task = JoinSet::new();
        task.spawn(async move {
            match catch_up(&*store, &knowledge, now).await {
                Ok(0) => {}
                Ok(told) => info!(
                    told,
                    "reported run outcomes of earlier jobs to the knowledge service"
                ),
                Err(error) => warn!(%error, "failed to report run outcomes of earlier jobs"),
            }
        });
        Self(Arc::new(Mutex::new(task)))
    }

    /// Waits a little for what is under way, and ends it.
    pub(super) async fn end(&self) {
        let mut task = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let in_time = tokio::time::timeout(END_TIME_MAX, task.join_next()).await;
        if in_time.is_err() {
            debug!("the remaining outcomes will be reported when the data directory is next opened");
        }
    }
}

/// Tells how runs ended that no lead has told of, and answers how many.
async fn catch_up(
    store: &dyn Store,
    knowledge: &KnowledgeHandle,
    now: Timestamp,
) -> Result<usize, KnowledgeError> {
    let mut tally = Tally::default();
    let open = open_receipts(knowledge, now).await?;
    for (row, receipts) in ended(store, open).await {
        let ends = match ends_of(store, &row, receipts).await {
            Ok(ends) => ends,
            Err(error) => {
                warn!(job_id = %row.job_id, %error, "failed to read a journal; its run outcomes are not reported");
                continue;
            }
        };
        for end in ends {
            let is_taken_in = tell(knowledge as &dyn Knowledge, end).await;
            if !tally.goes_on_after(is_taken_in) {
                return Ok(tally.told);
            }
        }
    }
    Ok(tally.told)
}

/// The first of these jobs that have ended, with their receipts. One that goes on tells for itself; of one that is gone
/// the store knows nothing.
async fn ended(store: &dyn Store, jobs: Vec<(JobId, Vec<Receipt>)>) -> Vec<(JobRow, Vec<Receipt>)> {
    let mut ended = Vec::new();
    for (job_id, receipts) in jobs {
        match store.job(job_id).await {
            Ok(row) => ended.extend(row.filter(|row| row.status.is_terminal()).zip(Some(receipts))),
            Err(error) => debug!(%job_id, %error, "job lookup failed"),
        }
        if ended.len() == JOBS_MAX {
            break;
        }
    }
    ended
}

/// How many ends were taken in, and how many given up.
#[derive(Default)]
struct Tally {
    told: usize,
    given_up: u32,
}

impl Tally {
    /// Counts an end; whether the knowledge is to be told of another one.
    fn goes_on_after(&mut self, is_taken_in: bool) -> bool {
        if is_taken_in {
            metrics::conclusion_caught_up();
            self.told += 1;
        } else {
            metrics::conclusion_given_up("opening");
            self.given_up += 1;
        }
        self.given_up < GIVEN_UP_MAX
    }
}

/// What earlier jobs were shown of which the knowledge does not know how it ended, newest first.
async fn open_receipts(
    knowledge: &KnowledgeHandle,
    now: Timestamp,
) -> Result<Vec<(JobId, Vec<Receipt>)>, KnowledgeError> {
    let receipts = knowledge.open_receipts(RECEIPTS_MAX).await?;
    Ok(by_job(receipts.into_iter().filter(|receipt| receipt.at < now)))
}

/// The receipts of each job, in the order in which the jobs come up.
fn by_job(receipts: impl Iterator<Item = Receipt>) -> Vec<(JobId, Vec<Receipt>)> {
    let mut places = BTreeMap::new();
    let mut jobs: Vec<(JobId, Vec<Receipt>)> = Vec::new();
    for receipt in receipts {
        let place = *places.entry(receipt.job_id).or_insert(jobs.len());
        match jobs.get_mut(place) {
            Some((_, of_job)) => of_job.push(receipt),
            None => jobs.push((receipt.job_id, vec![receipt])),
        }
    }
    jobs
}

/// How the runs behind these receipts of an ended job ended. One that its journal does not know was shown to no agent,
/// because its lead had gone by the time of the answer: it ends without an outcome, and is not found again.
async fn ends_of(
    store: &dyn Store,
    row: &JobRow,
    receipts: Vec<Receipt>,
) -> Result<Vec<RunReport>, StoreError> {
    let job = fold(store, row.job_id).await?;
    let share = job
        .spec
        .as_ref()
        .map(|spec| spec.knowledge.share)
        .unwrap_or_default();
    let open: BTreeSet<_> = receipts.iter().map(|receipt| receipt.receipt_id).collect();
    let at = row.updated_at;
    let ends: Vec<RunReport> = unreported(job, at)
        .into_iter()
        .filter(|end| open.contains(&end.receipt.receipt_id))
        .collect();
    let known: BTreeSet<_> = ends.iter().map(|end| end.receipt.receipt_id).collect();
    let unknown = receipts
        .into_iter()
        .filter(move |receipt| !known.contains(&receipt.receipt_id))
        .map(|receipt| RunReport {
            receipt,
            outcomes: Vec::new(),
            spent: None,
            refused: false,
            proposals: Vec::new(),
            share,
            at,
            version: None,
        });
    Ok(ends.into_iter().chain(unknown).collect())
}

#[cfg(test)]
mod tests;
