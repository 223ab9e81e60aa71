//! A job's expected plan and estimated cost, computed before it starts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::ModelName;
use crate::job::budget::{Amount, BudgetLimits};
use crate::job::choice::SubmissionChoice;
use crate::job::plan::{NodeKind, Plan};

/// A job's expected plan and estimated cost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Forecast {
    /// The job's name.
    pub name: String,
    /// The plan's author; if there is no plan yet, the model that will write it.
    pub author: String,
    /// The plan; null if a model will write it when the job starts.
    pub plan: Option<Plan>,
    /// Other plans of the bundle that may be selected instead, if they have proved better for similar jobs.
    pub or: Vec<String>,
    /// Number of documents that the job reads.
    pub documents: usize,
    /// Number of tasks that read them; a long document needs several.
    pub parts: usize,
    /// The cost of each node of the plan.
    pub nodes: Vec<NodeCost>,
    /// Typical cost of the job.
    pub usual: Amount,
    /// Maximum cost; null if only the budget limits it.
    pub most: Option<Amount>,
    /// Models that the job uses but that have no price; their cost in dollars is not included.
    pub unpriced: Vec<ModelName>,
    /// The limits at which the job pauses.
    pub budget: BudgetLimits,
    /// The choices of job shape, debate form and role that would be made if the job were submitted now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<SubmissionChoice>,
}

/// Estimated cost of one node's tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeCost {
    /// The node.
    pub node: String,
    /// Kind of node.
    pub kind: NodeKind,
    /// The role that runs it.
    pub role: Option<String>,
    /// Number of tasks.
    pub tasks: u64,
    /// Whether the number of tasks is an estimate, because the list is produced at run time.
    pub tasks_guessed: bool,
    /// Typical cost; one step is one model call.
    pub usual: Amount,
    /// Maximum cost, provided that the documents do not change. Null if only the job's budget limits the cost, which is the
    /// case if a program makes its own calls or the length of the node's list is unknown.
    pub most: Option<Amount>,
}
