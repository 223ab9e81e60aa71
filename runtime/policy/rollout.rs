//! The course of a rollout: which version a job gets, when the next stage starts, and when the candidate is rolled back.

use std::collections::VecDeque;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::provenance::Trial;
use anthill_contracts::ports::rollouts::{
    Evidence, Rollout, RolloutRequest, RolloutState, Stage, Tally, Trigger,
};
use sequential::Test;
use serde::{Deserialize, Serialize};

mod sequential;

/// Maximum number of steps, and of tenants that come first.
const LISTED_MAX: usize = 100;
/// Number of counted jobs that are remembered, so that one which is resumed and ends again counts once.
const REMEMBERED: usize = 256;

/// A rollout with the state of its tests.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Course {
    /// Its public state.
    pub rollout: Rollout,
    tests: [Test; 4],
    counted: VecDeque<JobId>,
}

/// Returns the stages that a request asks for, or what is wrong with it.
pub fn stages(request: &RolloutRequest) -> Result<Vec<Stage>, String> {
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
    if request.jobs == 0 || tenants.len() > LISTED_MAX {
        return Err(format!(
            "invalid rollout: expected at least 1 job per stage, and at most {LISTED_MAX} tenants"
        ));
    }
    let first = (!tenants.is_empty()).then(|| Stage::Tenants(tenants.clone()));
    let shares = steps.iter().chain(&[100]).map(|percent| Stage::Share(*percent));
    Ok(request
        .shadow_percent
        .map(Stage::Shadow)
        .into_iter()
        .chain(first)
        .chain(shares)
        .collect())
}

impl Course {
    /// Starts the tests of a new rollout.
    pub fn new(rollout: Rollout) -> Self {
        Self {
            rollout,
            tests: Default::default(),
            counted: VecDeque::new(),
        }
    }

    /// Whether a job is among a percentage that is drawn by its id.
    fn draws(&self, job_id: JobId, percent: u8) -> bool {
        let hash = Digest::of_parts([self.rollout.rollout_id.as_bytes().as_slice(), job_id.as_bytes()]);
        hash.as_bytes()
            .first_chunk()
            .is_some_and(|bytes| u64::from_le_bytes(*bytes) % 100 < u64::from(percent))
    }

    /// Whether a new job is to be shadowed.
    pub fn shadows(&self, job_id: JobId) -> bool {
        let rollout = &self.rollout;
        matches!(rollout.stages.get(rollout.stage), Some(Stage::Shadow(percent)) if rollout.is_active() && self.draws(job_id, *percent))
    }

    /// Returns whether a new job runs on the candidate, and its part in the tests if it has one.
    pub fn assign(&self, job_id: JobId, tenant: &TenantId) -> (bool, Option<Trial>) {
        let Rollout {
            rollout_id,
            stages,
            stage,
            ..
        } = &self.rollout;
        let is_first = stages
            .iter()
            .any(|stage| matches!(stage, Stage::Tenants(tenants) if tenants.contains(tenant)));
        let is_candidate = match stages.get(*stage).filter(|_| self.rollout.is_active()) {
            None | Some(Stage::Shadow(_)) => return (false, None),
            // These jobs are not drawn, so they would bias the tests.
            Some(Stage::Share(percent)) if is_first || *percent == 100 => return (true, None),
            Some(Stage::Share(percent)) => self.draws(job_id, *percent),
            Some(Stage::Tenants(_)) => is_first,
        };
        (
            is_candidate,
            Some(Trial {
                rollout_id: *rollout_id,
                stage: *stage,
                is_candidate,
            }),
        )
    }

    /// Counts a job that has ended, given as a tally of one. That may end the stage or the rollout.
    pub fn observe(&mut self, job_id: JobId, trial: Trial, job: Tally) {
        let rollout = &mut self.rollout;
        if !rollout.is_active() || trial.rollout_id != rollout.rollout_id || self.counted.contains(&job_id) {
            return;
        }
        // A node may be promoting a pushed candidate already.
        if rollout.is_at_end() && rollout.tenant.is_some() {
            return;
        }
        self.counted.push_back(job_id);
        self.counted
            .drain(..self.counted.len().saturating_sub(REMEMBERED));
        let before = rollout.of_stable.plus(rollout.of_candidate);
        let share = match rollout.stages.get(trial.stage) {
            Some(Stage::Share(percent)) => f64::from(*percent) / 100.0,
            _ => (rollout.of_candidate.jobs + 1) as f64 / (before.jobs + 2) as f64,
        };
        let discount = if trial.is_candidate {
            1.0 + f64::from(rollout.cost_tolerance_percent) / 100.0
        } else {
            1.0
        };
        rollout.evidence.clear();
        for (trigger, test) in Trigger::ALL.into_iter().zip(&mut self.tests) {
            let harm = match trigger {
                Trigger::Failures => Some(job.failures as f64),
                Trigger::Cost => excess_cost(job, before, discount),
                Trigger::Denials => Some(job.denials as f64),
                Trigger::Rejections => Some(job.rejections as f64),
            };
            if let Some(harm) = harm {
                test.observe(harm, trial.is_candidate, share);
            }
            rollout.evidence.push(Evidence {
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
            .find(|evidence| evidence.value >= Evidence::THRESHOLD)
        {
            let (jobs, trigger) = (rollout.of_candidate.jobs, evidence.trigger.words());
            self.end(
                RolloutState::RolledBack,
                format!("the candidate is worse in {trigger}, after {jobs} of its jobs"),
            );
        } else if rollout.stage_jobs >= rollout.stage_jobs_needed {
            self.advance();
        }
    }

    /// Starts the next stage, if there is one.
    pub const fn advance(&mut self) {
        if !self.rollout.is_at_end() {
            self.rollout.stage += 1;
            self.rollout.stage_jobs = 0;
        }
    }

    /// Ends the rollout.
    pub fn end(&mut self, state: RolloutState, why: String) {
        (self.rollout.state, self.rollout.why) = (state, why);
        self.counted.clear();
    }
}

/// Returns a job's cost less what its success is usually worth, scaled to 0..1. A version's mean of this is higher exactly if
/// its cost per success is. Costs are tokens where no model has a price. `None` until a success has a cost.
fn excess_cost(job: Tally, before: Tally, discount: f64) -> Option<f64> {
    let (cost, total) = if before.usd_micro > 0 {
        (job.usd_micro, before.usd_micro)
    } else {
        (job.tokens, before.tokens)
    };
    let successes = before.jobs - before.failures;
    let usual = (total > 0 && successes > 0).then(|| total as f64 / successes as f64)?;
    // A job counts with at most four times the usual cost, so that one outlier decides nothing.
    Some(((cost as f64 / discount / usual).min(4.0) + job.failures as f64) / 5.0)
}

#[cfg(test)]
mod tests;
