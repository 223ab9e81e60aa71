//! The rollout state machine, which assigns versions to jobs, advances stages and rolls back the candidate.

use std::collections::VecDeque;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::provenance::Trial;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::rollouts::{
    RollbackEvidence, RollbackTrigger, Rollout, RolloutRequest, RolloutStage, RolloutState, RolloutTally,
};
use sequential::SequentialTest;
use serde::{Deserialize, Serialize};

mod sequential;

/// Maximum number of tenants in the tenant stage.
const STAGE_TENANTS_MAX: usize = 100;
/// The number of recently counted job IDs that are remembered, so that a job that resumes and ends again counts only once.
const COUNTED_JOBS_MAX: usize = 256;

/// The maximum drop in the candidate's mean score, in thousandths, that still allows a rollout to advance
/// automatically.
const SCORE_TOLERANCE: u64 = 50;

/// A rollout and the state of its statistical tests.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RolloutMachine {
    /// The publicly visible state.
    pub rollout: Rollout,
    tests: [SequentialTest; 4],
    counted: VecDeque<JobId>,
    /// Set while the stage waits for its running jobs to finish, after enough jobs have started in it.
    #[serde(default)]
    pub closing: Option<StageWait>,
    /// Jobs submitted before this time were covered by an earlier `StageWait`.
    #[serde(default)]
    pub awaited_until: Timestamp,
    /// The number of scored jobs and the sum of their scores in thousandths, for the stable version and for the
    /// candidate.
    #[serde(default)]
    scores: [(u64, u64); 2],
}

/// A stage's wait for its unfinished jobs. The jobs that finish first are a biased sample, because failures may be slow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageWait {
    /// The time from which jobs that are still open count as failures.
    pub deadline: Timestamp,
    /// The uncounted jobs that were open when the stage reached its required number of jobs.
    pub open: Vec<JobId>,
}

/// Validates a request, and returns its stages.
pub fn validate_stages(request: &RolloutRequest) -> Result<Vec<RolloutStage>, String> {
    let RolloutRequest { steps, tenants, .. } = request;
    if !steps.is_sorted_by(|one, next| one < next) || steps.iter().any(|step| !(1..100).contains(step)) {
        return Err("invalid steps: expected rising percentages from 1 to 99, such as 10,50".to_owned());
    }
    if request
        .shadow_percent
        .is_some_and(|percent| !(1..=100).contains(&percent) || request.shadow_usd.0 == 0)
    {
        return Err("invalid shadow: expected a percentage from 1 to 100, and a budget above 0".to_owned());
    }
    if request.jobs == 0 || tenants.len() > STAGE_TENANTS_MAX {
        return Err(format!(
            "invalid rollout: expected at least 1 job per stage, and at most {STAGE_TENANTS_MAX} tenants"
        ));
    }
    let first = (!tenants.is_empty()).then(|| RolloutStage::Tenants(tenants.clone()));
    let shares = steps
        .iter()
        .chain(&[100])
        .map(|percent| RolloutStage::Share(*percent));
    Ok(request
        .shadow_percent
        .map(RolloutStage::Shadow)
        .into_iter()
        .chain(first)
        .chain(shares)
        .collect())
}

impl RolloutMachine {
    /// Creates the machine for a new rollout.
    pub fn new(rollout: Rollout) -> Self {
        Self {
            rollout,
            tests: Default::default(),
            counted: VecDeque::new(),
            closing: None,
            awaited_until: Timestamp::default(),
            scores: Default::default(),
        }
    }

    /// Whether a job falls within a `percent` sample, based on a hash of its id.
    fn is_sampled(&self, job_id: JobId, percent: u8) -> bool {
        let hash = Digest::of_parts([self.rollout.rollout_id.as_bytes().as_slice(), job_id.as_bytes()]);
        hash.as_bytes()
            .first_chunk()
            .is_some_and(|bytes| u64::from_le_bytes(*bytes) % 100 < u64::from(percent))
    }

    /// Whether a new job is to be shadowed.
    pub fn should_shadow(&self, job_id: JobId) -> bool {
        let rollout = &self.rollout;
        matches!(rollout.stages.get(rollout.stage), Some(RolloutStage::Shadow(percent)) if rollout.is_active() && self.is_sampled(job_id, *percent))
    }

