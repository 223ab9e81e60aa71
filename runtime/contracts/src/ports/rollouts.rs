//! Rollouts: a new version of a bundle takes over in stages, and is rolled back if it performs worse than the stable
//! version.

use std::collections::BTreeSet;
use std::fmt;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::fault::UserError;
use crate::id::{JobId, TenantId};
use crate::job::budget::{Millis, Usd};
use crate::job::status::JobStatus;
use crate::ports::clock::Timestamp;

/// The settings of a new rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RolloutRequest {
    /// The new version. For a pushed bundle, this is the version number, which defaults to the newest. For a bundle in the
    /// operator's configuration, it is the configured name of the new version's directory.
    pub candidate: Option<String>,
    /// Percentage of new jobs to shadow before any live job runs on the candidate; null to skip the shadow
    /// stage.
    pub shadow_percent: Option<u8>,
    /// The budget of all shadows, in US dollars.
    pub shadow_usd: Usd,
    /// For a bundle in the operator's configuration: the tenants whose jobs all move to the candidate before any others do.
    pub tenants: BTreeSet<TenantId>,
    /// Increasing percentages of new jobs, each from 1 to 99. After the last one, the candidate gets all jobs.
    pub steps: Vec<u8>,
    /// Number of jobs on the candidate that must finish during a stage before the rollout advances to the next stage.
    pub jobs: u32,
    /// Percentage by which the candidate's cost per success may exceed the stable version's.
    pub cost_tolerance_percent: u32,
    /// Maximum time that a stage waits for its unfinished jobs. The wait begins once the number of started jobs reaches
    /// `jobs`. Jobs that take longer count as failures.
    pub wait: Millis,
}

const fn default_wait() -> Millis {
    Millis(3_600_000)
}

impl Default for RolloutRequest {
    fn default() -> Self {
        Self {
            candidate: None,
            shadow_percent: None,
            shadow_usd: Usd(5_000_000),
            tenants: BTreeSet::new(),
            steps: vec![10, 50],
            jobs: 150,
            cost_tolerance_percent: 20,
            wait: default_wait(),
        }
    }
}

/// A stage of a rollout. It determines which jobs run on the candidate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Stage")]
pub enum RolloutStage {
    /// This percentage of new jobs is shadowed by hidden drafts on the candidate.
    Shadow(u8),
    /// All new jobs of these tenants.
    Tenants(BTreeSet<TenantId>),
    /// This percentage of new jobs, plus all new jobs of the tenants in an earlier `Tenants` stage.
    Share(u8),
}

impl fmt::Display for RolloutStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shadow(percent) => write!(f, "shadow {percent}%"),
            Self::Tenants(tenants) => write!(
                f,
                "tenants {}",
                tenants
                    .iter()
                    .map(TenantId::as_str)
                    .collect::<Vec<_>>()
                    .join(", ")
            ),
            Self::Share(percent) => write!(f, "{percent}%"),
        }
    }
}

/// The state of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// The candidate gets the jobs of the current stage.
    Active,
    /// The candidate is the version in use.
    Completed,
    /// A statistical test found the candidate worse. The knowledge learned from it is withdrawn.
    RolledBack,
    /// A person rolled the candidate back. The knowledge learned from it is withdrawn.
    Aborted,
    /// Another version was put in use, or the candidate was removed.
    Superseded,
}

impl RolloutState {
    /// Returns the name used in tables and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Completed => "completed",
            Self::RolledBack => "rolled_back",
            Self::Aborted => "aborted",
            Self::Superseded => "superseded",
        }
    }
}

/// Totals for the jobs that ran on one version of a bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tally")]
pub struct RolloutTally {
    /// Jobs that have ended.
    pub jobs: u64,
    /// Jobs that did not succeed, had a failed task or tool call, or only drafted their writes.
    pub failures: u64,
    /// Jobs with a call that was denied without involving an approver.
    pub denials: u64,
    /// Jobs with a call that an approver denied.
    pub rejections: u64,
    /// Total cost, in millionths of a US dollar.
    pub usd_micro: u64,
    /// Total input and output tokens.
    pub tokens: u64,
    /// Total run time in milliseconds.
    pub wall_ms: u64,
}

