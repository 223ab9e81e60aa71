//! Completes rollout stages by waiting for their open jobs. Also tallies the earlier jobs of the tenants that get the
//! candidate first, as a baseline for comparison.

use std::collections::BTreeSet;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::rollouts::RolloutTally;
use anthill_contracts::ports::store::{JobFilter, JobRow, JobStatus, StoreError};
use anthill_scheduling::rollout::{RolloutMachine, StageWait};
use tracing::warn;

use super::outcomes::{counted_trial, has_outcome, mean_score};
use super::record::{RolloutRecord, RolloutSubject};
use super::{Rollouts, lock};

/// How often to check a stage that has all the jobs it needs. The delay lets a job that has just ended be counted.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The maximum interval between checks of a stage that is not full.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Maximum number of jobs that a stage waits for. The oldest are chosen.
const AWAITED_MAX: usize = 1000;

/// Maximum number of pre-rollout jobs that are counted for the baseline. They are taken from the latest [`SEARCHED_MAX`]
/// jobs of each tenant.
const EARLIER_MAX: usize = 200;
const SEARCHED_MAX: usize = 2000;

impl Rollouts {
    /// Advances the rollouts whose stage is complete. Never returns.
    pub(super) async fn advance_loop(&self) {
        for tick in 0..=u64::MAX {
            tokio::time::sleep(POLL_INTERVAL).await;
            // A stage whose jobs hang never becomes full, so it is also checked periodically.
            let is_due = |course: &RolloutMachine| {
                let ticks = course.rollout.wait.duration().min(CHECK_INTERVAL_MAX).as_millis()
                    / POLL_INTERVAL.as_millis();
                !course.rollout.is_at_end() && u128::from(tick).is_multiple_of(ticks.max(1))
            };
            let records = lock(&self.records).clone();
            for (subject, (_, record)) in records {
                let advancing = match record.active() {
                    Some(RolloutMachine {
                        closing: Some(closing),
                        ..
                    }) => self.conclude_stage(&subject, closing).await,
                    Some(course) if course.can_advance() || is_due(course) => {
                        self.close_stage(&subject, course).await
                    }
                    _ => Ok(()),
                };
                if let Err(problem) = advancing {
                    warn!(rollout = subject.name, %problem, "cannot advance a rollout");
                }
            }
        }
    }

    async fn close_stage(&self, subject: &RolloutSubject, machine: &RolloutMachine) -> Result<(), UserError> {
        let place = |machine: &RolloutMachine| (machine.rollout.rollout_id, machine.rollout.stage);
        let now = self.deps.clock.now();
        let mut open = Vec::new();
        for state in [JobStatus::Running, JobStatus::Paused] {
            let filter = JobFilter {
                tenant: subject.tenant.clone(),
                state: Some(state),
                rows_max: usize::MAX,
                ..JobFilter::default()
            };
            let is_awaited = |job: &&JobRow| {
                !has_outcome(job)
                    && job.submitted_at >= machine.awaited_until
                    && counted_trial(job)
                        .is_some_and(|trial| (trial.rollout_id, trial.stage) == place(machine))
            };
            open.extend(
                self.deps
                    .store
                    .jobs(filter)
                    .await?
                    .iter()
                    .filter(is_awaited)
                    .map(|job| {
                        (
                            (job.submitted_at, job.job_id),
                            counted_trial(job).is_some_and(|trial| trial.is_candidate),
                        )
                    }),
            );
        }
        open.sort_unstable();
        open.dedup();
        let of_candidate = open.iter().filter(|(_, is_candidate)| *is_candidate).count();
        let open: Vec<_> = open.iter().take(AWAITED_MAX).map(|(job, _)| *job).collect();
        let closing = self.change_machine(subject, |stored| {
            if place(stored) == place(machine) {
                stored.close_stage(&open, of_candidate, now);
            }
        });
        closing.await
    }

    /// Adds to a stage's tally the awaited jobs that are overdue, or that ended without their node recording the outcome.
    /// Advances the rollout once no awaited job remains.
    async fn conclude_stage(&self, subject: &RolloutSubject, closing: &StageWait) -> Result<(), UserError> {
        let is_overdue = self.deps.clock.now() >= closing.deadline;
        let mut ends = Vec::new();
        for job_id in &closing.open {
            let end = match self.deps.store.job(*job_id).await? {
                Some(job) if !has_outcome(&job) && !is_overdue => break,
                Some(job) => counted_trial(&job).zip(Some((self.tally(&job).await?, mean_score(&job)))),
                None => None,
            };
            ends.push((*job_id, end));
        }
        if ends.is_empty() && !closing.open.is_empty() {
            return Ok(());
        }
        let concluding = self.change_machine(subject, |course| {
            for (job_id, end) in &ends {
                let is_awaited = course
                    .closing
                    .as_ref()
                    .is_some_and(|closing| closing.open.contains(job_id));
                match end {
                    Some((trial, (job, score))) if is_awaited => {
                        course.observe_scored(*job_id, *trial, *job, *score);
                    }
                    _ => course.stop_awaiting(*job_id),
                }
            }
            course.advance_if_ready();
        });
        concluding.await
    }

    async fn change_machine(
        &self,
        subject: &RolloutSubject,
        mut change: impl FnMut(&mut RolloutMachine) + Send,
    ) -> Result<(), UserError> {
        let changing = self.update_record(subject, None, |record: &mut RolloutRecord| {
            record
                .course
                .iter_mut()
                .filter(|course| course.rollout.is_active())
                .for_each(&mut change);
            Ok(())
        });
        if changing.await?.is_ready_to_promote() {
            self.reconcile(subject).await?;
        }
        Ok(())
    }

    /// Returns the tally of the latest jobs that these tenants ran on a bundle outside of any rollout.
    pub(super) async fn tally_earlier_jobs(
        &self,
        tenants: &BTreeSet<TenantId>,
        bundle: &str,
    ) -> Result<RolloutTally, StoreError> {
        let mut jobs = Vec::new();
        for tenant in tenants {
            let filter = JobFilter {
                tenant: Some(tenant.clone()),
                rows_max: SEARCHED_MAX,
                ..JobFilter::default()
            };
            jobs.extend(self.deps.store.jobs(filter).await?.into_iter().filter(|job| {
                let is_usual = job
                    .provenance
                    .as_ref()
                    .is_none_or(|origin| origin.version.is_none() && origin.fork.is_none());
                job.bundle.as_deref() == Some(bundle) && has_outcome(job) && is_usual && !job.draft
            }));
            jobs.sort_by_key(|job| std::cmp::Reverse(job.job_id));
            jobs.truncate(EARLIER_MAX);
        }
        let mut sum = RolloutTally::default();
        for job in &jobs {
            sum = sum.plus(self.tally(job).await?);
        }
        Ok(sum)
    }
}
