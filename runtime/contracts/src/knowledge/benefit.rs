//! The measured benefit of learning: scores compared with the control group, and the tokens that lessons add.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::ScopePath;
use crate::knowledge::interval::Interval;
use crate::ports::clock::Timestamp;

/// Minimum number of scored runs in each group for a gain to be reported.
pub const GROUP_RUNS_MIN: u64 = 5;

/// The measured benefit of lessons. Based on the scored runs of jobs and external agents on all nodes in the last 30 days.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Benefit {
    /// The comparison for all kinds of tasks together.
    pub total: GroupComparison,
    /// A human-readable summary of the result, with a recommended next step.
    pub advice: String,
    /// The comparison over time, for all kinds: up to 12 equal periods, oldest first. Periods without runs are omitted.
    pub periods: Vec<PeriodBenefit>,
    /// The comparison for each kind of task. The kinds with the most runs come first.
    pub kinds: Vec<KindBenefit>,
}

/// The runs of one kind of task, excluding its subkinds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KindBenefit {
    /// The kind of an external agent's task, or the scope of a role.
    pub kind: ScopePath,
    /// The comparison for all runs of this kind.
    pub total: GroupComparison,
    /// The comparison over time; empty unless this kind is among the 100 with the most runs.
    pub periods: Vec<PeriodBenefit>,
}

/// The runs that started in one period.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PeriodBenefit {
    /// Start of the period.
    pub from: Timestamp,
    /// End of the period, exclusive.
    pub until: Timestamp,
    /// The comparison for all runs in the period.
    pub total: GroupComparison,
}

/// A comparison of the treatment group with the control group.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GroupComparison {
    /// Runs that could be shown lessons.
    pub treated: GroupScore,
    /// Runs that were picked at random to be shown none.
    pub control: GroupScore,
    /// Difference of the mean scores, from -1 to 1; null if either group has fewer than 5 runs.
    pub gain: Option<Interval>,
    /// Estimated prompt tokens of the lessons, per treated run; null without such runs.
    pub added_tokens: Option<f64>,
}

/// The scored runs of one group.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GroupScore {
    /// Number of runs.
    pub runs: u64,
    /// Mean score, from 0 to 1; null without runs.
    pub score: Option<f64>,
}