impl RolloutTally {
    /// Returns the sum of two tallies.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            jobs: self.jobs + other.jobs,
            failures: self.failures + other.failures,
            denials: self.denials + other.denials,
            rejections: self.rejections + other.rejections,
            usd_micro: self.usd_micro.saturating_add(other.usd_micro),
            tokens: self.tokens.saturating_add(other.tokens),
            wall_ms: self.wall_ms.saturating_add(other.wall_ms),
        }
    }

    /// The labels of the values that [`Self::figures`] returns.
    pub const FIGURES: [&str; 7] = [
        "Jobs",
        "Succeeded",
        "Cost per success",
        "Tokens per success",
        "Mean time",
        "With denials",
        "With rejections",
    ];

    /// Returns the statistics, formatted for a table.
    pub fn figures(&self) -> [String; 7] {
        let successes = self.jobs - self.failures;
        let each = |sum: u64, count: u64, shown: fn(u64) -> String| {
            sum.checked_div(count).map_or_else(|| "-".to_owned(), shown)
        };
        [
            self.jobs.to_string(),
            each(100 * successes + self.jobs / 2, self.jobs, |percent| {
                format!("{percent}%")
            }),
            each(self.usd_micro, successes, |micro| Usd(micro).to_string()),
            each(self.tokens, successes, |tokens| tokens.to_string()),
            each(self.wall_ms, self.jobs, |ms| {
                format!("{:.2} s", ms as f64 / 1000.0)
            }),
            self.denials.to_string(),
            self.rejections.to_string(),
        ]
    }
}

/// A reason for an automatic rollback.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Trigger")]
pub enum RollbackTrigger {
    /// More jobs fail.
    Failures,
    /// The cost per success exceeds the tolerance.
    Cost,
    /// More jobs have denied calls.
    Denials,
    /// More jobs have calls that approvers deny.
    Rejections,
}

impl RollbackTrigger {
    pub const ALL: [Self; 4] = [Self::Failures, Self::Cost, Self::Denials, Self::Rejections];

    /// Returns the display name.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Failures => "failures",
            Self::Cost => "cost per success",
            Self::Denials => "policy denials",
            Self::Rejections => "rejected approvals",
        }
    }
}

/// The evidence that a candidate is worse by one criterion.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Evidence")]
pub struct RollbackEvidence {
    /// The criterion.
    pub trigger: RollbackTrigger,
    /// The strength of the evidence, starting at 1. At 100 the candidate is rolled back. A candidate that is as good as the
    /// stable version reaches 100 with a probability of at most 1%.
    pub value: f64,
}

impl RollbackEvidence {
    /// The value at which a candidate is rolled back.
    pub const THRESHOLD: f64 = 100.0;

    /// The value at or above which a rollout does not advance automatically.
    pub const DOUBT: f64 = 20.0;
}

/// A rollout advances automatically only if the candidate's failure rate exceeds the stable version's by at most this much.
const FAILURES_TOLERANCE: f64 = 0.1;

