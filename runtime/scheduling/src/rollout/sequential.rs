//! An anytime-valid sequential test of whether the candidate's jobs do more harm. It needs no fixed sample size.
//!
//! This is a test by betting. For each job, the test bets part of a notional wealth that above-average harm
//! comes from the candidate. If the versions are equal, a job's harm is independent of its assignment, so the
//! bet is fair for any traffic. By Ville's inequality, the probability that the wealth then ever reaches `k`
//! times its initial value is at most `1/k`. The best stake is unknown, so the wealth is split among several
//! stakes.

use serde::{Deserialize, Serialize};

const STAKES: [f64; 4] = [1.0, 2.0, 4.0, 8.0];
/// The maximum fraction of the wealth that is risked on one job.
const RISK_MAX: f64 = 0.75;

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct SequentialTest {
    log_wealth: [f64; STAKES.len()],
    jobs: u64,
    harm: f64,
}

impl SequentialTest {
    /// Adds a job with a harm from 0 to 1. `share` was its probability of running on the candidate.
    pub(super) fn observe(&mut self, harm: f64, is_candidate: bool, share: f64) {
        let mean = (self.harm + 0.1) / (self.jobs + 1) as f64;
        let gain = (f64::from(u8::from(is_candidate)) - share) * (harm - mean);
        let loss_max = ((1.0 - share) * mean).max(share * (1.0 - mean));
        for (wealth, stake) in self.log_wealth.iter_mut().zip(STAKES) {
            *wealth += (stake.min(RISK_MAX / loss_max) * gain).ln_1p();
        }
        self.jobs += 1;
        self.harm += harm;
    }

    /// Returns the wealth as a multiple of its initial value.
    pub(super) fn evidence(&self) -> f64 {
        self.log_wealth.iter().map(|wealth| wealth.exp()).sum::<f64>() / STAKES.len() as f64
    }
}
