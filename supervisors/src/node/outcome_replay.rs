//! Reports an earlier process's unacknowledged run outcomes to the knowledge actor when the data directory is reopened.
//!
//! A lead gives up if the knowledge actor is unavailable for a few seconds, and a process can die before it
//! has reported everything. If the job has ended, no later lead reports the rest. The knowledge actor's open
//! receipts identify the missing reports, and the journals supply their content. A finished job's journal
//! needs no marker, because a reported receipt is no longer open. Scanning the journals instead would be
//! slower, because there are more of them and most have nothing to report.
//!
//! The replay runs concurrently with this process's jobs, newest first and within limits. Whatever remains is found on
//! the next start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::id::JobId;
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::Receipt;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_contracts::ports::store::{JobRow, Store, StoreError};
use anthill_knowledge::KnowledgeHandle;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use crate::lead::journal::fold;
use crate::lead::machine::unacknowledged_reports;
use crate::lead::shell::report_outcome;
use crate::metrics;

/// Maximum number of open receipts examined per start.
const RECEIPTS_MAX: usize = 16_384;

/// Maximum number of jobs reported per start.
const JOBS_MAX: usize = 64;

/// Number of failed outcome reports after which the replay gives up. It runs again when the node next starts.
const DROPPED_MAX: u32 = 3;

/// The time for which a stopping node waits for the replay. A process that runs one short job may otherwise
/// exit before the earlier jobs are reported.
const END_TIME_MAX: Duration = Duration::from_secs(2);

/// The background task that replays outcomes. It is aborted when the last clone of its node is dropped.
#[derive(Clone)]
pub(super) struct OutcomeReplay(Arc<Mutex<JoinSet<()>>>);

impl OutcomeReplay {
    /// Starts the replay. Receipts issued from `now` on are ignored, because their jobs report for themselves.
    pub(super) fn start(store: Arc<dyn Store>, knowledge: KnowledgeHandle, now: Timestamp) -> Self {
        let mut task = JoinSet::new();
        task.spawn(async move {
            match replay_outcomes(&*store, &knowledge, now).await {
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

    /// Waits briefly for the replay to finish, then aborts it.
    pub(super) async fn stop(&self) {
        let mut task = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let in_time = tokio::time::timeout(END_TIME_MAX, task.join_next()).await;
        if in_time.is_err() {
            debug!("the remaining outcomes will be reported when the data directory is next opened");
        }
    }
}

/// Reports the run outcomes that no lead has reported, and returns how many were accepted.
async fn replay_outcomes(
    store: &dyn Store,
    knowledge: &KnowledgeHandle,
    now: Timestamp,
) -> Result<usize, KnowledgeError> {
    let mut tally = ReplayCounts::default();
    let open = open_receipts(knowledge, now).await?;
    for (row, receipts) in finished_jobs(store, open).await {
        let ends = match build_reports(store, &row, receipts).await {
            Ok(ends) => ends,
            Err(error) => {
                warn!(job_id = %row.job_id, %error, "failed to read a journal; its run outcomes are not reported");
                continue;
            }
        };
        for end in ends {
            let reported = report_outcome(end, |end| knowledge.conclude_stored(end)).await;
            if !tally.record(&reported) {
                return Ok(tally.accepted);
            }
        }
    }
    Ok(tally.accepted)
}

/// Returns the first `JOBS_MAX` of these jobs that have ended, with their receipts. An unfinished job reports for
/// itself, and a deleted one is not in the store.
async fn finished_jobs(store: &dyn Store, jobs: Vec<(JobId, Vec<Receipt>)>) -> Vec<(JobRow, Vec<Receipt>)> {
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

/// Counts of accepted and dropped reports.
#[derive(Default)]
struct ReplayCounts {
    accepted: usize,
    dropped: u32,
}

impl ReplayCounts {
    /// Counts one report, and returns whether the replay should continue.
    fn record(&mut self, reported: &Result<(), KnowledgeError>) -> bool {
        match reported {
            Ok(()) => {
                metrics::report_replayed();
                self.accepted += 1;
            }
            // The receipt was deleted after the replay began, so there is nothing to record.
            Err(KnowledgeError::Refused { .. }) => {}
            Err(_) => {
                metrics::report_dropped("opening");
                self.dropped += 1;
            }
        }
        self.dropped < DROPPED_MAX
    }
}

/// Returns the receipts from before `now` that have no outcome, grouped by job, newest first.
async fn open_receipts(
    knowledge: &KnowledgeHandle,
    now: Timestamp,
) -> Result<Vec<(JobId, Vec<Receipt>)>, KnowledgeError> {
    let receipts = knowledge.open_receipts(RECEIPTS_MAX).await?;
    Ok(group_by_job(
        receipts.into_iter().filter(|receipt| receipt.at < now),
    ))
}

/// Groups receipts by job, in order of first appearance.
fn group_by_job(receipts: impl Iterator<Item = Receipt>) -> Vec<(JobId, Vec<Receipt>)> {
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

/// Builds the run reports for these receipts of a finished job. If a receipt is not in the journal, the job's lead stopped
/// before the recall returned, so no agent saw its signals. Such a receipt is reported without an outcome, which closes it
/// so that later replays skip it.
async fn build_reports(
    store: &dyn Store,
    row: &JobRow,
    receipts: Vec<Receipt>,
) -> Result<Vec<RunReport>, StoreError> {
    let job = fold(store, row.job_id).await?;
    let share = job.spec.as_ref().map_or_default(|spec| spec.knowledge.share);
    let open: BTreeSet<_> = receipts.iter().map(|receipt| receipt.receipt_id).collect();
    let at = row.updated_at;
    let ends: Vec<RunReport> = unacknowledged_reports(job, at)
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