/// The latest rollout of a bundle.
// This type is stored, so new fields need a default.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Rollout {
    /// The rollout's ID, which its jobs record in their provenance.
    pub rollout_id: Digest,
    /// The name by which jobs refer to the bundle.
    pub bundle: String,
    /// The tenant that pushed the bundle; null for a bundle in the operator's configuration.
    pub tenant: Option<TenantId>,
    /// The version that was in use at the start.
    pub stable: String,
    /// The new version.
    pub candidate: String,
    /// Its state.
    pub state: RolloutState,
    /// Why the rollout ended. While the rollout is active, this is empty unless the candidate's scores are worse.
    pub why: String,
    /// Its stages. The last one is always a share of 100%.
    pub stages: Vec<RolloutStage>,
    /// Position of the current stage, starting at 0.
    pub stage: usize,
    /// Number of jobs on the candidate that have finished during this stage.
    pub stage_jobs: u32,
    /// Number of jobs on the candidate that must finish during this stage before the rollout can advance automatically.
    pub stage_jobs_needed: u32,
    /// Percentage by which the candidate's cost per success may exceed the stable version's.
    pub cost_tolerance_percent: u32,
    /// The budget of all shadows, in US dollars.
    pub shadow_usd: Usd,
    /// Totals for the jobs on the stable version, in all stages except the shadow stage.
    pub of_stable: RolloutTally,
    /// Totals for the jobs on the candidate, in all stages except the shadow stage.
    pub of_candidate: RolloutTally,
    /// The evidence against the candidate, by trigger.
    pub evidence: Vec<RollbackEvidence>,
    /// The caller who started it.
    pub by: String,
    /// Time of the start.
    pub started_at: Timestamp,
    /// Maximum time that a stage waits for unfinished jobs once enough jobs have started.
    #[serde(default = "default_wait")]
    pub wait: Millis,
    /// The number of jobs that the stage waits for.
    #[serde(default)]
    pub awaited_jobs: usize,
    /// The baseline for a `Tenants` stage: totals for the last jobs that those tenants ran before the rollout.
    #[serde(default)]
    pub of_earlier: RolloutTally,
}

impl Rollout {
    /// Minimum number of the stable version's jobs for a comparison with the candidate.
    pub const BASELINE_MIN: u64 = 10;

    /// Whether the rollout is in progress.
    pub fn is_active(&self) -> bool {
        self.state == RolloutState::Active
    }

    /// Whether the rollout is in its last stage, in which all new jobs run on the candidate.
    pub const fn is_at_end(&self) -> bool {
        self.stage + 1 >= self.stages.len()
    }

    /// Whether it is in its shadow stage.
    pub fn is_shadowing(&self) -> bool {
        self.is_active() && matches!(self.stages.get(self.stage), Some(RolloutStage::Shadow(_)))
    }

    /// Whether the jobs so far leave doubt that the candidate is about as good as the stable version.
    pub fn is_in_doubt(&self) -> bool {
        let baseline = match self.stages.get(self.stage) {
            Some(RolloutStage::Tenants(_)) if self.of_earlier.jobs >= Self::BASELINE_MIN => self.of_earlier,
            _ => self.of_stable.plus(self.of_earlier),
        };
        let failed = |jobs: RolloutTally| jobs.failures as f64 / jobs.jobs.max(1) as f64;
        let default = if baseline.jobs < Self::BASELINE_MIN {
            0.0
        } else {
            failed(baseline)
        };
        let has_success = self.of_candidate.failures < self.of_candidate.jobs;
        let is_worse = !has_success || failed(self.of_candidate) > default + FAILURES_TOLERANCE;
        is_worse
            || !self.why.is_empty()
            || self
                .evidence
                .iter()
                .any(|evidence| evidence.value >= RollbackEvidence::DOUBT)
    }

    /// Returns a status message: why the rollout ended, or what it is waiting for.
    pub fn status_message(&self) -> String {
        if !self.is_active() {
            self.why.clone()
        } else if self.is_shadowing() {
            "waits for a person to read the shadow report and advance it".to_owned()
        } else if self.is_at_end() {
            format!(
                "all new jobs run on the candidate; to finish, point `serve.bundles.{}` at its directory, reload, and advance",
                self.bundle
            )
        } else if self.awaited_jobs > 0 {
            format!(
                "waits up to {} for {} jobs of this stage that are still open",
                self.wait, self.awaited_jobs
            )
        } else if self.stage_jobs >= self.stage_jobs_needed && !self.why.is_empty() {
            format!(
                "stays in this stage, because {}; wait for more jobs, advance it or abort it",
                self.why
            )
        } else if self.stage_jobs >= self.stage_jobs_needed && self.is_in_doubt() {
            "stays in this stage, because the candidate looks worse or has too little to be compared with; wait for more jobs, advance it or abort it".to_owned()
        } else {
            format!(
                "{} of {} jobs of the candidate have ended in this stage",
                self.stage_jobs, self.stage_jobs_needed
            )
        }
    }
}

