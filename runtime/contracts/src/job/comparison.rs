//! Comparison of two jobs: their inputs, execution and results.
//!
//! Numeric values are in the `JobRow` of each job. Differences are described as text, aspect by aspect, so that they all fit
//! in one table. Equal aspects are only listed by name.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ports::store::JobRow;

/// A comparison of two jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Comparison")]
pub struct JobComparison {
    /// The two jobs, in the order requested.
    pub jobs: [JobRow; 2],
    /// Aspects in which the jobs are equal.
    pub equal: Vec<ComparisonAspect>,
    /// Differences, grouped by aspect; at most 500.
    pub different: Vec<Difference>,
    /// Number of differences omitted.
    pub more: u64,
}

impl JobComparison {
    /// Maximum number of differences reported.
    pub const DIFFERENCES_MAX: usize = 500;
}

/// One difference.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    /// The aspect that differs.
    pub subject: ComparisonAspect,
    /// The part that differs, such as a plan node or a role; null if the aspect has no parts.
    pub part: Option<String>,
    /// Each job's differing value; null if the job has no such part.
    pub values: [Option<String>; 2],
}

/// An aspect in which two jobs are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Subject")]
pub enum ComparisonAspect {
    /// The goal.
    Goal,
    /// The inputs, compared by document content, or by name if no task was given a document.
    Inputs,
    /// The bundle's address.
    Bundle,
    /// The roles, compared by the addresses of their definitions.
    Roles,
    /// The plan, node by node.
    Plan,
    /// The models used, by role.
    Models,
    /// The lessons shown to agents, by role.
    Lessons,
    /// The review verdicts, by node.
    Verdicts,
    /// The final or current status.
    End,
    /// The result, line by line.
    Result,
    /// The writes that were made or drafted, by tool.
    Effects,
    /// The score.
    Score,
    /// The cost in US dollars.
    Cost,
    /// The token usage.
    Tokens,
    /// The run time.
    Time,
}

impl ComparisonAspect {
    /// All aspects, in report order.
    pub const ALL: [Self; 15] = [
        Self::Goal,
        Self::Inputs,
        Self::Bundle,
        Self::Roles,
        Self::Plan,
        Self::Models,
        Self::Lessons,
        Self::Verdicts,
        Self::End,
        Self::Result,
        Self::Effects,
        Self::Score,
        Self::Cost,
        Self::Tokens,
        Self::Time,
    ];

    /// Returns the name used in tables and serialized data.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Goal => "goal",
            Self::Inputs => "inputs",
            Self::Bundle => "bundle",
            Self::Roles => "roles",
            Self::Plan => "plan",
            Self::Models => "models",
            Self::Lessons => "lessons",
            Self::Verdicts => "verdicts",
            Self::End => "end",
            Self::Result => "result",
            Self::Effects => "effects",
            Self::Score => "score",
            Self::Cost => "cost",
            Self::Tokens => "tokens",
            Self::Time => "time",
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{ComparisonAspect as Subject, JobComparison as Comparison};
