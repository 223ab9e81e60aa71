//! Counting of a rollout's jobs as they end.

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::call::{CallCounts, CallState};
use anthill_contracts::job::failures::is_clean;
use anthill_contracts::job::provenance::Trial;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::CallFilter;
use anthill_contracts::ports::rollouts::RolloutTally;
use anthill_contracts::ports::store::{JobRow, JobStatus, StoreError};
use tracing::warn;

use super::{Rollouts, lock};
use crate::metrics;

/// Maximum number of a job's denied calls that are read.
const DENIED_MAX: usize = 100;

/// Whether a job has an outcome that counts for its version: it has ended, or paused because of its budget, its model
/// or its programs.
pub(super) fn has_outcome(job: &JobRow) -> bool {
    use ReasonCode::{AwaitingApproval, EffectInDoubt, Held, Interrupted, Unanswered};
    let waits = matches!(
        job.reason,
        Some(AwaitingApproval | EffectInDoubt | Held | Interrupted | Unanswered)
    );
    job.status.is_terminal() || job.status == JobStatus::Paused && !waits
}

/// Returns the mean score of a job's tasks, in thousandths.
pub(super) fn mean_score(job: &JobRow) -> Option<u64> {
    let score = job.score.as_ref()?;
    (score.with.sum_milli + score.control.sum_milli + score.unaided.sum_milli).checked_div(score.tasks())
}

impl Rollouts {
    /// Returns the tally of a single job.
    pub(super) async fn tally(&self, job: &JobRow) -> Result<RolloutTally, StoreError> {
        let filter = CallFilter {
            job_id: Some(job.job_id),
            state: Some(CallState::Denied),
            rows_max: DENIED_MAX,
            ..CallFilter::default()
        };
        let denied = self.deps.store.calls(filter).await?;
        // A shadow cannot send its writes.
        let effects = if job.job_id.is_shadow() {
            CallCounts::default()
        } else {
            job.effects
        };
        Ok(RolloutTally {
            jobs: 1,
            failures: u64::from(!is_clean(job.status, job.trouble.as_deref(), effects)),
            denials: u64::from(denied.iter().any(|call| call.settled_by.is_none())),
            rejections: u64::from(denied.iter().any(|call| call.settled_by.is_some())),
            usd_micro: job.spent.plus(job.saved).usd_micro,
            tokens: job.spent.tokens_in + job.spent.tokens_out + job.saved.tokens_in + job.saved.tokens_out,
            wall_ms: job.spent.wall_ms,
        })
    }

    /// Counts a job whose run has ended, if it takes part in a rollout.
    pub(in crate::services) async fn record_end(&self, job_id: JobId) {
        if lock(&self.records)
            .values()
            .all(|(_, record)| record.active().is_none())
        {
            return;
        }
        let counting = async {
            let Some(job) = self.deps.store.job(job_id).await?.filter(has_outcome) else {
                return Ok(());
            };
            match counted_trial(&job) {
                Some(trial) => {
                    self.record_outcome(job_id, trial, self.tally(&job).await?, mean_score(&job))
                        .await
                }
                None => Ok(()),
            }
        };
        if let Err(problem) = counting.await {
            warn!(%job_id, %problem, "cannot count a job for its rollout");
        }
    }

    /// Records a failure for the candidate version, because it rejected this job.
    pub(in crate::services) async fn record_rejection(&self, job_id: JobId, trial: Trial) {
        if let Err(problem) = self
            .record_outcome(
                job_id,
                trial,
                RolloutTally {
                    jobs: 1,
                    failures: 1,
                    ..RolloutTally::default()
                },
                None,
            )
            .await
        {
            warn!(%job_id, %problem, "cannot count a job for its rollout");
        }
    }

    async fn record_outcome(
        &self,
        job_id: JobId,
        trial: Trial,
        job: RolloutTally,
        score: Option<u64>,
    ) -> Result<(), UserError> {
        let subject = lock(&self.records).iter().find_map(|(subject, (_, record))| {
            (record.active()?.rollout.rollout_id == trial.rollout_id).then(|| subject.clone())
        });
        let Some(subject) = subject else { return Ok(()) };
        metrics::rollout_job_counter(trial.is_candidate, job.failures == 0).increment(1);
        {
            let mut ends = lock(&self.pending_outcomes);
            let waiting = ends.entry(subject.clone()).or_default();
            waiting.push((job_id, trial, job, score));
            if waiting.len() > 1 {
                // The task that queued the first outcome writes this one too.
                return Ok(());
            }
        }
        let mut taken = None;
        let changed = self
            .update_record(&subject, None, |record| {
                let ends = taken
                    .get_or_insert_with(|| lock(&self.pending_outcomes).remove(&subject).unwrap_or_default());
                if let Some(course) = &mut record.course {
                    for (job_id, trial, job, score) in &*ends {
                        course.observe_scored(*job_id, *trial, *job, *score);
                    }
                }
                Ok(())
            })
            .await;
        if taken.is_none() {
            lock(&self.pending_outcomes).remove(&subject);
        }
        changed.map(drop)
    }
}

/// Returns the rollout `Trial` that a job's outcome counts toward. Returns `None` for a draft that recorded writes without
/// executing them, which counts neither for nor against its version.
pub(super) fn counted_trial(job: &JobRow) -> Option<Trial> {
    job.provenance
        .as_ref()?
        .trial
        .filter(|_| job.effects.drafted == 0)
}