/// A live job or its shadow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShadowSide {
    /// The job.
    pub job_id: JobId,
    /// The job's status. A shadow is cancelled instead of pausing to wait for a person, a larger budget or its model.
    pub status: JobStatus,
    /// Its statistics, as a tally of one job.
    pub tally: RolloutTally,
    /// Its first writes, each as the tool and its arguments, shortened.
    pub effects: Vec<String>,
}

/// A live job and its shadow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShadowPair {
    /// The live job.
    pub live: ShadowSide,
    /// Its shadow.
    pub shadow: ShadowSide,
    /// Why the candidate rejected the job, if it did. The shadow then counts as failed.
    pub problem: Option<String>,
    /// Whether both have the same result, byte for byte.
    pub is_same_result: bool,
    /// Whether the shadow would have made the same writes, in any order.
    pub is_same_effects: bool,
}

/// The results of a rollout's shadows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ShadowReport {
    /// The pairs in which both jobs have ended, oldest first.
    pub pairs: Vec<ShadowPair>,
    /// Number of pairs in which a job has not ended yet.
    pub open: u64,
    /// The live jobs of the pairs.
    pub live: RolloutTally,
    /// Their shadows.
    pub shadow: RolloutTally,
}

impl ShadowReport {
    /// Returns the pairs that differ. Pairs that differ in status or effects come first, and each group is ordered
    /// newest first.
    pub fn differing(&self) -> Vec<&ShadowPair> {
        let acts_alike = |pair: &ShadowPair| pair.is_same_effects && pair.live.status == pair.shadow.status;
        let mut pairs: Vec<_> = self
            .pairs
            .iter()
            .rev()
            .filter(|pair| !acts_alike(pair) || !pair.is_same_result)
            .collect();
        pairs.sort_by_key(|pair| acts_alike(pair));
        pairs
    }

    /// Returns a one-line summary of the pairs.
    pub fn summary(&self) -> String {
        let count = |is: fn(&&ShadowPair) -> bool| self.pairs.iter().filter(is).count();
        let results = count(|pair| pair.is_same_result);
        let effects = count(|pair| pair.is_same_effects);
        format!(
            "pairs: {}; same result: {results}; same effects: {effects}; still running: {}",
            self.pairs.len(),
            self.open
        )
    }
}

type RolloutFuture<'a, T> = BoxFuture<'a, Result<T, UserError>>;

/// Starts and controls rollouts. A method that makes a change returns once every node has applied it.
pub trait RolloutControl: Send + Sync {
    /// Returns the latest rollout of each bundle that the caller may see.
    fn list(&self) -> RolloutFuture<'_, Vec<Rollout>>;

    /// Starts a rollout.
    fn start(&self, bundle: String, request: RolloutRequest) -> RolloutFuture<'_, Rollout>;

    /// Starts the next stage now.
    fn advance(&self, bundle: String) -> RolloutFuture<'_, Rollout>;

    /// Rolls the candidate back, and withdraws the knowledge learned from it.
    fn abort(&self, bundle: String, because: String) -> RolloutFuture<'_, Rollout>;

    /// Pairs the shadows of the latest rollout with their live jobs.
    fn shadow_report(&self, bundle: String) -> RolloutFuture<'_, ShadowReport>;
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    RollbackEvidence as Evidence, RollbackTrigger as Trigger, RolloutStage as Stage, RolloutTally as Tally,
};

#[doc(hidden)]
impl Rollout {
    pub fn standing(&self) -> String {
        self.status_message()
    }
}