    /// Returns whether a new job runs on the candidate, and its `Trial` if it counts in the statistical
    /// tests.
    pub fn assign(&self, job_id: JobId, tenant: &TenantId) -> (bool, Option<Trial>) {
        let Rollout {
            rollout_id,
            stages,
            stage,
            ..
        } = &self.rollout;
        let first = stages
            .iter()
            .position(|stage| matches!(stage, RolloutStage::Tenants(tenants) if tenants.contains(tenant)));
        let (is_candidate, stage) = match (stages.get(*stage).filter(|_| self.rollout.is_active()), first) {
            (None | Some(RolloutStage::Shadow(_)), _) => return (false, None),
            (Some(RolloutStage::Share(100)), _) => return (true, None),
            // The jobs of listed tenants are not randomly sampled, so they always count towards the tenant
            // stage.
            (_, Some(first)) => (true, first),
            (Some(RolloutStage::Share(percent)), None) => (self.is_sampled(job_id, *percent), *stage),
            (Some(RolloutStage::Tenants(_)), None) => (false, *stage),
        };
        let trial = Trial {
            rollout_id: *rollout_id,
            stage,
            is_candidate,
        };
        (is_candidate, Some(trial))
    }

    /// Counts a finished job. `job` is a tally that covers only this job. This may roll back the candidate.
    pub fn observe(&mut self, job_id: JobId, trial: Trial, job: RolloutTally) {
        self.stop_awaiting(job_id);
        let rollout = &mut self.rollout;
        if !rollout.is_active() || trial.rollout_id != rollout.rollout_id || self.counted.contains(&job_id) {
            return;
        }
        // A pushed candidate cannot be rolled back at the last stage, because a node may already be promoting
        // it.
        if rollout.is_at_end() && rollout.tenant.is_some() {
            return;
        }
        self.counted.push_back(job_id);
        self.counted
            .drain(..self.counted.len().saturating_sub(COUNTED_JOBS_MAX));
        let mut before = rollout.of_stable.plus(rollout.of_candidate);
        let mut earlier = None;
        let share = match rollout.stages.get(trial.stage) {
            Some(RolloutStage::Share(percent)) => Some(f64::from(*percent) / 100.0),
            // The tenant stage has no random control group. Instead, pair each candidate job with a synthetic
            // control job, whose harm is an upper bound on the mean harm of those tenants' jobs before the
            // rollout.
            _ if rollout.of_earlier.jobs >= Rollout::BASELINE_MIN => {
                before = rollout.of_earlier;
                earlier = Some(before);
                trial.is_candidate.then_some(0.5)
            }
            _ => (trial.stage == rollout.stage)
                .then(|| (rollout.of_candidate.jobs + 1) as f64 / (before.jobs + 2) as f64),
        };
        let discount = if trial.is_candidate {
            1.0 + f64::from(rollout.cost_tolerance_percent) / 100.0
        } else {
            1.0
        };
        rollout.evidence.clear();
        for (trigger, test) in RollbackTrigger::ALL.into_iter().zip(&mut self.tests) {
            if let Some((harm, share)) = mean_harm(trigger, job, before, discount).zip(share) {
                test.observe(harm, trial.is_candidate, share);
            }
            if let Some((harm, share)) = earlier
                .and_then(|earlier| mean_harm(trigger, earlier, before, 1.0))
                .zip(share)
            {
                let jobs = before.jobs as f64;
                let bound = harm + 2.5 * (harm * (1.0 - harm) / jobs).sqrt() + 4.0 / jobs;
                test.observe(bound.min(1.0), false, share);
            }
            rollout.evidence.push(RollbackEvidence {
                trigger,
                value: test.evidence(),
            });
        }
        let tally = if trial.is_candidate {
            &mut rollout.of_candidate
        } else {
            &mut rollout.of_stable
        };
        *tally = tally.plus(job);
        rollout.stage_jobs += u32::from(trial.is_candidate && trial.stage == rollout.stage);
        if let Some(evidence) = rollout
            .evidence
            .iter()
            .find(|evidence| evidence.value >= RollbackEvidence::THRESHOLD)
        {
            let jobs = rollout.of_candidate.jobs;
            let trigger = evidence.trigger.words();
            self.end(
                RolloutState::RolledBack,
                format!("the candidate is worse in {trigger}, after {jobs} of its jobs"),
            );
        }
    }

    /// Like [`Self::observe`], but also records the mean score of the job's checks, if it has one.
    pub fn observe_scored(&mut self, job_id: JobId, trial: Trial, job: RolloutTally, score: Option<u64>) {
        let was_counted = self.counted.contains(&job_id);
        self.observe(job_id, trial, job);
        if let Some(score) = score.filter(|_| !was_counted && self.counted.contains(&job_id)) {
            let (jobs, sum) = &mut self.scores[usize::from(trial.is_candidate)];
            *jobs += 1;
            *sum += score;
            self.rollout.why = match self.scores.map(|(jobs, sum)| sum.checked_div(jobs)) {
                [Some(stable), Some(candidate)] if candidate + SCORE_TOLERANCE < stable => {
                    format!("its checks score {}%, against {}%", candidate / 10, stable / 10)
                }
                _ => String::new(),
            };
        }
    }

