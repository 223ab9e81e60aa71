//! The tunable parameters of learning, which a node's configuration or an experiment may change. Other constants are
//! defined next to their rule.
//!
//! The drift detection parameters (`drift_*`, `alarm_z`, `turn_z`, `sibling_keep`) were tuned by running the experiment
//! `anthill-lab --experiment drift`. Lower thresholds react sooner to a change, but raise more false alarms while nothing
//! changes.

/// The tunable parameters. Two nodes derive the same beliefs from the same facts only if they use the same
/// parameters.
#[derive(Debug, Clone, PartialEq)]
pub struct Params {
    /// Half-life of the slowly decaying evidence sums. It should be 7 days, or the time in which a scope sees
    /// about 100 events per live strategy if that is longer.
    pub slow_half_life_ms: u64,
    /// Half-life of the quickly decaying evidence sums, which detect drift. It should be 1/64 of the slow
    /// one, but span at least 24 events.
    pub fast_half_life_ms: u64,
    /// Prior standard deviation of a signal's gain. Values from 0.1 to 0.4 behave almost the same.
    pub prior_sd: f64,
    /// Default variance of one outcome, and the upper limit on its estimate.
    pub noise_var: f64,
    /// Weight of each run when actions are sampled. A weight of 1 is plain Thompson sampling.
    pub draw_runs_weight: f64,
    /// When actions are sampled, each other origin in the scope is assumed to have this many runs in flight or not yet
    /// replicated.
    pub draw_unheard_runs: f64,
    /// Weight of the parent scope's posterior, in runs, until the evidence shows how much sibling scopes differ.
    pub backoff_runs: f64,
    /// An origin votes for a new regime if the z-score of the difference between a signal's fast and slow means exceeds
    /// this. Without any real change, the score reached 3.5 in one of 40 simulations of 100 000 tasks. All nodes see the
    /// same runs, so the quorum does not prevent such a false alarm.
    pub drift_z: f64,
    /// The z-score at which an origin joins a vote that another origin has started.
    pub drift_second_z: f64,
    /// The z-score needed to start a vote if a sibling signal has recently drifted.
    pub drift_sibling_z: f64,
    /// The z-score needed to start a vote for a new regime while the drift alarm is raised; see [`Self::alarm_z`].
    pub drift_alarm_z: f64,
    /// The z-score of the drop in outcomes, combined over several scopes, that raises the drift alarm.
    pub alarm_z: f64,
    /// An origin votes that a whole scope has changed if the combined drop in outcomes of a drifted signal's siblings
    /// reaches this z-score.
    pub turn_z: f64,
    /// Minimum number of earlier runs for each drift test, and of recent runs for the test of a single signal.
    pub drift_runs_min: f64,
    /// The factor by which the evidence of a scope's signals is discounted after the whole scope has changed.
    pub sibling_keep: f64,
    /// The z-score up to which an origin is fully trusted. Trust then falls linearly to zero at `trust_z_none`.
    pub trust_z_full: f64,
    /// The z-score at which trust reaches zero; see [`Params::trust_z_full`].
    pub trust_z_none: f64,
    /// Number of passes of the reweighted trust test.
    pub trust_passes: u32,
    /// Weight of evidence from another bundle of the same model family.
    pub weight_same_family: f64,
    /// Weight of evidence from another model family.
    pub weight_other_family: f64,
    /// Lower bound, in runs, on the cap that limits the weight of other nodes' evidence.
    pub remote_cap_min: f64,
    /// Maximum number of signals per run.
    pub slots_max: u32,
    /// Maximum number of tokens for one run's signals.
    pub tokens_max: u32,
    /// Share of slots that explore rarely shown signals.
    pub probation_share: f64,
    /// Share of selected signals that are withheld at random to measure their effect.
    pub audit_share: f64,
    /// Share of runs in the control group, which are shown nothing.
    pub control_share: f64,
    /// Minimum keyword similarity, from 0 to 1, for a lesson to match a task.
    pub relevance_min: f64,
    /// Maximum number of lessons per tenant and scope tree.
    pub lessons_max: usize,
    /// Minimum sum of the keyword similarity and the embedding cosine for a lesson to match, if embeddings are
    /// available.
    pub similarity_min: f64,
    /// Maximum number of unreported receipts per external caller.
    pub open_receipts_max: usize,
    /// Time after which an unreported receipt expires.
    pub receipt_life_ms: u64,
}

impl Default for Params {
    fn default() -> Self {
        const DAY_MS: u64 = 24 * 60 * 60 * 1000;
        Self {
            slow_half_life_ms: 7 * DAY_MS,
            fast_half_life_ms: 7 * DAY_MS / 64,
            prior_sd: 0.2,
            noise_var: 0.25,
            draw_runs_weight: 2.0,
            draw_unheard_runs: 5.0,
            backoff_runs: 5.0,
            drift_z: 3.7,
            drift_second_z: 2.0,
            drift_sibling_z: 2.5,
            drift_alarm_z: 1.5,
            alarm_z: 4.0,
            turn_z: 1.2,
            drift_runs_min: 4.0,
            sibling_keep: 0.03,
            trust_z_full: 3.0,
            trust_z_none: 6.0,
            trust_passes: 4,
            weight_same_family: 0.7,
            weight_other_family: 0.3,
            remote_cap_min: 5.0,
            slots_max: 8,
            tokens_max: 512,
            probation_share: 0.06,
            audit_share: 0.02,
            control_share: 0.01,
            relevance_min: 0.14,
            lessons_max: 100_000,
            similarity_min: 0.5,
            open_receipts_max: 100_000,
            receipt_life_ms: 30 * DAY_MS,
        }
    }
}
