//! What is known of a job before it begins: its plan, and what that may cost.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::ModelName;
use crate::job::budget::{Amount, Limits};
use crate::job::plan::{NodeKind, Plan};

/// What a job would do and what it may cost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Forecast {
    /// The job's name.
    pub name: String,
    /// Who wrote the plan, or who will.
    pub author: String,
    /// The plan; nothing where a model writes it when the job begins.
    pub plan: Option<Plan>,
    /// Other plans of the bundle, one of which may have been learned to suit such jobs better.
    pub or: Vec<String>,
    /// How many documents the job reads.
    pub documents: usize,
    /// Tasks that read them: a long document has several.
    pub parts: usize,
    /// The cost of each node of the plan.
    pub nodes: Vec<NodeCost>,
    /// What the job usually costs.
    pub usual: Amount,
    /// The most that it can cost; nothing where only the budget is a bound.
    pub most: Option<Amount>,
    /// Models that are asked and have no price; their part of the money is missing.
    pub unpriced: Vec<ModelName>,
    /// Where the job pauses.
    pub budget: Limits,
}

/// What the tasks of one node may cost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeCost {
    /// The node.
    pub node: String,
    /// What it does.
    pub kind: NodeKind,
    /// Who works on it.
    pub role: Option<String>,
    /// How many tasks it has.
    pub tasks: u64,
    /// Whether that is a guess, because the list is made on the way.
    pub tasks_guessed: bool,
    /// What they usually cost; a step is a question to a model.
    pub usual: Amount,
    /// The most that they can cost, unless documents change meanwhile; nothing where only the job's budget is a bound,
    /// because a program asks what it likes, or because it is not known how long the list is.
    pub most: Option<Amount>,
}