    /// Whether the stage has its required number of jobs, and their results allow it to advance.
    pub fn can_advance(&self) -> bool {
        let rollout = &self.rollout;
        rollout.stage_jobs >= rollout.stage_jobs_needed && !rollout.is_at_end() && !rollout.is_in_doubt()
    }

    /// If enough jobs have started in the stage, begins waiting for the unfinished ones. `open` lists the unfinished
    /// jobs with their submission times, and `of_candidate` is how many of them run on the candidate.
    pub fn close_stage(&mut self, open: &[(Timestamp, JobId)], of_candidate: usize, now: Timestamp) {
        let started = self.rollout.stage_jobs as usize + of_candidate;
        let is_due =
            self.can_advance() || (of_candidate > 0 && started >= self.rollout.stage_jobs_needed as usize);
        if is_due && self.closing.is_none() {
            // A job that was submitted just before `now` may not be listed yet, and belongs to the next wait.
            let ends = open.iter().map(|(at, _)| now.min(Timestamp(at.0 + 1)));
            self.awaited_until = ends.fold(self.awaited_until, Timestamp::max);
            let mut open: Vec<JobId> = open.iter().map(|(_, job_id)| *job_id).collect();
            open.retain(|job_id| !self.counted.contains(job_id));
            self.rollout.awaited_jobs = open.len();
            let deadline = Timestamp(now.0.saturating_add(self.rollout.wait.0));
            self.closing = Some(StageWait { deadline, open });
        }
    }

    /// Stops waiting for a job.
    pub fn stop_awaiting(&mut self, job_id: JobId) {
        if let Some(closing) = &mut self.closing {
            closing.open.retain(|open| *open != job_id);
            self.rollout.awaited_jobs = closing.open.len();
        }
    }

    /// Advances if all awaited jobs are counted and the stage can still advance.
    pub fn advance_if_ready(&mut self) {
        if self.closing.take_if(|closing| closing.open.is_empty()).is_some() && self.can_advance() {
            self.advance();
        }
    }

    /// Starts the next stage, if there is one.
    pub fn advance(&mut self) {
        self.closing = None;
        self.rollout.awaited_jobs = 0;
        if !self.rollout.is_at_end() {
            self.rollout.stage += 1;
            self.rollout.stage_jobs = 0;
        }
    }

    /// Ends the rollout.
    pub fn end(&mut self, state: RolloutState, why: String) {
        self.rollout.state = state;
        self.rollout.why = why;
        self.counted.clear();
        self.closing = None;
        self.rollout.awaited_jobs = 0;
    }
}

/// Returns the mean harm of `jobs`, from 0 to 1. Depending on `trigger`, harm is the rate of failures, denials
/// or rejections, or the excess cost.
fn mean_harm(
    trigger: RollbackTrigger,
    jobs: RolloutTally,
    before: RolloutTally,
    discount: f64,
) -> Option<f64> {
    let count = jobs.jobs.max(1) as f64;
    match trigger {
        RollbackTrigger::Failures => Some(jobs.failures as f64 / count),
        RollbackTrigger::Cost => excess_cost(jobs, before, discount),
        RollbackTrigger::Denials => Some(jobs.denials as f64 / count),
        RollbackTrigger::Rejections => Some(jobs.rejections as f64 / count),
    }
}

/// Returns a job's excess cost, scaled to 0..1. The excess is the whole cost for a failed job, and the cost minus the
/// typical cost per success for a successful one. Returns `None` until `before` has both a success and a cost.
///
/// One version has a higher mean of this value than another exactly when its cost per success is higher.
/// Costs are in tokens if no model has a price.
fn excess_cost(job: RolloutTally, before: RolloutTally, discount: f64) -> Option<f64> {
    let (cost, total) = if before.usd_micro > 0 {
        (job.usd_micro, before.usd_micro)
    } else {
        (job.tokens, before.tokens)
    };
    let successes = before.jobs - before.failures;
    let default = (total > 0 && successes > 0).then(|| total as f64 / successes as f64)?;
    // Cap a job at four times the typical cost, so that one outlier cannot decide the test.
    let count = job.jobs.max(1) as f64;
    Some(((cost as f64 / count / discount / default).min(4.0) + job.failures as f64 / count) / 5.0)
}

#[cfg(test)]
mod tests;
